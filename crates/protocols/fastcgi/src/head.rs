//! The head of a CGI response (RFC 3875 §6).

/// The connection to the client is ours to describe (§6.3.4).
const DROPPED_FIELDS: [&[u8]; 4] = [b"status", b"connection", b"keep-alive", b"transfer-encoding"];

/// What a head says about its body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeadSummary {
    /// From 200 on.
    pub status: u16,
    /// The value of `Content-Length`.
    pub content_length: Option<u64>,
}

/// `Status` is not that of a final response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the Status of the response is invalid")]
pub struct BadStatus;

/// The length of the head at the start of `output`, with its blank line, if that has arrived. The first
/// `searched` bytes were not enough.
pub fn head_length(output: &[u8], searched: usize) -> Option<usize> {
    let is_end = |length: &usize| {
        matches!(
            output[..*length],
            [b'\n'] | [b'\r', b'\n'] | [.., b'\n', b'\n'] | [.., b'\n', b'\r', b'\n']
        )
    };
    (searched + 1..=output.len()).find(is_end)
}

/// Appends the status line and the fields, without the blank line. They still need an HTTP parser.
///
/// # Errors
/// See [`BadStatus`].
pub fn write_http_head(head: &[u8], out: &mut Vec<u8>) -> Result<HeadSummary, BadStatus> {
    let lines =
        head.split(|byte| *byte == b'\n').map(|line| line.strip_suffix(b"\r").unwrap_or(line));

    let begin = out.len();
    let mut written_status = None;
    let mut implied_status: &[u8] = b"200 OK";
    let mut content_length = None;
    for line in lines.take_while(|line| !line.is_empty()) {
        let colon = line.iter().position(|byte| *byte == b':').unwrap_or(0);
        let value = line[colon + 1..].trim_ascii();
        let is = |name: &[u8]| line[..colon].eq_ignore_ascii_case(name);

        if is(b"status") {
            written_status = written_status.or(Some(value));
        } else if is(b"location") {
            implied_status = b"302 Found";
        } else if is(b"content-length") {
            content_length = number(value);
        }
        if !DROPPED_FIELDS.into_iter().any(is) {
            out.extend_from_slice(line);
            out.extend_from_slice(b"\r\n");
        }
    }

    let (code, phrase) =
        written_status.unwrap_or(implied_status).split_at_checked(3).ok_or(BadStatus)?;
    let status = match (number(code), phrase) {
        (Some(status @ 200..), [] | [b' ', ..]) => status,
        _ => return Err(BadStatus),
    };

    // The status line goes before the fields.
    let fields = out.len() - begin;
    for part in [b"HTTP/1.1 ", code, b" ", phrase.trim_ascii(), b"\r\n"] {
        out.extend_from_slice(part);
    }
    out[begin..].rotate_left(fields);
    Ok(HeadSummary { status, content_length })
}

fn number<N: std::str::FromStr>(digits: &[u8]) -> Option<N> {
    str::from_utf8(digits).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn converted(output: &str) -> Result<String, BadStatus> {
        let length = head_length(output.as_bytes(), 0).unwrap();
        assert_eq!(&output[length..], "body");

        let mut out = Vec::new();
        write_http_head(&output.as_bytes()[..length], &mut out)?;
        Ok(String::from_utf8(out).unwrap().replace("\r\n", "|"))
    }

    #[test]
    fn the_status_is_written_or_implied() {
        for (output, expected) in [
            ("\r\nbody", "HTTP/1.1 200 OK|"),
            ("A: 1\nA: 2\nTransfer-Encoding: chunked\n\nbody", "HTTP/1.1 200 OK|A: 1|A: 2|"),
            ("Location: /a\r\n\r\nbody", "HTTP/1.1 302 Found|Location: /a|"),
            ("Location: /a\r\nSTATUS:201\r\n\r\nbody", "HTTP/1.1 201 |Location: /a|"),
            ("Status: 404 Not Found\nStatus: 200\n\nbody", "HTTP/1.1 404 Not Found|"),
        ] {
            assert_eq!(converted(output).unwrap(), expected);
        }
        for status in ["", "OK", "101 Switching", "2000", "+20"] {
            assert_eq!(converted(&format!("Status: {status}\n\nbody")), Err(BadStatus));
        }
    }
}
