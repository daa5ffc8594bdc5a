//! How many bytes a tunnel moves before another task runs, if its peer is always ready.

use evenkeel_test_support::memory::{ReadyPeer, most_per_turn, run_virtual};

use super::*;

const STREAMS: u32 = 250;
const STREAM_BYTES: usize = 16 << 10;
const TOTAL_BYTES: usize = STREAMS as usize * STREAM_BYTES;

fn spawn_tunnel(peer: &ReadyPeer) -> Tunnel {
    let limits =
        MuxLimits { accepted: STREAMS, queued_bytes: 2 * TOTAL_BYTES, ..MuxLimits::default() };
    let tunnel = Tunnel::new(Role::Server, limits);
    let driven = tunnel.clone();
    let connection = peer.stream();

    rt::spawn_local(async move {
        let buffers = BufferPool::default();
        let mut accepted = Vec::new();
        let accept = |stream| accepted.push(stream);
        driven.drive(&connection, Framing::none(), buffers.buffer(), &buffers, accept).await
    });
    tunnel
}

#[test]
fn a_tunnel_yields_while_it_receives() {
    let mut frames = Vec::new();
    for stream in 0..STREAMS {
        // A data frame with the flag SYN.
        frames.extend([0, 0, 0, 1]);
        frames.extend((2 * stream + 1).to_be_bytes());
        frames.extend((STREAM_BYTES as u32).to_be_bytes());
        frames.extend(vec![0; STREAM_BYTES]);
    }

    run_virtual(async {
        let peer = ReadyPeer::new(frames, &[], 0);
        let tunnel = spawn_tunnel(&peer);

        let most = most_per_turn(TOTAL_BYTES, || peer.sent()).await;
        assert!(most <= 512 << 10, "{most}");
        assert_eq!(tunnel.streams(), STREAMS as usize);
    });
}

#[test]
fn a_tunnel_yields_while_it_sends() {
    run_virtual(async {
        let peer = ReadyPeer::default();
        let tunnel = spawn_tunnel(&peer);

        let streams: Vec<_> = (0..STREAMS).map(|_| tunnel.open().unwrap()).collect();
        for stream in &streams {
            let mut unsent = vec![0; STREAM_BYTES];
            poll_fn(|cx| stream.poll_send(cx, &mut unsent)).await.unwrap();
        }
        assert_eq!(peer.received(), 0);

        let most = most_per_turn(TOTAL_BYTES, || peer.received()).await;
        assert!(most <= 512 << 10, "{most}");
    });
}
