//! Policies that decide who gets access.

pub(crate) mod addresses;
pub(crate) mod basic_auth;
pub(crate) mod external;
pub(crate) mod filters;
pub(crate) mod firewall;
pub(crate) mod forward_auth;
pub(crate) mod handshake;
pub(crate) mod internal;
pub(crate) mod jwt;
pub(crate) mod login;
pub(crate) mod maintenance;
pub(crate) mod scripts;
pub mod tables;
