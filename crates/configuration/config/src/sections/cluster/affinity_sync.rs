//! `[sync]`.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use evenkeel_tls::{ClusterKeys, TokenKey};
use evenkeel_types::BindAddr;

use evenkeel_schema::prelude::*;
use evenkeel_schema::values::address;
use evenkeel_schema::values::secret::{self, SecretSource};

/// An attacker who has recorded a connection can brute-force the secret offline.
const MIN_SECRET_BYTES: usize = 32;

section! {
    /// Machines share which client was sent to which target, so that clients keep their targets if
    /// another machine takes over. This applies to pools with `affinity`, and to UDP flows.
    /// Outside a cluster, they also [share](../operations/shared-state.md) certificates, limits and
    /// bans.
    SYNC: SyncKeys = "sync";
    pub struct AffinitySyncConfig, read(reader);

    /// Where the other machines reach this one, by TCP.
    pub bind?: BindAddr = form("an address such as \"10.0.0.1:9910\" or \":9910\"").required(),
        read reader.try_get_with(SYNC.bind, reserve);
    /// The other machines. This one may be listed, too, so that all can have the same file.
    pub peers: Vec<SocketAddr> = one_or_list(&ValueKind::CustomSyntax { what: "an address such as \"10.0.0.2:9910\"" }, MAX_SYNC_PEERS).required(),
        read peers(reader);
    let (own, from) = reader.required(SYNC.secret)
        .and_then(|_| secret::read(reader, SYNC.secret, "EVENKEEL_SYNC_SECRET", checked_secret))
        .unzip();
    /// The shared secret for authentication and encryption: at least 32 characters, the same on all
    /// machines.
    pub secret as secret_from?: SecretSource = one().required(), read from;
    let (other, other_from) = secret::read(reader, SYNC.other_secret, "EVENKEEL_SYNC_SECRET", checked_secret).unzip();
    /// A further secret that other machines may use, while `secret` is being
    /// [replaced](../guides/fleet.md#replace-the-secret).
    pub other_secret as other_secret_from: Option<SecretSource> = one(), read other_from;

    /// Derived from the secret.
    pub key: TokenKey => token_key(own.as_deref()?);
    /// Derived from the other secret.
    pub other_key: Option<TokenKey> => other.as_deref().map(token_key);
    /// Derived from both, for the peer channel.
    pub channel_keys: ClusterKeys => tls_keys(own.as_deref()?, other.as_deref())?;
}

fn reserve(item: &Item<'_>) -> Option<BindAddr> {
    let address = item.read(bind)?;
    item.cx.reserve(&address, "[sync]", Some(item.position.clone()));
    Some(address)
}

/// Each peer once, sorted.
fn peers(reader: &Reader<'_, SyncKeys>) -> Vec<SocketAddr> {
    if reader.has(SYNC.peers) && !reader.has_entries(SYNC.peers) {
        let advice = "list the other machines, or remove [sync]";
        reader.conflict(SYNC.peers, "there are no peers to synchronise with", advice);
    }
    let listed = reader.get_with(SYNC.peers, |item| item.read(peer));
    BTreeSet::from_iter(listed).into_iter().collect()
}

pub(super) fn checked_secret(item: &Item<'_>, secret: &str) -> Option<String> {
    if secret.trim().len() < MIN_SECRET_BYTES {
        let message = format!("the secret has fewer than {MIN_SECRET_BYTES} characters");
        item.problem(message, Some("make one with `openssl rand -hex 32`".into()));
    }
    Some(secret.trim().to_owned())
}

pub(super) fn token_key(secret: &str) -> TokenKey {
    TokenKey::of(secret.as_bytes())
}

pub(super) fn tls_keys(own: &str, other: Option<&str>) -> Option<ClusterKeys> {
    let other = other.map(|other| format!("sync\n{other}"));
    ClusterKeys::new(&format!("sync\n{own}"), other.as_deref())
}

pub(super) fn bind(text: &str) -> Result<BindAddr, ValueError> {
    match address::bind(text)? {
        BindAddr::Unix(_) => Err(ValueError::new(
            "other machines cannot reach a unix socket",
            "write an address such as \":9910\"",
        )),
        address => Ok(address),
    }
}

fn peer(text: &str) -> Result<SocketAddr, ValueError> {
    text.parse().ok().filter(|peer: &SocketAddr| peer.port() != 0).ok_or_else(|| {
        let advice = "write its IP address and the port of its `bind`: \"10.0.0.2:9910\"";
        ValueError::new(format!("{text:?} is not the address of a machine"), advice)
    })
}
