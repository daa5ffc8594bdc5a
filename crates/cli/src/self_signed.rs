//! A self-signed certificate for trying things out.

use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rcgen::{CertificateParams, KeyPair, date_time_ymd};

/// The names of this machine for local clients.
const HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
/// Nothing renews the certificate while the process runs. Clients may reject over 398 days.
const LIFETIME: Duration = Duration::from_hours(365 * 24);
/// Allows for clients whose clock is behind.
const BACKDATING: Duration = Duration::from_hours(24);

/// A temporary file with a certificate and its key, kept until the configuration that names it has
/// been read.
pub(crate) struct SelfSignedCert(PathBuf);

impl SelfSignedCert {
    /// Creates one, in a file that only its owner can read.
    pub(crate) fn new() -> io::Result<Self> {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let pem = generate(now).map_err(io::Error::other)?;
        // A fresh name. If an attacker guesses it, creating the file fails, and nothing worse
        // happens.
        let now = now.as_nanos();
        let path = std::env::temp_dir().join(format!("evenkeel-{}-{now}.pem", std::process::id()));
        let mut file =
            std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
        let made = Self(path);
        file.write_all(pem.as_bytes())?;
        Ok(made)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for SelfSignedCert {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

/// A certificate and its key as PEM.
fn generate(unix_time: Duration) -> Result<String, rcgen::Error> {
    let now = date_time_ymd(1970, 1, 1) + unix_time;
    let mut params = CertificateParams::new(HOSTS.map(str::to_owned))?;
    params.not_before = now - BACKDATING;
    params.not_after = now + LIFETIME;
    let key = KeyPair::generate()?;
    Ok(params.self_signed(&key)?.pem() + &key.serialize_pem())
}
