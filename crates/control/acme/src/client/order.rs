//! Takes one order through the states of RFC 8555 §7.1.6.
//!
//! | State | Step |
//! |---|---|
//! | `pending` | Publish the challenge, ask the CA to validate, and poll |
//! | `ready` | Send the certificate request |
//! | `processing` | Poll |
//! | `valid` | Download the certificate |
//! | `invalid` | Find the reason |
//!
//! Each step follows from the state that the CA reports, not from the step before: a request that
//! has failed may have taken effect, and another node may have advanced the same order.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use evenkeel_config::{CertificateName, ChallengeKind};
use evenkeel_state::Challenges;
use evenkeel_tls::Certificate;
use instant_acme::{
    Account, AuthorizationStatus, CertificateIdentifier, ChallengeStatus, ChallengeType,
    Identifier, NewOrder, Order, OrderStatus,
};
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use tracing::debug;

use super::transport::{Transport, with_retry_after};
use crate::challenge::{Proof, Solver, SolverContext};
use crate::clock::unix_time;
use crate::error::{Cause, OrderError};
use crate::peers::{Claim, Peers};
use crate::retry::{Pacer, retry};
use crate::schedule::FailureKind;
use crate::storage::records::PendingOrder;

/// How long a challenge stays published. The CA may validate even while its API fails.
const VALIDATION_TIMEOUT: Duration = Duration::from_secs(600);
const STEP_TIMEOUT: Duration = Duration::from_secs(240);

/// What the steps share.
#[derive(Clone, Copy)]
pub(crate) struct OrderContext<'c> {
    pub(crate) account: &'c Account,
    pub(crate) transport: &'c Transport,
    pub(crate) name: &'c CertificateName,
    /// The folder of the certificates.
    pub(crate) root: &'c Arc<Path>,
    pub(crate) challenges: &'c Challenges,
    pub(crate) peers: &'c Peers,
    pub(crate) claim: Option<&'c Claim>,
    pub(crate) is_superseded: &'c AtomicBool,
    /// How many validations with dns-01 have failed in a row.
    pub(crate) dns_failures: u32,
    /// The name is on demand and has no certificate yet, so a handshake may be waiting.
    pub(crate) is_awaited: bool,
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
            match self.send_order(&new().replaces(id)).await {
                Err(error) if error.retry_after.is_none() => {
                    debug!(%error, "ordering without `replaces`");
                }
                result => return result,
            }
        }
        self.send_order(&new()).await
    }

    /// The present state of a stored order.
    pub(crate) async fn fetch(&self, url: &str) -> Result<Order, OrderError> {
        retry(|| async { Ok(self.account.order(url.to_owned()).await?) }).await
    }

    /// Takes an order from any state to its certificate.
    pub(crate) async fn complete(
        &self,
        order: &mut Order,
        stored: &PendingOrder,
        kind: ChallengeKind,
        is_resumed: bool,
    ) -> Result<Certificate, OrderError> {
        let Self { transport, root, challenges, peers, claim, dns_failures, is_awaited, .. } =
            *self;
        let mut solver = Solver::new(SolverContext {
            transport,
            root,
            challenges,
            peers,
            claim,
            dns_failures,
            is_awaited,
        });
        let mut validated = Ok(());
        if order.state().status == OrderStatus::Pending {
            validated = self.validate(order, kind, &mut solver).await;
        } else if is_resumed
            && kind == ChallengeKind::Dns
            && let Ok((_, Some(proof))) = self.authorization(order, kind).await
        {
            // The process that began the order may have left its record.
            let _ = solver.track_record(&proof).await;
        }
        solver.clean_up().await;
        validated?;

        let chain = self.issue(order, &stored.key).await?;
        self.check(Certificate::read(chain, &stored.key)?, stored)
    }

    async fn send_order(&self, new: &NewOrder<'_>) -> Result<Order, OrderError> {
        self.check_needed()?;
        retry(|| async { Ok(self.account.new_order(new).await?) }).await
    }

    /// Returns once the order is no longer pending.
    async fn validate(
        &self,
        order: &mut Order,
        kind: ChallengeKind,
        solver: &mut Solver<'_>,
    ) -> Result<(), OrderError> {
        match self.authorization(order, kind).await? {
            (AuthorizationStatus::Pending, Some(proof)) => solver.present(&proof).await?,
            (AuthorizationStatus::Pending, None) => {
                let error = OrderError::new(FailureKind::Validation, "the CA does not offer it");
                return Err(error.with_cause(Cause::NotPresented));
            }
            (AuthorizationStatus::Valid, _) => {}
            _ => return Err(validation_error(order).await),
        }

        let mut pacer = Pacer::persistent(VALIDATION_TIMEOUT);
        let mut is_requested = false;
        let mut rejection = None;
        while order.state().status == OrderStatus::Pending {
            if let Some(error) = rejection.take() {
                return Err(error);
            }
            if !is_requested {
                match request_validation(order, kind).await {
                    Ok(()) => is_requested = true,
                    // The validation may be over already; the order then shows its result.
                    Err(error) => rejection = pacer.handle_error(error).err(),
                }
            }
            self.poll(order, &mut pacer).await?;
        }
        Ok(())
    }

    /// The state of the order's one authorization, and the proof if it offers this challenge.
    async fn authorization(
        &self,
        order: &mut Order,
        kind: ChallengeKind,
    ) -> Result<(AuthorizationStatus, Option<Proof<'_>>), OrderError> {
        let mut pacer = Pacer::new(STEP_TIMEOUT);
        loop {
            match order.authorizations().next().await {
                Some(Ok(mut authorization)) => {
                    let status = authorization.status;
                    let proof =
                        authorization.challenge(challenge_type(kind)).map(|challenge| Proof {
                            kind,
                            name: self.name,
                            token: challenge.token.clone(),
                            key: challenge.key_authorization(),
                        });
                    return Ok((status, proof));
                }
                Some(Err(error)) => pacer.handle_error(error.into())?,
                None => return Ok((AuthorizationStatus::Valid, None)),
            }
            pacer.wait().await?;
        }
    }

    /// Takes a validated order to its chain. `key` is in PEM format.
    async fn issue(&self, order: &mut Order, key: &str) -> Result<String, OrderError> {
        let mut pacer = Pacer::new(STEP_TIMEOUT);
        loop {
            match order.state().status {
                OrderStatus::Ready => match self.finalize(order, key).await {
                    Ok(()) if order.state().status == OrderStatus::Valid => continue,
                    Ok(()) => {}
                    Err(error) => pacer.handle_error(error)?,
                },
                OrderStatus::Valid => match download(order).await {
                    Ok(chain) => return Ok(chain),
                    Err(error) => pacer.handle_error(error)?,
                },
                OrderStatus::Invalid => return Err(validation_error(order).await),
                // A database replica of the CA may still show `pending`.
                OrderStatus::Pending | OrderStatus::Processing => {}
            }
            self.poll(order, &mut pacer).await?;
        }
    }

    async fn finalize(&self, order: &mut Order, key: &str) -> Result<(), OrderError> {
        self.check_needed()?;

        let mut params = CertificateParams::new([self.name.to_string()])?;
        params.distinguished_name = DistinguishedName::new();
        let request = params.serialize_request(&KeyPair::from_pem(key)?)?;
        Ok(order.finalize_csr(request.der()).await?)
    }

    /// Waits, and reads the order's state again.
    async fn poll(&self, order: &mut Order, pacer: &mut Pacer) -> Result<(), OrderError> {
        loop {
            pacer.wait().await?;
            self.check_needed()?;

            match with_retry_after(order.refresh()).await {
                (Ok(_), retry_after) => {
                    pacer.handle_success(retry_after);
                    return Ok(());
                }
                (Err(error), _) => pacer.handle_error(error.into())?,
            }
        }
    }

    fn check_needed(&self) -> Result<(), OrderError> {
        if self.is_superseded.load(Relaxed) {
            return Err(OrderError::new(FailureKind::Rejected, "a peer has the certificate"));
        }
        Ok(())
    }

    fn check(
        &self,
        certificate: Certificate,
        stored: &PendingOrder,
    ) -> Result<Certificate, OrderError> {
        if !certificate.names().iter().any(|name| name == self.name.as_str()) {
            return Err(OrderError::new(
                FailureKind::Rejected,
                "the new certificate is for another name",
            ));
        }
        if unix_time() < certificate.not_after() {
            return Ok(certificate);
        }

        let message = "the new certificate has expired; check this machine's clock";
        Err(if certificate.not_after() <= stored.created_at {
            OrderError::new(FailureKind::Rejected, message).with_cause(Cause::WrongClock)
        } else {
            OrderError::new(FailureKind::Unavailable, message).with_cause(Cause::Outdated)
        })
    }
}

fn challenge_type(kind: ChallengeKind) -> ChallengeType {
    match kind {
        ChallengeKind::TlsAlpn => ChallengeType::TlsAlpn01,
        ChallengeKind::Http => ChallengeType::Http01,
        ChallengeKind::Dns => ChallengeType::Dns01,
    }
}

/// Asks the CA to validate, unless it has begun already.
async fn request_validation(order: &mut Order, kind: ChallengeKind) -> Result<(), OrderError> {
    let mut authorizations = order.authorizations();
    let Some(mut authorization) = authorizations.next().await.transpose()? else { return Ok(()) };
    if authorization.status == AuthorizationStatus::Pending
        && let Some(mut challenge) = authorization.challenge(challenge_type(kind))
        && challenge.status == ChallengeStatus::Pending
    {
        challenge.set_ready().await?;
    }
    Ok(())
}

async fn download(order: &mut Order) -> Result<String, OrderError> {
    let chain = order.certificate().await?.unwrap_or_default();
    let complete = chain.matches("-----END ").count();
    if complete == 0 || complete != chain.matches("-----BEGIN ").count() {
        let message = "the CA's response is not a complete certificate chain";
        return Err(OrderError::new(FailureKind::Unavailable, message));
    }
    Ok(chain)
}

/// Why an order is invalid.
async fn validation_error(order: &mut Order) -> OrderError {
    let of_challenge = match order.authorizations().next().await {
        Some(Ok(authorization)) => {
            authorization.challenges.iter().find_map(|one| one.error.clone())
        }
        _ => None,
    };
    let error = match of_challenge.as_ref().or(order.state().error.as_ref()) {
        Some(problem) => OrderError::of_validation(problem),
        None => OrderError::new(FailureKind::Validation, "the CA gives no reason"),
    };
    error.with_cause(Cause::InvalidOrder)
}
