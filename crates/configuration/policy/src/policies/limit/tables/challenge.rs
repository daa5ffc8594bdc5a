//! `challenge`: a proof of work with which a browser earns a pass.

use evenkeel_auth::challenge::PassKey;

use crate::addresses::group::{AddressGroup, CLIENTS};
use evenkeel_schema::prelude::*;
use evenkeel_schema::values::secret::{self, SecretSource};

/// Anyone gets a signature by asking for a page, and can then try to guess its key.
const MIN_SECRET_BYTES: usize = 32;

section! {
    /// Lets a new visitor's browser solve a puzzle, which earns it a pass for a week. See
    /// [Serving visitors beside crawlers](../guides/crawlers.md).
    CHALLENGE: ChallengeKeys = "listener.NAME.route.challenge", alone when;
    pub struct Challenge, read(reader);

    /// `busy` challenges a stranger's browser that has to wait in the pool's fair queue, and needs
    /// `limits.fair`. `always` challenges every `GET` and `HEAD` without a pass.
    /// Why this default: Nobody is challenged while the pool has room.
    pub when: ChallengeTime = word().or_text("busy");
    /// Clients from these networks are never challenged, and a fair queue counts them as known.
    pub except: Vec<AddressGroup> = one_or_list(&CLIENTS, MAX_NETWORKS);
    let (key, secret_from) = secret::read(reader, CHALLENGE.secret, "CHALLENGE_SECRET", pass_key).unzip();
    /// The secret that signs passes, of at least 32 bytes and the same on all nodes. Without this key,
    /// the secret of `[sync]`, `[fleet]` or `[cluster]` signs them, or else one that is
    /// [generated and stored](state.md).
    pub secret as secret_from: Option<SecretSource> = one(),
        read secret_from;
    /// Derived from `secret`.
    pub key: Option<PassKey> => key;
}

keyword_enum! {
    /// When a client without a pass is challenged.
    pub enum ChallengeTime {
        /// In place of a wait in a fair queue.
        Busy = "busy",
        /// Also while the site is calm.
        Always = "always",
    }
}

fn pass_key(item: &Item<'_>, text: &str) -> Option<PassKey> {
    let secret = text.trim();
    if secret.len() < MIN_SECRET_BYTES {
        let message = format!("the secret needs at least {MIN_SECRET_BYTES} bytes");
        item.problem(message, Some("make one with `openssl rand -hex 32`".to_owned()));
        return None;
    }
    Some(PassKey::new(secret.as_bytes()))
}
