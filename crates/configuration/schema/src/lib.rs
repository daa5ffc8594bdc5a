//! How the keys of a configuration are declared, read and printed. Begin with [`section!`].
//!
//! Owns: the value tree (`tree`), the definitions of keys and the macros that generate them, reading a
//! table while collecting every problem with its position and advice (`read`, `diagnostics`), the types
//! of values that several tables share (`values`), and the access to files and extensions (`source`).
//!
//! Does not know: any table of the configuration, or files, the environment and the clock.

pub mod definition;
pub mod diagnostics;
pub mod entries;
pub mod extension;
pub mod field;
pub mod key_value;
pub mod keyword;
pub mod limits;
pub mod prelude;
pub mod read;
mod section;
pub mod source;
pub mod table;
pub mod tree;
pub mod value_spec;
pub mod values;
