//! The layout of a record (FastCGI §3.3 and §8).

pub(crate) const VERSION: u8 = 1;
pub(crate) const HEADER_BYTES: usize = 8;
pub(crate) const MAX_CONTENT_BYTES: usize = u16::MAX as usize;
/// The ID of the only request on a connection.
pub(crate) const REQUEST_ID: u8 = 1;

pub(crate) const BEGIN_REQUEST: u8 = 1;
pub(crate) const END_REQUEST: u8 = 3;
pub(crate) const PARAMS: u8 = 4;
pub(crate) const STDIN: u8 = 5;
pub(crate) const STDOUT: u8 = 6;
pub(crate) const STDERR: u8 = 7;

/// Appends as many records as `content` needs. An empty one ends its stream.
pub(crate) fn write(out: &mut Vec<u8>, kind: u8, mut content: &[u8]) {
    loop {
        let (part, rest) = content.split_at(content.len().min(MAX_CONTENT_BYTES));
        let [high, low] = (part.len() as u16).to_be_bytes();
        out.extend_from_slice(&[VERSION, kind, 0, REQUEST_ID, high, low, 0, 0]);
        out.extend_from_slice(part);

        content = rest;
        if content.is_empty() {
            return;
        }
    }
}
