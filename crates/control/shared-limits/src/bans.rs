//! Bans offenders, and exchanges bans with each peer: first all, then changes. A message consists of
//! the lines of [`BanTable`](evenkeel_bans::BanTable).

use std::sync::Arc;
use std::time::Duration;

use evenkeel_bans::{BanKey, Network};
use evenkeel_peer_channel::PeerStream;
use evenkeel_state::{BanRequest, Bans, Registry, uptime};
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

/// Offenders are banned in batches, which limits log lines and messages to peers.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(100);
/// Expiry visits the whole table.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);
const LINES_PER_MESSAGE: usize = 2_000;
/// Further bans of one batch are only counted.
const MAX_LOG_LINES: usize = 10;

pub(crate) async fn run(registry: &Registry, mut streams: mpsc::UnboundedReceiver<PeerStream>) {
    let bans = registry.bans();
    let Some(mut requests) = bans.take_requests() else { return };
    let merged = Arc::new(Notify::new());
    let serving = async {
        let mut tasks = JoinSet::new();
        while let Some(stream) = streams.recv().await {
            while tasks.try_join_next().is_some() {}
            tasks.spawn(exchange(Arc::clone(bans), stream, Arc::clone(&merged)));
        }
    };
    let publishing = async {
        let (mut batch, mut published, mut was_full) = (Vec::new(), bans.subscribe(), false);
        let mut expired_at = Instant::now();
        loop {
            let has_entries = !bans.table().is_empty();
            tokio::select! {
                _ = requests.recv_many(&mut batch, usize::MAX) => {}
                () = merged.notified() => {}
                () = sleep(EXPIRY_INTERVAL), if has_entries => {}
                _ = published.changed(), if !has_entries => continue,
            }
            if expired_at.elapsed() >= EXPIRY_INTERVAL {
                bans.table().expire(uptime());
                expired_at = Instant::now();
            }
            let is_full = !ban_offenders(bans, batch.drain(..));
            if is_full && !std::mem::replace(&mut was_full, true) {
                warn!("the table of bans is full, so further offenders are not banned");
            }
            bans.publish();
            sleep(PUBLISH_INTERVAL).await;
        }
    };
    tokio::join!(serving, publishing, forget_offences(registry));
}

/// A client whose ban has begun or was lifted starts anew, on every node.
async fn forget_offences(registry: &Registry) {
    let (mut published, mut seen) = (registry.bans().subscribe(), 0);
    while published.changed().await.is_ok() {
        let (table, snapshot) = (registry.bans().table(), registry.snapshot());
        for key in table.changed(std::mem::replace(&mut seen, table.changes())) {
            let view = key.listener.as_deref().and_then(|name| snapshot.listeners.get(name));
            if let Some(offences) = view.and_then(|view| view.offences.as_ref()) {
                offences.reset(offences.keys().of_address(key.network.address()), uptime());
            }
        }
    }
}

/// Returns `false` if the table is full.
fn ban_offenders(bans: &Bans, requests: impl Iterator<Item = BanRequest>) -> bool {
    let (mut table, now, mut count) = (bans.table(), uptime(), 0);
    for BanRequest { listener, rule, client, reason } in requests {
        let network = Network::of_client(client);
        let key = BanKey { network, listener: Some(listener.to_string()), is_shared: rule.shared };
        if table.is_active(&key, now) {
            continue;
        }
        if !table.set(key, now + rule.duration, Some(reason.to_string())) {
            return false;
        }
        bans.automatic.add(1);
        count += 1;
        if count <= MAX_LOG_LINES {
            info!(%listener, client = %network, %reason, "listener {listener}: {network} is banned for {} s ({reason})", rule.duration.as_secs());
        }
    }
    true
}

async fn exchange(
    bans: Arc<Bans>,
    PeerStream { sender, mut receiver, .. }: PeerStream,
    merged: Arc<Notify>,
) {
    let sending = async {
        let (mut published, mut sent) = (bans.subscribe(), 0);
        loop {
            let lines;
            (lines, sent) = {
                let table = bans.table();
                (
                    if table.changes() == sent {
                        Vec::new()
                    } else {
                        table.lines(sent, false, uptime())
                    },
                    table.changes(),
                )
            };
            for lines in lines.chunks(LINES_PER_MESSAGE) {
                let _ = sender.send(lines.join("\n").into_bytes()).await;
            }
            if published.changed().await.is_err() {
                return;
            }
        }
    };
    let receiving = async {
        while let Some(message) = receiver.recv().await {
            let (mut table, now) = (bans.table(), uptime());
            if String::from_utf8_lossy(&message)
                .lines()
                .filter(|line| table.merge(line, now))
                .count()
                > 0
            {
                merged.notify_one();
            }
        }
    };
    tokio::select! {
        () = sending => {}
        () = receiving => {}
    }
}
