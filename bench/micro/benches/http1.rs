//! The cost of reading and writing HTTP/1.

use divan::counter::BytesCount;
use divan::{Bencher, black_box};
use evenkeel_http1::{
    ChunkDecoder, FieldKinds, Head, HeaderScratch, Method, ParseProgress, ParseStatus, RequestInfo,
    add_forwarded, parse_request, parse_response,
};
use evenkeel_microbench::{BROWSER_GET, CHUNK_LIMITS, FORWARDING, LIMITS, RESPONSE, chunks};

const SMALLEST_GET: &[u8] = b"GET / HTTP/1.1\r\nHost: a.example\r\n\r\n";
const GET_REQUEST: RequestInfo = RequestInfo { method: Method::Get, upgrade: false };

fn parse(bencher: Bencher<'_, '_>, bytes: &[u8]) {
    let mut progress = ParseProgress::new();
    let mut scratch = HeaderScratch::new();
    bencher.counter(BytesCount::new(bytes.len())).bench_local(|| {
        let parsed = parse_request(black_box(bytes), &LIMITS, &mut progress, &mut scratch);
        matches!(parsed, Ok(ParseStatus::Complete(_)))
    });
}

#[divan::bench]
fn parse_a_browsers_get(bencher: Bencher<'_, '_>) {
    parse(bencher, BROWSER_GET);
}

#[divan::bench]
fn parse_the_smallest_get(bencher: Bencher<'_, '_>) {
    parse(bencher, SMALLEST_GET);
}

/// From a slow client: a hundred pieces, each parsed when it arrives.
#[divan::bench]
fn parse_a_browsers_get_in_100_pieces(bencher: Bencher<'_, '_>) {
    let mut progress = ParseProgress::new();
    let mut scratch = HeaderScratch::new();
    bencher.counter(BytesCount::new(BROWSER_GET.len())).bench_local(|| {
        (1..=100).fold(false, |_, piece| {
            let come = &black_box(BROWSER_GET)[..BROWSER_GET.len() * piece / 100];
            let parsed = parse_request(come, &LIMITS, &mut progress, &mut scratch);
            matches!(parsed, Ok(ParseStatus::Complete(_)))
        })
    });
}

#[divan::bench]
fn parse_a_response(bencher: Bencher<'_, '_>) {
    let mut progress = ParseProgress::new();
    let mut scratch = HeaderScratch::new();
    bencher.counter(BytesCount::new(RESPONSE.len())).bench_local(|| {
        let parsed =
            parse_response(black_box(RESPONSE), &LIMITS, GET_REQUEST, &mut progress, &mut scratch);
        matches!(parsed, Ok(ParseStatus::Complete(_)))
    });
}

/// The head that is sent to the target, with the forwarding headers.
#[divan::bench]
fn write_the_forwarded_head(bencher: Bencher<'_, '_>) {
    let mut scratch = HeaderScratch::new();
    let parsed = parse_request(BROWSER_GET, &LIMITS, &mut ParseProgress::new(), &mut scratch);
    let Ok(ParseStatus::Complete(head)) = parsed else { return };
    let mut out = Head::with_capacity(4096);
    bencher.counter(BytesCount::new(BROWSER_GET.len())).bench_local(|| {
        out.start_request(head.method_text, head.target);
        out.add_received(&black_box(head).fields, FORWARDING.skip());
        add_forwarded(&mut out, &head.fields, &FORWARDING);
        black_box(out.as_bytes().len())
    });
}

#[divan::bench]
fn write_the_response_head(bencher: Bencher<'_, '_>) {
    let mut scratch = HeaderScratch::new();
    let parsed =
        parse_response(RESPONSE, &LIMITS, GET_REQUEST, &mut ParseProgress::new(), &mut scratch);
    let Ok(ParseStatus::Complete(head)) = parsed else { return };
    let mut out = Head::with_capacity(4096);
    bencher.counter(BytesCount::new(RESPONSE.len())).bench_local(|| {
        out.start_response(head.status, head.reason);
        out.add_received(&black_box(head).fields, FieldKinds::NONE);
        black_box(out.as_bytes().len())
    });
}

/// Chunks of 1,000 bytes, passed on unchanged.
#[divan::bench(args = [1_024, 16_384, 1_048_576])]
fn scan_chunks(bencher: Bencher<'_, '_>, bytes: usize) {
    let body = chunks(bytes);
    bencher.counter(BytesCount::new(body.len())).bench_local(|| {
        let scanned = ChunkDecoder::new(CHUNK_LIMITS).scan(black_box(&body));
        scanned.is_ok_and(|scanned| scanned.consumed == body.len())
    });
}
