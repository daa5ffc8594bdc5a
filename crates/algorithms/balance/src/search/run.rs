//! Runs a scenario in virtual time, without retries or ejection.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use evenkeel_types::SplitMix64;

use super::scenario::{Failures, Random, Scenario};
use crate::Algorithm;
use crate::scenario_tests::seeded;

pub(super) const REQUESTS: usize = 10_000;

/// A response's head, or with a status, its end.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Event {
    at: Duration,
    status: Option<u16>,
    begun: Duration,
    balancer: usize,
    server: usize,
}

/// The sorted latencies of the successful requests. All algorithms get the same requests for a seed.
pub(super) fn run(scenario: &Scenario, algorithm: Algorithm, seed: u64) -> Vec<f64> {
    let mut random = Random(SplitMix64::new(!seed));
    let weights = vec![1; scenario.servers];
    let mut balancers: Vec<_> =
        (0..scenario.balancers).map(|_| seeded(algorithm, &weights, random.0.next_u64())).collect();
    let mut free_at = vec![vec![0.0_f64; scenario.workers]; scenario.servers];
    let mut events: BinaryHeap<Reverse<Event>> = BinaryHeap::new();
    let mut latencies = Vec::new();
    let rate = scenario.rate();
    let mut now = 0.0;

    for number in 0..REQUESTS {
        now -= random.uniform().ln() / rate;
        let begun = Duration::from_secs_f64(now);
        while events.peek().is_some_and(|event| event.0.at <= begun) {
            let Reverse(event) = events.pop().unwrap();
            let balancer = &mut balancers[event.balancer];
            balancer.now = event.at;
            match event.status {
                Some(status) => {
                    balancer.end(event.server, status, (event.at - event.begun).as_micros() as u64);
                }
                None => balancer.histories[event.server].handle_head(),
            }
        }

        let balancer = random.0.below(scenario.balancers as u64) as usize;
        balancers[balancer].now = begun;
        let server = balancers[balancer].begin();

        let progress = number as f64 / REQUESTS as f64;
        let work = scenario.draw_work(&mut random) * scenario.slowdown(server, progress);
        let luck = random.uniform();
        let fails = match scenario.failures {
            Failures::None => false,
            Failures::Fast(share) | Failures::Late(share) => {
                server + 1 == scenario.servers && luck < share
            }
            Failures::Everywhere(share) => luck < share,
        };

        // Queues are first in, first out, so the end is known on arrival.
        let mut period = now..now;
        if !(fails && matches!(scenario.failures, Failures::Fast(_))) {
            let worker =
                free_at[server].iter_mut().min_by(|one, other| one.total_cmp(other)).unwrap();
            let start = worker.max(now);
            period = start..start + work;
            *worker = period.end;
        }

        let round_trip = scenario.round_trip(server);
        let mut send = |at: f64, status| {
            let at = Duration::from_secs_f64(at + round_trip);
            events.push(Reverse(Event { at, status, begun, balancer, server }));
        };
        if scenario.is_streaming {
            send(period.start, None);
        }
        send(period.end, Some(if fails { 500 } else { 200 }));
        if !fails {
            latencies.push(period.end + round_trip - now);
        }
    }

    latencies.sort_by(f64::total_cmp);
    latencies
}
