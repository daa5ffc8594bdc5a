//! Header compression (RFC 7541).
//!
//! Both sides keep a [table](table) of recent fields. A field is sent as an index into it, or as
//! text, which may be in a [Huffman code](huffman).

mod decoder;
mod encoder;
mod field_list;
pub mod huffman;
mod table;
#[cfg(test)]
mod tests;

pub(crate) use decoder::Decoder;
pub use decoder::{MAX_FIELDS, decode_integer};
pub(crate) use encoder::Encoder;
pub use encoder::{encode_integer, encode_value};
pub use field_list::{FieldIter, FieldList};
