//! Publishes the response to a challenge, and withdraws it.

use std::net::IpAddr;
use std::sync::Arc;

use evenkeel_config::{CertificateName, ChallengeKind, Issuer};
use evenkeel_state::{ChallengeGuard, ChallengeResponse, Challenges};
use evenkeel_tls::Certificate;
use hickory_proto::rr::Name;
use instant_acme::KeyAuthorization;
use rcgen::{CertificateParams, CustomExtension, KeyPair, PKCS_ECDSA_P256_SHA256};
use tracing::warn;

use crate::error::{Cause, OrderError};
use crate::network::{Action, Network, TxtRecord, dns_lookup};
use crate::peers::{Claim, Peers};
use crate::retry::retry;

/// What the CA expects for one challenge.
pub(crate) struct Proof<'p> {
    pub(crate) kind: ChallengeKind,
    pub(crate) name: &'p CertificateName,
    pub(crate) token: String,
    pub(crate) key: KeyAuthorization,
}

/// The response of one order.
pub(crate) struct Solver<'s> {
    issuer: &'s Issuer,
    network: &'s dyn Network,
    challenges: &'s Challenges,
    peers: &'s Peers,
    claim: Option<&'s Claim>,
    published: Vec<ChallengeGuard<'s>>,
    /// A record to remove from another name server.
    record: Option<TxtRecord>,
    record_claim: Option<Claim>,
}

impl<'s> Solver<'s> {
    pub(crate) fn new(
        issuer: &'s Issuer,
        network: &'s dyn Network,
        challenges: &'s Challenges,
        peers: &'s Peers,
        claim: Option<&'s Claim>,
    ) -> Self {
        Self {
            issuer,
            network,
            challenges,
            peers,
            claim,
            published: Vec::new(),
            record: None,
            record_claim: None,
        }
    }

    /// Returns once the CA should be able to see the response.
    pub(crate) async fn present(&mut self, proof: &Proof<'_>) -> Result<(), OrderError> {
        self.track_record(proof).await?;
        if self.record.is_some() {
            return self.update_record(Action::Present).await;
        }

        let response = match proof.kind {
            ChallengeKind::Http => ChallengeResponse::Http {
                token: proof.token.clone(),
                body: proof.key.as_str().to_owned(),
            },
            ChallengeKind::TlsAlpn => tls_response(proof)?,
            ChallengeKind::Dns => {
                let record = dns_lookup::text(&self.network.record_name(proof.name).await?);
                ChallengeResponse::Dns { record, value: proof.key.dns_value() }
            }
        };
        self.published.push(self.challenges.publish(response.clone()));
        if let Some(claim) = self.claim {
            claim.replicate_challenge(response).await;
        }
        Ok(())
    }

    /// Notes the record for [`Solver::clean_up`], if it belongs on another name server.
    pub(crate) async fn track_record(&mut self, proof: &Proof<'_>) -> Result<(), OrderError> {
        let Some(dns) = &self.issuer.dns else { return Ok(()) };
        if proof.kind != ChallengeKind::Dns || dns.listener.is_some() {
            return Ok(());
        }

        // Aliases lead several names to one record. Many programs replace or delete all of its
        // values, so one order has the record from `present` to `cleanup`.
        let name = self.network.record_name(proof.name).await?;
        if !dns.command.is_empty() {
            self.record_claim = Some(self.peers.claim_record(&dns_lookup::text(&name)).await);
        }

        self.record = Some(TxtRecord { name, value: proof.key.dns_value() });
        Ok(())
    }

    pub(crate) async fn clean_up(self) {
        if let Some(record) = &self.record
            && let Err(error) = self.update_record(Action::Cleanup).await
        {
            warn!("the TXT record {} was not removed: {error}", record.name);
        }
    }

    async fn update_record(&self, action: Action) -> Result<(), OrderError> {
        let Some((dns, record)) = self.issuer.dns.as_ref().zip(self.record.as_ref()) else {
            return Ok(());
        };
        let update = || async {
            let updated = self.network.update_record(dns, action, record).await;
            updated.map_err(|error| error.with_cause(Cause::NotPresented))
        };
        retry(update).await
    }
}

fn tls_response(proof: &Proof<'_>) -> Result<ChallengeResponse, OrderError> {
    let mut params = CertificateParams::new([proof.name.to_string()])?;
    params.custom_extensions =
        vec![CustomExtension::new_acme_identifier(proof.key.digest().as_ref())];
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let certificate =
        Arc::new(Certificate::read(params.self_signed(&key)?.pem(), key.serialize_pem())?);
    // SNI cannot carry an address, so the CA sends its reverse name (RFC 8738 §6).
    let reverse = |ip: IpAddr| dns_lookup::text(&Name::from(ip));
    let server_name = proof.name.ip().map_or_else(|| proof.name.to_string(), reverse);
    Ok(ChallengeResponse::Tls { server_name, certificate })
}
