//! Which node may order for a key. No I/O.
//!
//! A node owns a key once every connected peer has granted it. A peer grants a key to one node at a
//! time, until that releases it or disconnects. Two nodes therefore exclude each other if they are
//! connected, or have a peer in common. Of two that claim at once, the higher rank wins.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_types::SplitMix64;

/// One connection to a peer. A number is never used again.
pub(super) type LinkId = u64;

/// `attempt` tells a late response from that to the present claim.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Signal {
    Claim { attempt: u64 },
    Grant { attempt: u64 },
    Deny { attempt: u64 },
    Release,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Output {
    Send(LinkId, String, Signal),
    /// The result of [`Claims::claim`].
    Decided(String, bool),
}

#[derive(Debug)]
enum State {
    Claiming { attempt: u64, awaited: BTreeSet<LinkId> },
    Owned { attempt: u64 },
    Granted(LinkId),
}

#[derive(Debug, Default)]
pub(super) struct Claims {
    own: u64,
    /// The ID of each peer.
    links: BTreeMap<LinkId, u64>,
    keys: BTreeMap<String, State>,
    attempts: u64,
    pub(super) outputs: Vec<Output>,
}

/// Rendezvous hashing. It is part of the protocol.
fn rank(node: u64, key: &str) -> (u64, u64) {
    (key.bytes().fold(node, |hash, byte| SplitMix64::new(hash ^ u64::from(byte)).next_u64()), node)
}

impl Claims {
    pub(super) fn new(own: u64) -> Self {
        Self { own, ..Self::default() }
    }

    /// How many peers rank higher for a key.
    pub(super) fn position(&self, key: &str) -> usize {
        self.links.values().filter(|peer| rank(**peer, key) > rank(self.own, key)).count()
    }

    pub(super) fn is_granted_to(&self, link: LinkId, key: &str) -> bool {
        matches!(self.keys.get(key), Some(State::Granted(holder)) if *holder == link)
    }

    /// Returns `false`, and decides nothing later, if the key is taken.
    pub(super) fn claim(&mut self, key: &str) -> bool {
        if self.keys.contains_key(key) {
            return false;
        }
        self.attempts += 1;
        let attempt = self.attempts;
        self.keys.insert(
            key.to_owned(),
            State::Claiming { attempt, awaited: self.links.keys().copied().collect() },
        );
        self.broadcast(key, &Signal::Claim { attempt });
        self.check(key);
        true
    }

    /// Gives up a key that is owned or being claimed.
    pub(super) fn release(&mut self, key: &str) {
        match self.keys.get(key) {
            Some(State::Claiming { .. }) => {
                self.outputs.push(Output::Decided(key.to_owned(), false));
            }
            Some(State::Owned { .. }) => {}
            Some(State::Granted(_)) | None => return,
        }
        self.keys.remove(key);
        self.broadcast(key, &Signal::Release);
    }

    pub(super) fn handle_connected(&mut self, link: LinkId, peer: u64) {
        self.links.insert(link, peer);
        for (key, state) in &mut self.keys {
            if let State::Claiming { awaited, .. } = state {
                awaited.insert(link);
            }
            if let State::Claiming { attempt, .. } | State::Owned { attempt } = *state {
                self.outputs.push(Output::Send(link, key.clone(), Signal::Claim { attempt }));
            }
        }
    }

    /// Claims in progress fail, because the peer may own their keys, and be back in a moment.
    pub(super) fn handle_disconnected(&mut self, link: LinkId) {
        self.links.remove(&link);
        self.keys.retain(|_, state| !matches!(state, State::Granted(holder) if *holder == link));
        let claiming =
            self.keys.iter().filter(|(_, state)| matches!(state, State::Claiming { .. }));
        Vec::from_iter(claiming.map(|(key, _)| key.clone()))
            .iter()
            .for_each(|key| self.release(key));
    }

    pub(super) fn handle(&mut self, link: LinkId, key: &str, signal: &Signal) {
        let Some(&peer) = self.links.get(&link) else { return };
        match (signal, self.keys.get_mut(key)) {
            (&Signal::Claim { attempt }, state) => {
                if matches!(state, Some(State::Claiming { .. }))
                    && rank(peer, key) > rank(self.own, key)
                {
                    self.release(key);
                }
                self.keys.entry(key.to_owned()).or_insert(State::Granted(link));
                let response = if self.is_granted_to(link, key) {
                    Signal::Grant { attempt }
                } else {
                    Signal::Deny { attempt }
                };
                self.outputs.push(Output::Send(link, key.to_owned(), response));
            }
            (Signal::Grant { attempt: granted }, Some(State::Claiming { attempt, awaited }))
                if granted == attempt =>
            {
                awaited.remove(&link);
                self.check(key);
            }
            (Signal::Deny { attempt: denied }, Some(State::Claiming { attempt, .. }))
                if denied == attempt =>
            {
                self.release(key);
            }
            (Signal::Release, Some(State::Granted(holder))) if *holder == link => {
                drop(self.keys.remove(key));
            }
            _ => {}
        }
    }

    fn check(&mut self, key: &str) {
        if let Some(state) = self.keys.get_mut(key)
            && let State::Claiming { attempt, awaited } = state
            && awaited.is_empty()
        {
            *state = State::Owned { attempt: *attempt };
            self.outputs.push(Output::Decided(key.to_owned(), true));
        }
    }

    fn broadcast(&mut self, key: &str, signal: &Signal) {
        self.outputs.extend(
            self.links.keys().map(|link| Output::Send(*link, key.to_owned(), signal.clone())),
        );
    }
}
