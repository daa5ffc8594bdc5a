//! The steps of one order, for one name.

use std::time::Duration;

use evenkeel_config::{CertificateName, ChallengeKind};
use evenkeel_state::Challenges;
use evenkeel_tls::Certificate;
use instant_acme::{
    Account, AuthorizationStatus, CertificateIdentifier, ChallengeStatus, ChallengeType,
    Identifier, NewOrder, Order, OrderStatus, RetryPolicy,
};
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use tracing::debug;

use super::transport::Transport;
use crate::challenge::{Proof, Solver};
use crate::clock::unix_time;
use crate::error::OrderError;
use crate::peers::Claim;
use crate::schedule::FailureKind;

const POLLING: RetryPolicy = RetryPolicy::new()
    .initial_delay(Duration::from_millis(100))
    .backoff(1.5)
    .timeout(Duration::from_secs(240));

/// What the steps share.
pub(crate) struct OrderContext<'c> {
    pub(crate) account: &'c Account,
    pub(crate) transport: &'c Transport,
    pub(crate) name: &'c CertificateName,
    pub(crate) challenges: &'c Challenges,
    pub(crate) claim: Option<&'c Claim>,
}

/// How a CA identifies a certificate (RFC 9773 §4.1).
pub(crate) fn identifier(certificate: &Certificate) -> Option<CertificateIdentifier<'static>> {
    let (authority, serial) = certificate.renewal_id()?;
    Some(CertificateIdentifier::new(authority.into(), serial.into()))
}

impl OrderContext<'_> {
    /// Creates an order. If the CA rejects it with `replaces`, it is repeated without.
    pub(crate) async fn create(&self, replaces: Option<&Certificate>) -> Result<Order, OrderError> {
        let names =
            [self.name.ip().map_or_else(|| Identifier::Dns(self.name.to_string()), Identifier::Ip)];
        let profile = self.transport.issuer.profile_for(self.name);
        if let Some(profile) = profile {
            let mut offered: Vec<&str> = self.account.profiles().map(|one| one.name).collect();
            if !offered.contains(&profile) {
                offered.sort_unstable();
                let message = format!("the CA has no profile {profile:?}; it offers {offered:?}");
                return Err(OrderError::new(FailureKind::Rejected, message));
            }
        }
        let new = || profile.into_iter().fold(NewOrder::new(&names), NewOrder::profile);
        if let Some(id) = replaces.and_then(identifier) {
            match self.account.new_order(&new().replaces(id)).await.map_err(OrderError::from) {
                Err(error) if error.retry_after.is_none() => {
                    debug!(%error, "ordering without `replaces`");
                }
                result => return result,
            }
        }
        Ok(self.account.new_order(&new()).await?)
    }

    /// Takes an order from any state to its certificate. `key` is in PEM format.
    pub(crate) async fn complete(
        &self,
        mut order: Order,
        key: &str,
        kind: ChallengeKind,
        is_resumed: bool,
    ) -> Result<Certificate, OrderError> {
        if order.state().status == OrderStatus::Pending || is_resumed && kind == ChallengeKind::Dns
        {
            let mut solver = Solver::new(
                &self.transport.issuer,
                &*self.transport.network,
                self.challenges,
                self.claim,
            );
            let validated = self.validate(&mut order, kind, &mut solver, is_resumed).await;
            solver.clean_up().await;
            validated?;
        }
        if order.state().status == OrderStatus::Ready {
            let mut params = CertificateParams::new([self.name.to_string()])?;
            params.distinguished_name = DistinguishedName::new();
            let request = params.serialize_request(&KeyPair::from_pem(key)?)?;
            order.finalize_csr(request.der()).await?;
        }
        let chain = match order.state().status {
            OrderStatus::Invalid => return Err(validation_error(&mut order).await),
            OrderStatus::Valid => order.certificate().await?.unwrap_or_default(),
            _ => order.poll_certificate(&POLLING).await?,
        };
        let certificate = Certificate::read(chain, key)?;
        let defect = if !certificate.names().iter().any(|name| name == self.name.as_str()) {
            "the new certificate is for another name"
        } else if certificate.not_after() <= unix_time() {
            "the new certificate has expired; check this machine's clock"
        } else {
            return Ok(certificate);
        };
        Err(OrderError::new(FailureKind::Rejected, defect))
    }

    async fn validate(
        &self,
        order: &mut Order,
        kind: ChallengeKind,
        solver: &mut Solver<'_>,
        is_resumed: bool,
    ) -> Result<(), OrderError> {
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization?;
            let is_pending = authorization.status == AuthorizationStatus::Pending;
            let offered = authorization.challenge(match kind {
                ChallengeKind::TlsAlpn => ChallengeType::TlsAlpn01,
                ChallengeKind::Http => ChallengeType::Http01,
                ChallengeKind::Dns => ChallengeType::Dns01,
            });
            let Some(mut challenge) = offered else {
                if is_pending {
                    return Err(OrderError::new(
                        FailureKind::Validation,
                        "the CA does not offer it",
                    ));
                }
                continue;
            };
            let proof = Proof {
                kind,
                name: self.name,
                token: &challenge.token,
                key: challenge.key_authorization(),
            };
            if is_pending {
                solver.present(&proof).await?;
            } else if is_resumed {
                // The process that began the order may have left its record.
                solver.track_record(&proof).await?;
            }
            if is_pending && challenge.status == ChallengeStatus::Pending {
                // A CA that validates at once reports a failure here; the order then shows it too.
                let posted = challenge.set_ready().await;
                if posted.is_err() && order.refresh().await?.status == OrderStatus::Pending {
                    posted?;
                }
                // An order for one name has one pending authorization.
                break;
            }
        }
        if order.state().status != OrderStatus::Pending {
            return Ok(());
        }
        match order.poll_ready(&POLLING).await {
            Err(error) if order.state().status != OrderStatus::Invalid => Err(error.into()),
            _ => Ok(()),
        }
    }
}

/// Why an order is invalid.
async fn validation_error(order: &mut Order) -> OrderError {
    let mut authorizations = order.authorizations();
    while let Some(Ok(authorization)) = authorizations.next().await {
        if let Some(problem) = authorization.challenges.iter().find_map(|one| one.error.as_ref()) {
            return OrderError::of_validation(problem);
        }
    }
    let unexplained = || OrderError::new(FailureKind::Validation, "the CA gives no reason");
    order.state().error.as_ref().map_or_else(unexplained, OrderError::of_validation)
}
