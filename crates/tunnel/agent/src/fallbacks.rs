//! The addresses of other nodes, and which of them have worked. Nodes often advertise private
//! addresses that an agent can never reach.

use evenkeel_types::TargetAddr;

use crate::backoff::random;

/// How many addresses are remembered as working.
const MAX_PROVEN: usize = 32;

#[derive(Debug, Default)]
pub(crate) struct Fallbacks {
    /// The addresses that the node has listed, each with its number of failures in a row.
    listed: Vec<(TargetAddr, u32)>,
    /// Addresses at which a tunnel has opened, oldest first.
    proven: Vec<TargetAddr>,
}

impl Fallbacks {
    /// Replaces the list, and keeps what is known of its addresses.
    pub(crate) fn set(&mut self, addresses: Vec<TargetAddr>) {
        let with_failures = |address: TargetAddr| {
            let known = self.listed.iter().find(|(known, _)| *known == address);
            (address, known.map_or(0, |(_, failures)| *failures))
        };
        self.listed = addresses.into_iter().map(with_failures).collect();
    }

    /// The address to try next: the one with the fewest failures, and then one that has worked.
    /// Ties are broken at random, so that the agents of a dead node spread out.
    pub(crate) fn best(&self) -> Option<TargetAddr> {
        let ranked = self
            .listed
            .iter()
            .map(|(address, failures)| ((*failures, !self.is_proven(address), random()), address));
        ranked.min_by_key(|(rank, _)| *rank).map(|(_, address)| address.clone())
    }

    /// Whether a tunnel has ever opened at this address.
    pub(crate) fn is_proven(&self, address: &TargetAddr) -> bool {
        self.proven.contains(address)
    }

    /// Records the outcome of an attempt.
    pub(crate) fn record(&mut self, address: &TargetAddr, has_worked: bool) {
        if let Some((_, failures)) = self.listed.iter_mut().find(|(known, _)| known == address) {
            *failures = if has_worked { 0 } else { failures.saturating_add(1) };
        }
        if has_worked && !self.is_proven(address) {
            if self.proven.len() == MAX_PROVEN {
                self.proven.remove(0);
            }
            self.proven.push(address.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefers_addresses_that_have_worked_and_tries_failed_ones_last() {
        let all = ["10.0.0.1:1", "10.0.0.2:1", "10.0.0.3:1"].map(|text| text.parse().unwrap());
        let [private, public, untried]: [TargetAddr; 3] = all.clone();
        let mut fallbacks = Fallbacks::default();
        assert_eq!(fallbacks.best(), None);
        fallbacks.record(&public, true);
        fallbacks.set(all.to_vec());
        fallbacks.record(&private, false);
        fallbacks.set(all.to_vec());
        for expected in [&public, &untried, &public] {
            assert_eq!(fallbacks.best().as_ref(), Some(expected));
            fallbacks.record(expected, false);
        }
    }
}
