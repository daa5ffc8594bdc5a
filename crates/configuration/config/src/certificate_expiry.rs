//! Warnings about certificates that expire soon.

use std::collections::HashSet;
use std::sync::Arc;

use evenkeel_tls::{Certificate, ClientCertificate};

use crate::{CertificateEntry, CertificateFiles, ClusterKeySource, Config};
use evenkeel_schema::values::expiry::{ExpiryWarning, expiry};

/// All certificates that expire soon, each once: those `of_listeners`, and those that the
/// configuration shows to targets and to other balancers.
pub fn expiries<'c>(
    of_listeners: impl Iterator<Item = &'c CertificateEntry>,
    config: &'c Config,
    now: i64,
) -> Vec<ExpiryWarning> {
    let of_listeners =
        of_listeners.filter_map(|entry| Some((entry.name.as_str(), entry.certificate.as_ref()?)));
    let of_clients: Vec<_> = config
        .client_certificates()
        .map(|(files, own)| (files.cert.as_str(), own.current()))
        .collect();
    let of_clients = of_clients.iter().map(|(file, certificate)| (*file, certificate));

    let mut reported = HashSet::new();
    let mut warnings = Vec::new();
    let mut check = |(file, certificate): (&str, &Certificate)| {
        if let Some(warning) = expiry(file, certificate, now)
            && reported.insert(file.to_owned())
        {
            warnings.push(warning);
        }
    };
    of_listeners.for_each(&mut check);
    of_clients.for_each(&mut check);
    warnings
}

impl Config {
    /// The certificates that pools, their checks, agents and the node present, with their files.
    pub fn client_certificates(
        &self,
    ) -> impl Iterator<Item = (&CertificateFiles, &Arc<ClientCertificate>)> {
        let pools = self.pools.iter().flat_map(|pool| pool.own_certificates());
        let agents = self.listeners.iter().filter_map(|listener| {
            let agent = listener.agent.as_ref()?;
            Some((agent.certificate.as_ref()?, agent.to.tls.as_ref()?.client.certificate()?))
        });
        let node = self.cluster.iter().filter_map(|cluster| match &cluster.key_source {
            ClusterKeySource::Certificates { files, .. } => {
                Some((files, cluster.keys.certificate.as_ref()?))
            }
            ClusterKeySource::Secrets(..) => None,
        });
        pools.chain(agents).chain(node)
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_schema::values::expiry::SECONDS_PER_DAY;

    use super::*;

    #[test]
    fn each_step_towards_the_expiry_has_its_warning() {
        let text = concat!(
            include_str!("../tests/golden/tls/a.pem"),
            include_str!("../tests/golden/tls/a.key")
        );
        let certificate = Certificate::read(text, text).unwrap();
        let reported = |left: i64| expiry("a.pem", &certificate, certificate.not_after() - left);
        assert_eq!(reported(21 * SECONDS_PER_DAY), None);
        for (left, days, when) in [
            (21 * SECONDS_PER_DAY - 1, 21, "expires in 20 days"),
            (7 * SECONDS_PER_DAY, 21, "expires in 7 days"),
            (7 * SECONDS_PER_DAY - 1, 7, "expires in 6 days"),
            (SECONDS_PER_DAY - 1, 1, "expires in 23 hours"),
            (-1, 0, "expired 0 hours ago"),
            (-9 * SECONDS_PER_DAY, 0, "expired 9 days ago"),
        ] {
            let reported = reported(left).unwrap();
            assert_eq!(reported.days, days, "{left}");
            assert!(
                reported.what.starts_with("a.pem: the certificate for ")
                    && reported.what.ends_with(when),
                "{reported:?}"
            );
        }
    }
}
