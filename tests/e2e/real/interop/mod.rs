//! Third-party clients and servers, through the HTTP and TCP proxies.

pub(crate) mod curl;
pub(crate) mod dns;
pub(crate) mod grpc;
pub(crate) mod grpc_streams;
pub(crate) mod haproxy;
mod modsecurity;
pub(crate) mod mysql;
pub(crate) mod nginx;
mod nginx_differences;
pub(crate) mod node;
pub(crate) mod postgres;
pub(crate) mod probes;
pub(crate) mod proxy_protocol;
pub(crate) mod python;
pub(crate) mod redis;
pub(crate) mod smtp;
pub(crate) mod socat;
pub(crate) mod websocket;
pub(crate) mod wrk;
