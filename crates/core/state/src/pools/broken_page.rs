//! Tells a page that has stopped working from a target that has.
//!
//! A pool follows one URL: the last that failed after it had worked. A broken target fails several
//! such URLs, which replace each other here, so their errors count. Workers race without a lock,
//! which can misjudge single errors.

use std::net::IpAddr;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use evenkeel_balance::{TargetIndex, hash_ip};

/// In place of a client's hash: there were several, or the client is unknown.
const ANY_CLIENT: u64 = 0;

/// The results of one URL since it began to fail.
#[derive(Debug, Default)]
pub(super) struct BrokenPage {
    url: AtomicU64,
    client: AtomicU64,
    /// One bit for each target whose last result was an error.
    failing: AtomicU64,
    /// One bit for each target whose last result was a success.
    working: AtomicU64,
}

impl BrokenPage {
    pub(super) fn record_success(&self, url: u64, target: TargetIndex) {
        if self.url.load(Relaxed) == url && self.working.load(Relaxed) & bit(target) == 0 {
            self.working.fetch_or(bit(target), Relaxed);
            self.failing.fetch_and(!bit(target), Relaxed);
        }
    }

    /// Returns whether the error is due to the page: it no longer works anywhere, and has failed
    /// on several targets, or repeatedly for a single client.
    pub(super) fn record_error(
        &self,
        url: u64,
        target: TargetIndex,
        client: Option<IpAddr>,
    ) -> bool {
        let client = client.map_or(ANY_CLIENT, hash_ip);
        if self.url.swap(url, Relaxed) != url || self.failing.load(Relaxed) == 0 {
            self.client.store(client, Relaxed);
            self.failing.store(bit(target), Relaxed);
            self.working.store(0, Relaxed);
            return false;
        }
        if self.client.load(Relaxed) != client {
            self.client.store(ANY_CLIENT, Relaxed);
        }
        let others = !bit(target);
        let fails_elsewhere = self.failing.fetch_or(bit(target), Relaxed) & others != 0;
        let works_elsewhere = self.working.fetch_and(others, Relaxed) & others != 0;
        !works_elsewhere && (fails_elsewhere || self.client.load(Relaxed) != ANY_CLIENT)
    }
}

fn bit(target: TargetIndex) -> u64 {
    1 << (target.0 % u64::BITS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_excused(page: &BrokenPage, url: u64, target: u32, client: u8) -> bool {
        page.record_error(url, TargetIndex(target), Some([192, 0, 2, client].into()))
    }

    #[test]
    fn a_second_client_counts_until_a_second_target_fails() {
        let page = BrokenPage::default();
        assert_eq!(
            [1, 1, 2, 1].map(|client| is_excused(&page, 7, 0, client)),
            [false, true, false, false]
        );
        assert!(is_excused(&page, 7, 1, 3));
    }

    #[test]
    fn errors_count_while_the_url_works_elsewhere() {
        let page = BrokenPage::default();
        assert!(!is_excused(&page, 7, 0, 1));
        page.record_success(7, TargetIndex(2));
        assert_eq!(
            [0, 1, 0, 2].map(|target| is_excused(&page, 7, target, 1)),
            [false, false, false, true]
        );
    }

    #[test]
    fn errors_of_different_urls_count() {
        let page = BrokenPage::default();
        assert_eq!([7, 8, 7, 8].map(|url| is_excused(&page, url, 0, 1)), [false; 4]);
    }
}
