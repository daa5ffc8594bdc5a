//! Mutations of samples, for properties that hold for any bytes.

use std::sync::Mutex;
use std::thread;

use evenkeel_test_size::test_size;
use evenkeel_types::SplitMix64;

/// Bytes with a meaning in HTTP, or for careless parsers.
const SPECIAL_BYTES: &[u8] = b"\r\n \t:;,\0/#?*\x0b\x7f\x80\xff0159afghGPH-+_[]@%\\\"";

/// One to four mutations of a sample: a byte inserted, replaced or removed, a cut, a piece of
/// another sample, a repeated line.
pub fn mutated(samples: &[&[u8]], random: &mut SplitMix64) -> Vec<u8> {
    let pick = |random: &mut SplitMix64, len: usize| random.below(len as u64) as usize;
    let mut bytes = samples[pick(random, samples.len())].to_vec();
    for _ in 0..=random.below(4) {
        let at = pick(random, bytes.len() + 1);
        match random.below(6) {
            0 => bytes.insert(at, SPECIAL_BYTES[pick(random, SPECIAL_BYTES.len())]),
            1 if at < bytes.len() => bytes[at] = SPECIAL_BYTES[pick(random, SPECIAL_BYTES.len())],
            2 if at < bytes.len() => drop(bytes.remove(at)),
            3 => bytes.truncate(at.max(1)),
            4 => {
                let other = samples[pick(random, samples.len())];
                let from = pick(random, other.len());
                let to = other.len().min(from + 24);
                drop(bytes.splice(at..at, other[from..to].iter().copied()));
            }
            _ => {
                let line = bytes[at..]
                    .iter()
                    .position(|&b| b == b'\n')
                    .map_or(bytes.len(), |end| at + end + 1);
                let copy = bytes[at..line].to_vec();
                drop(bytes.splice(at..at, copy));
            }
        }
    }
    bytes
}

/// Runs `hold` on every sample and on `rounds` mutations, on all cores. Reports a mutation that
/// fails, with the seed. Unless tests run at full size, it stops after a fifth of the rounds.
pub fn check_mutations(samples: &[&[u8]], seed: u64, rounds: usize, hold: fn(&[u8])) {
    samples.iter().for_each(|sample| hold(sample));

    let rounds = test_size(rounds / 5, rounds);
    let mut random = SplitMix64::new(seed);
    let inputs = Mutex::new((0..rounds).map(|round| (round, mutated(samples, &mut random))));
    let next = || inputs.lock().unwrap().next();
    let check = || {
        while let Some((round, bytes)) = next() {
            if std::panic::catch_unwind(|| hold(&bytes)).is_err() {
                panic!("round {round} of seed {seed}: {}", bytes.escape_ascii());
            }
        }
    };

    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(check);
        }
    });
}
