//! Where the demo keeps its local CA.

use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use evenkeel_config::Config;
use evenkeel_server::{certificate_folder, local_root};

use crate::output::CliError;

/// The default state folder, so that trust outlasts a run, or a temporary one if that is read-only.
pub(super) struct DemoState {
    pub(super) dir: PathBuf,
    is_temporary: bool,
}

impl DemoState {
    pub(super) fn open() -> Result<Self, CliError> {
        let mut dir = certificate_folder(&Config::default(), None);
        if local_root(&dir).is_ok() && dir.pop() {
            return Ok(Self { dir, is_temporary: false });
        }
        let unique = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
        let dir = std::env::temp_dir().join(format!("evenkeel-demo-{unique}"));
        std::fs::DirBuilder::new().mode(0o700).create(&dir).map_err(|error| {
            CliError::failed(format!("cannot make a certificate: {}: {error}", dir.display()))
        })?;
        Ok(Self { dir, is_temporary: true })
    }
}

impl Drop for DemoState {
    fn drop(&mut self) {
        if self.is_temporary {
            let _ = std::fs::remove_dir_all(&self.dir);
        }
    }
}
