//! The fields of objects that are read. Missing fields get their defaults here, since an API server
//! without the official definitions fills in none.

pub(crate) mod core;
pub(crate) mod gateway;
pub(crate) mod hostname;
pub(crate) mod ingress;
pub(crate) mod networks;
pub(crate) mod routes;
