//! Process-wide settings.

pub(crate) mod privileges;
pub(crate) mod resolver;
