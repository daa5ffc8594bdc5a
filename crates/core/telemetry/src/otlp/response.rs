//! The responses of collectors.

/// What a collector says about a request that it has accepted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PartialSuccess {
    /// How many spans or data points it has rejected.
    pub rejected: u64,
    /// Why, or a warning. Untrusted text.
    pub message: String,
}

impl PartialSuccess {
    /// Reads an `Export…ServiceResponse`. Anything unreadable counts as a full success.
    pub fn of(response: &[u8]) -> Self {
        let partial = field(response, 1).map(|(_, bytes)| bytes).unwrap_or_default();
        let rejected = field(partial, 1).map_or(0, |(number, _)| number);
        Self { rejected, message: status_message(partial) }
    }
}

/// The text in a `google.rpc.Status`, which is untrusted; empty if there is none.
pub fn status_message(status: &[u8]) -> String {
    String::from_utf8_lossy(field(status, 2).map(|(_, bytes)| bytes).unwrap_or_default())
        .into_owned()
}

/// The value of a field: as a varint, and as bytes.
fn field(mut message: &[u8], wanted: u64) -> Option<(u64, &[u8])> {
    loop {
        let tag = varint(&mut message)?;
        let (number, length) = match tag & 7 {
            0 => (varint(&mut message)?, 0),
            1 => (0, 8),
            2 => (0, usize::try_from(varint(&mut message)?).ok()?),
            5 => (0, 4),
            _ => return None,
        };
        let (bytes, rest) = message.split_at_checked(length)?;
        if tag >> 3 == wanted {
            return Some((number, bytes));
        }
        message = rest;
    }
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let last = bytes.iter().take(10).position(|byte| *byte < 0x80)?;
    let (digits, rest) = bytes.split_at(last + 1);
    *bytes = rest;
    Some(digits.iter().rev().fold(0, |value, digit| value << 7 | u64::from(digit & 0x7f)))
}
