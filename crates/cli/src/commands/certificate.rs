//! `evenkeel certificate`: acts on an automatic certificate, or on the root of the issuer `local`.

mod export;
mod import;
mod local_ca;
mod trust_store;

use evenkeel_admin_api::{Certificate, PREFIX, Revoked, segment};
use evenkeel_server::KeySharing;
use serde::de::DeserializeOwned;

use crate::cli::{CertificateCommand, GlobalArgs};
use crate::client::{ApiClient, ChangeRequest};
use crate::exit::Exit;
use crate::output::{self, CliError, sanitize};

pub(crate) fn run(global: &GlobalArgs, command: &CertificateCommand) -> Result<Exit, CliError> {
    match command {
        CertificateCommand::Renew { name } => report_new(name, &post(global, name, "renew")?),
        CertificateCommand::Revoke { name, reason } => {
            report_revoked(name, post(global, name, &format!("revoke?reason={reason}"))?)
        }
        CertificateCommand::Export(args) => {
            export::write(args, &post(global, &args.name, "export")?)
        }
        CertificateCommand::Import { config } => import::run(config),
        CertificateCommand::Share => share_keys(),
        CertificateCommand::LocalCa(command) => local_ca::run(command),
    }
}

fn share_keys() -> Result<Exit, CliError> {
    let sharing = KeySharing::new().map_err(|error| CliError::failed(error.to_string()))?;
    sharing.run(|path, result| {
        let path = sanitize(&path.to_string_lossy());
        match result {
            Ok(()) => output::eprint(&format!("the service may now read {path}\n")),
            Err(error) => {
                output::warning(&format!("cannot share {path}: {}", sanitize(&error.to_string())));
            }
        }
    })
}

fn post<T: DeserializeOwned>(global: &GlobalArgs, name: &str, action: &str) -> Result<T, CliError> {
    let path = format!("{PREFIX}/certificates/{}/{action}", segment(name));
    Ok(ApiClient::new(global)?.submit(ChangeRequest::post(&path))?)
}

fn report_new(name: &str, certificate: &Certificate) -> Result<Exit, CliError> {
    let ends = sanitize(certificate.ends.as_deref().unwrap_or_default());
    output::print(&format!("{name} has a new certificate, valid until {ends}\n"))
}

fn report_revoked(name: &str, revoked: Revoked) -> Result<Exit, CliError> {
    let Revoked { replaced, certificate } = revoked;
    output::print(&format!("the certificate of {name} is revoked\n"))?;
    if replaced {
        return report_new(name, &certificate);
    }
    if certificate.automatic.is_none_or(|renewal| renewal.next_attempt.is_none()) {
        return output::print("it is unused, so it is not replaced\n");
    }

    let fault = sanitize(&certificate.fault.unwrap_or_default());
    Err(CliError::failed(format!(
        "{name} has no replacement yet: {fault}; see `evenkeel status certificates`"
    )))
}
