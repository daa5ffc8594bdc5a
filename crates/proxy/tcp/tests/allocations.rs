//! In the steady state, a relayed message costs no allocation and no task.

// Clippy recognises tests only by their attribute, and not this file's other functions.
#![allow(clippy::unwrap_used, clippy::panic, clippy::print_stdout)]

use evenkeel_test_support::steady_state;
use std::future::Future;
use std::io::{Read, Write};

use evenkeel_net::{BufferPool, DirectDialer, DrainSignal, Stream};
use evenkeel_state::AdmittedConnection;

use evenkeel_telemetry::access_log::LogBatch;
use evenkeel_test_support::steady_state::{RunCost, WorkerPeers};

const WARM_UP: usize = 1_000;
const MEASURED: usize = 10_000;
/// By how many allocations two runs may differ by chance, however many messages they relay.
const ALLOCATION_TOLERANCE: u64 = 10;

struct TcpFixture(evenkeel_tcp::TcpProxy);

impl steady_state::ProxyUnderTest for TcpFixture {
    const PROTOCOL: &'static str = "tcp";

    fn new(buffers: BufferPool) -> Self {
        Self(evenkeel_tcp::TcpProxy::new(buffers, DirectDialer, ()))
    }

    fn serve(
        &self,
        open: AdmittedConnection,
        client: Stream,
        drain: DrainSignal,
    ) -> impl Future<Output = ()> + 'static {
        self.0.serve(open, client, drain)
    }
}

/// Relays this many messages each way.
fn relay(messages: usize, message: &[u8]) -> RunCost {
    steady_state::run::<TcpFixture>(LogBatch::new(None), |outside: &mut WorkerPeers| {
        let mut target = outside.accept();
        let mut came = vec![0; message.len()];
        for _ in 0..messages {
            outside.client.write_all(message).unwrap();
            target.read_exact(&mut came).unwrap();
            assert!(came == message);
            outside.sample_tasks();
            target.write_all(message).unwrap();
            outside.client.read_exact(&mut came).unwrap();
            assert!(came == message);
        }
    })
}

#[track_caller]
fn assert_free(message: &[u8]) {
    let short = relay(WARM_UP, message);
    let long = relay(WARM_UP + MEASURED, message);
    let extra = long.extra_allocations_over(&short);
    println!(
        "{extra} allocations, {} ticks, {MEASURED} messages of {} bytes",
        long.ticks,
        message.len()
    );
    assert!(
        extra <= ALLOCATION_TOLERANCE,
        "{extra} allocations for {MEASURED} messages of {} bytes",
        message.len()
    );
    long.assert_no_further_task();
}

#[test]
fn a_small_message_allocates_nothing() {
    assert_free(b"PING\r\n");
}

#[test]
fn a_message_larger_than_a_buffer_allocates_nothing() {
    assert_free(&[b'x'; 40_000]);
}
