//! Both ends of an agent's tunnels, in virtual time.

use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;

use evenkeel_mux::{MuxLimits, Role};
use evenkeel_net::stream::preamble::send;
use evenkeel_net::{BufferPool, DuplexStream, Stream};
use evenkeel_tunnel_io::Framing;
use tokio::task::{LocalSet, spawn_local};

use super::*;

/// A ping and its pong.
const PING_BYTES: u64 = 24;

struct End {
    tunnel: Tunnel,
    liveness: Liveness,
    connection: Stream,
    is_hung: Cell<bool>,
}

struct TestTunnel {
    node: End,
    agent: End,
    pinger: Pinger,
    is_suspect: Cell<bool>,
}

impl End {
    fn new(role: Role, duplex: DuplexStream) -> Self {
        let limits = MuxLimits { accepted: 9, is_quiet_when_idle: true, ..MuxLimits::of_cluster() };
        Self {
            tunnel: Tunnel::new(role, limits),
            liveness: Liveness::default(),
            connection: Stream::from_virtual(Box::new(duplex)),
            is_hung: Cell::new(false),
        }
    }

    async fn run(&self) {
        let Self { tunnel, liveness, connection, is_hung } = self;
        let buffers = BufferPool::default();
        let driving = tunnel.drive(connection, Framing::none(), buffers.buffer(), &buffers, drop);
        let mut running = pin!(rt::either(driving, liveness.monitor(tunnel, connection)));
        poll_fn(|cx| if is_hung.get() { Poll::Pending } else { running.as_mut().poll(cx) }).await;
    }
}

impl TestTunnel {
    fn start(balancer: &str) -> Rc<Self> {
        let (near, far) = DuplexStream::pair();
        let tunnel = Rc::new(Self {
            node: End::new(Role::Server, near),
            agent: End::new(Role::Client, far),
            pinger: Pinger::new(balancer.to_owned()),
            is_suspect: Cell::new(false),
        });

        let running = Rc::clone(&tunnel);
        spawn_local(async move {
            let Self { node, agent, pinger, is_suspect } = &*running;
            let watching = async {
                pinger.unresponsive(&agent.tunnel, &agent.liveness).await;
                is_suspect.set(true);
            };
            tokio::join!(node.run(), agent.run(), watching);
        });
        tunnel
    }

    fn pings(&self) -> u64 {
        (self.agent.connection.sent() + self.agent.connection.received()) / PING_BYTES
    }
}

async fn pass(seconds: f64) {
    rt::sleep(Duration::from_secs_f64(seconds)).await;
}

/// Runs a test with the idle tunnels of ten services.
async fn with_idle_tunnels(balancer: &str, test: impl AsyncFnOnce(&[Rc<TestTunnel>])) {
    let testing = async {
        let tunnels = [balancer; 20].map(TestTunnel::start);
        pass(100.0).await;
        test(&tunnels).await;
    };
    LocalSet::new().run_until(testing).await;
}

#[tokio::test(start_paused = true)]
async fn ten_idle_services_send_less_than_half_a_gigabyte_per_month() {
    with_idle_tunnels("cost", async |tunnels| {
        let pings = || tunnels.iter().map(|tunnel| tunnel.pings()).sum::<u64>();
        let before = pings();
        pass(600.0).await;

        // Each takes two TLS records and three packets.
        let bytes = (pings() - before) * (PING_BYTES + 2 * 22 + 3 * 52) * 6 * 24 * 30;
        assert!((400_000_000..500_000_000).contains(&bytes), "{bytes}");
        assert!(tunnels.iter().all(|one| !one.is_suspect.get() && !one.node.liveness.is_closed()));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn all_idle_tunnels_notice_a_dead_line_within_six_seconds() {
    for delay in 0..25 {
        with_idle_tunnels(&format!("dead {delay}"), async |tunnels| {
            pass(delay.into()).await;
            tunnels.iter().for_each(|tunnel| tunnel.node.is_hung.set(true));
            pass(6.1).await;
            assert!(tunnels.iter().all(|tunnel| tunnel.is_suspect.get()), "{delay}");
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_tunnel_that_has_had_a_request_waits_for_no_turn() {
    with_idle_tunnels("used", async |tunnels| {
        assert!(send(&tunnels[7].node.tunnel.open().unwrap(), b"request").await);
        pass(0.1).await;
        tunnels[7].node.is_hung.set(true);
        pass(5.0).await;
        assert!(tunnels[7].is_suspect.get());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_request_restores_the_ping_timeout_of_the_balancer() {
    with_idle_tunnels("asked", async |tunnels| {
        for tunnel in tunnels {
            tunnel.agent.is_hung.set(true);
            tunnel.node.liveness.ask();
        }
        pass(10.1).await;
        assert!(tunnels.iter().all(|tunnel| tunnel.node.liveness.is_closed()));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn all_tunnels_are_pinged_often_once_an_idle_one_is_lost_twice() {
    with_idle_tunnels("proxy", async |tunnels| {
        for expected in [2..=5, 19..=21] {
            while tunnels[0].agent.liveness.silence() < 2 * PING_AFTER {
                pass(1.0).await;
            }
            tunnels[0].pinger.handle_loss();

            let before = tunnels[1].pings();
            pass(60.0).await;
            assert!(expected.contains(&(tunnels[1].pings() - before)), "{expected:?}");
        }
    })
    .await;
}
