//! Guards in combination: with each other, with their listener's, and with other filters.

mod address_lists;
mod admin_rights;
mod combinations;
mod countries;
mod credential_files;
mod credentials;
mod endpoints;
mod firewall;
mod host_names;
mod identity_headers;
mod inheritance;
mod offenders;
mod paths;
mod rate_delay;
mod services;
mod sites;
mod snippets;
mod third_parties;

pub(super) use evenkeel_tests::common::guards as helpers;
