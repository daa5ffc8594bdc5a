//! Which part of a request's body a firewall gets.
//!
//! A body within the limit is checked whole. Of a larger upload in a multipart form, the beginning is
//! checked. A larger form, JSON or XML cannot be checked, because a firewall takes a cut one for a
//! syntax error. Any other large body is left out, and so is that of a gRPC call.

use evenkeel_http1::{Head, is_grpc};

use super::multipart;

/// How a body is checked, according to its `Content-Type`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BodyKind {
    /// Messages of gRPC. The client may wait for a response before it ends the body.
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
        let essence = text.split([';', ',', ' ', '\t']).next().unwrap_or_default();
        let essence = essence.to_ascii_lowercase();
        let (main_type, subtype) = essence.split_once('/').unwrap_or_default();
        let is_structured = subtype.starts_with("x-www-form-urlencoded")
            || subtype.contains("json")
            || subtype == "xml"
            || subtype.ends_with("+xml");

        match main_type {
            "multipart" => multipart::boundary(&text).map_or(Self::Structured, Self::Multipart),
            "application" | "text" if is_structured => Self::Structured,
            _ if is_grpc(value) => Self::Stream,
            _ => Self::Opaque,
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
            Self::Stream | Self::Opaque => Excerpt::Omitted,
            // With fewer bytes, the framing of the body was padded.
            Self::Multipart(boundary) if beginning.len() >= max_bytes => {
                multipart::close(beginning, boundary, max_bytes)
                    .map_or(Excerpt::TooLarge, Excerpt::Beginning)
            }
            Self::Multipart(_) | Self::Structured => Excerpt::TooLarge,
        }
    }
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
        for value in ["application/grpc", "application/grpc+proto", "application/grpc-web"] {
            assert_eq!(kind(&[value]), BodyKind::Stream, "{value}");
        }
    }

    #[test]
    fn a_multipart_body_that_was_cut_early_is_too_large() {
        let kind = kind(&["multipart/form-data; boundary=b"]);
        let body = b"--b\r\ncontent-disposition: form-data; filename=a\r\n\r\n".to_vec();
        assert_eq!(kind.excerpt_of_cut(body, 1000), Excerpt::TooLarge);
    }
}
