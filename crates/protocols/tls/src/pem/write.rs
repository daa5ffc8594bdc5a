//! The PEM writer (RFC 7468).

use std::fmt;

use data_encoding::BASE64;

/// The bytes that fill a line of 64 characters.
const BYTES_PER_LINE: usize = 48;

/// A private key in DER form, which is never printed.
#[derive(Clone)]
pub(crate) struct KeyDer(pub(crate) Box<[u8]>);

impl fmt::Debug for KeyDer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeyDer(secret)")
    }
}

/// One block with this label for each content.
pub(crate) fn blocks(label: &str, contents: &[impl AsRef<[u8]>]) -> String {
    let mut text = String::new();
    for content in contents {
        text.extend(["-----BEGIN ", label, "-----\n"]);
        for line in content.as_ref().chunks(BYTES_PER_LINE) {
            BASE64.encode_append(line, &mut text);
            text.push('\n');
        }
        text.extend(["-----END ", label, "-----\n"]);
    }
    text
}
