//! An operator's commands for the task of an automatic certificate.

use std::collections::HashMap;
use std::sync::Arc;

use evenkeel_config::CertificateName;
use evenkeel_tls::Certificate;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

/// The commands that tasks have not taken yet: at most one for each name.
#[derive(Debug, Default)]
pub struct CertificateCommands(Mutex<HashMap<CertificateName, CertificateCommand>>);

/// One command. It is cancelled if its sender stops waiting before it is taken.
#[derive(Debug)]
pub struct CertificateCommand {
    /// What to do.
    pub action: CertificateAction,
    /// What was served when it was given. An order in progress may replace that first.
    pub certificate: Option<Arc<Certificate>>,
    /// The name of its issuer.
    pub issuer: String,
    /// Used once the name's status shows the effect.
    pub reply: oneshot::Sender<Result<(), CertificateCommandError>>,
}

/// Both make a new order due.
#[derive(Debug, Clone, Copy)]
pub enum CertificateAction {
    /// Keep the certificate valid.
    Renew,
    /// Revoke it, with this reason code (RFC 5280 §5.3.1).
    Revoke(u8),
}

/// Why a command has failed. Each text follows the certificate's name.
#[derive(Debug, thiserror::Error)]
pub enum CertificateCommandError {
    /// The task has ended.
    #[error("this process no longer manages it")]
    Stopped,
    /// The task has not taken the previous command.
    #[error("another command waits for an order in progress; try again")]
    Busy,
    /// There is nothing to revoke or to export.
    #[error("it has no valid automatic certificate; see `evenkeel status certificates`")]
    Missing,
    /// No order is planned.
    #[error(
        "it is not renewed, because it is unused, or a wildcard covers it, which can be renewed instead"
    )]
    Unused,
    /// `local` publishes no revocation list.
    #[error("the issuer `local` cannot revoke; use `evenkeel certificate renew` for a new key")]
    Local,
    /// The CA's directory is unknown.
    #[error("its certificate is from a CA that is no longer among its issuers")]
    FormerIssuer,
    /// The request may have taken effect, if only its response was lost.
    #[error("the revocation is not confirmed: {0}")]
    Revocation(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl CertificateCommands {
    /// The command for a name, if there is one.
    pub fn take(&self, name: &CertificateName) -> Option<CertificateCommand> {
        self.lock().remove(name).filter(|command| !command.reply.is_closed())
    }

    pub(super) fn add(
        &self,
        name: &CertificateName,
        command: CertificateCommand,
    ) -> Result<(), CertificateCommandError> {
        let mut all = self.lock();
        all.retain(|_, earlier| !earlier.reply.is_closed());
        if all.contains_key(name) {
            return Err(CertificateCommandError::Busy);
        }

        all.insert(name.clone(), command);
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<CertificateName, CertificateCommand>> {
        self.0.lock()
    }
}
