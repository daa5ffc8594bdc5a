//! Encodes a request.

use crate::record::{self, BEGIN_REQUEST, MAX_CONTENT_BYTES, PARAMS, STDIN};

/// The responder role, without `FCGI_KEEP_CONN`.
const RESPONDER: [u8; 8] = [0, 1, 0, 0, 0, 0, 0, 0];
/// Marks a length of four bytes (§3.4).
const LONG_LENGTH: u32 = 1 << 31;

/// Appends name-value pairs to a buffer.
#[derive(Debug)]
pub struct Params<'b> {
    bytes: &'b mut Vec<u8>,
    /// The length of the pairs that take precedence.
    fixed: usize,
}

impl<'b> Params<'b> {
    /// The pairs that `bytes` already has replace later ones with the same name. Servers disagree
    /// about which of two counts.
    pub fn new(bytes: &'b mut Vec<u8>) -> Self {
        Self { fixed: bytes.len(), bytes }
    }

    /// Adds a pair.
    #[inline]
    pub fn add(&mut self, name: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        self.add_parts(name.as_ref(), &[value.as_ref()]);
    }

    /// Adds a pair whose value is these parts together.
    pub fn add_parts(&mut self, name: &[u8], parts: &[&[u8]]) {
        if pairs(&self.bytes[..self.fixed]).any(|(fixed, _)| fixed == name) {
            return;
        }

        write_length(self.bytes, name.len());
        write_length(self.bytes, parts.iter().map(|part| part.len()).sum());
        self.bytes.extend_from_slice(name);
        for part in parts {
            self.bytes.extend_from_slice(part);
        }
    }
}

/// Appends all that precedes the body. `params` is from [`Params`].
pub fn write_request(out: &mut Vec<u8>, mut params: &[u8]) {
    record::write(out, BEGIN_REQUEST, &RESPONDER);

    // php-fpm parses each record alone, so a pair must not span two.
    while params.len() > MAX_CONTENT_BYTES {
        let mut ends = pairs(params).map(|(_, end)| end);
        let first = ends.next().unwrap_or(params.len());
        let end = ends.take_while(|end| *end <= MAX_CONTENT_BYTES).last().unwrap_or(first);
        record::write(out, PARAMS, &params[..end]);
        params = &params[end..];
    }

    if !params.is_empty() {
        record::write(out, PARAMS, params);
    }
    record::write(out, PARAMS, &[]);
}

/// Appends a part of the body. An empty one ends the request.
pub fn write_stdin(out: &mut Vec<u8>, data: &[u8]) {
    record::write(out, STDIN, data);
}

fn write_length(out: &mut Vec<u8>, length: usize) {
    match u8::try_from(length) {
        Ok(short @ ..128) => out.push(short),
        _ => out.extend_from_slice(&(length as u32 | LONG_LENGTH).to_be_bytes()),
    }
}

fn read_length(bytes: &[u8]) -> Option<(usize, &[u8])> {
    if let [short @ ..128, rest @ ..] = bytes {
        return Some((usize::from(*short), rest));
    }
    let (long, rest) = bytes.split_first_chunk()?;
    Some(((u32::from_be_bytes(*long) & !LONG_LENGTH) as usize, rest))
}

/// The name of each pair, and where the pair ends.
fn pairs(bytes: &[u8]) -> impl Iterator<Item = (&[u8], usize)> {
    let mut unread = bytes;
    std::iter::from_fn(move || {
        let (name_length, rest) = read_length(unread)?;
        let (value_length, rest) = read_length(rest)?;
        let (name, rest) = rest.split_at_checked(name_length)?;
        unread = rest.get(value_length..)?;
        Some((name, bytes.len() - unread.len()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_has_the_records_of_the_specification() {
        let mut bytes = Vec::new();
        Params::new(&mut bytes).add("A", "own");
        let mut params = Params::new(&mut bytes);
        params.add("A", "default");
        params.add_parts(b"B", &[&[b'x'; 100], &[b'x'; 28]]);

        let mut out = Vec::new();
        write_request(&mut out, &bytes);
        write_stdin(&mut out, b"");
        let expected: [&[u8]; 4] = [
            b"\x01\x01\0\x01\0\x08\0\0\0\x01\0\0\0\0\0\0",
            b"\x01\x04\0\x01\0\x8c\0\0\x01\x03Aown\x01\x80\0\0\x80B",
            &[b'x'; 128],
            b"\x01\x04\0\x01\0\0\0\0\x01\x05\0\x01\0\0\0\0",
        ];
        assert_eq!(out, expected.concat());
    }

    #[test]
    fn records_end_between_pairs_unless_one_is_too_long() {
        let mut bytes = Vec::new();
        let mut params = Params::new(&mut bytes);
        for length in [30_000, 30_000, 30_000, 70_000] {
            params.add("A", vec![b'x'; length]);
        }
        let mut out = Vec::new();
        write_request(&mut out, &bytes);

        let mut lengths = Vec::new();
        while let [_, _, _, _, high, low, ..] = out[..] {
            let length = usize::from(u16::from_be_bytes([high, low]));
            lengths.push(length);
            out.drain(..8 + length);
        }
        assert_eq!(lengths, [8, 60_012, 30_006, 65_535, 4_471, 0]);
    }
}
