//! Which part of a request's body a firewall gets.
//!
//! A body within the limit is checked whole. Of a larger upload in a multipart form, the beginning is
//! checked. A larger form, JSON or XML cannot be checked, because a firewall takes a cut one for a
//! syntax error. Any other large body is left out, and so is a gRPC stream.

use evenkeel_http1::{Head, is_grpc};

use super::multipart;

/// How a body is checked, according to its `Content-Type`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BodyKind {
    /// Messages of gRPC without a declared length. The client may wait for a response before it ends the body.
    Stream,
    /// A form, JSON or XML, which applications parse into parameters.
    Structured,
    /// A multipart form with this boundary.
    Multipart(Box<str>),
    /// Anything else, such as a file.
    Opaque,
}

/// What a firewall gets of a body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Excerpt {
    /// All of it.
    Whole(Vec<u8>),
    /// Its beginning, completed to a valid body.
    Beginning(Vec<u8>),
    /// None of it.
    Omitted,
    /// The body would have to be checked whole, but exceeds the limit.
    TooLarge,
}

impl BodyKind {
    /// The kind of the body that follows this head.
    pub fn of(head: &Head) -> Self {
        let mut values = head.get_all("content-type");
        let Some(value) = values.next() else { return Self::Opaque };

        // The application may follow any of several types.
        if values.next().is_some() {
            return Self::Structured;
        }

        let text = String::from_utf8_lossy(value);
        let mut types = text.split(',').map(essence);
        let first = types.next().unwrap_or_default();

        // A comma may also be part of a parameter, as in `codecs=vp8,opus`.
        let has_further_type = types.any(|other| is_structured(&other) || is_multipart(&other));

        if has_further_type || is_structured(&first) {
            Self::Structured
        } else if is_multipart(&first) {
            multipart::boundary(&text).map_or(Self::Structured, Self::Multipart)
        } else if is_grpc(value) && head.get("content-length").is_none() {
            Self::Stream
        } else {
            Self::Opaque
        }
    }

    /// The excerpt of a body with this declared length, if no byte has to be read for it.
    pub fn excerpt_by_length(&self, length: Option<u64>, max_bytes: usize) -> Option<Excerpt> {
        let is_large = length.is_some_and(|length| length > max_bytes as u64);
        match self {
            _ if length == Some(0) => Some(Excerpt::Whole(Vec::new())),
            Self::Stream => Some(Excerpt::Omitted),
            Self::Structured if is_large => Some(Excerpt::TooLarge),
            Self::Opaque if is_large => Some(Excerpt::Omitted),
            _ => None,
        }
    }

    /// The excerpt of a body that has not ended after these first bytes.
    pub fn excerpt_of_cut(&self, beginning: Vec<u8>, max_bytes: usize) -> Excerpt {
        match self {
            // With fewer bytes, the framing of the body was padded.
            _ if beginning.len() < max_bytes => Excerpt::TooLarge,
            Self::Stream | Self::Opaque => Excerpt::Omitted,
            Self::Multipart(boundary) => multipart::close(beginning, boundary, max_bytes)
                .map_or(Excerpt::TooLarge, Excerpt::Beginning),
            Self::Structured => Excerpt::TooLarge,
        }
    }
}

/// A media type without its parameters, in lower case.
fn essence(media_type: &str) -> String {
    let essence = media_type.trim_start().split([';', ' ', '\t']).next().unwrap_or_default();
    essence.to_ascii_lowercase()
}

fn is_structured(essence: &str) -> bool {
    let Some(("application" | "text", subtype)) = essence.split_once('/') else { return false };

    subtype.starts_with("x-www-form-urlencoded")
        || subtype.contains("json")
        || subtype == "xml"
        || subtype.ends_with("+xml")
}

fn is_multipart(essence: &str) -> bool {
    essence.starts_with("multipart/")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(types: &[&str]) -> BodyKind {
        let mut head = Head::default();
        head.start_request("POST", "/");
        types.iter().for_each(|value| head.add("content-type", value));
        BodyKind::of(&head)
    }

    #[test]
    fn no_spelling_hides_a_structured_type() {
        for types in [
            &["application/x-www-form-urlencoded"][..],
            &["Application/X-WWW-Form-Urlencoded,a"],
            &["application/json ; charset=utf-8"],
            &["application/vnd.api+json"],
            &["application/grpc+json"],
            &["text/xml"],
            &["text/plain, application/x-www-form-urlencoded"],
            &["text/plain;a=b,multipart/form-data; boundary=b"],
            &["application/soap+xml"],
            &["multipart/form-data"],
            &["application/grpc", "application/json"],
        ] {
            assert_eq!(kind(types), BodyKind::Structured, "{types:?}");
        }
    }

    #[test]
    fn files_and_streams_are_not_structured() {
        let document = "application/vnd.openxmlformats-officedocument.wordprocessingml.document";
        for types in [&[][..], &["image/svg+xml"], &["application/octet-stream"], &[document]] {
            assert_eq!(kind(types), BodyKind::Opaque, "{types:?}");
        }
        assert_eq!(kind(&["video/webm;codecs=vp8,opus"]), BodyKind::Opaque);
        for value in ["application/grpc", "application/grpc+proto", "application/grpc-web"] {
            assert_eq!(kind(&[value]), BodyKind::Stream, "{value}");
        }
    }

    #[test]
    fn a_grpc_body_with_a_declared_length_is_checked() {
        let mut head = Head::default();
        head.start_request("POST", "/");
        head.add("content-type", "application/grpc-web");
        head.add("content-length", "20");
        assert_eq!(BodyKind::of(&head).excerpt_by_length(Some(20), 1000), None);
    }

    #[test]
    fn a_body_that_was_cut_early_is_too_large() {
        assert_eq!(BodyKind::Opaque.excerpt_of_cut(vec![0; 999], 1000), Excerpt::TooLarge);
        assert_eq!(BodyKind::Opaque.excerpt_of_cut(vec![0; 1000], 1000), Excerpt::Omitted);

        let kind = kind(&["multipart/form-data; boundary=b"]);
        let body = b"--b\r\ncontent-disposition: form-data; filename=a\r\n\r\n".to_vec();
        assert_eq!(kind.excerpt_of_cut(body, 1000), Excerpt::TooLarge);
    }
}
