//! Distrusts short lists: a server whose database has failed may send one with status 200.

use std::time::Duration;

/// How many fetches in a row must bring a much shorter list.
const SHRINK_CONFIRMATIONS: u32 = 3;
/// A short list may well lose half of its entries.
const MIN_GUARDED_ENTRIES: usize = 10;

#[derive(Default)]
pub(super) struct SizeGuard {
    /// How many entries each URL had when a fetch was last accepted.
    accepted: Vec<Option<usize>>,
    /// The fetches in a row that were held back.
    short_fetches: u32,
    /// The accepted fetches in a row in which a URL was empty.
    empty_fetches: u32,
}

impl SizeGuard {
    /// `before` is the size of the whole list, which may have been stored by an earlier process.
    /// `None` in `entries` is a URL that is empty on purpose, which is doubted only after a long list.
    pub(super) fn confirm(
        &mut self,
        before: usize,
        entries: Vec<Option<usize>>,
    ) -> Result<(), String> {
        let total = entries.iter().flatten().sum();
        let has_empty_url = entries.contains(&Some(0));
        let of_urls = self.accepted.iter().zip(&entries);
        let of_urls = of_urls.map(|(before, now)| (before.unwrap_or(0), now.unwrap_or(0)));
        let mut sizes = [(before, total)].into_iter().chain(of_urls);
        let shrunk = sizes.find(|&(before, now)| {
            now < before / 2 && before >= MIN_GUARDED_ENTRIES
                || has_empty_url && now == 0 && before > 0
        });

        // After a restart, only the size of the whole list is known.
        let may_have_lost_url = self.accepted.is_empty() && has_empty_url && total < before;
        let shrunk = shrunk.or(may_have_lost_url.then_some((before, total)));

        self.short_fetches = shrunk.map_or(0, |_| (self.short_fetches + 1) % SHRINK_CONFIRMATIONS);
        if let Some((before, now)) = shrunk
            && self.is_holding_back()
        {
            return Err(format!(
                "it has shrunk from {before} to {now} entries, which counts only after \
                 {SHRINK_CONFIRMATIONS} fetches in a row"
            ));
        }

        self.empty_fetches = if has_empty_url { self.empty_fetches.saturating_add(1) } else { 0 };
        self.accepted = entries;
        Ok(())
    }

    pub(super) fn is_holding_back(&self) -> bool {
        self.short_fetches > 0
    }

    /// The position of an empty URL, and when to fetch it again. A list may well be empty, so the delay
    /// doubles, and the doubt ends when the delay reaches `refresh`.
    pub(super) fn doubt(&self, refresh: Duration) -> Option<(usize, Duration)> {
        let index = self.accepted.iter().position(|entries| *entries == Some(0))?;
        let delay = Duration::from_secs(1_u64.checked_shl(self.empty_fetches - 1)?);
        (delay < refresh).then_some((index, delay))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_url_that_becomes_empty_is_held_back() {
        let mut guard = SizeGuard::default();
        assert!(guard.confirm(0, vec![Some(15), Some(7)]).is_ok());

        let accepted = [(); 3].map(|()| guard.confirm(22, vec![Some(15), Some(0)]).is_ok());
        assert_eq!(accepted, [false, false, true]);
        assert!(SizeGuard::default().confirm(22, vec![Some(15), Some(0)]).is_err());
    }

    #[test]
    fn an_empty_url_is_fetched_again_at_growing_intervals() {
        let mut guard = SizeGuard::default();
        let delays = [0, 0, 0, 0, 5].map(|entries| {
            guard.confirm(0, vec![Some(1), Some(entries)]).unwrap();
            guard.doubt(Duration::from_secs(5)).map(|(index, delay)| (index, delay.as_secs()))
        });
        assert_eq!(delays, [Some((1, 1)), Some((1, 2)), Some((1, 4)), None, None]);
    }
}
