//! `hash_by`: the parts of a request by which a hashing algorithm selects.

use std::fmt;

use evenkeel_http1::is_token;

use evenkeel_schema::prelude::*;

/// A part of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HashInput {
    /// The client's address.
    ClientIp,
    /// The host, without its port.
    Host,
    /// The path in canonical form.
    Path,
    /// The whole query.
    Query,
    /// The first query parameter with this name, in any case.
    Parameter(String),
    /// The first header with this name, which is in lower case.
    Header(String),
    /// The cookie with this name.
    Cookie(String),
}

impl HashInput {
    fn parse(text: &str) -> Result<Self, ValueError> {
        let named = text.split_once(':').filter(|(_, name)| is_token(name.as_bytes()));
        Ok(match (text, named) {
            ("client-ip", _) => Self::ClientIp,
            ("host", _) => Self::Host,
            ("path", _) => Self::Path,
            ("query", _) => Self::Query,
            (_, Some(("query", name))) => Self::Parameter(name.to_owned()),
            (_, Some(("header", name))) => Self::Header(name.to_ascii_lowercase()),
            (_, Some(("cookie", name))) => Self::Cookie(name.to_owned()),
            _ => {
                let advice =
                    "write client-ip, host, path, query, query:NAME, header:NAME or cookie:NAME";
                return Err(ValueError::new(
                    format!("{text:?} is not a part of a request"),
                    advice,
                ));
            }
        })
    }
}

impl fmt::Display for HashInput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ClientIp => f.write_str("client-ip"),
            Self::Host => f.write_str("host"),
            Self::Path => f.write_str("path"),
            Self::Query => f.write_str("query"),
            Self::Parameter(name) => write!(f, "query:{name}"),
            Self::Header(name) => write!(f, "header:{name}"),
            Self::Cookie(name) => write!(f, "cookie:{name}"),
        }
    }
}

text_value!(HashInput, HashInput::parse);
