//! What a file needs to declare, read and print the keys of a table.

pub use crate::definition::{DefaultValue, Table, ValueKind};
pub use crate::diagnostics::problem::PendingDiagnostic;
pub use crate::diagnostics::value_error::ValueError;
pub use crate::entries::{TableEntries, Value};
pub use crate::field::with_defaults;
pub use crate::key_value::KeyValue;
pub use crate::keyword::keywords;
pub use crate::limits::*;
pub use crate::read::{Item, NamedSection, NamedTable, ReadContext, Reader, TableReader};
pub use crate::table::Key;
pub use crate::value_spec::*;
pub use crate::{keyword_enum, section, table, text_value};
