//! Reads typed values from a value tree according to the definitions of their keys, and collects
//! every problem.

mod context;
mod file_cache;
mod item;
mod misplaced_key;
mod reader;
mod table_cache;
mod table_reader;

pub use context::{Bind, Catalog, DiagnosticList, PoolReference, ReadContext};
pub use file_cache::FileCache;
pub use item::Item;
pub use reader::{NamedSection, NamedTable, Reader};
pub use table_cache::{KnownTables, TableCache, TableKey};
pub use table_reader::TableReader;
