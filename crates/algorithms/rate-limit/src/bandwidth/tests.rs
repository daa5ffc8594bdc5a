//! Transfers in virtual time, whose timers are up to two milliseconds late.

use std::collections::BTreeSet;

use evenkeel_types::SplitMix64;

use super::*;

const RATE: u64 = 2_500_000;
const SECOND: Duration = Duration::from_secs(1);
const ENDLESS: u64 = u64::MAX;

/// A connection that fetches one response after another.
#[derive(Clone, Copy)]
struct Connection {
    client: u32,
    response_bytes: u64,
    /// The most bytes per second that the client can take.
    speed: u64,
    pause: Duration,
}

#[derive(Clone, Copy, Default)]
struct Progress {
    ticket: Option<Ticket>,
    of_response: u64,
    bytes: u64,
    waited: Duration,
}

struct Simulation {
    limit: BandwidthLimit,
    connections: Vec<(Connection, Progress)>,
    timers: BTreeSet<(Duration, usize)>,
    start: Instant,
    now: Duration,
    random: SplitMix64,
}

fn download(client: u32) -> Connection {
    Connection { client, response_bytes: ENDLESS, speed: ENDLESS, pause: Duration::ZERO }
}

fn rates(total: u64, per_client: u64) -> ByteRates {
    let (total, per_client) = (NonZeroU64::new(total), NonZeroU64::new(per_client));
    ByteRates { total, per_client, client_burst: 0 }
}

impl Simulation {
    // Only the differences to this reading matter.
    #[allow(clippy::disallowed_methods)]
    fn new(rates: ByteRates, connections: impl IntoIterator<Item = Connection>) -> Self {
        let limit = BandwidthLimit::default();
        limit.set_rates(Direction::Download, rates);
        let connections: Vec<_> =
            connections.into_iter().map(|one| (one, Progress::default())).collect();
        let timers = (0..connections.len()).map(|index| (Duration::ZERO, index)).collect();
        let random = SplitMix64::new(connections.len() as u64);
        Self { limit, connections, timers, start: Instant::now(), now: Duration::ZERO, random }
    }

    /// Runs for a while, and returns the bytes per second of each client in that time.
    fn run(&mut self, seconds: u32) -> Vec<u64> {
        let end = self.now + SECOND * seconds;
        self.connections.iter_mut().for_each(|(_, progress)| progress.bytes = 0);
        while let Some(&(at, index)) = self.timers.first().filter(|(at, _)| *at < end) {
            self.timers.pop_first();
            self.now = at;
            let wait = self.step(index);
            self.timers.insert((at + wait, index));
        }
        self.now = end;

        let clients = self.connections.iter().map(|(one, _)| one.client as usize + 1).max();
        let mut bytes = vec![0; clients.unwrap()];
        for (one, progress) in &self.connections {
            bytes[one.client as usize] += progress.bytes;
        }
        bytes.iter().map(|bytes| bytes / u64::from(seconds)).collect()
    }

    fn step(&mut self, index: usize) -> Duration {
        let (one, progress) = &mut self.connections[index];
        let piece = self.limit.piece_bytes(Direction::Download) as u64;
        let bytes = piece.min(one.response_bytes - progress.of_response);
        let is_urgent = progress.of_response < URGENT_BYTES;
        let client = std::net::Ipv4Addr::from_bits(one.client).into();
        let ticket = progress.ticket.get_or_insert(Ticket::new(client, bytes as usize, is_urgent));

        if let Err(wait) = self.limit.poll(Direction::Download, ticket, self.start + self.now) {
            progress.waited += wait;
            return wait + Duration::from_micros(self.random.below(2000));
        }

        let bytes = progress.ticket.take().unwrap().bytes() as u64;
        progress.bytes += bytes;
        progress.of_response += bytes;
        if progress.of_response == one.response_bytes {
            progress.of_response = 0;
            return one.pause;
        }
        Duration::from_nanos(bytes * 1_000_000_000 / one.speed)
    }
}

#[track_caller]
fn assert_near(measured: &[u64], expected: &[u64]) {
    let is_near = |(got, wanted): (&u64, &u64)| got.abs_diff(*wanted) <= wanted * 3 / 100;
    assert!(measured.iter().zip(expected).all(is_near), "{measured:?} instead of {expected:?}");
}

#[test]
fn a_lone_client_gets_the_total_at_any_rate() {
    for rate in [1_000, 125_000, RATE, 50 * RATE] {
        for connections in [1, 16] {
            let mut simulation = Simulation::new(rates(rate, 0), vec![download(0); connections]);
            simulation.run(if rate < RATE { 300 } else { 1 });
            assert_near(&simulation.run(10), &[rate]);
        }
    }
}

#[test]
fn sixteen_connections_get_what_one_gets() {
    let connections = [vec![download(0); 16], vec![download(1), download(2)]].concat();
    assert_near(&Simulation::new(rates(RATE, 0), connections).run(10), &[RATE / 3; 3]);
}

#[test]
fn the_shares_are_even_again_after_a_stall() {
    let connections = [vec![download(0); 16], vec![download(1)]].concat();
    let mut simulation = Simulation::new(rates(RATE, 0), connections);
    simulation.run(2);
    simulation.now += SECOND / 2;
    simulation.timers = (0..17).map(|index| (simulation.now, index)).collect();

    simulation.run(2);
    assert_near(&simulation.run(10), &[RATE / 2; 2]);
}

#[test]
fn what_a_slow_client_leaves_goes_to_the_others() {
    let slow = Connection { speed: RATE / 20, ..download(0) };
    let got = Simulation::new(rates(RATE, 0), [slow, download(1), download(2)]).run(10);
    assert!(got[0] > RATE / 25, "{got:?}");
    assert_near(&got[1..], &[(RATE - got[0]) / 2; 2]);
}

#[test]
fn a_limit_for_each_client_applies_beside_the_total() {
    let clients = |count| (0..count).flat_map(|client| [download(client); 4]);
    for (total, count, expected) in [(0, 2, RATE / 4), (RATE, 2, RATE / 4), (RATE, 8, RATE / 8)] {
        let mut simulation = Simulation::new(rates(total, RATE / 4), clients(count));
        simulation.run(2);
        assert_near(&simulation.run(10), &vec![expected; count as usize]);
    }
}

#[test]
fn a_client_may_use_its_burst_at_once_and_then_goes_on_at_its_rate() {
    let rates = ByteRates { client_burst: 10 * RATE, ..rates(0, RATE) };
    let mut simulation = Simulation::new(rates, [download(0)]);
    assert_near(&simulation.run(1), &[11 * RATE]);
    assert_near(&simulation.run(5), &[RATE]);
}

#[test]
fn small_responses_do_not_wait_even_beside_downloads_of_their_own_client() {
    let api = Connection { response_bytes: 30_000, pause: SECOND / 5, ..download(0) };
    let mut simulation = Simulation::new(rates(RATE, 0), (0..5).map(download).chain([api]));
    simulation.run(2);
    let waited = simulation.connections[5].1.waited;

    assert_near(&simulation.run(10), &[RATE / 5; 5]);
    assert_eq!(simulation.connections[5].1.waited, waited);
}

#[test]
fn many_small_ranges_get_no_more_than_their_share() {
    let ranges = Connection { response_bytes: 60_000, ..download(0) };
    let connections = [vec![ranges; 16], vec![download(1)]].concat();
    let mut simulation = Simulation::new(rates(RATE, 0), connections);
    simulation.run(1);
    assert_near(&simulation.run(10), &[RATE / 2; 2]);
}

#[test]
fn the_small_responses_of_many_clients_stay_within_the_total() {
    let small = |client| Connection { response_bytes: 5_000, ..download(client) };
    let mut simulation = Simulation::new(rates(RATE, 0), (0..1000).map(small));
    simulation.run(1);
    assert_near(&[simulation.run(10).iter().sum()], &[RATE]);
}

#[test]
fn a_new_rate_applies_to_waiting_transfers() {
    let mut simulation = Simulation::new(rates(RATE / 100, 0), [download(0), download(1)]);
    for rate in [RATE, RATE / 10] {
        simulation.run(5);
        simulation.limit.set_rates(Direction::Download, rates(rate, 0));
        simulation.run(1);
        assert_near(&simulation.run(10), &[rate / 2; 2]);
    }
}

#[test]
fn clients_that_have_left_are_forgotten() {
    let mut simulation = Simulation::new(rates(RATE, RATE / 2), []);
    for client in 0..10_000 {
        simulation.now += SECOND / 100;
        let mut ticket = Ticket::new(std::net::Ipv4Addr::from_bits(client).into(), 1000, true);
        let now = simulation.start + simulation.now;
        assert_eq!(simulation.limit.poll(Direction::Download, &mut ticket, now), Ok(()));
    }
    assert!(simulation.limit.queue(Direction::Download).lock().known_clients() <= 64);
}
