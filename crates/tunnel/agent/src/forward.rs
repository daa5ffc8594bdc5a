//! Forwards a local port to an endpoint, through a balancer's listener with `tunnel.forward`.

use std::collections::HashSet;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use evenkeel_http1::write_field;
use evenkeel_net::datagram::{Batch, DatagramListener, DatagramStream, RecvMeta, Transmit};
use evenkeel_net::{BufferPool, Listener, Stream, relay_unlimited, rt};
use evenkeel_tunnel_io::upgraded_stream;
use evenkeel_tunnel_transport::{FEATURES_HEADER, FORWARD_PATH, FlowAddrs, HALF_CLOSE_FEATURE};
use evenkeel_types::Reason;

use crate::handshake::{Handshake, UpgradeError, UpgradedConnection};
use crate::remote::RemoteEndpoint;

/// The shortest time between two connections for datagrams, however many of those arrive.
const MIN_REDIAL_INTERVAL: Duration = Duration::from_millis(500);
/// A client gets replies until at least this many other clients have sent since its last datagram.
const CLIENTS_PER_GENERATION: usize = 65_536;

/// A connection to one of the endpoint's agents.
///
/// # Errors
/// What went wrong, for an operator to read.
pub async fn dial(remote: &RemoteEndpoint, buffers: &BufferPool) -> Result<Stream, UpgradeError> {
    let mut fields = Vec::new();
    write_field(&mut fields, FEATURES_HEADER, HALF_CLOSE_FEATURE);
    let handshake = Handshake {
        lock: None,
        remote,
        address: &remote.address,
        path: FORWARD_PATH,
        fields: &fields,
        buffers,
    };
    let UpgradedConnection { connection, framing, received, .. } =
        Box::pin(handshake.perform()).await?;
    connection.reset_on_drop(false);
    Ok(upgraded_stream(connection, framing, received))
}

/// Relays each client over its own connection to the endpoint, until dropped. If connecting fails,
/// the client is reset and `report` gets the error.
pub async fn forward_connections(listener: Listener, remote: Rc<RemoteEndpoint>, report: fn(&str)) {
    let buffers = BufferPool::default();
    loop {
        let (client, _) = listener.accept(|error| report(&error.to_string())).await;
        client.reset_on_drop(true);
        let remote = Rc::clone(&remote);
        let buffers = buffers.clone();
        rt::spawn_local(async move {
            match dial(&remote, &buffers).await {
                Ok(stream) => relay_unlimited(&client, &stream, &buffers).await,
                Err(error) => report(&error.to_string()),
            }
        });
    }
}

/// Forwards the datagrams of all clients over one connection to the endpoint, and the replies back,
/// until dropped. The connection is opened on demand; `report` gets any error.
pub async fn forward_datagrams(
    socket: DatagramListener,
    remote: Rc<RemoteEndpoint>,
    report: fn(&str),
) {
    let buffers = BufferPool::default();
    let mut batch = Batch::new();
    let connect = |when: Instant| {
        let remote = Rc::clone(&remote);
        let pool = buffers.clone();
        let dialling = async move {
            rt::sleep(when.saturating_duration_since(Instant::now())).await;
            dial(&remote, &pool)
                .await
                .inspect_err(|error| report(&error.to_string()))
                .map_err(|_| Reason::ConnectFailed.into())
        };
        DatagramStream::new(Box::pin(dialling), &buffers)
    };
    let mut stream = None::<DatagramStream>;
    let mut earliest = Instant::now();
    let mut clients = RecentClients::default();
    poll_fn(|cx| {
        if let Poll::Ready(received) = socket.poll_receive(cx, &mut batch) {
            let stream = stream.get_or_insert_with(|| {
                let when = earliest.max(Instant::now());
                earliest = when + MIN_REDIAL_INTERVAL;
                connect(when)
            });
            for slot in 0..received.unwrap_or_default() {
                let RecvMeta { from, to, .. } = batch.meta(slot);
                // If the queue is full, the datagram is dropped, as on any network.
                let _ = stream.send(&batch, slot, FlowAddrs { client: from, local: to });
                clients.insert(from);
            }
            rt::wake_next_turn(cx.waker());
        }
        stream.take_if(|stream| exchange(cx, stream, &socket, &clients, &mut batch).is_err());
        Poll::<()>::Pending
    })
    .await;
}

/// Sends queued datagrams, and delivers one batch of replies.
fn exchange(
    cx: &mut Context<'_>,
    stream: &mut DatagramStream,
    socket: &DatagramListener,
    clients: &RecentClients,
    batch: &mut Batch,
) -> Result<(), Reason> {
    stream.flush(cx);
    if let Poll::Ready(count) = stream.poll_receive(cx, batch)? {
        for slot in 0..count {
            let RecvMeta { from: client, to: local, .. } = batch.meta(slot);
            if clients.contains(client) {
                socket.send(batch, &[Transmit { slot, to: client, from: local }], |_, _| {});
            }
        }
        rt::wake_next_turn(cx.waker());
    }
    Ok(())
}

/// The recent senders, in two generations. Replies go only to them; otherwise an agent could send
/// datagrams to any host in our network.
#[derive(Default)]
struct RecentClients([HashSet<SocketAddr>; 2]);

impl RecentClients {
    fn insert(&mut self, client: SocketAddr) {
        if self.0[0].insert(client) && self.0[0].len() >= CLIENTS_PER_GENERATION {
            self.0[1] = std::mem::take(&mut self.0[0]);
        }
    }

    fn contains(&self, client: SocketAddr) -> bool {
        self.0.iter().any(|generation| generation.contains(&client))
    }
}
