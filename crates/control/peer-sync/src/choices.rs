//! Nodes agree on the primary of each pool and on the generated secret, so that a failover between
//! them changes neither. Each node sends its choices whenever they change, and adopts those that prevail.
//! The same messages list the virtual addresses that a node has; see `virtual_addresses`. They also
//! have the phases of the applications that sleep, so that none is stopped while another node uses it.

mod virtual_addresses;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_net::task::spawn_in;
use evenkeel_peer_channel::{PeerChannel, PeerId, PeerStream, Topic};
use evenkeel_state::{
    GeneratedSecret, OtherNodes, PrimaryChoice, Registry, SleepPhase, unix_time, uptime,
};
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use self::virtual_addresses::{CHECK_INTERVAL, Overlap};

const VERSION: u32 = 1;
/// Snapshots can follow each other much faster than choices change.
const MIN_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Choices {
    secret: GeneratedSecret,
    /// By the name of the pool.
    primaries: BTreeMap<String, PrimaryChoice>,
    virtual_addresses: BTreeSet<IpAddr>,
    /// By the name of the pool.
    sleep_phases: Arc<BTreeMap<String, SleepPhase>>,
}

/// Clocks differ, so the times of primaries travel as ages in seconds. The time of the secret only
/// has to be the same number on all nodes.
#[derive(Serialize, Deserialize)]
struct Message {
    version: u32,
    secret: String,
    secret_created: i64,
    primaries: BTreeMap<String, Primary>,
    virtual_addresses: BTreeSet<IpAddr>,
    /// The pools with `sleep` whose application the sender uses, or is about to use.
    awake: Vec<String>,
    /// The pools whose application the node stops, or is about to stop.
    stopping: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct Primary {
    address: String,
    chosen_ago: Option<i64>,
    held_for: i64,
}

/// Subscribes at once, and returns the work, which lasts until it is dropped.
pub fn run(registry: Arc<Registry>, channel: &PeerChannel) -> impl Future<Output = ()> + use<> {
    let mut streams = channel.subscribe(Topic::Choices);
    async move {
        // A single node needs no work.
        let Some(first) = streams.recv().await else { std::future::pending().await };
        let own = watch::Sender::new(Choices::of(&registry));

        let serving = async {
            let mut tasks = JoinSet::new();
            let mut next = Some(first);
            while let Some(stream) = next {
                while tasks.try_join_next().is_some() {}
                spawn_in(&mut tasks, exchange(Arc::clone(&registry), stream, own.subscribe()));
                next = streams.recv().await;
            }
        };
        tokio::join!(serving, follow_own(&registry, &own));
    }
}

async fn follow_own(registry: &Registry, own: &watch::Sender<Choices>) {
    let mut snapshots = registry.subscribe();
    loop {
        let choices = Choices::of(registry);
        own.send_if_modified(|last| std::mem::replace(last, choices) != *last);
        tokio::time::sleep(MIN_INTERVAL).await;

        // The role of a virtual router changes without a snapshot.
        let has_routers = !registry.snapshot().config.routers.is_empty();
        tokio::select! {
            changed = snapshots.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(CHECK_INTERVAL), if has_routers => {}
        }
    }
}

async fn exchange(registry: Arc<Registry>, stream: PeerStream, own: watch::Receiver<Choices>) {
    let overlap = Overlap::new(stream.peer.name);
    tokio::select! {
        () = send_changes(own.clone(), &overlap, stream.sender) => {}
        () = receive_changes(&registry, stream.peer.id, own, &overlap, stream.receiver) => {}
    }
}

async fn send_changes(
    mut own: watch::Receiver<Choices>,
    overlap: &Overlap,
    sender: mpsc::Sender<Vec<u8>>,
) {
    loop {
        let choices = own.borrow_and_update().clone();
        if sender.send(choices.encode(unix_time())).await.is_err() {
            return;
        }

        tokio::select! {
            changed = own.changed() => if changed.is_err() { return },
            () = overlap.needs_confirmation(&choices.virtual_addresses) => {}
        }
    }
}

/// Ends at a message of another version.
async fn receive_changes(
    registry: &Registry,
    peer: PeerId,
    own: watch::Receiver<Choices>,
    overlap: &Overlap,
    mut receiver: mpsc::Receiver<Vec<u8>>,
) {
    let mut snapshots = registry.subscribe();
    let mut theirs = None;
    loop {
        tokio::select! {
            message = receiver.recv() => {
                theirs = message.and_then(|message| Choices::decode(&message, unix_time()));
                let Some(theirs) = &theirs else { return };
                registry.sleep().set_other_node(peer, &theirs.sleep_phases);
                overlap.handle_claim(registry, &theirs.virtual_addresses, uptime());
            }
            // The peer's primary may become usable here only later.
            Ok(()) = snapshots.changed() => tokio::time::sleep(MIN_INTERVAL).await,
        }

        if let Some(theirs) = &theirs
            && !theirs.agrees_with(&own.borrow())
        {
            theirs.adopt_what_prevails(registry);
        }
    }
}

impl Choices {
    fn of(registry: &Registry) -> Self {
        Self {
            secret: registry.snapshot().secret.clone(),
            primaries: registry.orders().primaries(),
            virtual_addresses: virtual_addresses::held(registry),
            sleep_phases: Arc::new(registry.sleep().phases()),
        }
    }

    fn agrees_with(&self, own: &Self) -> bool {
        let is_own = |(pool, choice): (&String, &PrimaryChoice)| {
            own.primaries.get(pool).is_some_and(|own| own.address == choice.address)
        };
        self.secret == own.secret && self.primaries.iter().all(is_own)
    }

    fn adopt_what_prevails(&self, registry: &Registry) {
        let own = Self::of(registry);
        if self.secret.prevails_over(&own.secret) {
            registry.orders().adopt_secret(self.secret.clone());
        }

        for (pool, theirs) in &self.primaries {
            let prevails =
                |own: &PrimaryChoice| own.address != theirs.address && theirs.prevails_over(own);
            if own.primaries.get(pool).is_none_or(prevails) {
                let choice = PrimaryChoice { held_since: None, ..theirs.clone() };
                registry.orders().adopt_primary(pool, choice);
            }
        }
    }

    /// Only the primaries that this node sees working are sent.
    fn encode(&self, now: i64) -> Vec<u8> {
        let primary = |(pool, choice): (&String, &PrimaryChoice)| {
            let primary = Primary {
                address: choice.address.clone(),
                chosen_ago: choice.chosen_at.map(|at| now.saturating_sub(at)),
                held_for: now.saturating_sub(choice.held_since?),
            };
            Some((pool.clone(), primary))
        };
        let pools = |is_listed: fn(OtherNodes) -> bool| {
            let listed =
                self.sleep_phases.iter().filter(|(_, phase)| is_listed(OtherNodes::of([**phase])));
            listed.map(|(pool, _)| pool.clone()).collect()
        };
        let message = Message {
            awake: pools(|node| node.is_in_use),
            stopping: pools(|node| node.is_stopping),
            version: VERSION,
            secret: self.secret.key.reveal(),
            secret_created: self.secret.created,
            primaries: self.primaries.iter().filter_map(primary).collect(),
            virtual_addresses: self.virtual_addresses.clone(),
        };
        // Serializing text and numbers cannot fail.
        serde_json::to_vec(&message).unwrap_or_default()
    }

    fn decode(bytes: &[u8], now: i64) -> Option<Self> {
        let message: Message = serde_json::from_slice(bytes).ok()?;
        if message.version != VERSION {
            return None;
        }

        let choice = |(pool, primary): (String, Primary)| {
            let choice = PrimaryChoice {
                address: primary.address,
                chosen_at: primary.chosen_ago.map(|ago| now.saturating_sub(ago)),
                held_since: Some(now.saturating_sub(primary.held_for)),
            };
            (pool, choice)
        };
        let secret =
            GeneratedSecret { key: message.secret.parse().ok()?, created: message.secret_created };
        let primaries = message.primaries.into_iter().map(choice).collect();
        let awake = message.awake.into_iter().map(|pool| (pool, SleepPhase::Awake));
        let stopping = message.stopping.into_iter().map(|pool| (pool, SleepPhase::Stopping));
        let sleep_phases = Arc::new(awake.chain(stopping).collect());
        Some(Self { secret, primaries, virtual_addresses: message.virtual_addresses, sleep_phases })
    }
}
