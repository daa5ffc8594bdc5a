//! Times a fixed loop between rows, since figures from a machine whose speed changes cannot be compared.

use std::fmt;
use std::hint::black_box;
use std::thread;
use std::time::Instant;

use anyhow::{Error, Result, ensure};
use sha2::{Digest, Sha512};

use crate::machine::{CorePlacement, Cores, pin};
use crate::stats::usage::{extremes, median};

/// The slowest time of the loop may be this many times the fastest. The same holds for paired runs.
pub(crate) const MAX_VARIATION: f64 = 1.2;
const ROUNDS: usize = 9;
const BYTES_PER_ROUND: usize = 4 << 20;

/// The times of the loop, in seconds.
#[derive(Debug, Default)]
pub(crate) struct SpeedLog(Vec<f64>);

impl SpeedLog {
    pub(crate) fn add(&mut self, seconds: f64) {
        self.0.push(seconds);
    }

    /// # Errors
    /// If the machine's speed has varied too much to publish the results.
    pub(crate) fn check(&self) -> Result<()> {
        let [fastest, slowest] = extremes(self.0.iter().copied());
        ensure!(
            slowest <= fastest * MAX_VARIATION,
            "nothing is published, because a fixed loop took {self}; use an idle machine, or --paired"
        );
        Ok(())
    }
}

impl fmt::Display for SpeedLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [fastest, slowest] = extremes(self.0.iter().copied());
        write!(f, "from {:.1} to {:.1} ms", fastest * 1e3, slowest * 1e3)
    }
}

/// The median seconds of the loop, on the proxy's core.
pub(crate) fn time_loop() -> Result<f64> {
    let cores = Cores::assign(CorePlacement::Separate)?;
    let data = vec![1_u8; BYTES_PER_ROUND];
    let round = |_| {
        let begun = Instant::now();
        black_box(Sha512::digest(black_box(&data)));
        begun.elapsed().as_secs_f64()
    };
    let measure = || pin(&cores.proxy).map(|()| median((0..ROUNDS).map(round)));

    let joined = thread::scope(|threads| threads.spawn(measure).join());
    joined.map_err(|_| Error::msg("the fixed loop has panicked"))?
}
