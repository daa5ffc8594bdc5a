//! `[access_log]`.

use std::path::PathBuf;
use std::sync::Arc;

use evenkeel_schema::prelude::*;

section! {
    /// One line per request (HTTP) or connection (TCP). Enabled by this table, or by `access_log =
    /// true`. It is off by default because it costs CPU time and disk space.
    ACCESS_LOG: AccessLogKeys = "access_log", alone path;
    pub struct AccessLog, read(reader);

    /// The log file. Without it, the lines go to standard output. A relative path starts at the
    /// working directory.
    pub path: Option<PathBuf> = text("a file name", MAX_PATH_BYTES).privileged();
    /// The format of each line. `common` and `combined` are those of Apache and nginx, which many
    /// programs read; they have no room for most of the fields.
    /// Why this default: Access logs are mostly read by programs.
    pub format: LineFormat = word().or_text("json");
    /// Additional fields. For HTTP, the request's headers `User-Agent`, `Referer` and
    /// `X-Request-Id`. For clients that use TLS, `ja4`: a fingerprint of the client program, taken
    /// from its TLS handshake. For clients behind a proxy (`proxy_protocol`): `proxy`, the address
    /// of that proxy. `unique_id`: the id of the connection that the PROXY protocol passes on. `user`:
    /// the user of a `login`, or the subject of a `jwt`.
    fields: Vec<LogField> = list(&ValueKind::Keyword { words: keywords::<LogField>, later: &[] }, LogField::ALL.len()),
        print |log, out| {
            let fields = LogField::ALL.into_iter().filter(|field| log.fields.has(*field));
            out.put(ACCESS_LOG.fields, &fields.collect());
        };
    /// Headers of HTTP requests to log, by name: `x-tenant` becomes the field `header_x_tenant`. Of
    /// headers that contain credentials, such as `Authorization` and `Cookie`, only the presence is
    /// logged, as `redacted`.
    headers: List = list(&ValueKind::CustomSyntax { what: "the name of a header such as \"x-tenant\"" }, MAX_LOG_HEADERS),
        print |log, out| out.texts(ACCESS_LOG.headers, log.headers.iter().map(|one| &one.name));

    /// The optional fields of a line.
    pub fields: LogFields => reader.get(ACCESS_LOG.fields).into_iter().collect();
    /// Headers of requests that a line has.
    pub headers: Arc<[LogHeader]> => reader.entries(ACCESS_LOG.headers).iter().filter_map(header).collect();
}

keyword_enum! {
    /// The format of a line in the access log.
    pub enum LineFormat {
        /// A JSON object.
        Json = "json",
        /// `key=value` pairs.
        Text = "text",
        /// Common Log Format: `127.0.0.1 - - [10/Oct/2000:13:55:36 +0000] "GET / HTTP/1.1" 200 2326`
        Common = "common",
        /// The same, followed by `"Referer" "User-Agent"`.
        Combined = "combined",
    }
}

keyword_enum! {
    /// An optional field in the access log.
    pub enum LogField {
        /// `User-Agent`.
        UserAgent = "user_agent",
        /// `Referer`.
        Referer = "referer",
        /// `X-Request-Id`.
        RequestId = "request_id",
        /// The JA4 fingerprint of the client's TLS handshake.
        Ja4 = "ja4",
        /// The proxy that sent the PROXY header.
        Proxy = "proxy",
        /// The connection's unique id in the PROXY protocol.
        UniqueId = "unique_id",
        /// The client's country.
        Country = "country",
        /// The client's autonomous system.
        Asn = "asn",
        /// The user of a login, or the subject of a token.
        User = "user",
    }
}

impl LogField {
    /// Those that are headers of a request.
    pub const OF_REQUEST: [Self; 3] = [Self::UserAgent, Self::Referer, Self::RequestId];
}

/// A subset of [`LogField::ALL`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogFields([bool; LogField::ALL.len()]);

impl LogFields {
    /// Whether this field is included.
    pub fn has(self, field: LogField) -> bool {
        self.0[field as usize]
    }
}

impl FromIterator<LogField> for LogFields {
    fn from_iter<I: IntoIterator<Item = LogField>>(fields: I) -> Self {
        let mut all = Self::default();
        fields.into_iter().for_each(|field| all.0[field as usize] = true);
        all
    }
}

/// A request header in the access log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogHeader {
    /// Its name in lower case.
    pub name: Box<str>,
    /// The key in a line: `header_x_tenant`.
    pub key: Box<str>,
}

impl LogHeader {
    /// The header with this name.
    pub fn new(name: &str) -> Self {
        let name = name.to_ascii_lowercase();
        Self { key: format!("header_{}", name.replace('-', "_")).into(), name: name.into() }
    }

    /// Whether its value gives access to something, and so must not be in a log.
    pub fn is_secret(&self) -> bool {
        const PARTS: [&str; 9] = [
            "auth",
            "cookie",
            "token",
            "secret",
            "password",
            "api-key",
            "apikey",
            "session",
            "signature",
        ];
        PARTS.iter().any(|part| self.name.contains(part))
    }
}

fn header(item: &Item<'_>) -> Option<LogHeader> {
    let name = item.text()?;
    let report =
        |error| item.problem(format!("{name:?} is not a valid header name: {error}"), None);
    evenkeel_http_filters::field_name(name).map(|name| LogHeader::new(&name)).map_err(report).ok()
}
