//! Turns the beginning of a multipart body (RFC 2046 §5.1.1) into a complete one.

use memchr::memmem;

const MAX_BOUNDARY_BYTES: usize = 70;
/// Bounds the search in a body that consists of delimiters.
const MAX_PART_HEADERS: usize = 16;
const CLOSING: &[u8] = b"--\r\n";

/// The boundary in a `Content-Type`, if it has exactly one.
pub(super) fn boundary(content_type: &str) -> Option<Box<str>> {
    let parameters = content_type.split(';').filter_map(|parameter| parameter.split_once('='));
    let mut values = parameters.filter(|(name, _)| name.trim().eq_ignore_ascii_case("boundary"));

    let (_, value) = values.next()?;
    let value = value.trim().trim_matches('"');
    let is_valid = (1..=MAX_BOUNDARY_BYTES).contains(&value.len()) && values.next().is_none();
    is_valid.then(|| value.into())
}

/// Ends `body` with the closing delimiter, within `max_bytes`. Returns `None` if no file begins in it,
/// since it is then an oversized form and not an upload.
pub(super) fn close(mut body: Vec<u8>, boundary: &str, max_bytes: usize) -> Option<Vec<u8>> {
    let delimiter = format!("\r\n--{boundary}").into_bytes();
    body.truncate(max_bytes.checked_sub(delimiter.len() + CLOSING.len())?);

    // Strict parsers reject a line that resembles a delimiter.
    let cut_delimiter = (1..delimiter.len()).rfind(|length| body.ends_with(&delimiter[..*length]));
    body.truncate(body.len() - cut_delimiter.unwrap_or(0));

    // A part whose headers are incomplete is left out.
    if let Some(last_part) = memmem::rfind(&body, &delimiter)
        && memmem::find(&body[last_part..], b"\r\n\r\n").is_none()
    {
        body.truncate(last_part);
    }

    let later_parts = memmem::find_iter(&body, &delimiter).map(|start| start + delimiter.len());
    let has_file = std::iter::once(0).chain(later_parts).any(|start| is_file(&body[start..]));
    if !has_file {
        return None;
    }

    body.extend_from_slice(&delimiter);
    body.extend_from_slice(CLOSING);
    Some(body)
}

/// Returns true if the part that begins in the first line of `rest` names a file. Browsers send an
/// empty name if the user has chosen no file.
fn is_file(rest: &[u8]) -> bool {
    let lines = rest.trim_ascii_start().split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    let mut headers = lines.take_while(|line| !line.is_empty()).take(MAX_PART_HEADERS);

    headers.any(|line| {
        let line = String::from_utf8_lossy(line).to_ascii_lowercase();
        let Some(value) = line.strip_prefix("content-disposition:") else { return false };

        let mut parameters = value.split(';').filter_map(|parameter| parameter.split_once('='));
        parameters.any(|(name, value)| {
            matches!(name.trim(), "filename" | "filename*") && !matches!(value, "" | "\"\"")
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "--edge\r\ncontent-disposition: form-data; name=a; filename=a\r\n\r\none";
    const FIELD: &str = "\r\n--edge\r\ncontent-disposition: form-data; name=b\r\n\r\n";
    const END: &str = "\r\n--edge--\r\n";

    #[test]
    fn every_cut_leaves_complete_parts() {
        let whole = format!("{FILE}{FIELD}two{END}");

        for kept in FILE.len()..whole.len() {
            let max_bytes = kept + END.len();
            let closed = close(whole.clone().into_bytes(), "edge", max_bytes).unwrap();
            assert!(closed.len() <= max_bytes);

            let closed = String::from_utf8(closed).unwrap();
            let rest = closed.strip_prefix(FILE).unwrap().strip_suffix(END).unwrap();
            let value = rest.strip_prefix(FIELD);
            assert!(rest.is_empty() || value.is_some_and(|own| "two".starts_with(own)), "{rest:?}");
            assert_eq!(value.is_some(), kept > FILE.len() + FIELD.len(), "{kept}");
        }
    }

    #[test]
    fn a_form_without_a_file_is_not_closed() {
        let no_file = FILE.replace("filename=a", "filename=\"\"");
        for first in [format!("{}filename=a", &FIELD[2..]), no_file] {
            let body = format!("{first}{FIELD}{}", "a".repeat(300));
            assert_eq!(close(body.into_bytes(), "edge", 300), None, "{first}");
        }
    }

    #[test]
    fn the_boundary_must_be_unambiguous() {
        assert_eq!(boundary("multipart/form-data; Boundary=\"a=b\"").as_deref(), Some("a=b"));
        assert_eq!(boundary("multipart/form-data; boundary=a; boundary=b"), None);
        assert_eq!(boundary("multipart/form-data; boundary="), None);
    }
}
