//! Generated output: the reference page and the JSON schema.

pub(crate) mod json_schema;
pub(crate) mod reference;
