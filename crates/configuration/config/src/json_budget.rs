//! Bounds the memory for JSON from other programs, before it is parsed.
//!
//! Limits on bytes and on values are not enough: `{"":0}` has six bytes, and takes 640 in a tree.

/// The first node of a map, which has room for eleven members.
const OBJECT_BYTES: usize = 640;
/// The first allocation of a vector, which has room for four elements.
const ARRAY_BYTES: usize = 128;
/// A further element or member, with spare capacity.
const ITEM_BYTES: usize = 64;

/// The memory that the trees of some documents may take together, apart from their strings.
#[doc(hidden)]
#[derive(Debug)]
pub struct JsonBudget {
    max_bytes: usize,
    spent_bytes: usize,
}

/// A document exceeds its budget.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("its JSON would take more than {} MiB of memory", max_bytes >> 20)]
pub struct JsonTooLarge {
    max_bytes: usize,
}

impl JsonBudget {
    /// For lists of targets or containers. A response of Consul with 16 MiB fits.
    pub fn for_listings() -> Self {
        Self { max_bytes: 256 << 20, spent_bytes: 0 }
    }

    /// For key sets, metadata and the responses of APIs. About 30,000 objects fit.
    pub fn for_messages() -> Self {
        Self { max_bytes: 32 << 20, spent_bytes: 0 }
    }

    /// Accounts for a document in UTF-8, which need not be valid.
    ///
    /// # Errors
    /// If it does not fit, and so must not be parsed.
    pub fn spend(&mut self, text: &[u8]) -> Result<(), JsonTooLarge> {
        let mut is_in_string = false;
        let mut bytes = text.iter().filter(|byte| !byte.is_ascii_whitespace()).peekable();

        while let Some(byte) = bytes.next() {
            match byte {
                b'"' => is_in_string = !is_in_string,
                b'\\' if is_in_string => drop(bytes.next()),
                _ if is_in_string => {}
                b'{' if bytes.peek() != Some(&&b'}') => self.spent_bytes += OBJECT_BYTES,
                b'[' if bytes.peek() != Some(&&b']') => self.spent_bytes += ARRAY_BYTES,
                b',' => self.spent_bytes += ITEM_BYTES,
                _ => {}
            }
            if self.spent_bytes > self.max_bytes {
                return Err(JsonTooLarge { max_bytes: self.max_bytes });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::MAX_FILE_BYTES;

    #[test]
    fn strings_and_empty_containers_are_free_and_documents_add_up() {
        let text = br#"{"{[,\"": [{ }, []]}"#;
        let max_bytes = OBJECT_BYTES + ARRAY_BYTES + ITEM_BYTES;
        let mut budget = JsonBudget { max_bytes, spent_bytes: 0 };

        assert_eq!(budget.spend(text), Ok(()));
        assert_eq!(budget.spent_bytes, max_bytes);
        assert!(budget.spend(b"[1]").is_err());
    }

    #[test]
    fn the_largest_response_of_consul_fits() {
        // Real entries have longer strings for as many objects.
        let entry = concat!(
            r#"{"Node":{"ID":"40e4a748-2192-161a-0510-9bf59fe950b5","Node":"a","Address":"10.0.0.1","#,
            r#""Datacenter":"dc1","Meta":{"consul-version":"1"},"CreateIndex":1,"ModifyIndex":1},"#,
            r#""Service":{"ID":"a","Service":"web","Tags":[],"Port":80,"EnableTagOverride":false,"#,
            r#""Weights":{"Passing":1,"Warning":1},"CreateIndex":1,"ModifyIndex":1},"Checks":[]},"#,
        );
        let mut budget = JsonBudget::for_listings();
        budget.spend(entry.as_bytes()).unwrap();
        assert!(budget.spent_bytes * (MAX_FILE_BYTES / entry.len()) < budget.max_bytes);
    }
}
