//! Draws a pool and its traffic. Times are in seconds.

use evenkeel_types::SplitMix64;

#[derive(Debug)]
pub(super) struct Scenario {
    pub(super) servers: usize,
    /// How many requests a server works on at once. Others wait in its queue.
    pub(super) workers: usize,
    /// Each knows only its own requests.
    pub(super) balancers: usize,
    pub(super) work: Work,
    pub(super) mean_work: f64,
    /// The used share of the capacity of the servers that do not fail.
    pub(super) load: f64,
    /// The head is sent when the work begins, instead of at its end.
    pub(super) is_streaming: bool,
    /// The first servers, which have the `difference`.
    pub(super) different: usize,
    pub(super) difference: Difference,
    pub(super) failures: Failures,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Work {
    /// With this standard deviation of the logarithm.
    LogNormal(f64),
    Exponential,
    /// This share of the requests takes a hundred times as long.
    Bimodal(f64),
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Difference {
    None,
    /// Work takes this many times as long.
    Slow(f64),
    /// The same in the middle third of the run.
    TurnsSlow(f64),
    /// The round trip takes this much longer.
    Far(f64),
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Failures {
    None,
    /// The last server fails this share of its requests at once.
    Fast(f64),
    /// The same after doing their work.
    Late(f64),
    /// This share of the requests fails at any server.
    Everywhere(f64),
}

pub(super) struct Random(pub(super) SplitMix64);

impl Random {
    pub(super) fn uniform(&mut self) -> f64 {
        ((self.0.next_u64() >> 12) as f64 + 0.5) / (1_u64 << 52) as f64
    }

    fn one<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.0.below(of.len() as u64) as usize]
    }
}

impl Scenario {
    pub(super) fn draw(random: &mut Random) -> Self {
        let servers = random.one(&[2, 3, 4, 6, 10, 16, 30, 60]);
        let spread = random.one(&[0.1, 0.5, 1.0, 1.5]);
        let long_share = random.one(&[0.003, 0.03, 0.3]);
        let factor = random.one(&[1.3, 2.0, 5.0, 10.0]);
        let distance = random.one(&[0.002, 0.018, 0.080]);
        let share = random.one(&[0.1, 0.5, 1.0]);
        let failures =
            [Failures::Fast(share), Failures::Late(share), Failures::Everywhere(share / 3.0)];

        Self {
            servers,
            workers: random.one(&[1, 1, 2, 4, 8, 32]),
            balancers: random.one(&[1, 1, 1, 3]),
            work: random.one(&[
                Work::LogNormal(spread),
                Work::LogNormal(spread),
                Work::Exponential,
                Work::Bimodal(long_share),
            ]),
            mean_work: random.one(&[0.002, 0.020, 0.150, 4.0]),
            load: 0.1 + 0.8 * random.uniform(),
            is_streaming: random.uniform() < 0.25,
            different: 1 + random.0.below(servers as u64 - 1) as usize,
            difference: random.one(&[
                Difference::None,
                Difference::Slow(factor),
                Difference::TurnsSlow(factor),
                Difference::Far(distance),
            ]),
            failures: if random.uniform() < 0.3 { random.one(&failures) } else { Failures::None },
        }
    }

    /// Requests per second.
    pub(super) fn rate(&self) -> f64 {
        let failing = usize::from(matches!(self.failures, Failures::Fast(_) | Failures::Late(_)));
        let speeds = (0..self.servers - failing).map(|server| 1.0 / self.slowdown(server, 0.5));
        self.load * speeds.sum::<f64>() * self.workers as f64 / self.mean_work
    }

    pub(super) fn draw_work(&self, random: &mut Random) -> f64 {
        let factor = match self.work {
            Work::LogNormal(spread) => {
                let angle = std::f64::consts::TAU * random.uniform();
                let normal = (-2.0 * random.uniform().ln()).sqrt() * angle.cos();
                (spread * (normal - spread / 2.0)).exp()
            }
            Work::Exponential => -random.uniform().ln(),
            Work::Bimodal(share) => {
                let length = if random.uniform() < share { 100.0 } else { 1.0 };
                length / (1.0 + 99.0 * share)
            }
        };
        self.mean_work * factor
    }

    /// `progress` goes from 0 to 1 during a run.
    pub(super) fn slowdown(&self, server: usize, progress: f64) -> f64 {
        match self.difference {
            _ if server >= self.different => 1.0,
            Difference::Slow(factor) => factor,
            Difference::TurnsSlow(factor) if (1.0..2.0).contains(&(3.0 * progress)) => factor,
            _ => 1.0,
        }
    }

    pub(super) fn round_trip(&self, server: usize) -> f64 {
        match self.difference {
            Difference::Far(distance) if server < self.different => 0.000_2 + distance,
            _ => 0.000_2,
        }
    }
}
