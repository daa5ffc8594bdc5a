//! The priority of a response (RFC 9218 §4), for HTTP/2 and HTTP/3.

const DEFAULT_URGENCY: u8 = 3;
const LAST_URGENCY: u8 = 7;

/// When a response is sent if the connection cannot carry all of them at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Priority {
    /// From 0, which goes first, to 7.
    pub(crate) urgency: u8,
    /// The client can use a part of the response, so it takes turns with others of its urgency.
    pub(crate) is_incremental: bool,
}

impl Priority {
    /// For a request without a signal. Unlike the RFC's default it is incremental, because gRPC
    /// clients and other proxies expect all their streams to make progress (§10.1).
    pub const UNSIGNALLED: Self = Self { urgency: DEFAULT_URGENCY, is_incremental: true };

    /// For a signal without parameters.
    pub(crate) const DEFAULT: Self = Self { urgency: DEFAULT_URGENCY, is_incremental: false };

    /// For a response that has lost its urgency.
    pub(crate) const BACKGROUND: Self = Self { urgency: LAST_URGENCY, is_incremental: true };

    /// Applies the parameters of a field value. Unknown and invalid ones are ignored.
    pub(crate) fn merge(mut self, value: &[u8]) -> Self {
        for member in dictionary_members(value) {
            let without_parameters = member.split(|byte| *byte == b';').next().unwrap_or_default();

            match without_parameters.trim_ascii() {
                [b'u', b'=', digit @ b'0'..=b'7'] => self.urgency = digit - b'0',
                b"i" | b"i=?1" => self.is_incremental = true,
                b"i=?0" => self.is_incremental = false,
                _ => {}
            }
        }

        self
    }
}

/// Splits a dictionary (RFC 9651 §3.2) at the commas outside strings.
fn dictionary_members(value: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut is_in_string = false;
    let mut is_escaped = false;

    value.split(move |byte| {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = is_in_string,
            b'"' => is_in_string = !is_in_string,
            _ => {}
        }
        *byte == b',' && !is_in_string
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_parameters_apply() {
        for (value, urgency, is_incremental) in [
            ("", 3, false),
            ("u=0", 0, false),
            ("u=5, i", 5, true),
            ("i=?1;x=2,\tu=7;y", 7, true),
            ("i, u=1, u=2, i=?0", 2, false),
            ("u=8, u=-1, u=10, U=1, u=a, i=1", 3, false),
            (r#"x="a\", u=0, b", i"#, 3, true),
        ] {
            let expected = Priority { urgency, is_incremental };
            assert_eq!(Priority::DEFAULT.merge(value.as_bytes()), expected, "{value}");
        }
    }
}
