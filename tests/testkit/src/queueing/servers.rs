//! Computes when a server responds. Its queue is first in, first out, so that is known on arrival.

use super::scenario::{Disturbance, Scenario};

const PAUSE_INTERVAL: f64 = 5.0;
/// After this many requests, a cold server has lost half of its slowness.
const WARM_UP_REQUESTS: f64 = 20.0;
const FAILURE_TIME: f64 = 0.000_1;

/// The state of all servers of a scenario.
#[derive(Debug)]
pub struct Servers {
    scenario: Scenario,
    length: f64,
    /// For each server, when each of its workers is free.
    free_at: Vec<Vec<f64>>,
    /// The requests that each server has got.
    pub requests: Vec<u32>,
}

/// A response.
#[derive(Debug, Clone, Copy)]
pub struct Completion {
    /// When it is sent.
    pub at: f64,
    /// Its status is 200 instead of 500.
    pub is_ok: bool,
}

impl Servers {
    /// Idle servers, for a run of this length.
    pub fn new(scenario: Scenario, length: f64) -> Self {
        let free_at = vec![vec![0.0; scenario.workers]; scenario.servers];
        Self { scenario, length, free_at, requests: vec![0; scenario.servers] }
    }

    /// Gives a server a request.
    pub fn accept(&mut self, server: usize, now: f64, work: f64) -> Completion {
        self.requests[server] += 1;
        if self.disturbance(server) == Some(Disturbance::Fails) {
            return Completion { at: now + FAILURE_TIME, is_ok: false };
        }
        let start = self.start(server, now);
        let mut at = start + work * self.slowdown(server, start);
        if let Some(Disturbance::Pauses(pause)) = self.disturbance(server) {
            at += pause * ((self.pause_phase(server, start) + at - start) / PAUSE_INTERVAL).floor();
        }
        self.free_at[server][0] = at;
        self.free_at[server].sort_by(f64::total_cmp);
        Completion { at, is_ok: true }
    }

    /// When a mean request would succeed, if nothing changed.
    pub(super) fn expected_end(&self, server: usize, now: f64) -> f64 {
        match self.disturbance(server) {
            Some(Disturbance::Fails) => f64::INFINITY,
            _ => self.start(server, now) + self.scenario.work * self.slowdown(server, now),
        }
    }

    fn start(&self, server: usize, now: f64) -> f64 {
        let free = self.free_at[server][0].max(now);
        match self.disturbance(server) {
            Some(Disturbance::Pauses(pause)) => {
                free + (pause - self.pause_phase(server, free)).max(0.0)
            }
            _ => free,
        }
    }

    /// The time since the server's last pause began. The servers take turns.
    fn pause_phase(&self, server: usize, at: f64) -> f64 {
        (at + PAUSE_INTERVAL * server as f64 / self.scenario.servers as f64) % PAUSE_INTERVAL
    }

    fn slowdown(&self, server: usize, at: f64) -> f64 {
        match self.disturbance(server) {
            Some(Disturbance::Slow(factor)) => factor,
            Some(Disturbance::TurnsSlow(factor))
                if (1.0..2.0).contains(&(3.0 * at / self.length)) =>
            {
                factor
            }
            Some(Disturbance::JoinsCold(factor)) => {
                1.0 + (factor - 1.0) * (-f64::from(self.requests[server]) / WARM_UP_REQUESTS).exp2()
            }
            _ => 1.0,
        }
    }

    fn disturbance(&self, server: usize) -> Option<Disturbance> {
        (server < self.scenario.disturbed).then_some(self.scenario.disturbance)
    }
}
