//! `[listener.NAME.ban]`.

use std::net::IpAddr;
use std::time::Duration;

use evenkeel_policy::addresses::group::{AddressGroup, CLIENTS};
use evenkeel_rate_limit::Rate;
use evenkeel_types::{Reason, untranslated};

use crate::Listener;
use evenkeel_schema::prelude::*;
use evenkeel_schema::values::library_types::rate;

section! {
    /// [Bans](../guides/access-control.md#bans) clients that cause too many rejections. A banned
    /// client's connections are closed at once, and its requests get `client-banned` (403). Only
    /// with `protocol = "http"`, `"tcp"` or `"tunnel"`.
    BAN: BanKeys = "listener.NAME.ban";
    pub struct BanRule, read(reader);

    /// How many offences of one address, or IPv6 /64, lead to a ban, such as `20/m`.
    after: Text = text("a rate such as \"20/m\"", 32).required(),
        print |ban, out| out.text(BAN.after, &ban.rate);
    /// The [reasons](reasons.md) that count as offences: those with a status from 400 to 499,
    /// floods, `bad-frame`, and failed TLS handshakes.
    /// Why this default: Well-behaved clients cause neither repeatedly.
    pub on: Vec<Reason> = one_or_list(&ValueKind::CustomSyntax { what: "a reason such as \"rate-limited\"" }, MAX_ENTRIES)
        .or_texts(&["rate-limited", "credentials-refused"]);
    /// How long a ban lasts.
    /// Why this default: It stops guessing, and others behind the same NAT do not wait long.
    pub duration: Duration = time(seconds(1), seconds(365 * 86_400), seconds(600));
    /// Networks that are never banned automatically. Trusted proxies never are. Automatic bans that
    /// are in force, or that come from other nodes, do not apply to them either.
    pub except: Vec<AddressGroup> = one_or_list(&CLIENTS, MAX_NETWORKS);
    /// Counts offences on all nodes of `[cluster]` or `[sync]` together, and bans on all of them.
    /// Why this default: Nodes may have different clients.
    pub shared: bool = flag(false);

    let () = if shared {
        reader.cx.check_peers(&reader.key_position(BAN.shared));
    };
    let rate = reader.required(BAN.after).and_then(|item| item.read(rate));
    /// The offences that lead to a ban.
    pub rate: Rate => rate?;
}

impl Listener {
    /// Whether an address is in `ban.except`, or that of a trusted proxy.
    pub fn is_exempt_from_bans(&self, client: IpAddr) -> bool {
        let client = client.to_canonical();
        let excepted = self.ban.iter().map(|rule| &rule.except);
        let proxies = self.proxies.iter().map(|proxies| &proxies.trusted);
        let has_client = |groups: &Vec<AddressGroup>| {
            [client, untranslated(client)].into_iter().any(|ip| AddressGroup::any_has(groups, ip))
        };

        excepted.chain(proxies).any(has_client)
            || self.http().is_some_and(|http| http.settings.trust_forwarded.is_proxy(client))
    }
}
