//! How keys are declared, and what a declaration generates. Begin with [`section`].

pub(crate) mod definition;
pub(crate) mod entries;
pub(crate) mod field;
pub(crate) mod key_value;
pub(crate) mod keyword;
pub(crate) mod prelude;
pub(crate) mod section;
pub(crate) mod table;
pub(crate) mod value_spec;
