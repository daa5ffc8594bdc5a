use std::time::SystemTime;

use evenkeel_types::{ClientAddr, Reason};

use super::text::RedactedText;
use super::*;

fn submit(tail: &RequestTail, status: u16) {
    let text = RedactedText::new(b"GET", b"a", b"/");
    let total = Duration::ZERO;
    tail.submit(&TailCandidate { text: &text, client: None, status, total }, || TailRecord {
        ended: SystemTime::UNIX_EPOCH,
        listener: "web".parse().unwrap(),
        client: ClientAddr::Unix,
        version: "HTTP/1.1",
        method: text.method(),
        host: text.host(),
        path: text.path(),
        route: None,
        pool: None,
        target: None,
        cache: None,
        attempts: 0,
        bytes_in: 0,
        bytes_out: 0,
        status,
        reason: Reason::Finished,
        queued: total,
        connected: total,
        first_byte: total,
        total,
    });
}

#[test]
fn a_full_queue_counts_its_misses_and_affects_no_other() {
    let tail = Arc::new(RequestTail::default());
    let mut all = tail.subscribe(TailFilter::default()).unwrap();
    let filter = TailFilter { statuses: vec![404..=404, 500..=599], ..TailFilter::default() };
    let mut errors = tail.subscribe(filter).unwrap();

    (0..MAX_QUEUED_RECORDS + 6).for_each(|_| submit(&tail, 200));
    submit(&tail, 502);
    assert_eq!((all.take_records().len(), all.take_missed()), (MAX_QUEUED_RECORDS, 7));
    assert_eq!((errors.take_records().len(), errors.take_missed()), (1, 0));

    drop(errors);
    submit(&tail, 200);
    assert_eq!((all.take_records().len(), all.take_missed()), (1, 0));

    drop(all);
    assert!(!tail.is_watched() && tail.watchers.load().is_empty());
}

#[test]
fn text_has_no_credentials_and_no_control_characters() {
    for (method, host, target, expected) in [
        ("GET", "a:80", "/x?key=secret", "GET a /x"),
        ("GET", "[::1]", "/x?secret", "GET [::1] /x"),
        ("GET", "[::1]:80", "/x#secret", "GET [::1] /x"),
        ("GET", "me:secret@a", "/x;jsessionid=secret/y;secret", "GET a /x/y"),
        ("GET", "a/?secret", "/x\rcookie:secret", "GET a /x"),
        ("GET", "a", "http://me:secret@a/", "- a -"),
        ("AUTH", "", "secret", "- - -"),
        ("key=secretGET", "", "/", "- - -"),
        ("OPTIONS", "a", "*", "OPTIONS a *"),
        ("GET", "\u{9b}a", "/\x1b[2J\u{202e}", "GET \u{fffd}a /\u{fffd}[2J\u{fffd}"),
    ] {
        let text = RedactedText::new(method.as_bytes(), host.as_bytes(), target.as_bytes());
        let parts = [text.method(), text.host(), text.path()];
        assert_eq!(parts.map(|part| part.unwrap_or_else(|| "-".into())).join(" "), expected);
    }
}

#[test]
fn long_text_is_cut_between_characters() {
    let path = format!("/{}", "ü".repeat(1000));
    let shown = RedactedText::new(b"GET", b"a", path.as_bytes()).path();
    assert_eq!(shown, Some(format!("/{}…", "ü".repeat(255))));
}
