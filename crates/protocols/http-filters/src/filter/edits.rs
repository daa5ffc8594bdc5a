//! What a filter can learn and change besides header fields: the request line, the pool, the status,
//! a response of its own, and the access log.

use std::net::IpAddr;

use evenkeel_http1::{Head, is_token};
use evenkeel_types::{LabelError, Labels, Subset};

use super::{Decision, Headers, Request, Response, WrittenFields};

/// These change how a request or its response is framed, or must never reach a target.
const FIXED_METHODS: [&str; 3] = ["CONNECT", "HEAD", "TRACE"];
const MAX_LOG_FIELDS: usize = 32;
const MAX_LOG_NAME_BYTES: usize = 64;
const MAX_LOG_VALUE_BYTES: usize = 1_024;

/// Why a message cannot be changed in this way. It stays as it was.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EditError {
    /// The method is no token, or the change involves `HEAD`, `CONNECT`, `TRACE` or an upgrade.
    #[error(
        "a method must be a token, and HEAD, CONNECT, TRACE and upgrades cannot be changed to or from"
    )]
    Method,
    /// The path or the query has characters that must be percent-encoded.
    #[error("a path must begin with a slash, and a path or a query must be percent-encoded")]
    Target,
    /// The route has chosen a file or a script already.
    #[error(
        "on a route with files or FastCGI, a filter cannot change the method, the path, the query, the pool or the targets"
    )]
    ServesFiles,
    /// One of the two statuses has rules of its own for the body.
    #[error(
        "a status must be from 200 to 599, and 204, 205, 206 and 304 cannot be changed to or from"
    )]
    Status,
    /// The name of a log field is invalid, or there are too many.
    #[error(
        "a request has at most 32 log fields, whose names have 1 to 64 of the characters a-z, 0-9 and _"
    )]
    LogField,
    /// No target can have this label or this name.
    #[error(transparent)]
    Label(#[from] LabelError),
}

/// The TLS session of the client's connection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Tls {
    /// `1.2` or `1.3`.
    pub version: &'static str,
    /// The host that the client has requested in the handshake (SNI), in lower case.
    pub server_name: Option<String>,
    /// The protocol that was agreed on by ALPN, such as `h2`.
    pub protocol: Option<String>,
    /// Whether the client has presented a certificate that was verified. The request's headers
    /// describe it, as they do for targets.
    pub has_client_certificate: bool,
}

/// What the proxy knows of a request besides its head.
#[derive(Debug, Clone, Default)]
pub struct RequestFacts {
    /// The client's address; `None` on a unix socket.
    pub client: Option<IpAddr>,
    /// Whether the client uses TLS, with us or with a trusted proxy.
    pub is_secure: bool,
    /// `None` if our own connection has no TLS.
    pub tls: Option<Tls>,
    /// The route has looked for a file or a script by the request's path.
    pub serves_files: bool,
    /// Gets the names of the fields that filters set.
    pub written: WrittenFields,
}

/// What the filters of a request have asked the proxy to do.
#[derive(Debug, Default)]
pub struct Choices {
    /// They have changed the method.
    pub has_new_method: bool,
    /// They have changed the path, which the proxy has yet to check.
    pub has_new_path: bool,
    /// The name of the pool that replaces the route's action.
    pub pool: Option<String>,
    /// Which targets of the pool may get the request.
    pub subset: Subset,
    /// What replaces the pool's `hash_by`.
    pub hash_key: Option<Vec<u8>>,
    /// The response of the filter that has just run.
    pub response: Option<LocalResponse>,
    /// Each name occurs once.
    pub log_fields: Vec<(String, Vec<u8>)>,
}

/// A response with any headers and body, for [`Request::respond`].
#[derive(Debug, Clone)]
pub struct LocalResponse {
    status: u16,
    head: Head,
    body: Vec<u8>,
}

impl Choices {
    /// Whether the request line, the pool or the target differ from what the route has decided.
    pub fn changes_forwarding(&self) -> bool {
        let has_new_target =
            self.pool.is_some() || !self.subset.is_whole() || self.hash_key.is_some();
        self.has_new_method || self.has_new_path || has_new_target
    }
}

impl LocalResponse {
    /// The status must be from 200 to 599; with any other, the request is rejected (`filter-failed`).
    /// `Content-Length` and `Date` are added when it is sent.
    pub fn new(status: u16, body: impl Into<Vec<u8>>) -> Self {
        let mut head = Head::default();
        head.start_response(status.clamp(200, 599), b"");
        Self { status, head, body: body.into() }
    }

    /// Its header fields.
    pub fn headers(&mut self) -> Headers<'_> {
        Headers::new(&mut self.head)
    }

    #[doc(hidden)]
    pub fn decision(&self) -> Decision {
        Decision::Respond { status: self.status, body: String::new() }
    }

    #[doc(hidden)]
    pub fn into_parts(self) -> (Head, Vec<u8>) {
        (self.head, self.body)
    }
}

impl Request<'_> {
    /// The path without the query, percent-encoded.
    pub fn path(&self) -> &str {
        let target = self.path_and_query();
        target.split_once('?').map_or(target, |(path, _)| path)
    }

    /// The query without its `?`, percent-encoded.
    pub fn query(&self) -> Option<&str> {
        self.path_and_query().split_once('?').map(|(_, query)| query)
    }

    /// Whether the client uses TLS, with Evenkeel or with a trusted proxy in front of it.
    pub fn is_secure(&self) -> bool {
        self.filtering.facts.is_secure
    }

    /// `None` if the connection to Evenkeel has no TLS.
    pub fn tls(&self) -> Option<&Tls> {
        self.filtering.facts.tls.as_ref()
    }

    /// Changes the method that the target gets. The request is not routed again, and bypasses the
    /// cache.
    ///
    /// # Errors
    /// [`EditError::Method`] or [`EditError::ServesFiles`].
    pub fn set_method(&mut self, method: &str) -> Result<(), EditError> {
        if method == self.method() {
            return Ok(());
        }

        let is_fixed =
            |name: &str| FIXED_METHODS.iter().any(|fixed| fixed.eq_ignore_ascii_case(name));
        // Only `OPTIONS` can have the path `*`.
        let needs_its_method = self.headers.get("upgrade").is_some() || self.path() == "*";
        if !is_token(method.as_bytes())
            || is_fixed(method)
            || is_fixed(self.method())
            || needs_its_method
        {
            return Err(EditError::Method);
        }

        self.set_line(Some(method), None)?;
        self.filtering.choices.has_new_method = true;
        Ok(())
    }

    /// Changes the path that the target gets, and keeps the query. The request is not routed again.
    ///
    /// The path is then checked like the result of `rewrite`: the request is rejected if it has a
    /// `..`, or if another route of the site has stricter rules for it.
    ///
    /// # Errors
    /// [`EditError::Target`] or [`EditError::ServesFiles`].
    pub fn set_path(&mut self, path: &str) -> Result<(), EditError> {
        if !path.starts_with('/') || path.contains('?') || !is_encoded(path) {
            return Err(EditError::Target);
        }

        self.set_line(None, Some(&join(path, self.query())))?;
        self.filtering.choices.has_new_path = true;
        Ok(())
    }

    /// Changes the query, which is given without its `?`. `None` removes it.
    ///
    /// # Errors
    /// [`EditError::Target`] or [`EditError::ServesFiles`].
    pub fn set_query(&mut self, query: Option<&str>) -> Result<(), EditError> {
        if !query.is_none_or(is_encoded) || !self.path().starts_with('/') {
            return Err(EditError::Target);
        }

        self.set_line(None, Some(&join(self.path(), query)))?;
        // A route may have conditions for the query.
        self.filtering.choices.has_new_path = true;
        Ok(())
    }

    /// Forwards the request to this pool, whatever the route's own action is. If there is no such
    /// pool, the request is rejected (`filter-failed`).
    ///
    /// The guards of other routes to that pool do not apply, so never take the name from a client
    /// without checking it.
    ///
    /// # Errors
    /// [`EditError::ServesFiles`].
    pub fn set_pool(&mut self, name: &str) -> Result<(), EditError> {
        self.forwarding_choices()?.pool = Some(name.to_owned());
        Ok(())
    }

    /// Lets only the targets with this label get the request, in all its attempts. This adds to the labels
    /// of earlier calls and of the route's `subset`, and replaces one with the same name. If the pool has no
    /// such target, the request is rejected (`no-matching-target`).
    ///
    /// # Errors
    /// [`EditError::Label`] or [`EditError::ServesFiles`].
    pub fn set_label(&mut self, name: &str, value: &str) -> Result<(), EditError> {
        let labels = &mut self.forwarding_choices()?.subset.labels;
        *labels = Labels::new(labels.iter().chain([(name, value)]))?;
        Ok(())
    }

    /// Like [`set_label`](Self::set_label), for the pool's target with this `name` or address. No other
    /// target gets the request if that one fails.
    ///
    /// # Errors
    /// [`EditError::Label`] or [`EditError::ServesFiles`].
    pub fn set_target(&mut self, target: &str) -> Result<(), EditError> {
        let choices = self.forwarding_choices()?;
        Labels::check("target", target)?;
        choices.subset.target = Some(target.into());
        Ok(())
    }

    /// Sets what an algorithm such as `rendezvous` hashes, instead of the client's address or the
    /// pool's `hash_by`. A pool with affinity by address binds this key instead, and one with affinity by a
    /// cookie or a header ignores it.
    pub fn set_hash_key(&mut self, key: impl Into<Vec<u8>>) {
        self.filtering.choices.hash_key = Some(key.into());
    }

    /// Returns the decision that sends this response. The filter must return that decision.
    #[must_use = "the response is sent only if the filter returns this"]
    pub fn respond(&mut self, response: LocalResponse) -> Decision {
        self.filtering.choices.response.insert(response).decision()
    }

    /// Adds the field `filter_NAME` to the request's line in the access log, or replaces it. Only the
    /// first 1,024 bytes of the value are kept. The formats `common` and `combined` have no such fields.
    ///
    /// # Errors
    /// [`EditError::LogField`].
    pub fn set_log_field(&mut self, name: &str, value: impl AsRef<[u8]>) -> Result<(), EditError> {
        let is_plain = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_');
        if !(1..=MAX_LOG_NAME_BYTES).contains(&name.len()) || !name.bytes().all(is_plain) {
            return Err(EditError::LogField);
        }

        let key = format!("filter_{name}");
        let fields = &mut self.filtering.choices.log_fields;
        fields.retain(|(own, _)| *own != key);
        if fields.len() >= MAX_LOG_FIELDS {
            return Err(EditError::LogField);
        }

        let value = value.as_ref();
        fields.push((key, value[..value.len().min(MAX_LOG_VALUE_BYTES)].to_vec()));
        Ok(())
    }

    fn forwarding_choices(&mut self) -> Result<&mut Choices, EditError> {
        if self.filtering.facts.serves_files {
            return Err(EditError::ServesFiles);
        }
        Ok(&mut self.filtering.choices)
    }

    /// `None` keeps that part.
    fn set_line(&mut self, method: Option<&str>, target: Option<&str>) -> Result<(), EditError> {
        if self.filtering.facts.serves_files {
            return Err(EditError::ServesFiles);
        }

        let head = &mut *self.headers.head;
        let before = head.clone();
        head.start_request(method.unwrap_or(before.method()), target.unwrap_or(before.target()));
        head.append(&before);
        Ok(())
    }
}

impl Response<'_> {
    /// Changes the status that the client, the access log and the metrics of the route get. Health
    /// checks, retries and the cache have seen the target's own.
    ///
    /// # Errors
    /// [`EditError::Status`].
    pub fn set_status(&mut self, status: u16) -> Result<(), EditError> {
        if status == self.status() {
            return Ok(());
        }

        let is_free =
            |status: u16| (200..600).contains(&status) && !matches!(status, 204..=206 | 304);
        if !is_free(status) || !is_free(self.status()) {
            return Err(EditError::Status);
        }

        let head = &mut *self.headers.head;
        let before = head.clone();
        head.start_response(status, b"");
        head.append(&before);
        Ok(())
    }
}

fn is_encoded(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#')
}

fn join(path: &str, query: Option<&str>) -> String {
    query.map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"))
}

#[cfg(test)]
mod tests {
    use super::super::FilterChainState;
    use super::*;

    type Edit = fn(&mut Request<'_>) -> Result<(), EditError>;

    /// The request line after an edit, or its error.
    fn edited(head: &str, facts: RequestFacts, edit: Edit) -> Result<String, EditError> {
        let mut head = Head::from_text(format!("{head}\r\nx-a: 1\r\n\r\n"));
        let before = head.clone();
        let filtering = &mut FilterChainState::new(facts);

        let result = edit(&mut Request { headers: Headers::new(&mut head), filtering });
        assert_eq!(head.field_text(), before.field_text());
        assert!(result.is_ok() || head.as_bytes() == before.as_bytes());
        result.map(|()| format!("{} {}", head.method(), head.target()))
    }

    #[test]
    fn no_edit_makes_another_message_of_a_request() {
        const GET: &str = "GET /a?b HTTP/1.1";
        let cases: [(&str, Edit, Result<&str, EditError>); 13] = [
            (GET, |request| request.set_method("PURGE"), Ok("PURGE /a?b")),
            (GET, |request| request.set_path("/c%20d"), Ok("GET /c%20d?b")),
            (GET, |request| request.set_query(Some("x=?")), Ok("GET /a?x=?")),
            (GET, |request| request.set_query(None), Ok("GET /a")),
            (GET, |request| request.set_method("GET /x"), Err(EditError::Method)),
            (GET, |request| request.set_method("connect"), Err(EditError::Method)),
            ("OPTIONS * HTTP/1.1", |request| request.set_method("POST"), Err(EditError::Method)),
            ("HEAD / HTTP/1.1", |request| request.set_method("GET"), Err(EditError::Method)),
            (
                "GET / HTTP/1.1\r\nupgrade: x",
                |request| request.set_method("PUT"),
                Err(EditError::Method),
            ),
            (GET, |request| request.set_path("http://other/"), Err(EditError::Target)),
            (GET, |request| request.set_path("/ HTTP/1.1\r\n"), Err(EditError::Target)),
            (GET, |request| request.set_query(Some("a b")), Err(EditError::Target)),
            (GET, |request| request.set_log_field("a b", ""), Err(EditError::LogField)),
        ];

        for (index, (head, edit, expected)) in cases.into_iter().enumerate() {
            assert_eq!(
                edited(head, RequestFacts::default(), edit),
                expected.map(str::to_owned),
                "case {index}"
            );

            let of_files = RequestFacts { serves_files: true, ..RequestFacts::default() };
            assert_eq!(
                edited(head, of_files, edit),
                Err(expected.err().unwrap_or(EditError::ServesFiles))
            );
        }
    }

    #[test]
    fn a_status_changes_only_where_the_body_keeps_its_meaning() {
        for (old, new, is_allowed) in [
            (404, 200, true),
            (200, 204, false),
            (304, 200, false),
            (101, 200, false),
            (200, 600, false),
        ] {
            let mut head = Head::from_text(format!("HTTP/1.1 {old} X\r\nx-a: 1\r\n\r\n"));
            let result =
                Response { headers: Headers::new(&mut head), target: None }.set_status(new);

            assert_eq!(result.is_ok(), is_allowed, "{old} to {new}");
            assert_eq!(
                (head.status(), head.get("x-a")),
                (if is_allowed { new } else { old }, Some(&b"1"[..]))
            );
        }
    }
}
