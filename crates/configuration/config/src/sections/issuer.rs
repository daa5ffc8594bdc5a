//! `[issuer.NAME]`: an ACME certificate authority.

pub(crate) mod dns;

use std::sync::Arc;

use evenkeel_types::{IssuerName, TargetAddr};

use self::dns::DnsChallenge;
use crate::{CertificateName, Secret, SecretSource, ServiceUrl};
use evenkeel_schema::prelude::*;
use evenkeel_schema::values::secret;
use evenkeel_schema::values::service_url::{self, service_url_without_token};

/// The name of the built-in CA.
pub(crate) const LOCAL: &str = "local";

const LETS_ENCRYPT: &str = "letsencrypt";
const PUBLIC_DIRECTORIES: [(&str, &str); 3] = [
    (LETS_ENCRYPT, "https://acme-v02.api.letsencrypt.org/directory"),
    ("letsencrypt-staging", "https://acme-staging-v02.api.letsencrypt.org/directory"),
    ("zerossl", "https://acme.zerossl.com/v2/DV90"),
];
/// The domains of further public CAs, whose directories are written as URLs.
const PUBLIC_DOMAINS: [&str; 4] = ["letsencrypt.org", "zerossl.com", "pki.goog", "ssl.com"];

section! {
    /// An ACME certificate authority (RFC 8555), for listeners with `tls.automatic`. See
    /// [Automatic HTTPS](../guides/https.md).
    ISSUER: IssuerKeys = "issuer.NAME";
    pub struct Issuer, read(reader, name: Option<IssuerName>), validate;

    /// The CA's ACME directory.
    /// Why this default: Let's Encrypt is free, and needs no registration.
    pub directory?: ServiceUrl = word_or(&[LETS_ENCRYPT, "letsencrypt-staging", "zerossl"],
        "\"letsencrypt\", \"letsencrypt-staging\", \"zerossl\" or a URL").or_text(LETS_ENCRYPT),
        read directory(reader),
        print |issuer, out| out.text(ISSUER.directory, issuer.public_name().unwrap_or(&issuer.directory.url));
    /// The authorities that sign the certificate of the directory's server. Without this key, those
    /// of the system.
    ca: Vec<String> = one_or_list(&ValueKind::Text { what: "a file name", max: MAX_PATH_BYTES }, MAX_ENTRIES).privileged(),
        print |issuer, out| issuer.directory.tls.iter().for_each(|tls| out.put(ISSUER.ca, &tls.ca));
    /// Agree to the CA's terms of service. Must be `true`.
    pub accept_terms: bool = inherited_flag().required(),
        read reader.item(ISSUER.accept_terms).and_then(|item| item.flag()).unwrap_or(false);
    /// Reserves these names for this issuer, which then certifies no others. `*.example.com` stands
    /// for all names below that domain, at any depth. Among issuers, the closest match wins.
    pub names: Vec<CertificateName> = one_or_list(&ValueKind::CustomSyntax { what: "a name such as \"example.com\" or \"*.example.com\"" }, MAX_CERTIFICATES);
    /// Wildcards that hosts share instead of having a certificate each. With `*.example.com`, no
    /// certificate is ordered for `shop.example.com`, so that name stays out of Certificate
    /// Transparency logs. Needs `dns`.
    pub wildcards: Vec<CertificateName> = one_or_list(&ValueKind::CustomSyntax { what: "a wildcard such as \"*.example.com\"" }, MAX_CERTIFICATES);
    /// The contact address of the account.
    pub email: Option<String> = text("an address such as \"ops@example.com\"", 254);
    /// One of the CA's certificate profiles. Without this key, the CA chooses, except that an IP
    /// address gets `shortlived` from Let's Encrypt, which requires that.
    pub profile: Option<String> = text("a name such as \"shortlived\"", 64);
    /// The challenges to try, in this order. Without this key: `tls-alpn-01`, then `http-01` if
    /// there is an HTTP listener without TLS, then `dns-01` if `dns` is set.
    pub challenges: Vec<ChallengeKind> = one_or_list(&ValueKind::Keyword { words: keywords::<ChallengeKind>, later: &[] }, 3);
    pub eab: Option<ExternalAccount> = one();
    pub dns: Option<DnsChallenge> = one();

    /// The table's name.
    pub name: IssuerName => name?;
}

section! {
    /// External account binding, which some CAs require for a new account.
    EAB: EabKeys = "issuer.NAME.eab";
    pub struct ExternalAccount, read(reader);

    /// The key id that the CA has assigned.
    pub id?: String = text("a key id", 256).required();
    let (key, from) = reader.required(EAB.secret).and_then(|_| secret::read(reader, EAB.secret, "EAB_KEY", base64_key)).unzip();
    /// The HMAC key, in Base64.
    pub secret?: SecretSource = one().required(),
        read from;
    /// The content of `secret`.
    pub key: Secret => key?;
}

keyword_enum! {
    /// How control of a name is proved.
    pub enum ChallengeKind {
        /// A special certificate on port 443 (RFC 8737).
        TlsAlpn = "tls-alpn-01",
        /// A response on port 80.
        Http = "http-01",
        /// A TXT record.
        Dns = "dns-01",
    }
}

/// An entry of `tls.automatic.issuers`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IssuerChoice {
    /// The built-in CA for development.
    Local,
    /// A configured CA.
    Acme(Arc<Issuer>),
}

impl IssuerChoice {
    /// Its name in the configuration.
    pub fn name(&self) -> &str {
        match self {
            Self::Local => LOCAL,
            Self::Acme(issuer) => issuer.name.as_str(),
        }
    }

    /// How closely its `names` or `wildcards` match: 0 without `names`, and `None` if those exclude
    /// the name.
    pub(crate) fn specificity(&self, name: &CertificateName) -> Option<usize> {
        let Self::Acme(issuer) = self else { return Some(0) };

        let rank = |pattern: &CertificateName| {
            if pattern == name {
                return Some(usize::MAX);
            }
            let domain = pattern.base();
            let is_below = name.is_within(domain) && name.as_str() != domain;
            (pattern.is_wildcard() && is_below).then_some(domain.len())
        };
        let over_name = CertificateName::wildcard_of(name.as_str());
        let shared =
            issuer.wildcards.iter().filter(|one| Some(one.as_str()) == over_name.as_deref());

        let best = issuer.names.iter().chain(shared).filter_map(rank).max();
        best.or(issuer.names.is_empty().then_some(0))
    }

    /// Why it cannot certify this name, if that is certain.
    pub(crate) fn limitation(&self, name: &CertificateName) -> Option<&'static str> {
        match self {
            Self::Local => (!name.is_local()).then_some(
                "`local` is for private addresses and names, such as localhost, .test, .internal and .lan; to use it anyway, write issuer = \"local\" in the site or route",
            ),
            Self::Acme(issuer) if issuer.is_public() && name.is_local() => {
                Some("a public CA certifies no private name or address; use the issuer \"local\"")
            }
            Self::Acme(issuer) if !issuer.challenges_for(name, true).is_empty() => None,
            Self::Acme(_) if name.is_wildcard() => {
                Some("a wildcard needs the challenge dns-01; set `dns` in its [issuer.NAME]")
            }
            Self::Acme(_) => Some("an IP address needs the challenge tls-alpn-01 or http-01"),
        }
    }
}

impl Issuer {
    /// Whether it is a known CA that validates from the internet.
    pub fn is_public(&self) -> bool {
        let TargetAddr::Name { host, .. } = &self.directory.address else { return false };
        CertificateName::new(host)
            .is_some_and(|host| PUBLIC_DOMAINS.iter().any(|domain| host.is_within(domain)))
    }

    /// Whether nothing in its settings marks it as a private CA.
    pub(crate) fn may_be_public(&self) -> bool {
        let TargetAddr::Name { host, .. } = &self.directory.address else { return false };
        let has_own_root = self.directory.tls.as_ref().is_some_and(|tls| !tls.ca.is_empty());
        let is_private = |host: CertificateName| host.is_local() || !host.as_str().contains('.');

        !has_own_root && !CertificateName::new(host).is_some_and(is_private)
    }

    /// The profile to request for a name.
    pub fn profile_for(&self, name: &CertificateName) -> Option<&str> {
        let is_lets_encrypt = self.public_name().is_some_and(|ca| ca.starts_with(LETS_ENCRYPT));
        self.profile.as_deref().or((is_lets_encrypt && name.ip().is_some()).then_some("shortlived"))
    }

    /// The challenges to try for a name, in order.
    pub fn challenges_for(
        &self,
        name: &CertificateName,
        has_plain_http: bool,
    ) -> Vec<ChallengeKind> {
        use ChallengeKind::{Dns, Http, TlsAlpn};
        let is_listed = !self.challenges.is_empty();
        let all = if is_listed { &self.challenges[..] } else { &[TlsAlpn, Http, Dns] };
        let applies = |kind: &ChallengeKind| match kind {
            TlsAlpn => !name.is_wildcard(),
            Http => !name.is_wildcard() && (has_plain_http || is_listed),
            Dns => self.dns.is_some() && name.ip().is_none(),
        };
        all.iter().copied().filter(applies).collect()
    }

    /// Its own table, then its inner tables, to print or to compare.
    pub(crate) fn tables(&self) -> Vec<TableEntries> {
        TableEntries::all(&["issuer", self.name.as_str()], |out| self.print(out))
    }

    fn public_name(&self) -> Option<&'static str> {
        PUBLIC_DIRECTORIES.iter().find(|(_, url)| *url == self.directory.url).map(|(name, _)| *name)
    }

    fn validate(&self, reader: &Reader<'_, IssuerKeys>) {
        if self.name.as_str() == LOCAL {
            let advice = Some("choose another name".to_owned());
            reader.cx.problem(&reader.position, "the issuer \"local\" is built in", advice);
        }
        if !self.accept_terms {
            let message = "the CA's terms of service are not accepted";
            reader.conflict(
                ISSUER.accept_terms,
                message,
                "read them, and write accept_terms = true",
            );
        }
        if self
            .email
            .as_ref()
            .is_some_and(|email| !email.contains('@') || email.contains([':', ',', ' ']))
        {
            let advice = "write one address, such as \"ops@example.com\"";
            reader.conflict(ISSUER.email, "`email` is not an email address", advice);
        }
        if self.challenges.contains(&ChallengeKind::Dns) && !reader.has(ISSUER.dns) {
            let advice = "set `dns.provider`, `dns.listener`, `dns.update` or `dns.command`";
            reader.conflict(ISSUER.challenges, "dns-01 needs `dns`", advice);
        }
        if !is_confidential(&self.directory) {
            reader.conflict(ISSUER.directory, "ACME needs HTTPS", "begin the URL with https://");
        }
        self.validate_wildcards(reader);
    }

    fn validate_wildcards(&self, reader: &Reader<'_, IssuerKeys>) {
        let Some(first) = self.wildcards.first() else { return };

        if let Some(host) = self.wildcards.iter().find(|name| !name.is_wildcard()) {
            let advice = format!("write \"*.{host}\" for the hosts one level below it");
            reader.conflict(ISSUER.wildcards, format!("{host} is not a wildcard"), advice);
        } else if !reader.has(ISSUER.dns)
            || self.dns.is_some() && self.challenges_for(first, false).is_empty()
        {
            let advice = "set `dns`, and leave dns-01 among the `challenges`";
            reader.conflict(ISSUER.wildcards, "a wildcard needs the challenge dns-01", advice);
        }
    }
}

/// Whether requests to this URL cannot be read on the network.
fn is_confidential(url: &ServiceUrl) -> bool {
    url.tls.is_some() || matches!(url.address, TargetAddr::Ip(at) if at.ip().is_loopback())
}

fn base64_key(item: &Item<'_>, text: &str) -> Option<Secret> {
    let key = Secret(evenkeel_auth::unwrap_secret(text));
    if key.decode_base64().is_none() {
        item.problem("the secret is not in Base64", Some("store only the key itself".into()));
        return None;
    }
    Some(key)
}

fn directory(reader: &Reader<'_, IssuerKeys>) -> Option<ServiceUrl> {
    let item = reader.item(ISSUER.directory);
    let text = item.as_ref().map_or(Some(LETS_ENCRYPT), Item::text)?;
    match PUBLIC_DIRECTORIES.iter().find(|(name, _)| *name == text) {
        Some((_, url)) => {
            let parts = service_url::url(url).ok()?;
            service_url::of_parts(
                reader,
                ISSUER.ca,
                &reader.key_position(ISSUER.directory),
                url,
                parts,
            )
        }
        None if text.contains("://") => service_url_without_token(reader, ISSUER.ca, &item?),
        None => {
            let advice =
                format!("`directory` must be {}", ISSUER.directory.definition.kind.expects());
            reader.conflict(ISSUER.directory, format!("{text:?} is not a known CA"), advice);
            None
        }
    }
}
