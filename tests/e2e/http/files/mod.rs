//! Static files.

mod downloads;
mod helpers;
mod paths;
mod responses;
mod routes;
mod secrets;
