//! Reports of the results: tables, goals, and the documentation page.

mod balancing;
pub(crate) mod command_line;
pub(crate) mod goals;
pub(crate) mod page;
pub(crate) mod summary;
pub(crate) mod table;
