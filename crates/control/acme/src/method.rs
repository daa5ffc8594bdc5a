//! The ways in which an issuer can prove control of a name.

use std::sync::Arc;

use evenkeel_config::{CertificateName, ChallengeKind};

use crate::client::account::IssuerClient;
use crate::client::transport::Transport;

/// A challenge, with the issuer whose settings publish it.
#[derive(Clone, Copy)]
pub(crate) struct Method<'m> {
    pub(crate) kind: ChallengeKind,
    pub(crate) transport: &'m Transport,
}

/// Equal methods fail alike, whatever the CA.
impl PartialEq for Method<'_> {
    fn eq(&self, other: &Self) -> bool {
        let has_same_dns = self.transport.issuer.dns == other.transport.issuer.dns;
        self.kind == other.kind && (self.kind != ChallengeKind::Dns || has_same_dns)
    }
}

/// The methods for the CA with this folder; none for `local`. Issuers with the same directory share
/// the order, the back-off and the limits, so one attempt tries the methods of all of them.
pub(crate) fn methods_at<'m>(
    folder: &str,
    issuers: &'m [Arc<IssuerClient>],
    name: &CertificateName,
    has_plain_http: bool,
) -> Vec<Method<'m>> {
    let of_ca = issuers.iter().filter(|issuer| issuer.folder == folder);

    let mut methods = Vec::new();
    for transport in of_ca.filter_map(|issuer| issuer.transport.as_ref()) {
        for kind in transport.issuer.challenges_for(name, has_plain_http) {
            let method = Method { kind, transport };
            if !methods.contains(&method) {
                methods.push(method);
            }
        }
    }
    methods
}
