//! Static files.

mod bandwidth;
mod busy_site;
mod downloads;
mod headers;
mod helpers;
mod listings;
mod paths;
mod responses;
mod routes;
mod secrets;
