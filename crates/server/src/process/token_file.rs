//! The token files of agents and of `evenkeel forward`.

use std::io;
use std::path::{Path, PathBuf};
use std::rc::Weak;

use evenkeel_worker::{RemoteEndpoint, TokenFiles};

use crate::config::loader::read_regular;

pub(crate) fn read_token_file(path: &Path, max_bytes: usize) -> io::Result<String> {
    read_regular(path, max_bytes).map_err(io::Error::other)
}

/// Gives `remote` each new token in this file, for as long as it is in use.
pub async fn follow_token_file(path: PathBuf, remote: Weak<RemoteEndpoint>) {
    TokenFiles::new(read_token_file).follow(path, remote).await;
}
