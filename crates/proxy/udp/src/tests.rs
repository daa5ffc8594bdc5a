//! How many of the datagrams that wait in the kernel pass before another task runs.

use std::net::{SocketAddr, UdpSocket};
use std::rc::Rc;

use evenkeel_config::{EmptySource, load};
use evenkeel_net::datagram::{BATCH_SLOTS, DatagramListener};
use evenkeel_net::{BufferPool, DirectDialer, rt};
use evenkeel_state::{Registry, Worker};
use evenkeel_telemetry::access_log::LogBatch;
use evenkeel_test_support::memory::most_per_turn;
use evenkeel_types::{ListenerName, WorkerId};

use crate::{UdpListener, UdpProxy};

fn bind() -> UdpSocket {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_nonblocking(true).unwrap();
    socket
}

/// Runs `test` with the address of a proxy and the socket of its target.
fn with_proxy(test: impl AsyncFnOnce(SocketAddr, &[UdpSocket])) {
    let socket = bind();
    let front = socket.local_addr().unwrap();
    let target = bind();
    let text = format!(
        "[listener.front]\nprotocol = 'udp'\nbind = '{front}'\npool = 'app'\n[pool.app]\ntargets = ['{}']",
        target.local_addr().unwrap()
    );
    let config = load(&text, "test", &EmptySource).unwrap();
    let registry = Registry::with_filters(1, config, 1, None, |_| None);

    rt::run_worker(async {
        let worker = Rc::new(Worker::new(WorkerId(0), &registry, 7, LogBatch::new(None)));
        let proxy = UdpProxy::new(&worker, |_, _| None, DirectDialer, BufferPool::default());
        let socket = DatagramListener::serve(socket).unwrap();
        let listener = UdpListener::new(socket, ListenerName::new("front").unwrap());

        rt::spawn_local(proxy.serve(Rc::new(listener)).unwrap());
        test(front, &[target]).await;
    })
    .unwrap();
}

/// Receives `total` datagrams. Returns the most that have arrived in one turn, and all senders.
async fn receive(sockets: &[UdpSocket], total: usize) -> (usize, Vec<SocketAddr>) {
    let mut senders = Vec::new();
    let most = most_per_turn(total, || {
        for socket in sockets {
            while let Ok((_, sender)) = socket.recv_from(&mut [0]) {
                senders.push(sender);
            }
        }
        senders.len()
    })
    .await;
    (most, senders)
}

#[test]
fn datagrams_of_clients_yield() {
    // A receive buffer of the default size holds this many.
    const DATAGRAMS: usize = 210;

    with_proxy(async |front, target| {
        let client = bind();
        for _ in 0..DATAGRAMS {
            client.send_to(b"a", front).unwrap();
        }

        let (most, _) = receive(target, DATAGRAMS).await;
        assert!(most <= 3 * BATCH_SLOTS, "{most}");
    });
}

#[test]
fn replies_to_many_flows_yield_and_large_ones_yield_sooner() {
    const FLOWS: usize = 40;
    const REPLIES: usize = 20;

    with_proxy(async |front, target| {
        let clients: Vec<_> = (0..FLOWS).map(|_| bind()).collect();
        for client in &clients {
            client.send_to(b"a", front).unwrap();
        }
        let (_, flows) = receive(target, FLOWS).await;

        for (bytes, batches) in [(1, 4), (3000, 2)] {
            for flow in flows.repeat(REPLIES) {
                target[0].send_to(&vec![0; bytes], flow).unwrap();
            }

            let (most, _) = receive(&clients, FLOWS * REPLIES).await;
            assert!(most <= batches * BATCH_SLOTS, "{most} of {bytes} bytes");
        }
    });
}
