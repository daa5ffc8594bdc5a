//! What is kept in `state_dir/certificates`.

pub(crate) mod files;
pub(crate) mod import;
pub(crate) mod owner;
pub(crate) mod published;
pub(crate) mod records;
