//! Connections of the TCP proxy in memory and in virtual time: the test plays clients and targets,
//! and minutes pass instantly.

mod bandwidth;
mod replies;

use evenkeel_test_support::memory;
use std::time::Duration;

use evenkeel_net::{BufferPool, DrainSignal, Stream};
use evenkeel_state::AdmittedConnection;
use tokio::join;
use tokio::time::sleep;

use evenkeel_test_support::memory::ConnectBehaviour::{
    self, After, AtOnce, ConnectionRefused, Never,
};
use evenkeel_test_support::memory::{ConnectionTask, MemoryStream, Simulation, settle};

const ONE: &str = "targets = ['10.0.0.1:1']";
/// Tried in this order.
const THREE: &str =
    "algorithm = 'first'\ntargets = ['10.0.0.1:1', '10.0.0.1:2', '10.0.0.1:3']\npassive = false";
/// One connection at a time.
const ONE_CONNECTION: &str = "targets = [{ address = '10.0.0.1:1', max_connections = 1 }]";

struct Tcp(crate::TcpProxy);

impl memory::ProxyUnderTest for Tcp {
    fn serve(
        &self,
        open: AdmittedConnection,
        client: Stream,
        drain: DrainSignal,
    ) -> ConnectionTask {
        Box::pin(self.0.serve(open, client, drain))
    }
}

/// Runs a test with a listener that relays to this pool, and checks at the end that everything was
/// given back.
fn run_scenario(pool: &str, scenario: impl AsyncFnOnce(&Simulation)) {
    let front = "[listener.front]\nbind = '127.0.0.1:0'\nprotocol = 'tcp'\npool = 'app'";
    memory::run_virtual(async {
        let world = Simulation::new(&format!("{front}\n[pool.app]\n{pool}\n"), |network| {
            Box::new(Tcp(crate::TcpProxy::new(BufferPool::default(), network, ())))
        });
        scenario(&world).await;
        world.assert_idle().await;
    });
}

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

async fn accept(world: &Simulation) -> MemoryStream {
    world.network.accept().await.1
}

/// Everything up to the end; an error if that is a reset.
async fn read_to_end(end: &MemoryStream) -> std::io::Result<Vec<u8>> {
    let mut all = Vec::new();
    loop {
        match end.read().await? {
            bytes if bytes.is_empty() => return Ok(all),
            bytes => all.extend(bytes),
        }
    }
}

#[test]
fn every_byte_passes_both_ways_and_so_does_each_sides_end() {
    for size in [0, 1, 16 * 1024, 300 * 1024] {
        let mut random = evenkeel_types::SplitMix64::new(size as u64 + 1);
        let bodies =
            [(); 2].map(|()| (0..size).map(|_| random.next_u64() as u8).collect::<Vec<_>>());
        for client_ends_first in [true, false] {
            run_scenario(ONE, async |world| {
                let client = world.connect();
                let target = accept(world).await;
                let (first, second) =
                    if client_ends_first { (&client, &target) } else { (&target, &client) };
                let saying = async {
                    first.write(&bodies[0]).await.unwrap();
                    first.half_close();
                };
                let (received, ()) = join!(read_to_end(second), saying);
                assert!(received.unwrap() == bodies[0], "{size} bytes");
                // The other direction still works, however late it is used.
                sleep(secs(100)).await;
                let responding = async {
                    second.write(&bodies[1]).await.unwrap();
                    second.half_close();
                };
                let (received, ()) = join!(read_to_end(first), responding);
                assert!(received.unwrap() == bodies[1], "{size} bytes back");
                assert_eq!(world.now(), secs(100));
            });
        }
    }
}

#[test]
fn a_reset_is_passed_on_as_a_reset() {
    run_scenario(ONE, async |world| {
        for client_resets in [true, false] {
            let client = world.connect();
            let target = accept(world).await;
            client.write(b"ping").await.unwrap();
            target.write(b"pong").await.unwrap();
            settle().await;
            assert_eq!((target.take(), client.take()), (b"ping".to_vec(), b"pong".to_vec()));
            let (one, other) = if client_resets { (client, target) } else { (target, client) };
            one.reset();
            assert!(read_to_end(&other).await.is_err(), "client resets: {client_resets}");
        }
        assert_eq!(world.now(), secs(0));
    });
}

#[test]
fn a_write_to_a_closed_target_fails_at_once() {
    run_scenario(ONE, async |world| {
        let client = world.connect();
        drop(accept(world).await);
        assert_eq!(read_to_end(&client).await.unwrap(), b"");
        // Until one side writes, a close is indistinguishable from a half-close.
        client.write(b"x").await.unwrap();
        settle().await;
        assert!(client.write(b"x").await.is_err());
        assert_eq!(world.now(), secs(0));
    });
}

#[test]
fn the_next_target_is_dialled_while_the_client_waits() {
    for (responses, dialled, is_served, seconds) in [
        (&[AtOnce][..], &[1][..], true, 0),
        (&[After(secs(1))], &[1], true, 1),
        (&[ConnectionRefused], &[1, 2], true, 0),
        (&[Never], &[1, 2], true, 2),
        (&[Never, ConnectionRefused], &[1, 2, 3], true, 2),
        (&[ConnectionRefused, ConnectionRefused, ConnectionRefused], &[1, 2, 3], false, 0),
        (&[Never, Never, Never], &[1, 2, 3], false, 6),
    ] {
        let responses: &[ConnectBehaviour] = responses;
        run_scenario(THREE, async |world| {
            for (port, responses) in (1..).zip(responses) {
                world.network.set_connect_behaviour(port, *responses);
            }
            let client = world.connect();
            client.write(b"hello").await.unwrap();
            if is_served {
                let target = accept(world).await;
                assert_eq!(target.read().await.unwrap(), b"hello", "{responses:?}");
            } else {
                assert!(
                    read_to_end(&client).await.is_err(),
                    "{responses:?}: no end is told as a reset"
                );
            }
            assert_eq!(
                (&*world.network.dialled(), world.now()),
                (dialled, secs(seconds)),
                "{responses:?}"
            );
        });
    }
}

#[test]
fn a_dial_is_given_up_after_the_connect_timeout_of_its_pool() {
    run_scenario(&format!("{THREE}\nconnect_timeout = '1s'"), async |world| {
        world.network.set_connect_behaviour(1, Never);
        let client = world.connect();
        client.write(b"hello").await.unwrap();
        let target = accept(world).await;
        assert_eq!(target.read().await.unwrap(), b"hello");
        assert_eq!((world.network.dialled(), world.now()), (vec![1, 2], secs(1)));
    });
}

#[test]
fn the_idle_timeout_closes_a_connection_and_a_byte_either_way_resets_it() {
    run_scenario(ONE, async |world| {
        let client = world.connect();
        let _target = accept(world).await;
        assert!(read_to_end(&client).await.is_err());
        assert_eq!(world.now(), secs(600));
    });
    run_scenario(ONE, async |world| {
        let client = world.connect();
        let target = accept(world).await;
        sleep(secs(500)).await;
        client.write(b"a").await.unwrap();
        sleep(secs(500)).await;
        target.write(b"b").await.unwrap();
        settle().await;
        assert_eq!((target.take(), client.take()), (b"a".to_vec(), b"b".to_vec()));
        assert!(read_to_end(&client).await.is_err());
        // A connection that has carried data gets another day, and up to an eighth of the ten minutes.
        let closed_at = world.now().saturating_sub(Duration::from_hours(24));
        assert!((secs(1_600)..=secs(1_675)).contains(&closed_at), "{closed_at:?}");
    });
}

#[test]
fn a_queued_client_waits_until_the_queue_timeout() {
    run_scenario(ONE_CONNECTION, async |world| {
        let _first = world.connect();
        let _target = accept(world).await;
        let second = world.connect();
        assert!(read_to_end(&second).await.is_err());
        assert_eq!(world.now(), secs(1));
    });
}

#[test]
fn a_client_that_resets_while_queued_frees_its_slot() {
    run_scenario(&format!("{ONE_CONNECTION}\nlimits = {{ pending = 1 }}"), async |world| {
        world.network.set_connect_behaviour(1, Never);
        let dialling = world.connect();
        settle().await;
        let waiting = world.connect();
        settle().await;
        assert_eq!((world.waiting(), world.network.dialled().len()), (1, 1));
        waiting.reset();
        settle().await;
        assert_eq!(world.waiting(), 0, "its place in the queue is free at once");
        let next = world.connect();
        settle().await;
        world.network.set_connect_behaviour(1, AtOnce);
        dialling.reset();
        let target = accept(world).await;
        next.write(b"hello").await.unwrap();
        assert_eq!((target.read().await.unwrap(), world.now()), (b"hello".to_vec(), secs(0)));
    });
}

#[test]
fn with_abort_on_close_a_half_close_counts_as_a_disconnect() {
    let front = "[listener.front]\nbind = '127.0.0.1:0'\nprotocol = 'tcp'\npool = 'app'";
    run_scenario(ONE, async |world| {
        world.reload(&format!("{front}\nabort_on_close = true\n[pool.app]\n{ONE}\n"));
        let client = world.connect();
        let _target = accept(world).await;
        settle().await;
        client.half_close();
        world.wait_all_closed().await;
        assert_eq!(world.now(), secs(0), "without the key, it would last until the idle timeout");
    });
}

#[test]
fn a_hello_that_never_ends_is_given_ten_seconds() {
    let routed =
        format!("{ONE}\n[[listener.front.route]]\nwhen = {{ host = 'a.test' }}\npool = 'app'");
    run_scenario(&routed, async |world| {
        let client = world.connect();
        client.write(b"\x16\x03\x01\x02\x00").await.unwrap();
        sleep(secs(9)).await;
        client.write(b"\x01").await.unwrap();
        assert_eq!(read_to_end(&client).await.unwrap_or_default(), b"");
        assert_eq!(world.now(), secs(10));
    });
}

#[test]
fn a_full_queue_rejects_at_once() {
    run_scenario(&format!("{ONE_CONNECTION}\nlimits = {{ pending = 1 }}"), async |world| {
        let _first = world.connect();
        let _target = accept(world).await;
        let _waiting = world.connect();
        settle().await;
        assert!(read_to_end(&world.connect()).await.is_err());
        assert_eq!((world.waiting(), world.now()), (1, secs(0)));
    });
}

#[test]
fn a_postgres_client_is_routed_by_the_name_in_its_handshake() {
    const GSS_REQUEST: &[u8] = b"\0\0\0\x08\x04\xd2\x16\x30";
    let config = format!(
        "{ONE}\n[pool.b]\ntargets = ['10.0.0.1:2']\n\
         [[listener.front.route]]\nwhen.host = 'b.test'\npool = 'b'"
    );
    let request = crate::postgres::TLS_REQUEST;
    let extension = b"\0\x0f\0\0\0\x0b\0\x09\0\0\x06b.test";
    let fixed = [&b"\x03\x03"[..], &[0; 32], b"\0\0\x02\x13\x01\x01\0"].concat();
    let hello = [&b"\x16\x03\x01\0\x3e\x01\0\0\x3a"[..], &fixed, extension].concat();

    for reply in [b"S", b"N"] {
        run_scenario(&config, async |world| {
            let client = world.connect();
            for (sent, expected) in [(GSS_REQUEST, b"N"), (&request, b"S")] {
                client.write(sent).await.unwrap();
                assert_eq!(client.read().await.unwrap(), expected);
            }
            client.write(&hello).await.unwrap();

            let target = accept(world).await;
            assert_eq!(world.network.dialled(), [2]);
            assert_eq!(target.read().await.unwrap(), request);
            target.write(reply).await.unwrap();
            if reply == b"S" {
                assert_eq!(target.read().await.unwrap(), hello);
                target.write(b"server hello").await.unwrap();
                assert_eq!(client.read().await.unwrap(), b"server hello");
            } else {
                assert!(read_to_end(&client).await.is_err());
            }
        });
    }
}
