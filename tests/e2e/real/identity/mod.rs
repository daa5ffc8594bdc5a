//! Identity providers, their keys, and the files that routes share.

mod fetching;
mod helpers;
mod keys;
mod kubernetes;
mod oauth2_proxy;
mod shared_files;
