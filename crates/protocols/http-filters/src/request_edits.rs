//! The changes to a request that an external filter specifies in its response.

use evenkeel_http1::Head;

use crate::{FieldNameError, HeaderRules};

const SET_HEADER_PREFIX: &[u8] = b"x-evenkeel-set-";
const REMOVE_HEADER: &[u8] = b"x-evenkeel-remove";
const RESPOND_HEADER: &[u8] = b"x-evenkeel-answer";

/// The changes to a request's header.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RequestEdits {
    /// Fields that are added.
    pub added: Head,
    /// Fields that are removed, in lower case; among them all that are added.
    pub removed: Vec<Box<str>>,
    /// The filter's response goes to the client, whatever its status.
    pub is_local_response: bool,
}

impl RequestEdits {
    /// Reads the changes from a response head.
    ///
    /// # Errors
    /// If the filter changes a field that it is not allowed to change.
    pub fn read(response: &Head) -> Result<Self, FieldNameError> {
        let mut edits = Self::default();
        for (name, value) in response.iter() {
            let name = name.as_bytes().to_ascii_lowercase();
            if let Some(name) = name.strip_prefix(SET_HEADER_PREFIX) {
                let name = edits.removes(name)?;
                if !value.is_empty() {
                    edits.added.add(&name, value);
                }
            } else if name == REMOVE_HEADER {
                let names = value.split(|byte| *byte == b',').map(<[u8]>::trim_ascii);
                for name in names.filter(|name| !name.is_empty()) {
                    edits.removes(name)?;
                }
            }
            edits.is_local_response |= name == RESPOND_HEADER;
        }
        Ok(edits)
    }

    fn removes(&mut self, name: &[u8]) -> Result<Box<str>, FieldNameError> {
        let name =
            HeaderRules::name(std::str::from_utf8(name).map_err(|_| FieldNameError::Invalid)?)?;
        if !self.removed.contains(&name) {
            self.removed.push(name.clone());
        }
        Ok(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(fields: &str) -> Result<(String, String, bool), FieldNameError> {
        let edits = RequestEdits::read(&Head::from_text(format!("HTTP/1.1 200 OK\r\n{fields}")))?;
        Ok((
            String::from_utf8(edits.added.field_text().to_vec()).unwrap(),
            edits.removed.join(" "),
            edits.is_local_response,
        ))
    }

    #[test]
    fn a_response_specifies_the_changes() {
        for (fields, lines, removed, is_local_response) in [
            ("", "", "", false),
            ("x-other: 1\r\ncontent-length: 0\r\n", "", "", false),
            ("X-Evenkeel-Set-X-User: a: b\r\n", "x-user: a: b\r\n", "x-user", false),
            ("x-evenkeel-set-a: 1\r\nx-evenkeel-set-a: 2\r\n", "a: 1\r\na: 2\r\n", "a", false),
            ("x-evenkeel-set-a:\r\n", "", "a", false),
            ("x-evenkeel-remove: Cookie, x-b,\r\nx-evenkeel-answer: 1\r\n", "", "cookie x-b", true),
        ] {
            assert_eq!(
                read(fields),
                Ok((lines.into(), removed.into(), is_local_response)),
                "{fields:?}"
            );
        }
    }

    #[test]
    fn protected_fields_cannot_be_changed() {
        for (fields, error) in [
            ("x-evenkeel-set-: 1\r\n", FieldNameError::Invalid),
            ("x-evenkeel-remove: a b\r\n", FieldNameError::Invalid),
            ("x-evenkeel-set-host: a\r\n", FieldNameError::Host),
            ("x-evenkeel-set-content-length: 1\r\n", FieldNameError::Framing),
            ("x-evenkeel-remove: Transfer-Encoding\r\n", FieldNameError::Framing),
        ] {
            assert_eq!(read(fields), Err(error), "{fields:?}");
        }
    }
}
