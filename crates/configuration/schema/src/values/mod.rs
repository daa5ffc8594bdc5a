//! Parsers for values with a syntax of their own, such as addresses, durations and redirect
//! locations.

pub mod address;
mod address_advice;
pub mod certificate_name;
pub mod command;
pub mod credentials;
pub mod data_rate;
pub mod expiry;
pub mod labels;
pub mod library_types;
pub mod lists;
pub mod log_filter;
pub mod networks;
pub mod pem_hints;
pub mod percentage;
pub mod redirect_location;
pub mod secret;
pub mod service_url;
pub mod tls_client;
pub mod units;
pub mod unsafe_chars;
pub mod variables;
