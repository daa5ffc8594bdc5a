//! Which trace a request belongs to: `traceparent` and `tracestate`
//! (<https://www.w3.org/TR/trace-context/>).

use crate::{Fields, Head};

/// A parsed `traceparent` header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TraceContext {
    /// The trace id; not zero.
    pub trace_id: [u8; 16],
    /// The caller's span id; not zero.
    pub parent_id: [u8; 8],
    /// Only [`SAMPLED`](Self::SAMPLED) has a meaning here.
    pub flags: u8,
}

/// `traceparent` of version 00: `00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01`.
const TRACEPARENT_LEN: usize = 55;

impl TraceContext {
    /// The flag that says that the caller records this trace.
    pub const SAMPLED: u8 = 1;

    /// The context in which a request was sent; `None` if it has none, or a malformed one, or
    /// several.
    ///
    /// As the standard demands, a later version is read like the known one, and what it adds is
    /// ignored.
    pub fn of(fields: &Fields<'_>) -> Option<Self> {
        let mut parents = fields.find_all("traceparent");
        let text = parents.next().filter(|_| parents.next().is_none())?;
        let [version] = hex(text.get(..2)?)?;
        let is_whole = match text.get(TRACEPARENT_LEN) {
            None => true,
            Some(next) => version > 0 && *next == b'-',
        };
        let has_dashes = [2, 35, 52].iter().all(|at| text.get(*at) == Some(&b'-'));
        let context = Self {
            trace_id: hex(text.get(3..35)?)?,
            parent_id: hex(text.get(36..52)?)?,
            flags: hex::<1>(text.get(53..55)?)?[0],
        };
        let is_valid = is_whole
            && has_dashes
            && version != 0xff
            && context.trace_id != [0; 16]
            && context.parent_id != [0; 8];
        is_valid.then_some(context)
    }

    /// Whether the caller records this trace.
    pub fn is_sampled(&self) -> bool {
        self.flags & Self::SAMPLED != 0
    }

    /// Adds `traceparent`, and `tracestate` as it was received with `fields`, if there are any.
    pub fn add_to(&self, head: &mut Head, fields: Option<&Fields<'_>>) {
        head.add_unchecked("traceparent", |out| {
            out.extend_from_slice(b"00-");
            out.extend(hex_digits(&self.trace_id));
            out.push(b'-');
            out.extend(hex_digits(&self.parent_id));
            out.push(b'-');
            out.extend(hex_digits(&[self.flags]));
        });
        for state in fields.iter().flat_map(|fields| fields.find_all("tracestate")) {
            head.add("tracestate", state);
        }
    }
}

/// The bytes as hexadecimal digits in lower case.
pub fn hex_digits(bytes: &[u8]) -> impl Iterator<Item = u8> {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.map(|digit| DIGITS[usize::from(digit)])
}

/// `N` bytes as hexadecimal digits, which must be in lower case.
fn hex<const N: usize>(text: &[u8]) -> Option<[u8; N]> {
    let digit = |byte: u8| match byte {
        b'0'..=b'9' => Some(byte - b'0'),
        b'a'..=b'f' => Some(byte - b'a' + 10),
        _ => None,
    };
    let mut bytes = [0; N];
    let (pairs, []) = text.as_chunks::<2>() else { return None };
    if pairs.len() != N {
        return None;
    }
    for (byte, [high, low]) in bytes.iter_mut().zip(pairs) {
        *byte = digit(*high)? << 4 | digit(*low)?;
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FieldKind, HeadLimits, HeaderScratch, ParseProgress, ParseStatus, parse_request};

    /// What a request with these lines passes on.
    fn passed(lines: &str) -> Option<String> {
        let bytes = format!("GET / HTTP/1.1\r\nHost: a\r\n{lines}\r\n");
        let limits = HeadLimits { head_bytes: 4_096, headers: 100, target_bytes: 100 };
        let mut progress = ParseProgress::new();
        let mut scratch = HeaderScratch::new();
        let Ok(ParseStatus::Complete(head)) =
            parse_request(bytes.as_bytes(), &limits, &mut progress, &mut scratch)
        else {
            panic!("{lines}");
        };
        assert_eq!(head.kinds.has(FieldKind::Trace), lines.to_lowercase().contains("trace"));
        let mut out = Head::default();
        TraceContext::of(&head.fields)?.add_to(&mut out, Some(&head.fields));
        let out = out.field_text().to_vec();
        Some(String::from_utf8(out).unwrap())
    }

    const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

    #[test]
    fn valid_contexts_are_passed_on() {
        let known = format!("traceparent: 00-{TRACE}-00f067aa0ba902b7-01\r\n");
        for lines in [
            known.clone(),
            known.replace("traceparent", "TraceParent"),
            // Future versions may have more fields.
            known.replace(": 00", ": 01"),
            known.replace(": 00", ": cc").replace("-01\r", "-01-what-ever\r"),
        ] {
            assert_eq!(passed(&lines), Some(known.clone()), "{lines}");
        }
        let states = "tracestate: a=1,b=2\r\ntracestate: c=3\r\n";
        assert_eq!(passed(&format!("{states}{known}")), Some(format!("{known}{states}")));
    }

    #[test]
    fn malformed_contexts_are_ignored() {
        let known = format!("traceparent: 00-{TRACE}-00f067aa0ba902b7-01\r\n");
        for (part, by) in [
            (": 00", ": ff"),
            (": 00", ": 0"),
            (": 00", ": 0g"),
            (TRACE, "00000000000000000000000000000000"),
            (TRACE, "4BF92F3577B34DA6A3CE929D0E0E4736"),
            (TRACE, "4bf92f3577b34da6a3ce929d0e0e473"),
            ("00f067aa0ba902b7", "0000000000000000"),
            ("-01\r", "-1\r"),
            ("-01\r", "\r"),
            ("-01\r", "-01-more\r"),
            ("-01\r", "-010\r"),
            ("b7-01", "b7_01"),
            (
                "\r\n",
                "\r\ntraceparent: 00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01\r\n",
            ),
        ] {
            assert_eq!(passed(&known.replacen(part, by, 1)), None, "{part} → {by}");
        }
        assert_eq!(passed(&known.replace(": 00", ": cc").replace("-01\r", "-01what\r")), None);
        assert_eq!(
            (passed(""), passed("traceparent:\r\n"), passed("tracestate: a=1\r\n")),
            (None, None, None)
        );
    }
}
