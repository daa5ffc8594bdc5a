//! The state of a connection that moves to the new process in an upgrade.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use crate::byte_reader::ByteReader;

/// Named fields. Each layer sets and reads its own, and ignores names that it does not know, so
/// that the versions of the two processes may differ. The names are part of the upgrade format.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HandoverRecord(BTreeMap<Vec<u8>, Vec<u8>>);

impl HandoverRecord {
    /// Sets a field to the text form of a value.
    pub fn set(&mut self, name: &str, value: impl Display) {
        self.set_bytes(name, Some(value.to_string()));
    }

    /// Like [`HandoverRecord::set`]; `None` removes the field.
    pub fn set_optional(&mut self, name: &str, value: Option<impl Display>) {
        self.set_bytes(name, value.map(|value| value.to_string()));
    }

    /// Sets a field to a duration, in microseconds.
    pub fn set_duration(&mut self, name: &str, value: Duration) {
        self.set(name, value.as_micros());
    }

    /// Sets a field to any bytes; `None` removes it.
    pub fn set_bytes(&mut self, name: &str, value: Option<impl Into<Vec<u8>>>) {
        match value {
            Some(value) => self.0.insert(name.into(), value.into()),
            None => self.0.remove(name.as_bytes()),
        };
    }

    /// A field's bytes.
    pub fn bytes(&self, name: &str) -> Option<&[u8]> {
        self.0.get(name.as_bytes()).map(Vec::as_slice)
    }

    /// Removes a field, and returns its bytes.
    pub fn take_bytes(&mut self, name: &str) -> Option<Vec<u8>> {
        self.0.remove(name.as_bytes())
    }

    /// A field's text.
    pub fn text(&self, name: &str) -> Option<&str> {
        str::from_utf8(self.bytes(name)?).ok()
    }

    /// A field's value; `None` if it is missing or does not parse.
    pub fn get<T: FromStr>(&self, name: &str) -> Option<T> {
        self.text(name)?.parse().ok()
    }

    /// A field that was set with [`HandoverRecord::set_duration`].
    pub fn duration(&self, name: &str) -> Option<Duration> {
        self.get(name).map(Duration::from_micros)
    }

    /// Names and values in turn, each preceded by its length in four bytes.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        for part in self.0.iter().flat_map(|(name, value)| [name, value]) {
            bytes.extend_from_slice(&(part.len() as u32).to_be_bytes());
            bytes.extend_from_slice(part);
        }
        bytes
    }

    /// The reverse of [`HandoverRecord::encode`]; `None` if the bytes end inside a field.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut reader = ByteReader(bytes);
        let mut fields = BTreeMap::new();
        while !reader.0.is_empty() {
            let name = reader.vector::<4>().ok()?;
            fields.insert(name.to_vec(), reader.vector::<4>().ok()?.to_vec());
        }
        Some(Self(fields))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_of_version_1_is_frozen() {
        let mut record = HandoverRecord::default();
        record.set("n", 12);
        record.set_bytes("b", Some(*b"\n\xff"));
        record.set("gone", 1);
        record.set_optional("gone", None::<u8>);
        let encoded = b"\0\0\0\x01b\0\0\0\x02\n\xff\0\0\0\x01n\0\0\0\x0212";
        assert_eq!(record.encode(), encoded);
        assert_eq!(HandoverRecord::decode(encoded), Some(record));
        assert_eq!(HandoverRecord::decode(&encoded[..encoded.len() - 1]), None);
    }
}
