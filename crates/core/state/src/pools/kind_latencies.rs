//! The latencies of a pool's responses by kind of request, for its adaptive limit.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use evenkeel_balance::hash_bytes;
use evenkeel_health::LatencySums;
use evenkeel_http1::Head;

/// Kinds that share a slot only make its latencies vary more, which the limit allows for.
const KINDS: usize = 64;
/// Paths with more segments than this count as equally deep.
const MAX_DEPTH: usize = 4;
const MAX_EXTENSION_BYTES: usize = 5;

/// Requests that probably cost about the same.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RequestKind(usize);

/// The responses since the last sample.
#[derive(Debug)]
pub(crate) struct KindLatencies([Sums; KINDS]);

#[derive(Debug, Default)]
struct Sums {
    responses: AtomicU64,
    total_us: AtomicU64,
    /// The bits of an `f64`, since the squares of a few slow responses overflow an integer.
    squared_us: AtomicU64,
}

impl RequestKind {
    pub(crate) fn of(request: &Head) -> Self {
        let (method, target) = request.request_line();
        Self::of_line(method, target)
    }

    fn of_line(method: &str, target: &str) -> Self {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let depth = path.matches('/').take(MAX_DEPTH).count();

        // A segment with a digit or a hyphen is probably the name of one item among many.
        let section = (path.split('/').nth(1))
            .filter(|segment| segment.bytes().all(|byte| byte.is_ascii_alphabetic()));
        let extension = (path.rsplit_once('.').map(|(_, extension)| extension))
            .filter(|extension| extension.len() <= MAX_EXTENSION_BYTES && !extension.contains('/'));

        let shape = (depth << 1 | usize::from(!query.is_empty())) as u8;
        let parts = [
            method.as_bytes(),
            section.unwrap_or_default().as_bytes(),
            extension.unwrap_or_default().as_bytes(),
            &[shape],
        ];
        let hash = parts.iter().fold(0_u64, |hash, part| hash.rotate_left(16) ^ hash_bytes(part));
        Self(hash as usize % KINDS)
    }
}

impl KindLatencies {
    pub(crate) fn new() -> Box<Self> {
        Box::new(Self(std::array::from_fn(|_| Sums::default())))
    }

    pub(crate) fn record(&self, kind: RequestKind, latency_us: u64) {
        let sums = &self.0[kind.0];
        let square = (latency_us as f64).powi(2);

        sums.total_us.fetch_add(latency_us, Relaxed);
        sums.squared_us.update(Relaxed, Relaxed, |bits| (f64::from_bits(bits) + square).to_bits());
        sums.responses.fetch_add(1, Relaxed);
    }

    /// Returns the sums of each kind, and begins again at zero.
    pub(crate) fn take(&self) -> Vec<LatencySums> {
        let take = |sums: &Sums| match sums.responses.swap(0, Relaxed) {
            // The latency of a response that is just being recorded stays for the next sample.
            0 => LatencySums::default(),
            responses => LatencySums {
                responses: responses as f64,
                total_us: sums.total_us.swap(0, Relaxed) as f64,
                squared_us: f64::from_bits(sums.squared_us.swap(0, Relaxed)),
            },
        };
        self.0.iter().map(take).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(line: &str) -> RequestKind {
        let (method, target) = line.split_once(' ').unwrap();
        RequestKind::of_line(method, target)
    }

    #[test]
    fn items_of_one_section_are_one_kind() {
        for (first, second) in [
            ("GET /products/17", "GET /products/red-shoes"),
            ("GET /my-first-post", "GET /2024"),
            ("GET /img/a.png?v=1", "GET /img/b.png?v=2"),
        ] {
            assert_eq!(kind(first), kind(second), "{first}, {second}");
        }
    }

    #[test]
    fn method_section_depth_extension_and_query_tell_kinds_apart() {
        for (first, second) in [
            ("GET /page", "GET /image"),
            ("GET /cart", "POST /cart"),
            ("GET /products", "GET /products/17"),
            ("GET /products/17", "GET /products/17.jpg"),
            ("GET /products", "GET /products?q=shoes"),
        ] {
            assert_ne!(kind(first), kind(second), "{first}, {second}");
        }
    }

    #[test]
    fn a_sample_has_each_response_once() {
        let latencies = KindLatencies::new();
        for latency_us in [3, 4] {
            latencies.record(RequestKind(1), latency_us);
        }

        let expected = LatencySums { responses: 2.0, total_us: 7.0, squared_us: 25.0 };
        assert_eq!(latencies.take()[..2], [LatencySums::default(), expected]);
        assert_eq!(latencies.take()[1], LatencySums::default());
    }
}
