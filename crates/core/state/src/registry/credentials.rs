//! Certificate files and key sets that were read again.

use std::error::Error;
use std::sync::Arc;

use evenkeel_auth::jwt::VerifyingKeys;
use evenkeel_config::ExpiryWarning;
use evenkeel_types::Reason;

use super::Registry;
use crate::access::jwt::KeySet;
use crate::certificates::CertificateRenewal;
use crate::events::EventKind;
use crate::status::error_detail::ErrorDetail;
use crate::store::{ChangeOrigin, Command};

/// The part of the registry for these changes; see [`Registry::credentials`].
#[derive(Debug, Clone, Copy)]
pub struct CredentialCommands<'r>(&'r Registry);

impl Registry {
    /// Certificate files and key sets that were read again.
    pub fn credentials(&self) -> CredentialCommands<'_> {
        CredentialCommands(self)
    }
}

impl CredentialCommands<'_> {
    /// Applies certificate files that were read again.
    pub fn renew(self, renewed: &[CertificateRenewal]) {
        // Only commands about a single target can fail.
        let _ = self.0.change(Command::Renew(renewed), ChangeOrigin::Operator);
    }

    /// Emits an event for a certificate that expires soon or has expired.
    pub fn report_expiry(self, expiry: ExpiryWarning) {
        let kind = EventKind::Certificate { file: expiry.file, error: Some(expiry.what) };
        self.0.events.emit(kind, Reason::CertificateExpires);
    }

    /// Applies the keys that were read from a set's source, or records why they cannot be read.
    /// Each change of status is reported once. Returns whether the keys are new.
    pub fn record_keys(self, set: &KeySet, read: Result<VerifyingKeys, &dyn Error>) -> bool {
        let Some(source) = set.source.location.shown_name() else { return false };
        let was_known = set.is_known();
        let (error, is_new) = match read {
            Ok(keys) => (None, set.put(Arc::new(keys))),
            Err(error) => {
                (Some(ErrorDetail { reason: Reason::KeysFailed, what: error.to_string() }), false)
            }
        };
        let what = error.as_ref().map(|error| error.what.clone());
        if set.live.record(error) || is_new && was_known {
            let reason = if what.is_some() { Reason::KeysFailed } else { Reason::KeysRenewed };
            self.0.events.emit(EventKind::Keys { source, error: what }, reason);
        }
        is_new
    }

    /// Lets a set verify no token until it gets new keys.
    pub fn withdraw_keys(self, set: &KeySet) {
        set.put(Arc::new(VerifyingKeys::none()));
    }

    /// Reports the keys that were left out of a set that has just been applied.
    pub fn report_skipped_keys(self, set: &KeySet, skipped: String) {
        let source = set.source.location.shown_name().unwrap_or_default();
        self.0.events.emit(EventKind::Keys { source, error: Some(skipped) }, Reason::KeysSkipped);
    }
}
