//! The tables of policies that decide who gets access.

pub mod basic_auth;
pub mod firewall;
pub mod handshake;
pub mod jwt;
pub(crate) mod jwt_keys;
pub mod login;
pub mod login_provider;
pub(crate) mod on_error;
pub(crate) mod openid;
pub(crate) mod openid_client;
pub(crate) mod route_jwt;
pub mod script;
pub mod subrequests;
