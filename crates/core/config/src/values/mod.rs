//! Parsers for values with a syntax of their own, such as addresses, durations and redirect
//! locations.

pub(crate) mod address;
mod address_advice;
pub(crate) mod certificate_name;
pub(crate) mod command;
pub(crate) mod lists;
pub(crate) mod log_filter;
pub(crate) mod percentage;
pub(crate) mod redirect_location;
pub(crate) mod units;
pub(crate) mod unsafe_chars;
pub(crate) mod variables;
