//! Where tokens and their verification keys are.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_auth::jwt::VerifyingKeys;
use evenkeel_http_filters::HeaderRules;
use evenkeel_http1::is_token;
use evenkeel_tls::PemFile;
use evenkeel_types::decode_text;

use crate::policies::guard::tables::openid::OpenId;
use evenkeel_schema::prelude::*;
use evenkeel_schema::values::secret::SecretSource;
use evenkeel_schema::values::service_url::{ServiceUrl, ServiceUrlTls};

/// Where the keys of tokens come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeySource {
    /// Where the keys are stored.
    pub location: JwksLocation,
    /// The keys as read with the configuration; `None` for a URL, which is fetched later.
    pub keys: Option<Arc<VerifyingKeys>>,
    /// How often a URL is fetched.
    pub refresh: Duration,
    /// For an `http://` URL: how to verify the server if it redirects to `https://`.
    pub redirect_tls: Option<ServiceUrlTls>,
    /// Set if the URL is that of an OpenID provider, and not of the key set itself.
    pub openid: Option<OpenId>,
}

impl KeySource {
    /// Whether both provide the same keys, even if they fetch them with other settings.
    pub(crate) fn has_same_keys(&self, other: &Self) -> bool {
        match (&self.location, &other.location) {
            (JwksLocation::Url(own), JwksLocation::Url(other)) => {
                own.address == other.address && own.path == other.path
            }
            _ => self.location == other.location || self.keys == other.keys,
        }
    }
}

/// Where keys are stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JwksLocation {
    /// A secret.
    Secret(SecretSource),
    /// A file with public keys.
    PublicKey(String),
    /// A file with a key set.
    JwksFile(String),
    /// A key set on an HTTP server. A token from a file is left out, since each fetch reads it.
    Url(Box<ServiceUrl>),
}

impl JwksLocation {
    /// The file or the URL for messages, if it is watched for changes.
    pub fn shown_name(&self) -> Option<String> {
        match self {
            Self::Secret(SecretSource::Env(_)) => None,
            Self::Secret(SecretSource::File(path)) => Some(path.display().to_string()),
            Self::PublicKey(name) | Self::JwksFile(name) => Some(name.clone()),
            Self::Url(endpoint) => Some(endpoint.shown().into_owned()),
        }
    }

    /// Reads the keys that are stored in a file or behind the URL.
    ///
    /// # Errors
    /// What is wrong with them, in one phrase.
    pub fn read(&self, text: &[u8]) -> Result<VerifyingKeys, ValueError> {
        let decoded =
            || decode_text(text).map_err(|error| ValueError::without_advice(error.to_string()));
        let keys = match self {
            Self::Secret(_) => VerifyingKeys::secrets(decoded()?.as_bytes()),
            Self::PublicKey(_) => {
                let keys = PemFile::parse(text).and_then(|file| file.public_keys());
                VerifyingKeys::public(
                    &keys.map_err(|error| ValueError::without_advice(error.to_string()))?,
                )
            }
            Self::JwksFile(_) | Self::Url(_) => VerifyingKeys::jwks(decoded()?.as_bytes()),
        };
        keys.map_err(|bad| match self.skipped_keys(text) {
            Some(skipped) => ValueError::new(bad.to_string(), skipped),
            None => ValueError::without_advice(bad.to_string()),
        })
    }

    /// Which keys [`JwksLocation::read`] leaves out, and why; `None` if it uses all.
    pub fn skipped_keys(&self, text: &[u8]) -> Option<String> {
        match self {
            Self::Secret(_) | Self::PublicKey(_) => None,
            Self::JwksFile(_) | Self::Url(_) => {
                VerifyingKeys::skipped_keys(decode_text(text).ok()?.as_bytes())
            }
        }
    }
}

/// Where in a request its token is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TokenLocation {
    /// In `Authorization`.
    Header,
    /// In this cookie, unless it is in `Authorization`.
    Cookie(Box<str>),
    /// In the header with this name, in lower case.
    NamedHeader(Box<str>),
}

/// The text is not a valid [`TokenLocation`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ParseTokenLocationError;

const HEADER: &str = "header";
const COOKIE: &str = "cookie";

impl FromStr for TokenLocation {
    type Err = ParseTokenLocationError;

    fn from_str(text: &str) -> Result<Self, ParseTokenLocationError> {
        match text.split_once(':') {
            Some((COOKIE, name)) if is_token(name.as_bytes()) => Ok(Self::Cookie(name.into())),
            Some((HEADER, name)) if name.eq_ignore_ascii_case("authorization") => Ok(Self::Header),
            Some((HEADER, name)) => HeaderRules::single_name(name)
                .map(Self::NamedHeader)
                .map_err(|_| ParseTokenLocationError),
            None if text == HEADER => Ok(Self::Header),
            _ => Err(ParseTokenLocationError),
        }
    }
}

impl fmt::Display for TokenLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Header => f.write_str(HEADER),
            Self::Cookie(name) => write!(f, "{COOKIE}:{name}"),
            Self::NamedHeader(name) => write!(f, "{HEADER}:{name}"),
        }
    }
}

impl fmt::Display for ParseTokenLocationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "this is not a valid token location: write \"{HEADER}\", \"{HEADER}:NAME\" or \"{COOKIE}:NAME\""
        )
    }
}

impl std::error::Error for ParseTokenLocationError {}

text_value!(TokenLocation);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_in_a_header_or_a_cookie() {
        for text in ["header", "cookie:session", "header:x-token"] {
            assert_eq!(text.parse::<TokenLocation>().unwrap().to_string(), text);
        }
        for text in ["", "cookie", "cookie:", "cookie:a b", "header:", "header:host"] {
            assert_eq!(text.parse::<TokenLocation>(), Err(ParseTokenLocationError), "{text}");
        }
    }
}
