//! What the servers are like, and which requests arrive. Times are in seconds.

use evenkeel_types::SplitMix64;

/// A pool of servers under load.
#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    /// Its name in tables.
    pub name: &'static str,
    /// The number of servers.
    pub servers: usize,
    /// How many requests a server works on at once. Others wait in its queue.
    pub workers: usize,
    /// The mean work of a request.
    pub work: f64,
    /// The standard deviation of the work's logarithm.
    pub spread: f64,
    /// The used share of the capacity.
    pub load: f64,
    /// The number of balancers, each of which knows only its own requests.
    pub balancers: usize,
    /// What is wrong with the first `disturbed` servers.
    pub disturbance: Disturbance,
    /// How many servers that concerns.
    pub disturbed: usize,
}

/// What is wrong with a server.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Disturbance {
    /// Work takes this many times as long.
    Slow(f64),
    /// The same, but only in the middle third of the run.
    TurnsSlow(f64),
    /// It joins after a third of the run, this many times slower, and warms up by serving.
    JoinsCold(f64),
    /// It stops for this long, every five seconds.
    Pauses(f64),
    /// It responds with status 500 at once.
    Fails,
}

/// A request.
#[derive(Debug, Clone, Copy)]
pub struct Arrival {
    /// When the client sends it.
    pub at: f64,
    /// Its time on an undisturbed server.
    pub work: f64,
    /// The index of its balancer.
    pub balancer: usize,
}

const EVEN: Scenario = Scenario {
    name: "even",
    servers: 10,
    workers: 4,
    work: 0.020,
    spread: 0.5,
    load: 0.7,
    balancers: 1,
    disturbance: Disturbance::Slow(5.0),
    disturbed: 0,
};

/// The scenarios of the benchmark.
pub const SCENARIOS: [Scenario; 9] = [
    Scenario { load: 0.9, ..EVEN },
    Scenario { name: "two-slow", disturbed: 2, ..EVEN },
    Scenario {
        name: "pauses",
        load: 0.6,
        disturbance: Disturbance::Pauses(0.3),
        disturbed: 10,
        ..EVEN
    },
    Scenario {
        name: "one-fails",
        load: 0.5,
        disturbance: Disturbance::Fails,
        disturbed: 1,
        ..EVEN
    },
    Scenario { name: "turns-slow", disturbance: Disturbance::TurnsSlow(5.0), disturbed: 1, ..EVEN },
    Scenario {
        name: "cold-joins",
        disturbance: Disturbance::JoinsCold(10.0),
        disturbed: 1,
        ..EVEN
    },
    Scenario { name: "heavy-tail", spread: 1.5, ..EVEN },
    Scenario { name: "100-servers", servers: 100, work: 0.080, disturbed: 10, ..EVEN },
    Scenario { name: "3-balancers", balancers: 3, disturbed: 2, ..EVEN },
];

impl Scenario {
    /// Poisson arrivals with log-normal work, for this long.
    pub fn arrivals(&self, length: f64, seed: u64) -> Vec<Arrival> {
        let lost = match self.disturbance {
            Disturbance::Slow(factor) => self.disturbed as f64 * (1.0 - 1.0 / factor),
            _ => 0.0,
        };
        let rate = self.load * (self.servers as f64 - lost) * self.workers as f64 / self.work;
        let mut random = SplitMix64::new(seed);
        let mut uniform = || ((random.next_u64() >> 12) as f64 + 0.5) / (1_u64 << 52) as f64;
        let mut at = 0.0;
        let next = || {
            at -= uniform().ln() / rate;
            let normal = (-2.0 * uniform().ln()).sqrt() * (std::f64::consts::TAU * uniform()).cos();
            let work = self.work * (self.spread * (normal - self.spread / 2.0)).exp();
            Arrival { at, work, balancer: (uniform() * self.balancers as f64) as usize }
        };
        std::iter::repeat_with(next).take_while(|arrival| arrival.at < length).collect()
    }

    /// The servers that are in the pool at this time of a run.
    pub fn members(&self, at: f64, length: f64) -> std::ops::Range<usize> {
        let is_absent = matches!(self.disturbance, Disturbance::JoinsCold(_)) && at < length / 3.0;
        if is_absent { self.disturbed..self.servers } else { 0..self.servers }
    }
}
