//! The global options, and the syntax of values.

use evenkeel_config::Value;
use evenkeel_translation::syntax::caddy_duration;

use super::dns;
use super::order::DirectiveOrder;
use crate::networks::network;
use crate::statement::Status::{Changed, Missing, Required, Unneeded};
use crate::statement::{Line, NoteRule, UNKNOWN_DIRECTIVE_NOTE};
use crate::table::{MAX_TIMEOUT_MS, RuleResult, Table};
use crate::values::{duration, list};

const TRANSLATED: &str = "http_port, https_port, default_bind, order, servers, auto_https, email, acme_ca, acme_ca_root, local_certs, \
    on_demand_tls";

const CLOUDFLARE_RANGES: [&str; 2] =
    ["https://www.cloudflare.com/ips-v4", "https://www.cloudflare.com/ips-v6"];

const REMARKS: &[NoteRule] = &[
    (
        Unneeded,
        "persist_config, skip_install_trust, storage_clean_interval, renew_interval, ocsp_*, name, enable_full_duplex, trusted_proxies_strict",
        "it tunes Caddy",
    ),
    (Changed, "admin, metrics", "the admin API replaces it, at 127.0.0.1:9900"),
    (Changed, "log, debug, trace, log_credentials", "see `[log]`"),
    (Changed, "storage", "certificates are ordered again, and stored in `state_dir`"),
    (Required, "acme_dns, dns, acme_eab, cert_issuer, pki", "see docs/guides/https.md"),
    (Required, "layer4", "add listeners with `protocol = \"tcp\"` or `\"udp\"`"),
    (
        Missing,
        "default_sni, fallback_sni, strict_sni_host, keepalive_*, 0rtt",
        "there is no such setting",
    ),
];

pub(super) struct GlobalOptions<'l> {
    block: Option<&'l Line>,
    pub(super) http_port: u16,
    pub(super) https_port: u16,
    pub(super) order: DirectiveOrder<'l>,
}

impl<'l> GlobalOptions<'l> {
    pub(super) fn new(lines: &'l [Line]) -> Self {
        let block = lines.first().filter(|first| first.words().is_empty());
        let all = |name| block.map(|block| block.all(name)).unwrap_or_default();
        let port = |name| all(name).pop()?.word(1).parse().ok();

        Self {
            block,
            http_port: port("http_port").unwrap_or(80),
            https_port: port("https_port").unwrap_or(443),
            order: DirectiveOrder::new(&all("order")),
        }
    }

    pub(super) fn all(&self, phrases: &str) -> Vec<&'l Line> {
        self.block.map(|block| block.all(phrases)).unwrap_or_default()
    }

    /// Whether `auto_https` has this word, or is off.
    pub(super) fn disables(&self, word: &str) -> bool {
        self.all("auto_https")
            .iter()
            .flat_map(|line| line.rest(1))
            .any(|own| own == word || own == "off")
    }

    /// Sets the keys of the process. The other options configure plug-ins, whose directives are closed.
    pub(super) fn write(&self, top: &mut Table) {
        for line in self.all("*") {
            match line.words()[..] {
                ["grace_period", value] if let Some(value) = time(value) => {
                    top.set(key!("grace"), value, line);
                }
                ["admin", "off"] => top.set(key!("admin.bind"), "off", line),
                ["acme_dns", ..] if dns::provider(line, "").is_some() => drop(line.cite()),
                ["servers", ..]
                    if let Some(line) = line.all("trusted_proxies cloudflare").pop() =>
                {
                    top.set(key!("list.cloudflare.url"), list(CLOUDFLARE_RANGES), line);
                    top.set(key!("list.cloudflare.refresh"), "12h", line);
                }
                _ if line.is(TRANSLATED) => drop(line.cite()),
                _ if line.remark(REMARKS).is_some() => {}
                _ => line.note(Missing, "there is no such setting"),
            }
        }
    }

    /// Applies the `servers` block for one of these addresses, or else the one for all.
    pub(super) fn write_server(&self, binds: &[String], listener: &mut Table) -> RuleResult {
        let blocks = self.all("servers");
        let own = blocks.iter().find(|block| binds.iter().any(|bind| bind == block.word(1)));
        let Some(block) = own.or(blocks.iter().find(|block| block.word(1).is_empty())) else {
            return Ok(());
        };

        let nested =
            block.all("timeouts, listener_wrappers").into_iter().flat_map(|inner| inner.children());
        for line in block.children().iter().chain(nested) {
            let is_translated = server_option(line, listener).is_some();
            if !is_translated && line.remark(REMARKS).is_none() && !line.remark_timeout() {
                return Err(Table::closed(line, UNKNOWN_DIRECTIVE_NOTE));
            }
        }
        Ok(())
    }
}

/// Whether a proxy that sends this header also names the client in `X-Forwarded-For`.
fn has_forwarded_for(header: &str) -> bool {
    ["x-forwarded-for", "cf-connecting-ip"].iter().any(|name| name.eq_ignore_ascii_case(header))
}

fn server_option(line: &Line, listener: &mut Table) -> Option<()> {
    match line.words()[..] {
        ["timeouts" | "listener_wrappers" | "tls"] | ["client_ip_headers", "X-Forwarded-For"] => {
            listener.cite(line);
        }
        ["client_ip_headers", ref names @ ..]
            if names.iter().all(|name| has_forwarded_for(name)) =>
        {
            line.note(
                Changed,
                "the address is taken from X-Forwarded-For, where Cloudflare also puts it",
            );
        }
        ["client_ip_headers", ..] => {
            line.note(Required, "the client's address is taken from X-Forwarded-For");
        }
        ["http_redirect"] => line.note(Missing, "plain HTTP on a TLS port gets no redirect"),
        ["trusted_proxies", "cloudflare"] => {
            listener.set(key!("http.trust_forwarded"), list(["list:cloudflare"]), line);
            line.children().iter().for_each(|option| listener.cite(option));
        }
        ["trusted_proxies", "static", ref words @ ..] => {
            listener.set(key!("http.trust_forwarded"), networks(words)?, line);
            line.note(
                Changed,
                "the client is the last untrusted address, as with `trusted_proxies_strict`",
            );
        }
        ["proxy_protocol"] if line.children().iter().all(|option| option.is("allow, timeout")) => {
            let allowed: Vec<_> =
                line.all("allow").into_iter().flat_map(|allow| allow.rest(1)).collect();
            listener.set(
                key!("trusted"),
                networks(&allowed).filter(|_| !allowed.is_empty())?,
                line,
            );
            listener.set(key!("proxy_protocol"), "accept", line);
            line.children().iter().for_each(|option| listener.cite(option));
        }
        ["protocols", ref names @ ..] => {
            listener.cite(line);
            match listener.has(key!("http3")) {
                true if !names.contains(&"h2") => {
                    listener.set(key!("tls.alpn"), list(["http/1.1"]), line);
                }
                false if names.contains(&"h2c") => listener.set(key!("http.h2c"), true, line),
                _ => {}
            }
            if !names.contains(&"h3") {
                listener.unset(key!("http3"));
            }
        }
        ["max_header_size", size] => listener.set_head_limit(bytes(size)?, line),
        ["read_header", value] => listener.set(key!("timeouts.header"), time(value)?, line),
        ["idle", value] => listener.set(key!("timeouts.keep_alive"), time(value)?, line),
        [name @ ("read_body" | "write"), value] => {
            let key = if name == "write" { key!("timeouts.write") } else { key!("timeouts.body") };
            listener.set(key, time(value)?, line);
            line.note(Changed, "this limits each pause, and not the whole transfer");
        }
        _ => return None,
    }
    Some(())
}

pub(super) fn networks(words: &[&str]) -> Option<Value> {
    words.iter().map(|word| network(word)).collect::<Option<Vec<_>>>().map(list)
}

/// One of our timeouts. Zero means no limit.
pub(super) fn time(word: &str) -> Option<Value> {
    let ms = u64::try_from(caddy_duration(word)?.as_nanos().div_ceil(1_000_000)).ok()?;
    Some(duration(if ms == 0 { MAX_TIMEOUT_MS } else { ms.min(MAX_TIMEOUT_MS) }))
}

/// Reads `10MB` as powers of 1,000, and `10MiB` as powers of 1,024.
pub(super) fn bytes(word: &str) -> Option<u64> {
    let word = word.to_ascii_lowercase();
    let (digits, unit) =
        word.split_at(word.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(word.len()));
    let unit = unit.trim().trim_end_matches('b');

    let base: u64 = if unit.ends_with('i') { 1_024 } else { 1_000 };
    let (_, exponent) = ["", "k", "m", "g", "t"]
        .into_iter()
        .zip(0..)
        .find(|(name, _)| *name == unit.trim_end_matches('i'))?;
    let decimals = digits.split_once('.').map_or(0, |(_, fraction)| fraction.len());

    let scaled =
        digits.replacen('.', "", 1).parse::<u64>().ok()?.checked_mul(base.pow(exponent))?;
    Some(scaled / 10_u64.checked_pow(decimals.try_into().ok()?)?)
}
