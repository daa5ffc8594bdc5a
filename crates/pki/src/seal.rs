//! A sequence of messages that only those with a key can read or write: AES-256-GCM, with the number of each message as its
//! nonce, as in TLS 1.3 (RFC 8446 §5.3). So none can be changed, repeated, or left out in between.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};

use crate::token::TokenKey;

/// One end of such a sequence: it either closes or opens all messages.
#[derive(Debug)]
pub struct Seal {
    key: LessSafeKey,
    count: u64,
}

impl Seal {
    /// `context` must never be used for another sequence, so it should contain 16 random bytes of the end that closes.
    /// `None`: there is no memory.
    pub fn new(key: &TokenKey, context: &[u8]) -> Option<Self> {
        let key = UnboundKey::new(&AES_256_GCM, &key.derive(context)).ok()?;
        Some(Self { key: LessSafeKey::new(key), count: 0 })
    }

    /// Encrypts the next message.
    pub fn close(&mut self, mut message: Vec<u8>) -> Option<Vec<u8>> {
        let nonce = self.next_nonce()?;
        self.key.seal_in_place_append_tag(nonce, Aad::empty(), &mut message).ok()?;
        Some(message)
    }

    /// Decrypts the next message; `None` if this is anything else.
    pub fn open(&mut self, mut message: Vec<u8>) -> Option<Vec<u8>> {
        let nonce = self.next_nonce()?;
        let len = self.key.open_in_place(nonce, Aad::empty(), &mut message).ok()?.len();
        message.truncate(len);
        Some(message)
    }

    fn next_nonce(&mut self) -> Option<Nonce> {
        self.count = self.count.checked_add(1)?;
        let mut nonce = [0; 12];
        nonce[4..].copy_from_slice(&self.count.to_be_bytes());
        Some(Nonce::assume_unique_for_key(nonce))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_opens_only_unchanged_in_its_place_with_its_key_and_context() {
        let seal = |key: &[u8], context: &[u8]| Seal::new(&TokenKey::of(key), context).unwrap();
        let mut closing = seal(b"key", b"here");
        let [first, second] = [b"one", b"two"].map(|text| closing.close(text.to_vec()).unwrap());
        assert_eq!(first.len(), 3 + AES_256_GCM.tag_len());
        assert_eq!(seal(b"other", b"here").open(first.clone()), None);
        assert_eq!(seal(b"key", b"there").open(first.clone()), None);
        assert_eq!(seal(b"key", b"here").open(second.clone()), None);
        assert_eq!(seal(b"key", b"here").open([&[!first[0]], &first[1..]].concat()), None);
        let mut opening = seal(b"key", b"here");
        assert_eq!(opening.open(first).unwrap(), b"one");
        assert_eq!(opening.open(second.clone()).unwrap(), b"two");
        assert_eq!(opening.open(second), None);
    }
}
