//! The address of the admin API, and its token.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use evenkeel_config::{unwrap_secret, with_default_host};
use evenkeel_http_client::Uri;
use evenkeel_http_client::header::HeaderValue;
use evenkeel_server::Service;
use evenkeel_types::BindAddr;

/// The environment variable with the address, if the command line has none.
const ADDRESS_VARIABLE: &str = "EVENKEEL_ADMIN";
/// The environment variable with the token, if the command line has none.
pub(crate) const TOKEN_VARIABLE: &str = "EVENKEEL_ADMIN_TOKEN";
/// The default address of a process's admin API.
const DEFAULT_API_URL: &str = "http://127.0.0.1:9900";

/// The address of the admin API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ApiUrl {
    /// `http://HOST:PORT`, optionally with a path, in case another proxy serves the API there.
    Tcp {
        /// Host and port.
        host: String,
        /// Empty, or `/path` without a final slash.
        prefix: String,
    },
    /// `unix:/path`.
    Unix(PathBuf),
}

impl ApiUrl {
    /// From our environment, or that of the systemd service, or else the default.
    ///
    /// # Errors
    /// If the variable is invalid.
    pub(crate) fn from_environment() -> Result<Self, String> {
        let own = std::env::var(ADDRESS_VARIABLE).ok();
        Self::from_variable(
            own.or_else(|| Service::installed()?.variables().remove(ADDRESS_VARIABLE)),
        )
    }

    fn from_variable(text: Option<String>) -> Result<Self, String> {
        let text = text.unwrap_or_default();
        let text = if text.is_empty() { DEFAULT_API_URL } else { &text };
        // Do not repeat the text, since people put passwords into addresses.
        text.parse().map_err(|error| {
            format!("{ADDRESS_VARIABLE} is not the address of an admin API: {error}")
        })
    }

    /// The Host header, and for TCP also where to connect.
    pub(crate) fn host(&self) -> &str {
        match self {
            Self::Tcp { host, .. } => host,
            Self::Unix(_) => "localhost",
        }
    }

    /// The prefix of every path.
    pub(crate) fn prefix(&self) -> &str {
        match self {
            Self::Tcp { prefix, .. } => prefix,
            Self::Unix(_) => "",
        }
    }
}

impl fmt::Display for ApiUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp { host, prefix } => write!(f, "http://{host}{prefix}"),
            Self::Unix(path) => write!(f, "unix:{}", path.display()),
        }
    }
}

impl FromStr for ApiUrl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        const FORM: &str = "write http://HOST:PORT or unix:/path";
        if text.starts_with("unix:") {
            return match text.parse() {
                Ok(BindAddr::Unix(path)) => Ok(Self::Unix(path)),
                Ok(_) => Err(FORM.to_owned()),
                Err(error) => Err(error.to_string()),
            };
        }
        if text.starts_with("https:") {
            return Err(
                "the admin API does not support TLS; write http://HOST:PORT, or use a tunnel"
                    .into(),
            );
        }
        if text.starts_with('/') {
            return Err(format!("the address of a unix socket must begin with \"unix:\"; {FORM}"));
        }
        let text = with_default_host(text);
        let rest = text.strip_prefix("http://").unwrap_or(&text);
        if rest.contains("://") {
            return Err(FORM.to_owned());
        }
        let uri: Uri = format!("http://{rest}").parse().map_err(|_| FORM.to_owned())?;
        let authority = uri.authority().ok_or(FORM)?;
        if authority.as_str().contains('@') {
            return Err(
                "the address cannot have a user; set EVENKEEL_ADMIN_TOKEN to the token".into()
            );
        }
        if authority.port_u16().is_none_or(|port| port == 0) {
            return Err(format!("the port is missing; {FORM}"));
        }
        if uri.query().is_some() || authority.host().is_empty() {
            return Err(FORM.to_owned());
        }
        let prefix = uri.path().trim_end_matches('/').to_owned();
        Ok(Self::Tcp { host: authority.as_str().to_owned(), prefix })
    }
}

/// The admin token. It is only ever sent in the request's header, and never displayed.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct AdminToken(String);

impl AdminToken {
    /// From the environment; an empty variable counts as unset.
    pub(crate) fn from_environment() -> Option<Self> {
        let value = std::env::var_os(TOKEN_VARIABLE)?;
        // A value that is not valid text gets a replacement character and is rejected later,
        // because HTTP cannot carry it.
        evenkeel_types::decode_text_lossy(value.as_encoded_bytes()).parse().ok()
    }

    /// From the environment of the systemd service, if this is the address of its API.
    pub(crate) fn of_service(url: &ApiUrl) -> Option<Self> {
        let mut variables = Service::installed()?.variables();
        let own = ApiUrl::from_variable(variables.remove(ADDRESS_VARIABLE)).ok()?;
        variables.get(TOKEN_VARIABLE).filter(|_| own == *url)?.parse().ok()
    }

    /// The value of the Authorization header; `None` if HTTP cannot carry it.
    pub(crate) fn bearer(&self) -> Option<HeaderValue> {
        if !self.0.is_ascii() {
            return None;
        }
        let mut value = HeaderValue::from_str(&format!("Bearer {}", self.0)).ok()?;
        value.set_sensitive(true);
        Some(value)
    }
}

impl fmt::Debug for AdminToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(…)")
    }
}

impl FromStr for AdminToken {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        // Ignore the white space that `$(cat file)` or an editor may leave around it.
        let text = unwrap_secret(text);
        if text.is_empty() { Err("the token is empty") } else { Ok(Self(text)) }
    }
}
