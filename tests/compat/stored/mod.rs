//! What releases have stored in files, in etcd and in browsers.

mod cache;
mod challenge;
mod deployments;
mod endpoints;
mod fleet;
mod history;
mod lists;
mod login;
mod notifications;
mod saved_files;
