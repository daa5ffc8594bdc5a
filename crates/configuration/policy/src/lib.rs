//! Routes: their conditions, their actions and their policies.
//!
//! Owns: the keys of a route with their checked forms (`route_keys`), how each policy describes
//! itself (`policies`), and all that follows from those descriptions (`model`): what the routes of a site
//! inherit, and which requests would avoid a protection through another path or another route.
//!
//! Does not know: listeners, pools, where a configuration comes from, or how a policy is enforced
//! (`evenkeel-http`).

pub mod action;
pub mod addresses;
pub mod conditions;
mod duplicates;
pub(crate) mod final_request;
pub mod guards;
pub(crate) mod htaccess;
pub(crate) mod identity_headers;
pub mod model;
mod next_routes;
pub mod origin;
mod outranked_guards;
pub(crate) mod parsed_files;
pub mod path_bypass;
mod path_entry;
pub mod policies;
pub mod reader;
pub mod redirects;
pub mod removed_limit_keys;
pub mod route_keys;
pub mod routes;
pub(crate) mod shadowing;
pub(crate) mod site_members;

pub use action::Action;
pub use addresses::access_list::AccessList;
pub use addresses::geo::{Country, Geo, GeoDatabase, GeoError, GeoFile};
pub use addresses::group::AddressGroup;
pub use addresses::list::AddressList;
pub use addresses::list_host::{HostError, HostLookup, ListHost};
pub use addresses::list_shape::ListShape;
pub use addresses::list_text::EntryError;
pub use addresses::live::Live;
pub use addresses::ranges::{AddressRanges, ListCopy, ListError};
pub use final_request::endpoints::{AgentPools, EndpointGuards, Entrance, WildcardRoute};
pub use final_request::other_urls::{Effect as GuardEffect, OpenCause, OtherUrl, other_urls};
pub use final_request::table::GuardTable;
pub use final_request::{FinalDecision, RoutedRequest, Served, ServedKind};
pub use htaccess::{Htaccess, HtaccessPath, NearerRules};
pub use identity_headers::{HeaderPatterns, IdentityHeaders, pools_of};
pub use model::declared::{authentication_of, combination_of, guard_keys};
pub use model::description::{
    Authentication, Combination, Effective, HeaderUse, Role, Secret as PolicySecret,
};
pub use model::list::policy_roles;
pub use model::wider_access::GuardChange;
pub use next_routes::{MAX_CHAIN_ROUTES, NextRoutes};
pub use outranked_guards::OutrankedGuards;
pub use path_bypass::RouteSet;
pub use policies::action::tables::files::StaticFiles;
pub use policies::action::tables::php::{FastCgi, FrontScript, Php};
pub use policies::action::tables::rewrite_response::ResponseRewrite;
pub use policies::edit::tables::buffer::{Buffering, DEFAULT_BUFFER_BYTES};
pub use policies::edit::tables::errors::{ErrorPages, Page};
pub use policies::edit::tables::timeouts::RouteTimeouts;
pub use policies::guard::tables::basic_auth::BasicAuth;
pub use policies::guard::tables::firewall::{
    Firewall, FirewallMode, FirewallProtocol, LargeBodies, RouteFirewall,
};
pub use policies::guard::tables::handshake::{ClientAuth, Handshake, HostHandshake};
pub use policies::guard::tables::jwt::Jwt;
pub use policies::guard::tables::jwt_keys::{
    JwksLocation, KeySource, ParseTokenLocationError, TokenLocation,
};
pub use policies::guard::tables::login::{Admission, RouteLogin};
pub use policies::guard::tables::login_provider::LoginProvider;
pub use policies::guard::tables::on_error::OnFilterError;
pub use policies::guard::tables::openid::OpenId;
pub use policies::guard::tables::openid_client::OpenIdClient;
pub use policies::guard::tables::route_jwt::{JwtRule, WrittenJwt};
pub use policies::guard::tables::script::{Script, ScriptCode};
pub use policies::guard::tables::subrequests::Mirror;
pub use policies::guard::tables::subrequests::{
    AuthCache, AuthProtocol, ExternalFilter, ForwardAuth, Subrequests,
};
pub use policies::inheritance::InheritedSetting;
pub use policies::limit::tables::bandwidth::Bandwidth;
pub use policies::limit::tables::challenge::{Challenge, ChallengeTime};
pub use policies::limit::tables::client_key::{ClientKey, ParseClientKeyError};
pub use policies::limit::tables::rate_limit::RateLimit;
pub use policies::privacy::tables::cache::{CacheOverride, Caching, NamePattern, NamePatternError};
pub use route_keys::{AccessControl, Policies};
pub use routes::Route;
pub use routes::SiteMembership;
