//! Tests of lifetimes, and seeded tests of bodies and of the store.

#![expect(clippy::disallowed_methods, reason = "there is no other way to make an `Instant`")]

use std::hash::RandomState;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant, SystemTime};

use evenkeel_config::Caching;
use evenkeel_http1::Head;
use evenkeel_types::{SplitMix64, TargetId};

use super::*;

const HOUR: Duration = Duration::from_secs(3600);

fn new_cache(limit: u64) -> Arc<ResponseCache> {
    Arc::new(ResponseCache::new(limit, RandomState::new()))
}

#[test]
fn the_response_decides_before_the_route() {
    let config = Caching { ttl: Some(HOUR), stale_if_error: Some(HOUR), ..Caching::default() };
    let receipt =
        Receipt { at: Instant::now(), date: SystemTime::UNIX_EPOCH, delay: Duration::ZERO };

    for (field, expected) in [
        ("x: y", Ok((3600, true))),
        ("cache-control: max-age=\"5\", x=\"\\\", max-age=1\"", Ok((5, true))),
        ("cache-control: max-age=99999999999999999999999", Ok((1 << 31, true))),
        ("cache-control: max-age=9, s-maxage=5", Ok((5, false))),
        ("cache-control: s-maxage=5, stale-if-error=9", Ok((5, true))),
        ("cache-control: max-age=5, stale-if-error=9, must-revalidate", Ok((5, false))),
        ("cache-control: max-age=0\r\netag: \"a\"", Ok((0, false))),
        ("cache-control: max-age=5m", Err(CacheDetail::NoCache)),
        ("cache-control: private=\"x\"", Err(CacheDetail::Private)),
        ("expires: Thu, 01 Jan 1970 00:01:00 GMT", Ok((60, true))),
        ("expires: -1", Err(CacheDetail::NoCache)),
        ("pragma: no-cache", Err(CacheDetail::NoCache)),
        ("cdn-cache-control: no-store", Err(CacheDetail::NoStore)),
        ("cdn-cache-control: private\r\ncache-control: max-age=5", Err(CacheDetail::Private)),
        ("cdn-cache-control: max-age=9\r\ncache-control: no-store", Ok((9, true))),
        ("cdn-cache-control: unknown\r\ncache-control: max-age=5", Ok((5, true))),
        ("surrogate-control: no-store\r\ncache-control: max-age=5", Err(CacheDetail::NoStore)),
        ("surrogate-control: max-age=9\r\ncache-control: no-cache", Ok((9, true))),
        ("surrogate-control: max-age=9\r\ncache-control: private", Err(CacheDetail::Private)),
        ("surrogate-control: content=\"ESI/1.0\"\r\ncache-control: max-age=5", Ok((5, true))),
        ("x-accel-expires: 0", Err(CacheDetail::NoStore)),
        ("x-accel-expires: off", Err(CacheDetail::NoStore)),
        ("x-accel-expires: 9\r\nexpires: -1", Ok((9, true))),
        ("x-accel-expires: @60", Ok((60, true))),
    ] {
        let head = Head::from_text(format!("HTTP/1.1 200 OK\r\n{field}\r\n"));
        let found =
            Freshness::of(200, &head, Privacy::default(), &config, receipt).map(|freshness| {
                let end = receipt.at + freshness.lifetime();
                assert!(!freshness.is_fresh(end));
                (freshness.lifetime().as_secs(), freshness.may_serve_on_error(end, &config))
            });
        assert_eq!(found, expected, "{field}");
    }
}

#[test]
fn a_response_to_credentials_is_not_kept_for_validation() {
    let privacy = Privacy { has_credentials: true, ..Privacy::default() };
    let receipt =
        Receipt { at: Instant::now(), date: SystemTime::UNIX_EPOCH, delay: Duration::ZERO };

    for (directives, is_stored) in [
        ("s-maxage=0, max-age=60", false),
        ("public, max-age=0", false),
        ("public, no-cache", false),
        ("public, max-age=0, stale-while-revalidate=60", false),
        ("public, max-age=1", true),
    ] {
        let text = format!("HTTP/1.1 200 OK\r\netag: \"a\"\r\ncache-control: {directives}\r\n");
        let found =
            Freshness::of(200, &Head::from_text(text), privacy, &Caching::default(), receipt);
        assert_eq!(found.err(), (!is_stored).then_some(CacheDetail::Credentials), "{directives}");
    }
}

#[test]
fn a_reference_stays_on_its_host() {
    for (reference, expected) in [
        ("/x%20y#z", Some("a.test/x y")),
        ("x?y", Some("a.test/d/x?y")),
        ("?y", Some("a.test/d/e?y")),
        ("HTTPS://A.test:443", Some("a.test/")),
        ("//b.test/x", None),
        ("", None),
    ] {
        let url = resolve_reference(b"a.test/d/e?f/g", reference.as_bytes());
        assert_eq!(url.as_deref(), expected.map(str::as_bytes), "{reference}");
    }
}

#[test]
fn a_client_that_pauses_is_not_given_up_for_the_reader_that_stores_the_body() {
    let cx = &mut Context::from_waker(Waker::noop());
    let mut writer = new_cache(8 * 1024).new_body(None, 100).unwrap();
    let mut client = writer.body().cursor().unwrap();
    let space = &mut [0; 1000];

    writer.keep_beginning();
    assert!(writer.poll_write(cx, &[1; 100]).is_ready());
    assert!(writer.poll_write(cx, &[2; 100]).is_pending());

    let mut storing = writer.take_beginning().unwrap();
    assert_eq!(storing.poll_read(cx, space), Poll::Ready(Ok(100)));
    assert!(storing.poll_read(cx, space).is_pending());
    assert!(writer.poll_write(cx, &[2; 100]).is_pending());
    writer.abandon_slowest();

    assert_eq!(client.poll_read(cx, space), Poll::Ready(Ok(100)));
    assert_eq!(writer.poll_write(cx, &[2; 100]), Poll::Ready(true));
}

#[test]
fn a_client_does_not_wait_for_the_reader_that_stores_the_body() {
    let cx = &mut Context::from_waker(Waker::noop());
    let mut writer = new_cache(8 * 1024).new_body(None, 100).unwrap();
    let mut client = writer.body().cursor().unwrap();
    let space = &mut [0; 100];
    writer.keep_beginning();

    for _ in 0..100 {
        assert!(client.poll_read(cx, space).is_pending());
        assert!((0..2).any(|_| writer.poll_write(cx, &[1; 100]).is_ready()));
        assert_eq!(client.poll_read(cx, space), Poll::Ready(Ok(100)));
    }
    assert!(matches!(writer.take_beginning().unwrap().poll_read(cx, space), Poll::Ready(Err(_))));
}

#[test]
fn every_reader_gets_the_whole_body_at_any_pace() {
    let cx = &mut Context::from_waker(Waker::noop());
    for seed in 0..300 {
        let mut random = SplitMix64::new(seed);
        let cache = new_cache(8 * 1024);
        let bytes: Vec<u8> = (0..random.below(2000)).map(|_| random.next_u64() as u8).collect();
        let mut writer = cache.new_body(None, 1000).unwrap();
        let mut readers = vec![(writer.body().cursor().unwrap(), Vec::<u8>::new())];

        let mut rest = &bytes[..];
        let mut late_readers = 3;
        while !readers.is_empty() {
            let size = random.below(200) as usize + 1;
            match random.below(8) {
                0 if late_readers > 0 => {
                    late_readers -= 1;
                    readers.extend(writer.body().cursor().map(|cursor| (cursor, Vec::new())));
                }
                1..4 if rest.is_empty() => writer.finish(Ok(())),
                1..4 => {
                    let (piece, later) = rest.split_at(size.min(rest.len()));
                    if writer.poll_write(cx, piece).is_ready() {
                        rest = later;
                    }
                }
                _ => {
                    let number = random.below(readers.len() as u64) as usize;
                    let space = &mut vec![0; size];
                    match readers[number].0.poll_read(cx, space).map(Result::unwrap) {
                        Poll::Ready(0) => {
                            assert_eq!(readers.remove(number).1, bytes, "seed {seed}");
                        }
                        Poll::Ready(length) => readers[number].1.extend(&space[..length]),
                        Poll::Pending => {}
                    }
                }
            }
            assert!(cache.used() <= 1024, "seed {seed}");
        }

        assert_eq!(writer.body().complete().is_some(), bytes.len() <= 1000, "seed {seed}");
        drop(writer);
        assert_eq!(cache.used(), 0, "seed {seed}");
    }
}

#[test]
fn nothing_that_was_requested_before_a_purge_is_found_after_it() {
    let request = Head::from_text("GET / HTTP/1.1\r\n");
    let urls = ["a/0", "a/1", "a/2"];
    let key = |page: usize| RequestKey { url: urls[page].as_bytes(), context: b"", head: &request };

    let mut found = 0;
    for seed in 0..100 {
        let mut random = SplitMix64::new(seed);
        let cache = new_cache(1 << 20);
        let mut purged_at = [0; 3];
        let mut tickets = Vec::new();
        let mut bodies = Vec::new();

        for step in 1..300_u32 {
            let page = random.below(3) as usize;
            match random.below(8) {
                0 => {
                    cache.purge(
                        &Purge::new(PurgeKind::ALL[random.below(3) as usize], urls[page]).unwrap(),
                    );
                    purged_at[page] = step;
                }
                1..3 => tickets.push((page, step, cache.own_fetch(key(page)))),
                3..6 if !tickets.is_empty() => {
                    let (page, begun, ticket) =
                        tickets.remove(random.below(tickets.len() as u64) as usize);
                    let writer = cache.new_body(None, 9).unwrap();
                    let new = NewEntry {
                        head: Head::from_text(format!(
                            "HTTP/1.1 200 OK\r\ncache-tag: {}\r\n",
                            urls[page]
                        )),
                        body: Arc::clone(writer.body()),
                        freshness: Freshness::expired(Instant::now()),
                        sender: Arc::new(Sender { id: Some(TargetId(begun)), ..Sender::default() }),
                    };
                    let entry = ticket.entry(new, &request);
                    assert_eq!(
                        ticket.store(&entry).is_ok(),
                        begun > purged_at[page],
                        "seed {seed}"
                    );
                    bodies.push((entry, writer));
                }
                _ if let Some((entry, mut writer)) = bodies.pop() => {
                    writer.finish(Ok(()));
                    cache.update_body(&entry);
                }
                _ => {}
            }

            if let Some(entry) = cache.lookup(key(page), &mut Vec::new()).entry() {
                assert!(entry.sender.id > Some(TargetId(purged_at[page])), "seed {seed}");
                found += 1;
            }
        }

        drop((tickets, bodies));
        cache.purge(&Purge::all());
        assert_eq!(cache.used(), 0, "seed {seed}");
    }
    assert!(found > 5000, "{found}");
}

#[test]
fn bodies_count_for_as_long_as_anybody_holds_them() {
    let cache = new_cache(1 << 20);
    let new_body = || cache.new_body(Some(1 << 17), u64::MAX);
    let mut cursors: Vec<_> = (0..8).map(|_| new_body().unwrap().body().cursor()).collect();
    assert_eq!(new_body().unwrap_err(), CacheDetail::Memory);

    cursors.pop();
    assert!(new_body().is_ok());
}
