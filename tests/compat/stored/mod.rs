//! What releases have stored in files, in etcd and in browsers.

mod bans;
mod cache;
pub(crate) mod certificates;
mod challenge;
mod deployments;
mod endpoints;
mod fleet;
mod history;
mod lists;
mod login;
mod notifications;
mod saved_files;
mod switch;
mod targets;
