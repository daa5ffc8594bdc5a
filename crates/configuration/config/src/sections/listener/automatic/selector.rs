//! Decides which certificates a listener needs, and which issuers are tried for each.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use super::{ANY_NAME, AutomaticTls, hosts_of};
use crate::{CertificateName, Issuer, IssuerChoice, Listener};

/// The issuers of one listener with `tls.automatic`.
#[derive(Debug)]
pub struct IssuerSelector<'c> {
    listener: &'c Listener,
    automatic: &'c AutomaticTls,
    issuers: &'c [Arc<Issuer>],
    /// The `issuer` for each host of a route. It is empty if no route has that key.
    by_host: HashMap<CertificateName, Option<&'c str>>,
}

impl<'c> IssuerSelector<'c> {
    /// `issuers` are all that are configured. `None` without `tls.automatic`.
    pub fn new(listener: &'c Listener, issuers: &'c [Arc<Issuer>]) -> Option<Self> {
        let automatic = listener.automatic_tls()?;

        let mut by_host = HashMap::new();
        if listener.routes().iter().any(|route| route.issuer.is_some()) {
            for route in listener.routes() {
                for host in hosts_of(route) {
                    let chosen: &mut Option<&str> = by_host.entry(host).or_default();
                    *chosen = chosen.or(route.issuer.as_deref());
                }
            }
        }
        Some(Self { listener, automatic, issuers, by_host })
    }

    /// The listener's [fixed names](AutomaticTls::fixed_names), and then the `wildcards` of issuers
    /// that cover one of its hosts.
    pub fn names(&self) -> Vec<CertificateName> {
        let mut names = self.automatic.fixed_names(self.listener);
        let wildcards = self.issuers.iter().flat_map(|issuer| &issuer.wildcards);
        let wildcards: BTreeSet<_> = wildcards.filter(|one| !names.contains(one)).collect();

        let patterns = self.automatic.on_demand.iter().flat_map(|on_demand| &on_demand.names);
        let allows_any = patterns.clone().any(|pattern| pattern == ANY_NAME);
        let on_demand: Vec<_> = patterns.filter_map(|one| CertificateName::new(one)).collect();

        let mut shared = Vec::new();
        for wildcard in wildcards.into_iter().filter(|one| !self.issuers_for(one).is_empty()) {
            let is_covered = |host: &CertificateName| {
                host.as_str().split_once('.').is_some_and(|(_, domain)| domain == wildcard.base())
                    && self.may_share(host, wildcard)
            };
            if allows_any || names.iter().chain(&on_demand).any(is_covered) {
                shared.push(wildcard.clone());
            }
        }
        names.extend(shared);
        names
    }

    /// Whether a host may use the certificate of the wildcard above it. It may not if the `issuer`
    /// of a route gives them different issuers.
    pub fn may_share(&self, host: &CertificateName, wildcard: &CertificateName) -> bool {
        self.chosen(host).or(self.chosen(wildcard)).is_none()
            || self.issuers_for(host).first() == self.issuers_for(wildcard).first()
    }

    /// The issuers to try for a name, in order.
    pub fn issuers_for(&self, name: &CertificateName) -> Vec<IssuerChoice> {
        let mut able = self.candidates(name);
        if self.chosen(name).is_some() {
            able.retain(|one| *one == IssuerChoice::Local || one.limitation(name).is_none());
            return able;
        }

        let all_are = |issuers: &[IssuerChoice], has_property: fn(&Issuer) -> bool| {
            issuers.iter().all(|one| matches!(one, IssuerChoice::Acme(ca) if has_property(ca)))
        };
        let is_reserved = able.iter().any(|issuer| issuer.specificity(name) > Some(0));
        let is_listed = !self.automatic.issuers.is_empty();
        let is_assigned = is_reserved || is_listed && !all_are(&able, Issuer::is_public);

        able.retain(|issuer| issuer.limitation(name).is_none());
        if is_assigned || !name.is_local() {
            return able;
        }
        if name.is_within("localhost") {
            able.clear();
        }

        // A URL does not say whether its CA is public. If it is, it rejects the name at once.
        if all_are(&able, Issuer::may_be_public) {
            able.push(IssuerChoice::Local);
        }
        able
    }

    /// Advice if no issuer can certify the name.
    pub(super) fn missing_issuer(&self, name: &CertificateName) -> Option<&'static str> {
        if !self.issuers_for(name).is_empty() {
            return None;
        }

        let limitation = self.candidates(name).first().and_then(|issuer| issuer.limitation(name));
        Some(limitation.unwrap_or(if self.issuers.is_empty() {
            "add [issuer.letsencrypt] with accept_terms = true"
        } else {
            "add it to `names` of an issuer, or add an issuer without `names`"
        }))
    }

    /// The issuer with this name in the configuration.
    pub(super) fn find(&self, name: &str) -> Option<IssuerChoice> {
        self.configured().chain([IssuerChoice::Local]).find(|one| one.name() == name)
    }

    /// The `issuer` of the routes for this name.
    pub(super) fn chosen(&self, name: &CertificateName) -> Option<&'c str> {
        let of_wildcard = || self.by_host.get(&*CertificateName::wildcard_of(name.as_str())?);
        *self.by_host.get(name).or_else(of_wildcard)?
    }

    /// The route's issuer, or else the listed ones whose `names` match best. The others are no
    /// fallback, since a public CA would publish a name that is meant for a private one.
    fn candidates(&self, name: &CertificateName) -> Vec<IssuerChoice> {
        if let Some(chosen) = self.chosen(name) {
            return Vec::from_iter(self.find(chosen));
        }

        let mut listed: Vec<_> = match &self.automatic.issuers[..] {
            [] => self.configured().collect(),
            names => names.iter().filter_map(|name| self.find(name)).collect(),
        };
        let best = listed.iter().filter_map(|issuer| issuer.specificity(name)).max().unwrap_or(0);

        listed.retain(|issuer| issuer.specificity(name) == Some(best));
        listed
    }

    fn configured(&self) -> impl Iterator<Item = IssuerChoice> {
        self.issuers.iter().cloned().map(IssuerChoice::Acme)
    }
}
