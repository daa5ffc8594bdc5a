//! The kinds of health check, and their settings.

use std::net::IpAddr;
use std::num::NonZeroU16;
use std::sync::Arc;

use evenkeel_tls::{Certificate, TlsClient, TlsConnector};
use evenkeel_types::{Regex, TargetAddr};

use super::dns_types::{DnsCode, DnsRecord};
use crate::{AsyncCallback, CertificateFiles, NamedExtension, Secret, SecretSource};
use evenkeel_schema::prelude::*;
use evenkeel_schema::values::tls_client::default_server_name;

/// One check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeSpec {
    /// The kind of check and its settings.
    pub check: Check,
    /// The port to probe instead of the target's own.
    pub port: Option<NonZeroU16>,
    /// Use TLS if the pool does.
    pub tls: bool,
    /// The TLS settings where the pool itself speaks no TLS. PostgreSQL and MySQL negotiate TLS
    /// within their protocols; other checks begin with the handshake.
    pub own_tls: Option<Box<HealthTls>>,
}

/// How to probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Check {
    /// The port must accept a connection.
    Tcp,
    /// It must also respond to these steps, of which there is at least one.
    Script(Vec<super::script::ScriptStep>),
    /// A TLS handshake must succeed, certificate included.
    Tls,
    /// The gRPC health service (`grpc.health.v1`) must report `SERVING`.
    Grpc {
        /// Empty: the server as a whole.
        service: Arc<str>,
        /// The `:authority` of the request; by default the target's address.
        host: Option<Arc<str>>,
    },
    /// A request must get the expected response.
    Http(HttpCheck),
    /// A name server must respond to a query.
    Dns {
        /// The name to query; empty: the root.
        query: Arc<str>,
        /// The record type to query.
        record: DnsRecord,
        /// Good response codes; empty: all but `SERVFAIL`.
        codes: Vec<DnsCode>,
        /// This address must be in the answer section.
        address: Option<IpAddr>,
    },
    /// A datagram must not cause an ICMP "port unreachable" error.
    Udp {
        /// Its content.
        send: Arc<[u8]>,
        /// The reply must contain these bytes.
        expect: Option<Arc<[u8]>>,
    },
    /// A program must exit with status 0.
    Exec {
        /// The program and its arguments; `{host}` and `{port}` stand for the target.
        command: Vec<String>,
    },
    /// The server must respond to `PING`.
    Redis {
        /// The credentials; without a password, the probe does not log in.
        login: Login,
        /// The required replication role.
        role: ReplicationRole,
    },
    /// The server must accept sessions.
    Postgres {
        /// How to log in.
        login: Login,
        /// `None`: the one with the user's name.
        database: Option<String>,
        /// The required replication role.
        role: ReplicationRole,
    },
    /// The server must greet, and have room for another session.
    Mysql {
        /// How to log in. The user need not exist without a password, a database or a role.
        login: Login,
        /// The database that must exist.
        database: Option<String>,
        /// The required replication role.
        role: ReplicationRole,
    },
    /// The server must greet with a status of 220.
    Smtp,
    /// A check that the embedding application provides.
    Custom(NamedExtension<AsyncCallback<TargetAddr, ()>>),
}

impl Check {
    /// As configurations write it.
    pub fn as_str(&self) -> &str {
        match self {
            Self::Tcp | Self::Script(_) => "tcp",
            Self::Tls => "tls",
            Self::Grpc { .. } => "grpc",
            Self::Http(_) => "http",
            Self::Dns { .. } => "dns",
            Self::Udp { .. } => "udp",
            Self::Exec { .. } => "exec",
            Self::Redis { .. } => "redis",
            Self::Postgres { .. } => "postgres",
            Self::Mysql { .. } => "mysql",
            Self::Smtp => "smtp",
            Self::Custom(check) => check.word(),
        }
    }
}

/// An HTTP request, and the expected response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpCheck {
    /// Any token except `CONNECT`.
    pub method: Arc<str>,
    /// Path and query.
    pub path: Arc<str>,
    /// The Host header; `None`: the target's address.
    pub host: Option<Arc<str>>,
    /// Further headers, sorted by name.
    pub headers: Vec<(String, String)>,
    /// Further headers whose values come from files or variables, sorted by name.
    pub secret_headers: Vec<SecretHeader>,
    /// Inclusive ranges of accepted statuses.
    pub status: Vec<(u16, u16)>,
    /// Text that must appear in the first 64 KiB of the body.
    pub body: Option<Arc<str>>,
    /// A regex that must match in the same part of the body.
    pub regex: Option<Regex>,
}

/// A header of a probe whose value is a secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecretHeader {
    /// In lower case.
    pub name: String,
    /// The whole value of the header.
    pub value: Secret,
    /// Where the value is stored.
    pub source: SecretSource,
}

/// The credentials of a probe.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Login {
    /// `None`: the default.
    pub user: Option<String>,
    /// The password.
    pub password: Option<Secret>,
    /// Where the password came from.
    pub password_from: Option<SecretSource>,
}

keyword_enum! {
    /// A server's role in replication.
    #[derive(Default)]
    pub enum ReplicationRole {
        /// It does not matter.
        #[default]
        Any = "any",
        /// It accepts changes.
        Primary = "primary",
        /// It follows another server.
        Replica = "replica",
    }
}

keyword_enum! {
    /// A value of `check`.
    pub(crate) enum CheckKind {
        Tcp = "tcp",
        Tls = "tls",
        Http = "http",
        Grpc = "grpc",
        Redis = "redis",
        Postgres = "postgres",
        Mysql = "mysql",
        Smtp = "smtp",
        Exec = "exec",
        Dns = "dns",
        Udp = "udp",
    }
}

/// TLS settings of a health check in a pool that speaks no TLS itself, such as for TLS that passes
/// through.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthTls {
    /// The name that every certificate must have; `None`: the target's own name or address.
    pub host: Option<String>,
    /// The CA files; empty: the system's CAs.
    pub ca: Vec<String>,
    /// The files of our client certificate.
    pub certificate: Option<CertificateFiles>,
    /// Built from these settings.
    pub client: TlsClient,
}

impl HealthTls {
    /// Whether a server without TLS fails the check. Otherwise, TLS is used if it is offered.
    pub fn is_required(&self) -> bool {
        self.client.settings().authorities.is_some() || self.certificate.is_some()
    }

    /// The client certificate, with its file.
    pub fn own_certificate(&self) -> Option<(&str, &Certificate)> {
        let own = self.client.settings().certificate.as_ref()?;
        Some((self.certificate.as_ref()?.cert.as_str(), own))
    }

    /// The TLS parameters for the target at this address.
    pub fn tls_connector(&self, address: &TargetAddr) -> TlsConnector {
        self.client.connector(self.host.as_deref().unwrap_or(&default_server_name(address)))
    }
}
