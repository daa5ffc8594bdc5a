//! Runs a scenario in virtual time.

use std::collections::BTreeMap;
use std::ops::Range;

use super::scenario::Scenario;
use super::servers::{Completion, Servers};

/// One balancer.
pub trait Policy {
    /// Chooses among `members`. Only [`Ideal`] may look at `servers`.
    fn pick(&mut self, now: f64, members: Range<usize>, servers: &Servers) -> usize;

    /// A server has responded after this time.
    fn handle_response(&mut self, _server: usize, _latency: f64, _completion: Completion) {}
}

/// Knows every queue and every server's speed, but neither the future nor a request's own work.
#[derive(Debug, Default)]
pub struct Ideal {
    turn: usize,
}

/// What the clients of a run have seen.
#[derive(Debug, Default)]
pub struct Outcome {
    /// Of the successful requests, in seconds.
    pub latencies: Vec<f64>,
    /// The number of other requests.
    pub failures: usize,
    /// The requests that each server has got.
    pub requests: Vec<u32>,
}

impl Policy for Ideal {
    fn pick(&mut self, now: f64, members: Range<usize>, servers: &Servers) -> usize {
        self.turn = (self.turn + 1) % members.len();
        let all = members.clone().cycle().skip(self.turn).take(members.len());
        let ends = all.map(|server| (server, servers.expected_end(server, now)));
        ends.min_by(|one, other| one.1.total_cmp(&other.1)).unwrap().0
    }
}

impl Outcome {
    /// The latency below which this share of the successful requests is.
    pub fn percentile_ms(&self, share: f64) -> f64 {
        let index = ((self.latencies.len() - 1) as f64 * share) as usize;
        *self.latencies.clone().select_nth_unstable_by(index, f64::total_cmp).1 * 1e3
    }

    /// The failed share of all requests.
    pub fn failed_percent(&self) -> f64 {
        self.failures as f64 * 100.0 / self.total()
    }

    /// How many more requests the servers have got than the clients have sent.
    pub fn extra_work_percent(&self) -> f64 {
        (f64::from(self.requests.iter().sum::<u32>()) * 100.0 / self.total() - 100.0).max(0.0)
    }

    fn total(&self) -> f64 {
        (self.latencies.len() + self.failures) as f64
    }
}

/// Runs `length` seconds. `policy` creates each balancer from its index.
pub fn simulate<P: Policy>(
    scenario: Scenario,
    length: f64,
    seed: u64,
    policy: impl FnMut(usize) -> P,
) -> Outcome {
    let mut balancers: Vec<P> = (0..scenario.balancers).map(policy).collect();
    let mut servers = Servers::new(scenario, length);
    let mut outcome = Outcome::default();
    // Positive floats are ordered like their bits.
    let mut running: BTreeMap<(u64, usize), (usize, Completion)> = BTreeMap::new();
    let arrivals = scenario.arrivals(length, seed);
    for (number, arrival) in arrivals.iter().enumerate() {
        while let Some(first) = running.first_entry().filter(|first| first.get().1.at <= arrival.at)
        {
            let ((_, number), (server, completion)) = first.remove_entry();
            let request = arrivals[number];
            balancers[request.balancer].handle_response(
                server,
                completion.at - request.at,
                completion,
            );
        }
        let members = scenario.members(arrival.at, length);
        let server = balancers[arrival.balancer].pick(arrival.at, members, &servers);
        let completion = servers.accept(server, arrival.at, arrival.work);
        running.insert((completion.at.to_bits(), number), (server, completion));
        match completion.is_ok {
            true => outcome.latencies.push(completion.at - arrival.at),
            false => outcome.failures += 1,
        }
    }
    Outcome { requests: servers.requests, ..outcome }
}
