//! Turns what the operator wrote into a checked configuration.
//!
//! Owns: the tables of listeners, pools, sites and the process with their checked forms (`sections`),
//! loading them into a [`Config`], objects from other sources
//! ([`contribution`]), comparing two configurations ([`diff`]), printing one as TOML ([`to_toml`]),
//! and changes at run time ([`edit`]).
//!
//! The means to declare keys are in `evenkeel-schema`, and routes in `evenkeel-policy`. This crate
//! re-exports what its users need of both.
//!
//! Does not know: files, the environment, the clock, sockets or tokio. Included files and secrets
//! come from the [`Source`] that the caller supplies.

// `section!` recurses once for each line of the top-level table.
#![recursion_limit = "256"]

mod certificate_expiry;
mod certificates;
pub mod contribution;
mod credential_files;
mod diff;
pub mod edit;
mod export_files;
mod fleet_texts;
mod from_args;
mod hidden_values;
mod inherited_files;
mod json_budget;
mod known_key;
mod load;
mod loaded_files;
mod placeholders;
mod print;
pub mod privileged;
mod restart;
mod sections;
mod short_forms;
mod target_list;
mod toml_tables;

pub use certificate_expiry::expiries;
pub use certificates::{CertificateChange, ProcessStart, certificate_changes, certificate_errors};
pub use credential_files::{CredentialFile, Credentials};
pub use diff::{Change, ChangeSubject, diff, route_texts};
pub use evenkeel_auth::unwrap_secret;
pub use evenkeel_policy::conditions::conditions_text;
pub use evenkeel_policy::origin::{ObjectKind, Origin};
pub use evenkeel_policy::redirects::redirected_url;
pub use evenkeel_schema::definition::{
    DefaultValue, KeyDefinition, RATIONALE_MARKER, Section, ValueKind,
};
pub use evenkeel_schema::diagnostics::problem::{Hints, Problem, Problems};
pub use evenkeel_schema::diagnostics::value_error::ValueError;
pub use evenkeel_schema::limits;
pub use evenkeel_schema::source::{EmptySource, Files, ServedFolder, Source};
pub use evenkeel_schema::tree::{Data, KeyPath, PathStep, Table, Value};
pub use evenkeel_schema::values::address::{
    bind_address, target_address, with_any_host, with_default_host,
};
pub use evenkeel_schema::values::certificate_name::{
    CertificateName, LOCAL_DOMAINS, LOCAL_NETWORKS,
};
pub use evenkeel_schema::values::command::{is_script_argument, is_shell_safe};
pub use evenkeel_schema::values::credentials::{
    HIDDEN, before_credential, is_credential_name, url_without_credentials,
};
pub use evenkeel_schema::values::data_rate::DataRate;
pub use evenkeel_schema::values::expiry::{ExpiryWarning, expiry};
pub use evenkeel_schema::values::log_filter::{LogFilter, LogLevel};
pub use evenkeel_schema::values::percentage::Percentage;
pub use evenkeel_schema::values::redirect_location::RedirectLocation;
pub use evenkeel_schema::values::secret::SECRET_TABLE;
pub use evenkeel_schema::values::units::{
    duration_text, grouped, read_duration, read_size, size_text,
};
pub use export_files::export_files;
pub use fleet_texts::{FleetTexts, OwnFiles, SHARED_ORIGIN};
pub use from_args::{UsageError, tree_for_files, tree_from_args};
pub use inherited_files::{InheritedFile, InheritedFiles};
pub use json_budget::{JsonBudget, JsonTooLarge};
pub use known_key::is_known_key;
pub use load::{expands_all, load, load_shared, load_tree, load_with_hints, parse_tree};
pub use loaded_files::LoadedFiles;
pub use placeholders::Placeholders;
pub use print::{DeferredText, print_unshared, prints_alike, to_toml, to_tree};
pub use restart::effective_config;
pub use sections::pool::tls_files::last_authorities;
pub use sections::public::*;
pub use target_list::{
    ServiceError, TargetList, TargetListError, listing, parse_json, targets_of_json,
    targets_of_toml, targets_to_json,
};
