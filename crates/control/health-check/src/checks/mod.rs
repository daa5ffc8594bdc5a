//! The kinds of health checks, one per protocol, and their helpers.

pub(crate) mod custom;
pub(crate) mod datagram;
pub(crate) mod exec;
pub(crate) mod fastcgi;
pub(crate) mod grpc;
pub(crate) mod http;
pub(crate) mod http2;
pub(crate) mod line_protocol;
pub(crate) mod mysql;
pub(crate) mod postgres;
pub(crate) mod redis;
pub(crate) mod script;
pub(crate) mod smtp;
pub(crate) mod starttls;
pub(crate) mod substring;
