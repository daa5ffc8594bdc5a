//! The timers and peer streams that drive [`Bans`]. Each peer first gets all shared bans, and then
//! the changes. A message has one [`BanRecord`] per line.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_bans::{Ban, BanRecord, Bans, ChangeCursor, Offender, display_network};
use evenkeel_net::task::spawn_in;
use evenkeel_peer_channel::PeerStream;
use evenkeel_state::{EventKind, Registry, unix_time, uptime};
use evenkeel_types::Reason;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tracing::info;

/// Offenders are banned in batches, which limits log lines and messages to peers.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(100);
/// Expiry visits the whole table.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);
const LINES_PER_MESSAGE: usize = 2_000;
/// Further bans of one batch are only counted.
const MAX_LOG_LINES: usize = 10;
/// A node that joins may get thousands of bans at once, which must not displace all other events.
const MAX_EVENTS_PER_BATCH: usize = 20;

pub(crate) async fn run(registry: &Registry, mut streams: mpsc::Receiver<PeerStream>) {
    let bans = registry.bans();
    let Some(offenders) = bans.take_offenders() else { return };
    let merged = Arc::new(Notify::new());

    let serving = async {
        let mut tasks = JoinSet::new();
        while let Some(stream) = streams.recv().await {
            while tasks.try_join_next().is_some() {}
            spawn_in(&mut tasks, exchange(Arc::clone(bans), stream, Arc::clone(&merged)));
        }
    };
    tokio::join!(
        serving,
        publish_changes(bans, offenders, &merged),
        forget_offences(registry),
        report_orders(registry)
    );
}

async fn publish_changes(bans: &Bans, mut offenders: mpsc::Receiver<Offender>, merged: &Notify) {
    let mut published = bans.subscribe();
    let mut expired_at = Instant::now();
    loop {
        // An empty table needs no timer, until an operator adds a ban.
        let has_entries = !bans.is_empty();
        let mut batch = Vec::new();
        tokio::select! {
            _ = offenders.recv_many(&mut batch, usize::MAX) => {}
            () = merged.notified() => {}
            () = sleep(EXPIRY_INTERVAL), if has_entries => {}
            _ = published.changed(), if !has_entries => continue,
        }

        if expired_at.elapsed() >= EXPIRY_INTERVAL {
            bans.expire();
            expired_at = Instant::now();
        }
        ban_offenders(bans, &batch);

        bans.publish();
        sleep(PUBLISH_INTERVAL).await;
    }
}

fn ban_offenders(bans: &Bans, offenders: &[Offender]) {
    let mut count = 0;
    for offender in offenders {
        // A full table is reported by its count of rejected bans.
        let Ok(banned) = bans.ban_offender(offender) else { return };
        let Some(network) = banned else { continue };

        count += 1;
        if count <= MAX_LOG_LINES {
            let Offender { listener, rule, reason, .. } = offender;
            let client = display_network(network);
            let seconds = rule.duration.as_secs();
            info!(%listener, %client, %reason,
                "listener {listener}: {client} is banned for {seconds} s ({reason})"
            );
        }
    }
}

/// A client whose ban has begun or was lifted starts anew, on every node.
async fn forget_offences(registry: &Registry) {
    let mut published = registry.bans().subscribe();
    let mut cursor = ChangeCursor::default();
    while published.changed().await.is_ok() {
        let snapshot = registry.snapshot();
        for key in registry.bans().changed_keys(&mut cursor) {
            let view = key.listener.and_then(|name| snapshot.listeners.get(name.as_str()));
            if let Some(offences) = view.and_then(|view| view.offences.as_ref()) {
                offences.reset(offences.keys().of_address(key.network.addr()), uptime());
            }
        }
    }
}

/// Emits an event for each ban that an operator adds or lifts, on any node. Automatic bans get none,
/// since clients decide how many there are.
async fn report_orders(registry: &Registry) {
    // Older bans come from a restart, an upgrade or a peer, and have had their events. The uptime is
    // rounded up, so that no ban of the first second is taken for one of those.
    let started = unix_time().cast_unsigned().saturating_sub(uptime().as_secs() + 1);
    let mut published = registry.bans().subscribe();
    let mut cursor = ChangeCursor::default();
    loop {
        let mut records = registry.bans().records(&mut cursor);
        records.retain(|record| record.is_by_operator() && record.ban().since >= started);

        for record in &records[records.len().saturating_sub(MAX_EVENTS_PER_BATCH)..] {
            let Ban { key, remaining, .. } = record.ban();
            let kind = EventKind::Ban {
                network: display_network(key.network).to_string(),
                listener: key.listener.clone(),
                remaining: *remaining,
            };
            let reason = if remaining.is_zero() { Reason::BanLifted } else { Reason::ClientBanned };
            registry.events().emit(kind, reason);
        }

        if published.changed().await.is_err() {
            return;
        }
    }
}

async fn exchange(bans: Arc<Bans>, stream: PeerStream, merged: Arc<Notify>) {
    tokio::select! {
        () = send_changes(&bans, stream.sender) => {}
        () = receive_changes(&bans, stream.receiver, &merged) => {}
    }
}

async fn send_changes(bans: &Bans, sender: mpsc::Sender<Vec<u8>>) {
    let mut published = bans.subscribe();
    let mut cursor = ChangeCursor::default();
    loop {
        for records in bans.shared_records(&mut cursor).chunks(LINES_PER_MESSAGE) {
            let lines: Vec<String> = records.iter().map(BanRecord::to_string).collect();
            let _ = sender.send(lines.join("\n").into_bytes()).await;
        }

        if published.changed().await.is_err() {
            return;
        }
    }
}

async fn receive_changes(bans: &Bans, mut receiver: mpsc::Receiver<Vec<u8>>, merged: &Notify) {
    while let Some(message) = receiver.recv().await {
        let text = String::from_utf8_lossy(&message);
        if bans.merge(text.lines().filter_map(|line| line.parse().ok())) {
            merged.notify_one();
        }
    }
}
