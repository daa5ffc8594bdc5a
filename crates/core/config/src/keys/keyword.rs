//! The keywords of tables in `keys`.

use crate::checked::{
    Cipher, ClientPolicy, DnsCode, DnsRecord, FlowKeyMode, LineFormat, LogField, LogFormat,
    LogLevel, LogTime, OnDown, OnFilterError, PathForm, PoolProtocol, Protocol, ProxyHeaderMode,
    ReplicationRole, ReplyPort, TlsVersion,
};
use crate::schema::keyword::Keyword;

impl Keyword for Protocol {
    const ALL: &'static [Self] =
        &[Self::Tcp, Self::Http, Self::Udp, Self::Dns, Self::Dsr, Self::Tunnel];

    fn as_str(self) -> &'static str {
        self.as_str()
    }
}

impl Keyword for LineFormat {
    const ALL: &'static [Self] = &[Self::Json, Self::Text, Self::Common, Self::Combined];

    fn as_str(self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Text => "text",
            Self::Common => "common",
            Self::Combined => "combined",
        }
    }
}

impl Keyword for LogFormat {
    const ALL: &'static [Self] = &[Self::Json, Self::Text];

    fn as_str(self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Text => "text",
        }
    }
}

impl Keyword for TlsVersion {
    const ALL: &'static [Self] = &[Self::V12, Self::V13];

    fn as_str(self) -> &'static str {
        self.as_str()
    }
}

impl Keyword for Cipher {
    const ALL: &'static [Self] = Self::ALL;

    fn as_str(self) -> &'static str {
        self.as_str()
    }
}

impl Keyword for ClientPolicy {
    const ALL: &'static [Self] = &[Self::Required, Self::Optional];

    fn as_str(self) -> &'static str {
        self.as_str()
    }
}

impl Keyword for LogField {
    const ALL: &'static [Self] = &Self::ALL;

    fn as_str(self) -> &'static str {
        self.as_str()
    }
}

impl Keyword for LogLevel {
    const ALL: &'static [Self] = &[Self::Error, Self::Warn, Self::Info];

    fn as_str(self) -> &'static str {
        self.as_str()
    }
}

impl Keyword for LogTime {
    const ALL: &'static [Self] = &[Self::Auto, Self::Always, Self::Never];

    fn as_str(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Always => "always",
            Self::Never => "never",
        }
    }
}

impl Keyword for PathForm {
    const ALL: &'static [Self] = &[Self::Canonical, Self::AsReceived];

    fn as_str(self) -> &'static str {
        match self {
            Self::Canonical => "canonical",
            Self::AsReceived => "as-received",
        }
    }
}

impl Keyword for FlowKeyMode {
    const ALL: &'static [Self] = &[Self::Client, Self::ClientAddress, Self::Datagram];

    fn as_str(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::ClientAddress => "client-address",
            Self::Datagram => "none",
        }
    }
}

impl Keyword for OnDown {
    const ALL: &'static [Self] = &[Self::Move, Self::Keep];

    fn as_str(self) -> &'static str {
        match self {
            Self::Move => "move",
            Self::Keep => "keep",
        }
    }
}

impl Keyword for ReplyPort {
    const ALL: &'static [Self] = &[Self::Same, Self::Any, Self::Follow];

    fn as_str(self) -> &'static str {
        match self {
            Self::Same => "same",
            Self::Any => "any",
            Self::Follow => "follow",
        }
    }
}

impl Keyword for ProxyHeaderMode {
    const ALL: &'static [Self] = &[Self::First, Self::Every];

    fn as_str(self) -> &'static str {
        match self {
            Self::First => "first",
            Self::Every => "every",
        }
    }
}

impl Keyword for OnFilterError {
    const ALL: &'static [Self] = &[Self::Reject, Self::Pass];

    fn as_str(self) -> &'static str {
        match self {
            Self::Reject => "refuse",
            Self::Pass => "pass",
        }
    }
}

/// How to probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CheckKind {
    Tcp,
    Tls,
    Http,
    Grpc,
    Redis,
    Postgres,
    Mysql,
    Smtp,
    Exec,
    Dns,
    Udp,
}

impl Keyword for CheckKind {
    const ALL: &'static [Self] = &[
        Self::Tcp,
        Self::Tls,
        Self::Http,
        Self::Grpc,
        Self::Redis,
        Self::Postgres,
        Self::Mysql,
        Self::Smtp,
        Self::Exec,
        Self::Dns,
        Self::Udp,
    ];

    fn as_str(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Tls => "tls",
            Self::Http => "http",
            Self::Grpc => "grpc",
            Self::Redis => "redis",
            Self::Postgres => "postgres",
            Self::Mysql => "mysql",
            Self::Smtp => "smtp",
            Self::Exec => "exec",
            Self::Dns => "dns",
            Self::Udp => "udp",
        }
    }
}

impl Keyword for ReplicationRole {
    const ALL: &'static [Self] = &[Self::Any, Self::Primary, Self::Replica];

    fn as_str(self) -> &'static str {
        match self {
            Self::Any => "any",
            Self::Primary => "primary",
            Self::Replica => "replica",
        }
    }
}

impl Keyword for DnsRecord {
    const ALL: &'static [Self] = Self::ALL;

    fn as_str(self) -> &'static str {
        self.as_str()
    }
}

impl Keyword for DnsCode {
    const ALL: &'static [Self] = Self::ALL;

    fn as_str(self) -> &'static str {
        self.as_str()
    }
}

impl Keyword for PoolProtocol {
    const ALL: &'static [Self] = &[Self::Http1, Self::Http2, Self::Auto];

    fn as_str(self) -> &'static str {
        self.as_str()
    }
}

/// How a listener handles PROXY headers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProxyMode {
    Off,
    Accept,
    Require,
}

impl Keyword for ProxyMode {
    const ALL: &'static [Self] = &[Self::Off, Self::Accept, Self::Require];

    fn as_str(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Accept => "accept",
            Self::Require => "require",
        }
    }
}
