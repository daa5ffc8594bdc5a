//! Notices that a tunnel may be dead because the route to its peer has changed.

use std::cell::{Cell, RefCell};
use std::future::pending;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use evenkeel_net::rt::{self, Instant};
use evenkeel_net::{Stream, source_ip};

/// How often the route to the balancer is looked up.
const ROUTE_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The source address towards a peer, at some time.
struct RouteLookup {
    peer: SocketAddr,
    source: Option<IpAddr>,
    at: Instant,
}

thread_local! {
    /// A worker may have thousands of tunnels to the same few peers.
    static RECENT_LOOKUPS: RefCell<Vec<RouteLookup>> = const { RefCell::new(Vec::new()) };
}

/// Watches the source address that this machine uses towards the peer of the latest tunnel.
#[derive(Debug, Default)]
pub(crate) struct RouteWatch {
    peer: Cell<Option<SocketAddr>>,
    source: Cell<Option<IpAddr>>,
}

impl RouteWatch {
    /// Watches the route of this connection.
    pub(crate) fn follow(&self, connection: &Stream) {
        self.peer.set(connection.peer_addr().filter(|peer| !peer.ip().is_loopback()));
        self.source.set(connection.local_addr().map(|local| local.ip()));
    }

    /// Waits until the address changes, or the route disappears or returns.
    pub(crate) async fn changed(&self) {
        let Some(peer) = self.peer.get() else { return pending().await };
        loop {
            rt::sleep(ROUTE_POLL_INTERVAL).await;
            let source = recent_source(peer);
            if self.source.replace(source) != source {
                return;
            }
        }
    }
}

fn recent_source(peer: SocketAddr) -> Option<IpAddr> {
    RECENT_LOOKUPS.with_borrow_mut(|lookups| {
        lookups.retain(|lookup| lookup.at.elapsed() < ROUTE_POLL_INTERVAL);
        if let Some(lookup) = lookups.iter().find(|lookup| lookup.peer == peer) {
            return lookup.source;
        }
        let source = source_ip(peer);
        lookups.push(RouteLookup { peer, source, at: Instant::now() });
        source
    })
}
