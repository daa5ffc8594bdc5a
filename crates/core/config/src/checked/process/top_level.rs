//! The whole configuration, and the settings of the process.

use std::fmt;
use std::num::NonZeroU16;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_types::{BindAddr, ListenerName};

use crate::checked::extension::Extensions;
use crate::checked::{
    AffinitySyncConfig, Listener, MetricsExport, Pool, Privileges, Resolver, Secret, SecretSource,
    TlsFiles, Tracing, VirtualRouter,
};
use crate::values::log_filter::LogFilter;

/// A complete and valid configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The admin API; `None` for `bind = "off"`.
    pub admin: Option<Admin>,
    /// The extensions of the embedding application, used or not. Configuration changes at run time
    /// may use them too.
    pub extensions: Extensions,
    /// The number of data workers.
    pub workers: WorkerCount,
    /// What the process gives up; `None`: nothing.
    pub privileges: Option<Privileges>,
    /// The peers that share affinity tables; `None`: off.
    pub sync: Option<Arc<AffinitySyncConfig>>,
    /// How long a graceful stop, or a removed listener, waits for its connections.
    pub grace: Duration,
    /// How long the old process of an upgrade waits for its connections, if `grace` is shorter.
    pub upgrade_grace: Duration,
    /// The file for the process id.
    pub pid_file: Option<PathBuf>,
    /// The folder for what should survive a restart.
    pub state_dir: Option<PathBuf>,
    /// Reload when the file, or one that it includes, changes.
    pub watch: bool,
    /// Name servers, and limits on caching, for target names.
    pub resolver: Resolver,
    /// One line per request or connection; `None`: off.
    pub access_log: Option<AccessLog>,
    /// What to write to standard error.
    pub log: Log,
    /// Whether requests are traced; `None`: no.
    pub tracing: Option<Arc<Tracing>>,
    /// Where metrics are sent; `None`: nowhere.
    pub metrics: Option<Arc<MetricsExport>>,
    /// In the order of the configuration. Names are unique.
    pub listeners: Vec<Arc<Listener>>,
    /// What was read from the files of each TLS listener, in the same order. Applying the
    /// configuration moves it to the certificate store, so it is empty in a snapshot.
    pub tls_files: Vec<Arc<TlsFiles>>,
    /// In the order of the configuration. Names are unique.
    pub pools: Vec<Arc<Pool>>,
    /// In the order of the configuration. Names are unique.
    pub routers: Vec<Arc<VirtualRouter>>,
    /// `None`: this process is on its own.
    pub cluster: Option<Arc<crate::checked::Cluster>>,
}

impl Config {
    /// The pool with this name.
    pub fn pool(&self, name: &str) -> Option<&Arc<Pool>> {
        self.pools.iter().find(|p| p.name.as_str() == name)
    }

    /// The listener with this name.
    pub fn listener(&self, name: &str) -> Option<&Arc<Listener>> {
        self.listeners.iter().find(|l| l.name.as_str() == name)
    }

    /// What was read from the files of this listener.
    pub(crate) fn tls_files_of(&self, listener: &ListenerName) -> Option<&TlsFiles> {
        self.tls_files.iter().find(|files| files.listener == *listener).map(Arc::as_ref)
    }
}

/// `[workers] count`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WorkerCount {
    /// One per CPU that the cgroup and the affinity mask allow.
    Auto,
    /// Exactly this many.
    Fixed(NonZeroU16),
}

/// `[admin]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Admin {
    /// Where the API listens.
    pub bind: BindAddr,
    /// The permissions of its unix socket.
    pub mode: FileMode,
    /// If set, every call must carry it, except `/health` and `/ready` (and `/metrics` with
    /// `open_metrics`).
    pub token: Option<Secret>,
    /// Where the token came from, which is printed in its place. `Kernel` whenever a token is set.
    pub token_from: Option<SecretSource>,
    /// Allow `/metrics` without the token.
    pub open_metrics: bool,
    /// The file that records changes, one JSON line each; `None`: standard error.
    pub audit_log: Option<PathBuf>,
}

/// The permissions of a file, written in octal as for `chmod`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileMode(u32);

impl FileMode {
    /// Access only for the owner.
    pub const PRIVATE: Self = Self(0o600);

    /// The mode as a number, for system calls.
    pub fn bits(self) -> u32 {
        self.0
    }
}

impl fmt::Display for FileMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:04o}", self.0)
    }
}

impl FromStr for FileMode {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_octal =
            (3..=4).contains(&text.len()) && text.bytes().all(|b| matches!(b, b'0'..=b'7'));
        let bits = u32::from_str_radix(text, 8).ok().filter(|bits| is_octal && *bits <= 0o777);
        bits.map(Self).ok_or(
            "these are not file permissions; write them in octal, such as \"0600\" or \"0660\"",
        )
    }
}

/// `[access_log]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessLog {
    /// `None`: standard output.
    pub path: Option<PathBuf>,
    /// How each line is written.
    pub format: LineFormat,
    /// The optional fields of a line.
    pub fields: LogFields,
    /// Headers of requests that a line has.
    pub headers: Arc<[LogHeader]>,
}

/// The format of a line in the access log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LineFormat {
    /// A JSON object.
    Json,
    /// `key=value` pairs.
    Text,
    /// Common Log Format: `127.0.0.1 - - [10/Oct/2000:13:55:36 +0000] "GET / HTTP/1.1" 200 2326`
    Common,
    /// The same, followed by `"Referer" "User-Agent"`.
    Combined,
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

/// An optional field in the access log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogField {
    /// `User-Agent`.
    UserAgent,
    /// `Referer`.
    Referer,
    /// `X-Request-Id`.
    RequestId,
    /// The JA4 fingerprint of the client's TLS handshake.
    Ja4,
    /// The proxy that sent the PROXY header.
    Proxy,
    /// The connection's unique id in the PROXY protocol.
    UniqueId,
}

impl LogField {
    /// In the order in which they appear in a line.
    pub const ALL: [Self; 6] =
        [Self::UserAgent, Self::Referer, Self::RequestId, Self::Ja4, Self::Proxy, Self::UniqueId];

    /// Those that are headers of a request.
    pub const OF_REQUEST: [Self; 3] = [Self::UserAgent, Self::Referer, Self::RequestId];

    /// Its key, in the log and in the configuration.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::UserAgent => "user_agent",
            Self::Referer => "referer",
            Self::RequestId => "request_id",
            Self::Ja4 => "ja4",
            Self::Proxy => "proxy",
            Self::UniqueId => "unique_id",
        }
    }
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

/// `[log]`: what to write to standard error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Log {
    /// Which lines are written.
    pub level: LogFilter,
    /// JSON or text lines.
    pub format: LogFormat,
    /// Whether lines have a timestamp.
    pub time: LogTime,
}

/// `[log] time`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogTime {
    /// Unless systemd's journal reads the output.
    Auto,
    /// Always.
    Always,
    /// Never.
    Never,
}

/// The format of a log's lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// One JSON object per line.
    Json,
    /// `key=value` pairs.
    Text,
}
