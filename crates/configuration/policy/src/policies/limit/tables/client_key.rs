//! What identifies a client in limits and splits.

use std::fmt;
use std::str::FromStr;

use evenkeel_http1::is_token;

use evenkeel_schema::prelude::*;

/// What identifies a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClientKey {
    /// Their address; an IPv6 network of 64 bits is one client.
    Address,
    /// The value of this header field, in lower case.
    Header(Box<str>),
    /// The value of this cookie.
    Cookie(Box<str>),
    /// The value of this claim in their token.
    Claim(Box<str>),
}

/// The text is not a valid [`ClientKey`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ParseClientKeyError;

const ADDRESS: &str = "client-ip";
const HEADER: &str = "header:";
const COOKIE: &str = "cookie:";
const CLAIM: &str = "jwt:";

impl FromStr for ClientKey {
    type Err = ParseClientKeyError;

    fn from_str(text: &str) -> Result<Self, ParseClientKeyError> {
        let name = |name: &str| is_token(name.as_bytes()).then(|| name.into());
        if text == ADDRESS {
            Some(Self::Address)
        } else if let Some(header) = text.strip_prefix(HEADER) {
            name(&header.to_ascii_lowercase()).map(Self::Header)
        } else if let Some(claim) = text.strip_prefix(CLAIM) {
            (!claim.is_empty()).then(|| Self::Claim(claim.into()))
        } else {
            text.strip_prefix(COOKIE).and_then(name).map(Self::Cookie)
        }
        .ok_or(ParseClientKeyError)
    }
}

impl fmt::Display for ClientKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address => f.write_str(ADDRESS),
            Self::Header(name) => write!(f, "{HEADER}{name}"),
            Self::Cookie(name) => write!(f, "{COOKIE}{name}"),
            Self::Claim(name) => write!(f, "{CLAIM}{name}"),
        }
    }
}

impl fmt::Display for ParseClientKeyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "this is not a valid client key: write \"{ADDRESS}\", \"{CLAIM}CLAIM\", \"{HEADER}NAME\" or \"{COOKIE}NAME\""
        )
    }
}

impl std::error::Error for ParseClientKeyError {}

text_value!(ClientKey);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_key_is_address_header_cookie_or_claim() {
        for (text, same) in [
            ("client-ip", "client-ip"),
            ("header:X-Api-Key", "header:x-api-key"),
            ("cookie:Sid", "cookie:Sid"),
            ("jwt:realm.sub", "jwt:realm.sub"),
        ] {
            assert_eq!(text.parse::<ClientKey>().unwrap().to_string(), same);
        }
        for text in
            ["", "ip", "header:", "header:a b", "cookie:", "cookie:a=b", "claim:sub", "jwt:"]
        {
            assert_eq!(text.parse::<ClientKey>(), Err(ParseClientKeyError), "{text}");
        }
    }
}
