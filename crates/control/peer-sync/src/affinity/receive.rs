//! Accepts the connections of peers.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::limits::MAX_SYNC_PEERS;
use evenkeel_mux::Role;
use evenkeel_net::PreAuthLimiter;
use evenkeel_net::task::spawn_in;
use tokio::net::TcpListener;
use tokio::task::{AbortHandle, JoinSet};

use crate::affinity::connection::{Side, handshake};
use crate::affinity::node::LocalNode;

/// Maximum number of peer connections; each peer has two processes during an upgrade. The same
/// limit applies to unauthenticated connections, separately for listed and unlisted addresses,
/// where the oldest is dropped to make room.
const MAX_CONNECTIONS: usize = 2 * MAX_SYNC_PEERS;
/// How long to wait when descriptors have run out.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

pub(crate) async fn accept(node: &Arc<LocalNode>, listener: &TcpListener) {
    let mut opening = JoinSet::new();
    let mut connections = JoinSet::new();
    let mut latest = [VecDeque::new(), VecDeque::new()];
    let mut preauth = PreAuthLimiter::default();
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                let Ok((stream, from)) = accepted else {
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                    continue;
                };
                let config = Arc::clone(&node.config);
                let own_id = node.channel.own().id;
                // A peer may connect from another of its addresses, so unlisted addresses may
                // authenticate too, but in a queue of their own.
                let is_listed = node.registry.process_stats().peers.borrow().keys().any(|peer| peer.ip() == from.ip().to_canonical());
                let Some(permit) = preauth.admit(&stream, is_listed).await else {
                    node.registry.process_stats().unauthenticated_connections.add(1);
                    continue;
                };
                let proof = async move { handshake(stream, Side::Receiver, &config, own_id).await };
                let latest = &mut latest[usize::from(is_listed)];
                latest.push_back(opening.spawn(permit.authenticate(proof)));
                if latest.len() > MAX_CONNECTIONS {
                    latest.pop_front().iter().for_each(AbortHandle::abort);
                }
            }
            Some(opened) = opening.join_next() => match opened {
                Ok(Ok((connection, _))) if connections.len() < MAX_CONNECTIONS => {
                    let node = Arc::clone(node);
                    spawn_in(&mut connections, async move { node.run_channel(connection, Role::Server).await });
                }
                _ => node.registry.process_stats().unauthenticated_connections.add(1),
            },
            // The sender reports why, and connects again.
            Some(_) = connections.join_next() => {}
        }
    }
}
