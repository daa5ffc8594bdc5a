//! `evenkeel certificate import`: stores the certificates of another ACME client.

use std::io::{self, Read as _};
use std::path::Path;

use evenkeel_server::{certificate_folder, import_certificate, load_file};
use evenkeel_telemetry::humanize::cause;
use evenkeel_tls::Certificate;
use evenkeel_types::decode_text_lossy;

use crate::exit::Exit;
use crate::output::{self, CliError};

/// Enough for ten thousand certificates.
const MAX_INPUT_BYTES: u64 = 128 << 20;

/// Stores all usable certificates, and then fails if any was not usable.
pub(super) fn run(file: &Path) -> Result<Exit, CliError> {
    let config = match load_file(file) {
        Ok((config, _)) => config,
        Err(error) => return output::config_error(error),
    };
    let folder = certificate_folder(&config, Some(file));

    let mut input = Vec::new();
    io::stdin().take(MAX_INPUT_BYTES).read_to_end(&mut input).map_err(|error| {
        CliError::failed(format!("cannot read standard input: {}", cause(&error)))
    })?;

    let mut exit = Exit::Ok;
    for (index, pem) in split_at_keys(&decode_text_lossy(&input)).iter().enumerate() {
        let certificate = match Certificate::read(pem, pem) {
            Ok(certificate) => certificate,
            Err(error) => {
                output::error(&format!("certificate {} of the input: {error}", index + 1));
                exit = Exit::Failed;
                continue;
            }
        };

        let names = import_certificate(&folder, &config, &certificate)
            .map_err(|error| CliError::failed(error.to_string()))?;
        if names.is_empty() {
            let hosts = output::sanitize(&certificate.names().join(", "));
            let why =
                "it is not valid now, has no ACME issuer, or is not newer than the stored one";
            output::print(&format!("skipped the certificate of {hosts}: {why}\n"))?;
        }
        for name in names {
            output::print(&format!("imported the certificate of {name}\n"))?;
        }
    }
    Ok(exit)
}

/// Begins a new part at each private key but the first.
fn split_at_keys(pem: &str) -> Vec<String> {
    let mut parts = Vec::new();
    let mut part = String::new();
    let mut has_key = false;
    for line in pem.split_inclusive('\n') {
        let begins_key = line.contains("-----BEGIN ") && line.contains("PRIVATE KEY");
        if begins_key && std::mem::replace(&mut has_key, true) {
            parts.push(std::mem::take(&mut part));
        }
        part.push_str(line);
    }

    parts.push(part);
    parts
}
