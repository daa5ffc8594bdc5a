//! Recognizes TFTP (RFC 1350), whose servers serve each transfer from a new port.

/// Whether a datagram is a read or write request: an opcode, a file name and a mode.
pub fn is_tftp_request(datagram: &[u8]) -> bool {
    let [0, 1 | 2, fields @ ..] = datagram else { return false };
    fields.split(|byte| *byte == 0).nth(1).is_some_and(|mode| {
        mode.eq_ignore_ascii_case(b"octet") || mode.eq_ignore_ascii_case(b"netascii")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_requests_are_recognized() {
        assert!(is_tftp_request(b"\0\x01boot\0octet\0blksize\x001400\0"));
        assert!(is_tftp_request(b"\0\x02log\0NetASCII\0"));
        for other in [&b"\0\x03a\0octet\0"[..], b"\0\x01\x01\0\0\x01\0\0", b"\0\x01", b""] {
            assert!(!is_tftp_request(other));
        }
    }
}
