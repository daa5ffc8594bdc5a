//! Hot functions, each repeating the same work, so that `tests/instructions.rs` can count their
//! instructions.
//!
//! `guard` runs all of them, in order; `guard --list` prints their names and the number of
//! repetitions.
#![allow(
    clippy::print_stdout,
    clippy::expect_used,
    reason = "the list is its result; what fails here is a mistake here"
)]

use std::hint::black_box;
use std::time::Duration;

use evenkeel_balance::{Algorithm, build, pick};
use evenkeel_flow::{AffinityTable, ClientKey};
use evenkeel_http1::{
    ChunkDecoder, Head, HeaderScratch, Method, ParseProgress, ParseStatus, RequestInfo,
    add_forwarded, parse_request, parse_response,
};
use evenkeel_microbench::{
    BROWSER_GET, BusyTargets, CHUNK_LIMITS, FORWARDING, LIMITS, PickContexts, RESPONSE, caller,
    candidates, chunks, clients, registry, routes, sample_requests,
};
use evenkeel_route::{RouteTable, canonical_path};
use evenkeel_state::{LeaseGrant, PoolRef, TriedTargets};
use evenkeel_types::TargetId;

/// Repetitions of each: enough for a precise average, few enough for a simulated processor.
const REPETITIONS: u32 = 1_000;

/// A name, and the function that prepares its work.
type HotFunction = (&'static str, fn() -> Box<dyn FnMut()>);

const HOT_FUNCTIONS: &[HotFunction] = &[
    ("parse_a_browsers_get", parse_a_browsers_get),
    ("write_the_forwarded_head", write_the_forwarded_head),
    ("parse_a_response", parse_a_response),
    ("scan_16_kib_of_chunks", scan_16_kib_of_chunks),
    ("canonical_path", canonical),
    ("find_among_1000_routes", find_among_1000_routes),
    ("pick_round_robin_of_100", || pick_of_100(Algorithm::RoundRobin)),
    ("pick_least_connections_of_100", || pick_of_100(Algorithm::LeastConnections)),
    ("pick_auto_of_100", || pick_of_100(Algorithm::Auto)),
    ("pick_p2c_of_100", || pick_of_100(Algorithm::P2c)),
    ("lookup_among_1000_clients", lookup_among_1000_clients),
    ("choose_and_drop_a_lease", choose_and_drop_a_lease),
];

fn main() {
    let is_list = std::env::args().nth(1).is_some_and(|word| word == "--list");
    for (name, make) in HOT_FUNCTIONS {
        if is_list {
            println!("{name} {REPETITIONS}");
        } else {
            let mut work = make();
            // Exclude what happens only once, such as the first growth of a buffer.
            work();
            counted(&mut *work);
        }
    }
}

/// The only function that is counted, with everything it calls; see `tests/instructions.rs`.
#[inline(never)]
fn counted(work: &mut dyn FnMut()) {
    for _ in 0..REPETITIONS {
        work();
    }
}

fn parse_a_browsers_get() -> Box<dyn FnMut()> {
    let mut progress = ParseProgress::new();
    let mut scratch = HeaderScratch::new();
    Box::new(move || {
        let parsed = parse_request(black_box(BROWSER_GET), &LIMITS, &mut progress, &mut scratch);
        assert!(matches!(black_box(parsed), Ok(ParseStatus::Complete(_))));
    })
}

fn write_the_forwarded_head() -> Box<dyn FnMut()> {
    let scratch = Box::leak(Box::new(HeaderScratch::new()));
    let Ok(ParseStatus::Complete(head)) =
        parse_request(BROWSER_GET, &LIMITS, &mut ParseProgress::new(), scratch)
    else {
        return Box::new(|| unreachable!("a whole head"));
    };
    let mut out = Head::with_capacity(4096);
    Box::new(move || {
        out.start_request(head.method_text, head.target);
        out.add_received(&head.fields, FORWARDING.skip());
        add_forwarded(&mut out, &head.fields, &FORWARDING);
        black_box(&out);
    })
}

fn parse_a_response() -> Box<dyn FnMut()> {
    let mut progress = ParseProgress::new();
    let mut scratch = HeaderScratch::new();
    let request = RequestInfo { method: Method::Get, upgrade: false };
    Box::new(move || {
        let parsed =
            parse_response(black_box(RESPONSE), &LIMITS, request, &mut progress, &mut scratch);
        assert!(matches!(black_box(parsed), Ok(ParseStatus::Complete(_))));
    })
}

fn scan_16_kib_of_chunks() -> Box<dyn FnMut()> {
    let body = chunks(16 * 1024);
    Box::new(move || {
        let scanned = ChunkDecoder::new(CHUNK_LIMITS).scan(black_box(&body));
        assert!(black_box(scanned).is_ok_and(|scanned| scanned.consumed == body.len()));
    })
}

fn canonical() -> Box<dyn FnMut()> {
    Box::new(|| {
        let path = black_box("/static/img/catalogue/2025/autumn-0042.webp");
        assert!(black_box(canonical_path(path)).is_ok());
    })
}

fn find_among_1000_routes() -> Box<dyn FnMut()> {
    let table = RouteTable::build(&routes(1_000));
    let request = sample_requests(1_000);
    let mut at = 0;
    Box::new(move || {
        at = (at + 1) % request.len();
        assert!(black_box(table.find(black_box(&request[at]))).is_some());
    })
}

fn pick_of_100(algorithm: Algorithm) -> Box<dyn FnMut()> {
    let table = build(algorithm, &candidates(100));
    let loads = BusyTargets::new(100);
    let mut tickets = PickContexts::default();
    Box::new(move || assert!(black_box(pick(&table, &loads, tickets.draw())).is_some()))
}

fn lookup_among_1000_clients() -> Box<dyn FnMut()> {
    let mut table = AffinityTable::new(2_048, Duration::from_secs(3600), 6);
    let keys: Vec<ClientKey> = clients(1_000).into_iter().map(ClientKey::from).collect();
    for key in &keys {
        table.remember(*key, TargetId(7), Duration::from_secs(1));
    }
    let mut at = 0;
    Box::new(move || {
        at = (at + 1) % keys.len();
        assert!(black_box(table.lookup(black_box(keys[at]), Duration::from_secs(2))).is_some());
    })
}

fn choose_and_drop_a_lease() -> Box<dyn FnMut()> {
    let snapshot = registry(Algorithm::RoundRobin, 100, "").snapshot();
    let pool = PoolRef::from(std::sync::Arc::clone(&snapshot.pools["app"]));
    let caller = caller(clients(1)[0], 1);
    let lease = move || {
        let turn = pool.lease(black_box(&caller), &TriedTargets::default());
        assert!(matches!(black_box(turn), Ok(LeaseGrant::Now(_))));
    };

    // The first lease of each target allocates, and the cost of that varies with the state of the heap.
    for _ in 0..100 {
        lease();
    }
    Box::new(lease)
}
