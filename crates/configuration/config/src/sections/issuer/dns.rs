//! `[issuer.NAME.dns]`: how the TXT record of a challenge is published.

use std::time::Duration;

use evenkeel_types::TargetAddr;

use super::{base64_key, is_confidential};
use crate::{Secret, SecretSource, ServiceUrl};
use evenkeel_schema::prelude::*;
use evenkeel_schema::values::secret;
use evenkeel_schema::values::service_url::{self, service_url_without_token};

type DnsReader<'a> = Reader<'a, DnsChallengeKeys>;

const DEFAULT_DELAY: Duration = seconds(15);

section! {
    /// How the TXT record of a DNS-01 challenge is published, which wildcards need. Set one of
    /// `provider`, `listener`, `update` and `command`. A CNAME at `_acme-challenge` is followed. See
    /// [Wildcard certificates](../guides/https.md#wildcard-certificates).
    DNS_CHALLENGE: DnsChallengeKeys = "issuer.NAME.dns";
    pub struct DnsChallenge, read(reader), validate;

    /// The DNS provider whose API is called.
    pub provider: Option<DnsProvider> = word();
    let (token_text, token_from) = secret::token(reader, DNS_CHALLENGE.token, "DNS_TOKEN").unzip();
    /// The provider's API token. For Porkbun, it is the API key.
    pub token as token_from: Option<SecretSource> = one(),
        read token_from;
    /// The user name for `httpreq`, if its server needs Basic authentication.
    pub user: Option<String> = text("a user name", 256);
    /// The URL of the provider's API, up to and including its version. `httpreq` needs it, and the
    /// other providers have their own by default.
    pub endpoint: Option<ServiceUrl> = form("a URL such as \"http://127.0.0.1:9090\""),
        read endpoint(reader, provider),
        print |dns, out| out.maybe_text(DNS_CHALLENGE.endpoint, dns.own_endpoint());
    /// The authorities that sign the certificate of `endpoint`. Without this key, those of the
    /// system.
    ca: Vec<String> = one_or_list(&ValueKind::Text { what: "a file name", max: MAX_PATH_BYTES }, MAX_ENTRIES).privileged(),
        print |dns, out| dns.endpoint.iter().flat_map(|url| &url.tls).for_each(|tls| out.put(DNS_CHALLENGE.ca, &tls.ca));
    /// A listener with `protocol = "dns"`, to which the record is delegated.
    pub listener: Option<String> = text("the name of a listener", 64);
    /// The name server that gets dynamic updates (RFC 2136), over TCP.
    pub update: Option<TargetAddr> = form("an address such as \"10.0.0.53:53\"");
    /// The name of the TSIG key that signs updates.
    pub key_name: Option<String> = text("a name such as \"acme\"", 253);
    let (key, from) = secret_of(reader).unzip();
    /// The TSIG key in Base64, Porkbun's secret API key, or the password for `httpreq`.
    pub secret: Option<SecretSource> = one(),
        read from;
    /// The algorithm of the TSIG key.
    /// Why this default: `tsig-keygen` and `keymgr` create such keys.
    pub algorithm: TsigAlgorithm = word().or_text("hmac-sha256");
    /// A program and its arguments, run without a shell. `{action}` stands for `present` or
    /// `cleanup`, `{record}` for the record's name with a final dot, and `{value}` for its text.
    /// Without `{value}`, all three are appended.
    pub command: Vec<String> = one_or_list(&ValueKind::Text { what: "a program or an argument", max: MAX_PATH_BYTES }, MAX_ENTRIES).privileged();
    /// How long to wait until the zone's name servers have the record. After that, the CA is asked
    /// to validate anyway.
    /// Why this default: Most DNS providers publish a change within a minute.
    pub propagation_timeout: Duration = wait(seconds(120)).zero_is("do not check");
    /// How long to [wait after that](../guides/wildcard-certificates.md#when-the-ca-is-asked), before the
    /// CA is asked. The wait grows with each failed validation.
    /// Why this default: The CA may reach other machines behind the same anycast address, which get the
    /// record some seconds later.
    pub propagation_delay: Duration = wait(DEFAULT_DELAY).zero_is("never wait");
    /// Replaces `propagation_delay` in the first validation of a name from `on_demand`, for which a
    /// handshake waits. Without this key, it is `propagation_delay`, or `"0"` if that is 15 seconds.
    pub on_demand_delay: Option<Duration> = inherited_wait().zero_is("do not wait");

    /// The content of `secret`.
    pub key: Option<Secret> => key;
    /// The content of `token`.
    pub api_token: Option<Secret> => token_text;
}

keyword_enum! {
    /// A DNS provider with a built-in client.
    pub enum DnsProvider {
        /// Cloudflare.
        Cloudflare = "cloudflare",
        /// deSEC.
        Desec = "desec",
        /// DigitalOcean.
        DigitalOcean = "digitalocean",
        /// DuckDNS.
        DuckDns = "duckdns",
        /// Porkbun.
        Porkbun = "porkbun",
        /// Any server that takes the requests of lego's `httpreq` provider.
        HttpReq = "httpreq",
    }
}

keyword_enum! {
    /// The MAC of a TSIG key (RFC 8945).
    pub enum TsigAlgorithm {
        /// HMAC with SHA-256.
        Sha256 = "hmac-sha256",
        /// HMAC with SHA-384.
        Sha384 = "hmac-sha384",
        /// HMAC with SHA-512.
        Sha512 = "hmac-sha512",
    }
}

impl DnsProvider {
    fn default_endpoint(self) -> Option<&'static str> {
        match self {
            Self::Cloudflare => Some("https://api.cloudflare.com/client/v4"),
            Self::Desec => Some("https://desec.io/api/v1"),
            Self::DigitalOcean => Some("https://api.digitalocean.com/v2"),
            Self::DuckDns => Some("https://www.duckdns.org"),
            Self::Porkbun => Some("https://api.porkbun.com/api/json/v3"),
            Self::HttpReq => None,
        }
    }
}

impl DnsChallenge {
    /// The wait before the first validation of a name on demand. The default of `propagation_delay`
    /// would outlast the handshake.
    pub fn first_delay_on_demand(&self) -> Duration {
        match self.on_demand_delay {
            Some(delay) => delay,
            None if self.propagation_delay == DEFAULT_DELAY => Duration::ZERO,
            None => self.propagation_delay,
        }
    }

    /// `None` for the provider's default.
    fn own_endpoint(&self) -> Option<&String> {
        let url = &self.endpoint.as_ref()?.url;
        (Some(url.as_str()) != self.provider?.default_endpoint()).then_some(url)
    }

    fn validate(&self, reader: &DnsReader<'_>) {
        let has_provider = reader.has(DNS_CHALLENGE.provider);
        let has_update = reader.has(DNS_CHALLENGE.update);
        let methods = [
            has_provider,
            reader.has(DNS_CHALLENGE.listener),
            has_update,
            !self.command.is_empty(),
        ];
        if methods.into_iter().filter(|is_set| *is_set).count() != 1 {
            let advice = "set one of `provider`, `listener`, `update` and `command`".to_owned();
            let message = "`dns` needs exactly one method";
            return reader.cx.problem(&reader.position, message, Some(advice));
        }

        if let Some(provider) = self.provider {
            self.validate_provider(provider, reader);
        } else if !has_provider {
            self.validate_without_provider(reader);
        }
    }

    fn validate_provider(&self, provider: DnsProvider, reader: &DnsReader<'_>) {
        let name = provider.as_str();
        let is_httpreq = provider == DnsProvider::HttpReq;
        let has_login = is_httpreq && (self.user.is_some() || reader.has(DNS_CHALLENGE.secret));
        let needs_secret = has_login || provider == DnsProvider::Porkbun;

        for (key, is_needed, example) in [
            (DNS_CHALLENGE.token.untyped(), !is_httpreq, "token.file = \"FILE\""),
            (DNS_CHALLENGE.secret.untyped(), needs_secret, "secret.file = \"FILE\""),
            (DNS_CHALLENGE.user.untyped(), has_login, "user = \"NAME\""),
            (DNS_CHALLENGE.key_name.untyped(), false, ""),
        ] {
            if is_needed && !reader.has(key) {
                let message = format!("{name} needs `{}`", key.name());
                reader.conflict(DNS_CHALLENGE.provider, message, format!("add {example}"));
            } else if !is_needed && reader.has(key) {
                reader.conflict(key, format!("{name} takes no `{}`", key.name()), "remove it");
            }
        }

        if is_httpreq && !reader.has(DNS_CHALLENGE.endpoint) {
            let advice = "add the URL of its server, without /present";
            reader.conflict(DNS_CHALLENGE.provider, "httpreq needs `endpoint`", advice);
        }
        let Some(url) = &self.endpoint else { return };
        if url.path.contains('?') {
            reader.conflict(DNS_CHALLENGE.endpoint, "`endpoint` cannot have a query", "remove it");
        }
        if !is_httpreq && !is_confidential(url) {
            let message = "the token would be sent without encryption";
            reader.conflict(DNS_CHALLENGE.endpoint, message, "begin the URL with https://");
        }
    }

    fn validate_without_provider(&self, reader: &DnsReader<'_>) {
        let of_provider = [
            DNS_CHALLENGE.token.untyped(),
            DNS_CHALLENGE.user.untyped(),
            DNS_CHALLENGE.endpoint.untyped(),
            DNS_CHALLENGE.ca.untyped(),
        ];
        for key in of_provider.into_iter().filter(|key| reader.has(*key)) {
            let message = format!("`{}` has no effect without `provider`", key.name());
            reader.conflict(key, message, "remove it");
        }

        let has_name = reader.has(DNS_CHALLENGE.key_name);
        let has_update = reader.has(DNS_CHALLENGE.update);
        if has_name != reader.has(DNS_CHALLENGE.secret) || has_name && !has_update {
            let message = "a TSIG key needs `update`, `key_name` and `secret`";
            reader.conflict(DNS_CHALLENGE.key_name, message, "set all three");
        }
        if matches!(self.update, Some(TargetAddr::Unix(_) | TargetAddr::Agent(_))) {
            let advice = "write an address such as \"10.0.0.53:53\"";
            reader.conflict(DNS_CHALLENGE.update, "`update` needs a host and a port", advice);
        }
    }
}

fn secret_of(reader: &DnsReader<'_>) -> Option<(Secret, SecretSource)> {
    if reader.has(DNS_CHALLENGE.provider) {
        secret::read(reader, DNS_CHALLENGE.secret, "DNS_SECRET", secret::password)
    } else {
        secret::read(reader, DNS_CHALLENGE.secret, "TSIG_KEY", base64_key)
    }
}

fn endpoint(reader: &DnsReader<'_>, provider: Option<DnsProvider>) -> Option<ServiceUrl> {
    if let Some(item) = reader.item(DNS_CHALLENGE.endpoint) {
        return service_url_without_token(reader, DNS_CHALLENGE.ca, &item);
    }

    let url = provider?.default_endpoint()?;
    let position = reader.key_position(DNS_CHALLENGE.provider);
    service_url::of_parts(reader, DNS_CHALLENGE.ca, &position, url, service_url::url(url).ok()?)
}
