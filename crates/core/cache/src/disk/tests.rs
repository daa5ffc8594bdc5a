//! Seeded tests of the journal and of transfers, and tests of the formats.

#![expect(clippy::disallowed_methods, reason = "there is no other way to make an `Instant`")]

use std::collections::BTreeSet;
use std::hash::RandomState;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant, SystemTime};

use evenkeel_config::Caching;
use evenkeel_http1::Head;
use evenkeel_types::SplitMix64;

use crate::*;

const DATE: SystemTime = SystemTime::UNIX_EPOCH;

fn new_cache() -> Arc<ResponseCache> {
    Arc::new(ResponseCache::new(1 << 20, RandomState::new()))
}

fn request(cookie: &str) -> Head {
    Head::from_text(format!("GET / HTTP/1.1\r\ncookie: {cookie}\r\n"))
}

fn sender() -> Sender {
    let addresses = ["10.0.0.3:80", "[fd00::3]:80"].map(|address| address.parse().unwrap());
    Sender { id: None, names: ["shop.svc".into()].into(), addresses: addresses.into() }
}

/// The record of a response that is fresh for a minute, and has its URL as a tag.
fn record(url: &str, pool: &str, serial: u64, date: SystemTime) -> Record {
    let text = format!("cache-control: max-age=60\r\nvary: cookie\r\ncache-tag: {url}\r\n");
    let head = Head::from_text(format!("HTTP/1.1 200 OK\r\n{text}"));
    let receipt = Receipt { at: Instant::now(), date, delay: Duration::ZERO };
    let freshness = Freshness::of(200, &head, Privacy::default(), &Caching::default(), receipt);

    let cache = new_cache();
    let body = cache.new_body_in_blocks(1);
    let new = NewEntry { head, body, freshness: freshness.unwrap(), sender: Arc::new(sender()) };
    let request = request("secret");
    let key = RequestKey { url: url.as_bytes(), context: b"", head: &request };
    let entry = cache.own_fetch(key).entry(new, &request);

    let key = DiskKey::new(url.as_bytes(), b"secret");
    Record::new(&entry, &key, pool, serial, receipt.at, date)
}

fn is_valid(journal: &Journal, record: &Record, serial: u64) -> bool {
    journal.purges_for(record, serial).is_some_and(|purges| !purges.cover(record))
}

fn restart(journal: &Journal, is_closed: bool, may_have_missed_purges: bool) -> Journal {
    let mut journal = Journal::decode(&journal.encode(is_closed)).unwrap();
    journal.begin(may_have_missed_purges);
    journal
}

#[test]
fn a_record_keeps_its_key_and_its_age_but_no_secret() {
    let written = DATE + Duration::from_secs(100);
    let bytes = record("a/", "app", 1, written).encode();
    assert!(!bytes.windows(6).any(|window| window == b"secret"));

    // The only shorter record is the one without a sender.
    let shorter = (0..bytes.len()).filter_map(|length| Record::decode(&bytes[..length]));
    assert_eq!(shorter.map(|record| record.sender).collect::<Vec<_>>(), [None]);

    let record = Record::decode(&bytes).unwrap();
    assert_eq!(record.sender.as_deref(), Some(&sender()));
    let is_for =
        |url, context, cookie| record.is_for(&DiskKey::new(url, context), &request(cookie));
    assert!(is_for(b"a/", b"secret", "secret"));
    assert!(!is_for(b"b/", b"secret", "secret"));
    assert!(!is_for(b"a/", b"other", "secret"));
    assert!(!is_for(b"a/", b"secret", "other"));

    let now = Instant::now();
    let is_fresh =
        |seconds| record.freshness(now, DATE + Duration::from_secs(seconds)).is_fresh(now);
    assert_eq!([99, 100, 159, 160].map(is_fresh), [false, true, true, false]);
}

#[test]
fn a_removal_covers_exactly_the_earlier_responses_across_restarts() {
    let urls = ["a/0", "a/1", "b/é"];
    let pools = ["app", "my site"];

    for seed in 0..30 {
        let mut random = SplitMix64::new(seed);
        let mut journal = Journal::default();
        journal.begin(false);
        let mut files: Vec<(u64, &str, Record, bool)> = Vec::new();

        for _ in 0..150 {
            let url = urls[random.below(3) as usize];
            let pool = pools[random.below(2) as usize];
            match random.below(10) {
                0 | 1 => {
                    let purge = Purge::new(PurgeKind::ALL[random.below(3) as usize], url).unwrap();
                    journal.remove(Removal::Purge(Arc::new(purge)));
                    files.iter_mut().for_each(|file| file.3 &= file.1 != url);
                }
                2 => {
                    journal.remove(Removal::Pool(pool.into()));
                    files.iter_mut().for_each(|file| file.3 &= file.2.pool != pool);
                }
                3 => journal = restart(&journal, random.below(2) == 0, false),
                4 if let Some(serial) = journal.unswept() => {
                    files.retain(|file| is_valid(&journal, &file.2, file.0));
                    journal.set_swept(serial);
                    assert!(!journal.encode(false).contains("purge"), "seed {seed}");
                }
                _ => {
                    let serial = journal.next_serial(pool, BTreeSet::new);
                    files.push((serial, url, record(url, pool, serial, DATE), true));
                }
            }

            for (serial, _, record, expected) in &files {
                assert_eq!(is_valid(&journal, record, *serial), *expected, "seed {seed}");
            }
        }
    }
}

#[test]
fn version_1_of_the_journal_keeps_its_form() {
    let text = "evenkeel cache 1\nserial 9\nvalidate 2\npool 3 my%20site 10.0.0.1:80\n\
                purge 5 prefix a.test/x +*.a.test -b.a.test\nclosed\n";
    let journal = Journal::decode(text).unwrap();
    assert_eq!(journal.encode(true), text);

    let survives = |url| is_valid(&journal, &record(url, "my site", 4, DATE), 4);
    assert_eq!(["a.test/x", "c.a.test/xy", "b.a.test/x"].map(survives), [false, false, true]);
    assert!(Journal::decode(&text.replace("cache 1", "cache 2")).is_none());
    assert!(Journal::decode(&text.replace("purge 5", "regex 5")).is_none());
}

#[test]
fn doubt_about_removals_lasts_until_a_response_is_validated() {
    let mut journal = Journal::default();
    journal.begin(false);
    let record = record("a/", "app", journal.next_serial("app", BTreeSet::new), DATE);

    assert!(!restart(&journal, true, false).needs_validation(&record));
    assert!(restart(&journal, true, true).needs_validation(&record));
    assert!(restart(&restart(&journal, false, false), true, false).needs_validation(&record));
}

#[test]
fn a_pool_keeps_its_responses_while_it_keeps_a_target() {
    let addresses = |list: &[&str]| list.iter().map(ToString::to_string).collect();
    let mut journal = Journal::default();
    let serial = journal.next_serial("app", || addresses(&["a"]));
    let record = record("a/", "app", serial, DATE);

    for (list, expected) in [(&["a", "b"][..], true), (&["b"], true), (&["a"], false)] {
        journal.update_pool("app", Some(addresses(list)));
        assert_eq!(is_valid(&journal, &record, serial), expected, "{list:?}");
    }
}

#[test]
fn validations_replace_too_many_purges() {
    let mut journal = Journal::default();
    let serial = journal.next_serial("app", BTreeSet::new);
    for number in 0..200 {
        let purge = Purge::new(PurgeKind::Tag, &format!("{number:1000}x").replace(' ', "0"));
        journal.remove(Removal::Purge(Arc::new(purge.unwrap())));
        assert!(journal.encode(true).len() < 129 << 10);
    }
    assert!(journal.take_overflow());

    let later = record("a/", "app", journal.next_serial("app", BTreeSet::new), DATE);
    let earlier = record("a/", "app", serial, DATE);
    for journal in [&journal, &restart(&journal, true, false)] {
        assert!(is_valid(journal, &earlier, serial));
        assert!(journal.needs_validation(&earlier) && !journal.needs_validation(&later));
    }
}

#[test]
fn every_reader_gets_its_range_although_transfers_fail() {
    const BLOCK: u64 = 16;
    let cx = &Context::from_waker(Waker::noop());

    for seed in 0..300 {
        let mut random = SplitMix64::new(seed);
        let length = 1 + random.below(200);
        let bytes: Vec<u8> = (0..length).map(|_| random.next_u64() as u8).collect();
        let cache = new_cache();
        let transfers = cache.new_transfers(length, BLOCK);

        let mut readers: Vec<_> = (0..5).map(|_| random.below(length)..length).collect();
        let mut claims: Vec<(BlockClaim, usize)> = Vec::new();
        let mut stored = BTreeSet::new();

        while !readers.is_empty() {
            let number = random.below((readers.len() + claims.len()) as u64) as usize;
            if let Some((claim, position)) = claims.get_mut(number) {
                let mut goes_on = random.below(20) > 0;
                if let Some(block) = claim.full_block() {
                    assert_eq!(**block, bytes[claim.range().start as usize..*position]);
                    stored.insert(claim.range().start / BLOCK);
                    goes_on &= claim.advance() && !claim.range().is_empty();
                } else {
                    let end = bytes.len().min(*position + 1 + random.below(20) as usize);
                    *position += claim.append(&bytes[*position..end]);
                }

                if !goes_on {
                    claims.remove(number);
                }
                continue;
            }

            let number = number - claims.len();
            let left = &mut readers[number];
            match transfers.poll_locate(cx, left.clone(), |block| stored.contains(&block)) {
                Poll::Pending => assert!(!claims.is_empty(), "seed {seed}"),
                Poll::Ready(Location::Stored) => left.start += BLOCK - left.start % BLOCK,
                Poll::Ready(Location::Memory) => {
                    let mut space = [0; 7];
                    let read = transfers.copy(left.start, &mut space);
                    assert!(read > 0 && bytes[left.start as usize..].starts_with(&space[..read]));
                    left.start += read as u64;
                }
                Poll::Ready(Location::Missing(claim)) => {
                    let claim = claim.unwrap();
                    let range = claim.range();
                    let mut blocks = range.start / BLOCK..range.end.div_ceil(BLOCK);
                    assert!(range.contains(&left.start), "seed {seed}");
                    assert!(!blocks.any(|block| stored.contains(&block)), "seed {seed}");
                    claims.push((claim, range.start as usize));
                }
            }

            readers.retain(|left| !left.is_empty());
            assert!(cache.used() <= BLOCK * claims.len() as u64, "seed {seed}");
        }
    }
}

#[test]
fn only_parts_of_the_same_version_are_combined() {
    let head =
        |status, fields: &str| Head::from_text(format!("HTTP/1.1 {status} X\r\n{fields}\r\n"));
    let stored = head(200, "etag: \"a\"");

    for (status, fields, expected) in [
        (206, "etag: \"a\"\r\ncontent-range: bytes 2-4/9", Some(2..5)),
        (200, "etag: \"a\"\r\ncontent-length: 9", Some(0..9)),
        (206, "etag: \"b\"\r\ncontent-range: bytes 2-4/9", None),
        (206, "content-range: bytes 2-4/9", None),
        (206, "etag: \"a\"\r\ncontent-range: bytes 2-4/10", None),
        (206, "etag: \"a\"\r\ncontent-range: bytes 2-9/9", None),
        (206, "etag: \"a\"\r\ncontent-range: bytes 2-4/9\r\ncontent-length: 2", None),
        (206, "etag: \"a\"\r\ncontent-range: bytes 2-4/9\r\ncontent-encoding: gzip", None),
    ] {
        let part = Part::of_version(&head(status, fields), &stored, 9);
        assert_eq!(part.map(|part| part.range), expected, "{fields}");
    }

    let modified = "last-modified: Thu, 01 Jan 1970 00:00:00 GMT\r\ndate: Thu, 01 Jan 1970 00:00:0";
    let is_strong =
        |rest: &str| range_validator(&head(200, &format!("{modified}{rest}"))).is_some();
    assert_eq!(["0 GMT", "1 GMT", "1 GMT\r\netag: W/\"a\""].map(is_strong), [false, true, false]);

    // A file that is stored in parts is cut if it is replaced during a download.
    assert!(!is_strong("1 GMT\r\netag: W/\"a\"\r\naccept-ranges: bytes"));
}

#[test]
fn a_range_is_widened_to_whole_blocks() {
    for (range, expected) in [
        ("bytes=11-19", Some(10..20)),
        ("bytes=19-20", Some(10..30)),
        ("bytes=25-", Some(20..u64::MAX)),
        ("bytes=-5", None),
        ("bytes=5-4", None),
        ("bytes=0-1,5-6", None),
        ("bytes=0-18446744073709551615", None),
    ] {
        assert_eq!(widen_range(range.as_bytes(), 10), expected, "{range}");
    }
}
