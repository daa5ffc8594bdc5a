//! `evenkeel certificate`: acts on an automatic certificate, or on the root of the issuer `local`.

mod export;
mod local_ca;
mod trust_store;

use evenkeel_admin_api::{Certificate, PREFIX, Revoked, segment};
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
        CertificateCommand::LocalCa(command) => local_ca::run(command),
    }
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
