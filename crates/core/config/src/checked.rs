//! The checked configuration: complete and valid, with every default filled in, and without serde.

mod extension;
mod listener;
mod process;

pub use crate::sections::cluster::affinity_sync::*;
pub use crate::sections::cluster::node::*;
pub use crate::sections::cluster::vrrp::*;
pub use crate::sections::listener::certificate_files::{
    CertificateEntry, CertificateFiles, CertificateLocation,
};
pub use crate::sections::listener::tls::{
    Cipher, ClientCaEntry, ClientCertificates, ClientPolicy, Tls, TlsFiles, TlsVersion,
};
pub use crate::sections::pool::affinity::{Affinity, AffinityCookie, AffinitySource};
pub use crate::sections::pool::breaker::Breaker;
pub use crate::sections::pool::discovery::{Discovery, DiscoverySource};
pub use crate::sections::pool::health::checks::{
    Check, HealthTls, HttpCheck, Login, ProbeSpec, ReplicationRole,
};
pub use crate::sections::pool::health::dns_types::{DnsCode, DnsRecord};
pub use crate::sections::pool::health::settings::HealthCheck;
pub use crate::sections::pool::limits::PoolLimits;
pub use crate::sections::pool::passive::PassiveHealth;
pub use crate::sections::pool::pools::{DEFAULT_FAILURE_THRESHOLD, Pool, SourceAddr};
pub use crate::sections::pool::protocol::PoolProtocol;
pub use crate::sections::pool::retry::Retry;
pub use crate::sections::pool::service_url::{ServiceUrl, ServiceUrlTls};
pub use crate::sections::pool::targets::Target;
pub use crate::sections::pool::tls::PoolTls;
pub use crate::sections::process::privileges::*;
pub use crate::sections::process::resolver::*;
pub use crate::sections::route::action::Action;
pub use crate::sections::route::policies::{AccessControl, Policies};
pub use crate::sections::route::policy::basic_auth::BasicAuth;
pub use crate::sections::route::policy::client_key::{ClientKey, ParseClientKeyError};
pub use crate::sections::route::policy::inheritance::InheritedSetting;
pub use crate::sections::route::policy::jwt::{Jwt, JwtRule};
pub use crate::sections::route::policy::jwt_keys::{
    JwksLocation, KeySource, ParseTokenLocationError, TokenLocation,
};
pub use crate::sections::route::policy::rate_limit::RateLimit;
pub use crate::sections::route::policy::subrequests::{
    AuthCache, ExternalFilter, ForwardAuth, Mirror, OnFilterError, Subrequests,
};
pub use crate::sections::route::policy::timeouts::RouteTimeouts;
pub use crate::sections::route::request_timeouts::RequestTimeouts;
pub use crate::sections::route::routes::Route;
pub use crate::sections::secret::{Secret, SecretSource};
pub use extension::*;
pub use listener::dns::*;
pub use listener::dsr::*;
pub use listener::forwarded::*;
pub use listener::listeners::*;
pub use listener::tunnel::*;
pub use process::telemetry::*;
pub use process::top_level::*;
