//! Renews or revokes at an operator's request.
//!
//! Both only change the record. The usual steps then order the replacement, with their claims, limits
//! and retries.

use std::sync::Arc;

use evenkeel_state::{CertificateAction, CertificateCommand, CertificateCommandError as Error};
use evenkeel_tls::Certificate;
use tracing::info;

use super::RenewalTask;
use crate::client::account::IssuerClient;
use crate::client::revocation::revoke;
use crate::clock::unix_time;
use crate::storage::records::Record;
use crate::wanted::Demand;

impl RenewalTask {
    pub(super) async fn handle_command(&mut self, command: CertificateCommand) {
        let result = match command.action {
            CertificateAction::Renew => self.renew(&command),
            CertificateAction::Revoke(reason) => self.revoke(&command, reason).await,
        };
        if result.is_ok() {
            self.postponed = None;
            self.end_backoff();
        }

        self.publish(unix_time());
        let _ = command.reply.send(result);
    }

    fn renew(&mut self, command: &CertificateCommand) -> Result<(), Error> {
        let now = unix_time();
        let wanted = &self.assignment.wanted;
        let has_wildcard = wanted.cover.wildcard.is_some() && now < self.covered_until();
        if wanted.demand == Demand::Retained || has_wildcard {
            return Err(Error::Unused);
        }
        self.ignores_file_at = Some(self.obtained_at());

        // Without a certificate, an order is due anyway. With a newer one, none is needed.
        let record = command.certificate.as_ref().and_then(|one| self.record_of(one));
        if let Some(issued) = record.and_then(|record| record.issued.as_mut()) {
            issued.renew_at = issued.renew_at.min(now);
            self.forced = Some(issued.revision());
        }
        Ok(())
    }

    async fn revoke(&mut self, command: &CertificateCommand, reason: u8) -> Result<(), Error> {
        let valid = command.certificate.as_ref().filter(|one| unix_time() < one.not_after());
        let certificate = valid.ok_or(Error::Missing)?;
        let issuer = self.issuer_of(certificate, &command.issuer).ok_or(Error::FormerIssuer)?;
        let transport = issuer.transport.as_ref().ok_or(Error::Local)?;

        let revoked = revoke(&issuer, transport, certificate, reason).await;
        revoked.map_err(|error| Error::Revocation(error.into()))?;
        info!(
            "issuer {} has revoked a certificate for {}",
            issuer.choice.name(),
            self.records.name
        );

        // Another process may have stored a newer certificate, which must not be overwritten.
        let _lock = self.records.lock().await;
        self.records.merge().await;
        if let Some(Record { issued: Some(issued), is_unsaved, .. }) = self.record_of(certificate) {
            issued.revoked_at.get_or_insert(unix_time());
            *is_unsaved = true;
        }
        self.save_certificates().await;
        Ok(())
    }

    /// `name` decides only if the certificate has just been replaced.
    fn issuer_of(&mut self, certificate: &Certificate, name: &str) -> Option<Arc<IssuerClient>> {
        let folder = self.record_of(certificate).map(|record| record.folder.clone());
        let found = self.assignment.issuers.iter().find(|issuer| match &folder {
            Some(folder) => issuer.folder == *folder,
            None => issuer.choice.name() == name,
        });
        found.cloned()
    }

    fn record_of(&mut self, certificate: &Certificate) -> Option<&mut Record> {
        let mut records = self.records.all.iter_mut();
        records.find(|record| record.issued.iter().any(|one| *one.certificate == *certificate))
    }
}
