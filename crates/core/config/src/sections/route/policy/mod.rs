//! The policies of routes and listeners, one table each.

pub(crate) mod basic_auth;
pub(crate) mod client_key;
pub(crate) mod compress;
pub(crate) mod cors;
pub(crate) mod errors;
pub(crate) mod files;
pub(crate) mod headers;
pub(crate) mod inheritance;
pub(crate) mod jwks_redirect;
pub(crate) mod jwt;
pub(crate) mod jwt_keys;
pub(crate) mod openid;
pub(crate) mod rate_limit;
pub(crate) mod rewrite;
pub(crate) mod rewrite_response;
pub(crate) mod route_jwt;
pub(crate) mod subrequests;
pub(crate) mod timeouts;
