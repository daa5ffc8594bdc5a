//! The checked configuration: complete and valid, with every default filled in, and without serde.

pub use crate::sections::catalog::all_sections;
pub use crate::sections::cluster::affinity_sync::AffinitySyncConfig;
pub use crate::sections::cluster::fleet::{Fleet, FleetSource, MAX_FLEET_TRIAL};
pub use crate::sections::cluster::node::{Cluster, ClusterKeySource, Rebalance};
pub use crate::sections::cluster::vrrp::VirtualRouter;
pub use crate::sections::issuer::dns::{DnsChallenge, DnsProvider, TsigAlgorithm};
pub use crate::sections::issuer::{ChallengeKind, ExternalAccount, Issuer, IssuerChoice};
pub use crate::sections::listener::access::TrustedProxies;
pub use crate::sections::listener::agent::Agent;
pub use crate::sections::listener::automatic::{
    AskService, AutomaticTls, IssuerSelector, OnDemand,
};
pub use crate::sections::listener::ban::BanRule;
pub use crate::sections::listener::certificate_files::{
    CertificateEntry, CertificateFiles, CertificateLocation,
};
pub use crate::sections::listener::dns::{DnsName, DnsService, OnAllDown};
pub use crate::sections::listener::dsr::{DsrMode, DsrService, DsrTransport, ServiceAddr, XdpMode};
pub use crate::sections::listener::forwarded::ForwardedTrust;
pub use crate::sections::listener::http::{HttpSettings, PathForm};
pub use crate::sections::listener::http3::{Http3, QuicRetry};
pub use crate::sections::listener::port_ranges::{PortRange, PortRangeError};
pub use crate::sections::listener::request_timeouts::RequestTimeouts;
pub use crate::sections::listener::service::{HttpService, Protocol, Service, TcpService};
pub use crate::sections::listener::tls::{
    Cipher, ClientCaEntry, ClientCertificates, ClientPolicy, Tls, TlsFiles, TlsVersion,
};
pub use crate::sections::listener::tunnel::{StaticToken, Tenant, TunnelService};
pub use crate::sections::listener::udp::udp_only_pools;
pub use crate::sections::listener::udp::{
    FlowKeyMode, OnDown, ProxyHeaderMode, ReplyPort, UdpService,
};
pub use crate::sections::listener::{Listener, ProxyMode};
pub use crate::sections::pool::affinity::{Affinity, AffinityCookie, AffinitySource, SameSite};
pub use crate::sections::pool::breaker::Breaker;
pub use crate::sections::pool::discovery::{Discovery, DiscoverySource};
pub use crate::sections::pool::hash_input::HashInput;
pub use crate::sections::pool::health::agent_check::AgentCheck;
pub use crate::sections::pool::health::checks::{
    Check, HealthTls, HttpCheck, Login, ProbeSpec, ReplicationRole, SecretHeader,
};
pub use crate::sections::pool::health::dns_types::{DnsCode, DnsRecord};
pub use crate::sections::pool::health::script::ScriptStep;
pub use crate::sections::pool::health::settings::HealthCheck;
pub use crate::sections::pool::limits::PoolLimits;
pub use crate::sections::pool::passive::PassiveHealth;
pub use crate::sections::pool::pools::{
    DEFAULT_CONNECT_TIMEOUT, DEFAULT_FAILURE_THRESHOLD, Pool, SourceAddr,
};
pub use crate::sections::pool::protocol::PoolProtocol;
pub use crate::sections::pool::retry::Retry;
pub use crate::sections::pool::sleep::{Sleep, SleepContainer};
pub use crate::sections::pool::targets::Target;
pub use crate::sections::pool::tls::PoolTls;
pub use crate::sections::process::access_log::{
    AccessLog, LineFormat, LogField, LogFields, LogHeader,
};
pub use crate::sections::process::admin::{Admin, FileMode};
pub use crate::sections::process::buffers::BufferStorage;
pub use crate::sections::process::cache::{CacheDisk, CacheStorage};
pub use crate::sections::process::history::HistoryStorage;
pub use crate::sections::process::log::{Log, LogFormat, LogTime};
pub use crate::sections::process::notify::{
    Notify, NotifyFormat, NotifyReceiver, NotifyTemplate, NotifyVariable, SecretUrl,
};
pub use crate::sections::process::privileges::Privileges;
pub use crate::sections::process::resolver::{OnNxdomain, Resolver};
pub use crate::sections::process::telemetry::{Collector, MetricsExport, Tracing, percent_decoded};
pub use crate::sections::process::workers::WorkerCount;
pub use crate::sections::sources::{
    Docker, GatewayServices, Ingress, IngressAnnotations, IngressStatus, Kubernetes, ObjectName,
    ServicePort, ServiceType, TrafficPolicy,
};
pub use crate::sections::top_level::Config;
pub use evenkeel_policy::{
    AccessControl, AccessList, Action, AddressGroup, AddressList, AddressRanges, Admission,
    AuthCache, AuthProtocol, Authentication, Bandwidth, BasicAuth, Buffering, CacheOverride,
    Caching, Challenge, ChallengeTime, ClientAuth, ClientKey, Combination, Country,
    DEFAULT_BUFFER_BYTES, Effective, EndpointGuards, ErrorPages, ExternalFilter, FastCgi,
    FinalDecision, Firewall, FirewallMode, FirewallProtocol, ForwardAuth, FrontScript, Geo,
    GeoFile, GuardChange, GuardEffect, GuardTable, Handshake, HeaderPatterns, HeaderUse, HostError,
    HostHandshake, HostLookup, Htaccess, HtaccessPath, IdentityHeaders, InheritedSetting,
    JwksLocation, Jwt, JwtRule, KeySource, LargeBodies, ListCopy, ListError, ListHost, ListShape,
    Live, LoginProvider, MAX_CHAIN_ROUTES, Mirror, NamePattern, NamePatternError, NearerRules,
    NextRoutes, OnFilterError, OpenId, OpenIdClient, OtherUrl, Page, ParseClientKeyError,
    ParseTokenLocationError, Php, Policies, PolicySecret, RateLimit, ResponseRewrite, Role, Route,
    RouteFirewall, RouteLogin, RouteSet, RouteTimeouts, RoutedRequest, Script, ScriptCode, Served,
    ServedKind, SiteMembership, StaticFiles, Subrequests, TokenLocation, WildcardRoute, WrittenJwt,
    authentication_of, combination_of, guard_keys, other_urls, policy_roles, pools_of,
};
pub use evenkeel_schema::extension::{
    AsyncCallback, BoxError, CustomAlgorithm, CustomCheck, CustomDiscovery, DiscoveredTarget,
    EligibleTarget, Extensions, LabeledTarget, NamedExtension,
};
pub use evenkeel_schema::values::secret::{Secret, SecretSource};
pub use evenkeel_schema::values::service_url::{ServiceUrl, ServiceUrlTls};
