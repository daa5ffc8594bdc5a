//! Chooses the certificate for a client.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;

use rustls::server::ClientHello;
use rustls::sign::CertifiedKey;
use rustls::{NamedGroup, SignatureScheme};

use crate::certificate::{Certificate, curve};

/// By host name, best first. Those for `*.example.com` are stored under `.example.com`.
type NameIndex = HashMap<String, Vec<Candidate>>;

/// A listener's certificates, selected by the name that a client requests (SNI). One name may have
/// several, for clients that support different key types.
#[derive(Debug, Default)]
pub struct CertificateResolver {
    all: Vec<Certificate>,
    by_name: NameIndex,
    /// For clients that request no host or an unknown one, so that they at least see which server
    /// they have reached.
    default: Vec<Candidate>,
    ranked_at: Option<i64>,
}

impl CertificateResolver {
    /// The first certificate is also used for clients that name no host, or an unknown one. If
    /// several of the same type have the same name, one that is valid at `now` is preferred, then
    /// the one that expires last. A valid wildcard is preferred to a certificate with the exact
    /// name that is not valid, or that the client cannot use.
    pub fn new(all: Vec<Certificate>, now: Option<i64>) -> Self {
        let mut ranked: Vec<&Certificate> = all.iter().collect();
        ranked.sort_by_key(|one| (!is_valid(one, now), one.rank(), Reverse(one.chain_not_after())));
        let (valid, invalid) = ranked.split_at(ranked.partition_point(|one| is_valid(one, now)));
        let by_name = index_names(valid, invalid);
        let first = all.iter().find_map(|one| {
            let mut hosts = one.hosts().iter();
            if one.has_own_hosts() {
                hosts.find(|host| *host == "*").map(Some)
            } else {
                Some(hosts.next())
            }
        });
        let first = first.flatten();
        let default = first.and_then(|name| by_name.get(name.strip_prefix('*').unwrap_or(name)));
        let default = default.cloned().unwrap_or_default();
        Self { all, by_name, default, ranked_at: now }
    }

    /// Whether a certificate has become valid or has expired since the order of preference was set.
    pub fn is_outdated(&self, now: i64) -> bool {
        self.all.iter().any(|one| is_valid(one, self.ranked_at) != is_valid(one, Some(now)))
    }

    /// The next time after `now` at which a certificate becomes valid, or it or its OCSP response
    /// expires.
    pub fn next_change(&self, now: i64) -> Option<i64> {
        let times = |one: &Certificate| {
            [one.not_before(), one.chain_not_after()].into_iter().chain(one.staple_expiry)
        };
        self.all.iter().flat_map(times).filter(|time| *time > now).min()
    }

    /// The certificate for this client, without its OCSP response if that has expired at `now`.
    pub fn resolve(&self, hello: &ClientHello<'_>, now: i64) -> Option<Arc<CertifiedKey>> {
        let offer = Offer {
            schemes: hello.signature_schemes(),
            groups: hello.named_groups(),
            // The numbers of all TLS 1.3 suites start with this byte.
            is_tls13: hello.cipher_suites().iter().any(|suite| u16::from(*suite) >> 8 == 0x13),
        };
        let chosen = self.choose(hello.server_name(), &offer)?;
        let mut key = Arc::clone(&chosen.key);
        if chosen.staple_expiry.is_some_and(|expiry| expiry <= now) {
            Arc::make_mut(&mut key).ocsp = None;
        }
        Some(key)
    }

    /// All certificates, in the original order.
    pub fn all(&self) -> &[Certificate] {
        &self.all
    }

    /// Whether a certificate is for this host, by its name or by a wildcard.
    pub fn covers(&self, host: &str) -> bool {
        self.of_host(host).is_some()
    }

    /// Whether a certificate for this host is valid at `now`.
    pub fn covers_at(&self, host: &str, now: i64) -> bool {
        !self.all.is_empty()
            && self
                .of_host(host)
                .is_some_and(|all| all.iter().any(|one| one.validity.contains(&now)))
    }

    fn of_host(&self, host: &str) -> Option<&Vec<Candidate>> {
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        self.by_name.get(&host).or_else(|| self.by_name.get(&host[host.find('.')?..]))
    }

    fn choose(&self, name: Option<&str>, offer: &Offer<'_>) -> Option<&Candidate> {
        let fitting = name.and_then(|name| self.of_host(name)).unwrap_or(&self.default);
        let usable = fitting.iter().find(|one| offer.allows(&one.key));
        // Most clients accept a curve that they have not listed.
        let signable =
            || fitting.iter().find(|one| one.key.key.choose_scheme(offer.schemes).is_some());
        usable.or_else(signable).or(fitting.first())
    }
}

/// What a handshake needs of a certificate.
#[derive(Debug, Clone)]
struct Candidate {
    key: Arc<CertifiedKey>,
    staple_expiry: Option<i64>,
    validity: Range<i64>,
}

/// What a ClientHello says about the certificates that the client can use.
struct Offer<'h> {
    /// rustls has removed those that fit none of the common cipher suites.
    schemes: &'h [SignatureScheme],
    groups: Option<&'h [NamedGroup]>,
    is_tls13: bool,
}

impl Offer<'_> {
    fn allows(&self, key: &CertifiedKey) -> bool {
        use SignatureScheme::{RSA_PKCS1_SHA256, RSA_PKCS1_SHA384, RSA_PKCS1_SHA512};
        let Some(signer) = key.key.choose_scheme(self.schemes) else { return false };
        if self.is_tls13 {
            // These are only for signatures in certificates (RFC 8446 §4.2.3).
            return !matches!(
                signer.scheme(),
                RSA_PKCS1_SHA256 | RSA_PKCS1_SHA384 | RSA_PKCS1_SHA512
            );
        }
        // In TLS 1.2, the groups also limit the certificate's curve (RFC 8422 §5.1).
        self.groups.zip(curve(key)).is_none_or(|(groups, curve)| groups.contains(&curve))
    }
}

fn is_valid(certificate: &Certificate, now: Option<i64>) -> bool {
    now.is_none_or(|now| (certificate.not_before()..certificate.chain_not_after()).contains(&now))
}

/// Resolves all preferences up front, so that a handshake only looks up one list.
fn index_names(valid: &[&Certificate], invalid: &[&Certificate]) -> NameIndex {
    let mut by_name = NameIndex::new();
    let mut owners = HashMap::<&String, usize>::new();
    for (one, host) in valid.iter().flat_map(|one| one.hosts().iter().map(move |host| (one, host)))
    {
        owners.entry(host).and_modify(|owner| *owner = one.owner.min(*owner)).or_insert(one.owner);
    }
    add(&mut by_name, valid, &owners);
    let names: HashSet<&String> = valid.iter().chain(invalid).flat_map(|one| one.hosts()).collect();
    for name in names.into_iter().filter(|name| !name.starts_with('*')) {
        let wildcards = name.find('.').and_then(|dot| by_name.get(&name[dot..])).cloned();
        by_name.entry(name.clone()).or_default().extend(wildcards.unwrap_or_default());
    }
    add(&mut by_name, invalid, &owners);
    by_name
}

fn add(by_name: &mut NameIndex, certificates: &[&Certificate], owners: &HashMap<&String, usize>) {
    for certificate in certificates {
        let is_own = |name: &&String| owners.get(name).is_none_or(|one| *one == certificate.owner);
        for name in certificate.hosts().iter().filter(is_own) {
            let name = name.strip_prefix('*').unwrap_or(name);
            by_name.entry(name.to_owned()).or_default().push(Candidate {
                key: Arc::clone(&certificate.key),
                staple_expiry: certificate.staple_expiry,
                validity: certificate.not_before()..certificate.chain_not_after(),
            });
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use rcgen::{CertificateParams, KeyPair, SignatureAlgorithm};

    use super::*;

    pub(crate) fn signed(names: &[&str], by: &'static SignatureAlgorithm) -> (String, String) {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).unwrap();
        params.distinguished_name = rcgen::DistinguishedName::new();
        let key = KeyPair::generate_for(by).unwrap();
        (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
    }

    pub(crate) fn pem(names: &[&str]) -> (String, String) {
        signed(names, &rcgen::PKCS_ECDSA_P256_SHA256)
    }

    fn offer(schemes: &[SignatureScheme]) -> Offer<'_> {
        Offer { schemes, groups: None, is_tls13: true }
    }

    /// Valid from the start of one year to the start of another, counted from 1970.
    fn valid_between(
        not_before: i32,
        not_after: i32,
        by: &'static SignatureAlgorithm,
    ) -> Certificate {
        valid_between_for("a.test", not_before, not_after, by)
    }

    fn valid_between_for(
        name: &str,
        not_before: i32,
        not_after: i32,
        by: &'static SignatureAlgorithm,
    ) -> Certificate {
        let year = |year| rcgen::date_time_ymd(1970 + year, 1, 1);
        let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        (params.not_before, params.not_after) = (year(not_before), year(not_after));
        let key = KeyPair::generate_for(by).unwrap();
        Certificate::read(params.self_signed(&key).unwrap().pem(), key.serialize_pem()).unwrap()
    }

    #[test]
    fn prefers_a_currently_valid_certificate() {
        const EC: &SignatureAlgorithm = &rcgen::PKCS_ECDSA_P256_SHA256;
        let schemes = [SignatureScheme::ECDSA_NISTP256_SHA256, SignatureScheme::ED25519];
        let all = || {
            vec![
                valid_between(0, 10, EC),
                valid_between(5, 30, EC),
                valid_between(5, 20, EC),
                valid_between(0, 90, &rcgen::PKCS_ED25519),
            ]
        };
        for (now, expected) in [(1, 0), (5, 1), (29, 1), (31, 3), (95, 1)] {
            let all = CertificateResolver::new(all(), Some(now * 31_557_600 + 10_000_000));
            let chosen = all.choose(Some("a.test"), &offer(&schemes)).unwrap();
            assert!(Arc::ptr_eq(&chosen.key, &all.all[expected].key), "in year {now}");
        }
    }

    #[test]
    fn an_expired_certificate_yields_to_a_valid_wildcard() {
        const EC: &SignatureAlgorithm = &rcgen::PKCS_ECDSA_P256_SHA256;
        let both =
            [valid_between_for("*.b.test", 0, 20, EC), valid_between_for("a.b.test", 5, 10, EC)];
        let in_year = |year: i64| {
            CertificateResolver::new(both.to_vec(), Some(year * 31_557_600 + 10_000_000))
        };
        for (year, expected) in [(1, 0), (5, 1), (10, 0), (20, 1)] {
            let all = in_year(year);
            let chosen = all
                .choose(Some("a.b.test"), &offer(&[SignatureScheme::ECDSA_NISTP256_SHA256]))
                .unwrap();
            assert!(Arc::ptr_eq(&chosen.key, &all.all[expected].key), "in year {year}");
        }
        let outdated = [6, 10].map(|year| in_year(5).is_outdated(year * 31_557_600 + 10_000_000));
        assert_eq!(outdated, [false, true], "a running process would keep its first choice");
    }

    fn certificate(names: &[&str], by: &'static SignatureAlgorithm) -> Certificate {
        let (chain, key) = signed(names, by);
        Certificate::read(&chain, &key).unwrap()
    }

    #[test]
    fn selects_by_name_and_signature_scheme() {
        const EC: &[SignatureScheme] = &[SignatureScheme::ECDSA_NISTP256_SHA256];
        const ED: &[SignatureScheme] = &[SignatureScheme::ED25519];
        const BOTH: &[SignatureScheme] =
            &[SignatureScheme::ED25519, SignatureScheme::ECDSA_NISTP256_SHA256];
        let all = CertificateResolver::new(
            vec![
                certificate(&["first.test", "a.test"], &rcgen::PKCS_ED25519),
                certificate(&["a.test"], &rcgen::PKCS_ECDSA_P256_SHA256),
                certificate(&["*.wild.test"], &rcgen::PKCS_ECDSA_P256_SHA256),
                certificate(&["b.wild.test"], &rcgen::PKCS_ECDSA_P256_SHA256),
            ],
            None,
        );
        for (name, schemes, expected) in [
            (Some("a.test"), EC, 1),
            (Some("A.Test."), BOTH, 1),
            (Some("a.test"), ED, 0),
            (Some("first.test"), EC, 0),
            (Some("x.wild.test"), EC, 2),
            (Some("b.wild.test"), EC, 3),
            // A wildcard covers exactly one level, and not the parent itself.
            (Some("x.y.wild.test"), EC, 0),
            (Some("wild.test"), EC, 0),
            (Some("elsewhere"), EC, 0),
            (Some("."), EC, 0),
            (None, EC, 0),
        ] {
            let chosen = all.choose(name, &offer(schemes)).unwrap();
            assert!(
                Arc::ptr_eq(&chosen.key, &all.all[expected].key),
                "{name:?} gets another than {expected}"
            );
        }
        assert!(CertificateResolver::default().choose(None, &offer(EC)).is_none());
    }
}
