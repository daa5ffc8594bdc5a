//! Tests of transfers whose body has filters.

use std::cell::Cell;
use std::rc::Rc;

use super::*;
use crate::body::filter::BodyFilter;

const CHUNKED_HEAD: &str = "POST / HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n";

/// What a test filter makes of each piece of data.
type MapData = fn(&[u8]) -> Result<Vec<u8>, Reason>;

const UPPERCASE: MapData = |data| Ok(data.to_ascii_uppercase());
const TWICE: MapData = |data| Ok(data.iter().flat_map(|byte| [*byte; 2]).collect());

/// Maps the data, if it has a function for that, and removes the trailer `secret`.
#[derive(Debug, Default)]
struct TestFilter {
    map: Option<MapData>,
    /// While it is set, the filter is pending.
    is_paused: Rc<Cell<bool>>,
    data: Vec<u8>,
    has_data: bool,
    trailers: Head,
    has_trailers: bool,
    has_end: bool,
}

impl BodyFilter for TestFilter {
    fn reads_data(&self) -> bool {
        self.map.is_some()
    }

    fn handle_frame(&mut self, frame: Frame<'_>) -> Result<(), Reason> {
        assert!(!self.has_data && !self.has_trailers, "it has not asked for a frame");
        match frame {
            Frame::Data(data) => {
                self.data = self.map.expect("it reads data")(data)?;
                self.has_data = !self.data.is_empty();
            }
            Frame::Trailers(trailers) => {
                self.trailers.append_if(trailers, |name| !name.is("secret"));
                self.has_trailers = true;
            }
            Frame::End => self.has_end = true,
        }
        Ok(())
    }

    fn poll_frame(&mut self, _: &mut Context<'_>) -> Poll<Result<Option<Frame<'_>>, Reason>> {
        if self.is_paused.get() {
            return Poll::Pending;
        }
        Poll::Ready(Ok(if std::mem::take(&mut self.has_data) {
            Some(Frame::Data(&self.data))
        } else if std::mem::take(&mut self.has_trailers) {
            Some(Frame::Trailers(&mut self.trailers))
        } else {
            self.has_end.then_some(Frame::End)
        }))
    }
}

fn filters_of(maps: &[Option<MapData>], is_paused: &Rc<Cell<bool>>) -> BodyFilters {
    let mut filters = BodyFilters::default();
    for map in maps {
        let is_paused = Rc::clone(is_paused);
        filters.push(Box::new(TestFilter { map: *map, is_paused, ..TestFilter::default() }));
    }
    filters
}

impl TransferHarness {
    fn filtered(framing: Framing, head: &str, filters: BodyFilters) -> Self {
        let mut harness = Self::new(framing, FramingMode::PassThrough, u64::MAX);
        harness.head = Head::from_text(head);
        harness.begin_attempt(framing, filters);
        harness
    }

    /// Starts a transfer that can replay 100 bytes.
    fn begin_attempt(&mut self, framing: Framing, filters: BodyFilters) {
        let message = Message { head: &self.head, body: &[] };
        let decoder = BodyDecoder::of(framing, &LIMITS, false);
        let buffers = &BufferPool::default();
        self.transfer = Transfer::new(message, decoder, FramingMode::PassThrough, buffers);
        self.transfer.set_limits(u64::MAX, 100);
        self.transfer.set_filters(filters, message);
    }

    /// Sends these bytes, and returns the outcome and what arrives of the body.
    fn send(&mut self, bytes: &str) -> (String, String) {
        self.sender.put(bytes.as_bytes());
        let outcome = format!("{:?}", self.poll());
        let text = String::from_utf8(self.receiver.take()).unwrap();
        (outcome, text.strip_prefix(&self.head.to_string()).unwrap_or(&text).to_owned())
    }
}

fn outcome(poll: &str, body: &str) -> (String, String) {
    (poll.to_owned(), body.to_owned())
}

#[test]
fn filters_run_in_order_on_data_and_trailers() {
    let filters = filters_of(&[Some(UPPERCASE), None, Some(TWICE)], &Rc::default());
    let mut harness = TransferHarness::filtered(Framing::Chunked, CHUNKED_HEAD, filters);
    assert_eq!(harness.send("2;x\r\nab\r\n"), outcome("Pending", "4\r\nAABB\r\n"));
    assert_eq!(
        harness.send("1\r\nc\r\n0\r\nsecret: 1\r\nsum: 2\r\n\r\n"),
        outcome("Ready(Ok(()))", "2\r\nCC\r\n0\r\nsum: 2\r\n\r\n")
    );
}

#[test]
fn a_filter_of_trailers_leaves_chunks_and_replay_alone() {
    let filters = filters_of(&[None], &Rc::default());
    let mut harness = TransferHarness::filtered(Framing::Chunked, CHUNKED_HEAD, filters);
    assert_eq!(harness.send("2;x\r\nab\r\n"), outcome("Pending", "2;x\r\nab\r\n"));
    assert!(harness.transfer.is_replayable());
    assert_eq!(harness.send("0\r\nsecret: 1\r\n\r\n"), outcome("Ready(Ok(()))", "0\r\n\r\n"));
}

#[test]
fn a_pending_filter_holds_the_sender_back() {
    let is_paused = Rc::new(Cell::new(true));
    let filters = filters_of(&[Some(UPPERCASE)], &is_paused);
    let head = "POST / HTTP/1.1\r\ncontent-length: 1000000\r\n\r\n";
    let mut harness = TransferHarness::filtered(Framing::Length(1_000_000), head, filters);
    let mut accepted = 0;
    while let taken @ 1.. = harness.sender.put(&[b'y'; 10_000]) {
        accepted += taken;
        assert_eq!(harness.send(""), outcome("Pending", ""));
    }
    assert!(accepted < 200_000, "{accepted}");
    assert_eq!(harness.transfer.blocked(), BlockedOn::Filter);
    is_paused.set(false);
    assert!(harness.send("").1.starts_with("YYY"));
}

#[test]
fn a_filter_can_fail_and_must_keep_to_the_declared_length() {
    let head = "POST / HTTP/1.1\r\ncontent-length: 2\r\n\r\n";
    let cases: [(MapData, &str); 4] = [
        (UPPERCASE, "Ready(Ok(()))"),
        (|_| Err(Reason::BodyTooLarge), "Ready(Err(Filter(BodyTooLarge)))"),
        (TWICE, "Ready(Err(Filter(FilterFailed)))"),
        (|_| Ok(vec![b'a']), "Ready(Err(Filter(FilterFailed)))"),
    ];
    for (map, expected) in cases {
        let filters = filters_of(&[Some(map)], &Rc::default());
        let mut harness = TransferHarness::filtered(Framing::Length(2), head, filters);
        assert_eq!(harness.send("ab").0, expected);
    }
}

#[test]
fn a_retry_replays_the_output_without_filtering_it_again() {
    let filters = filters_of(&[Some(TWICE)], &Rc::default());
    let mut harness = TransferHarness::filtered(Framing::Chunked, CHUNKED_HEAD, filters);
    assert_eq!(harness.send("3\r\nab"), outcome("Pending", "4\r\naabb\r\n"));
    let spare = Transfer::of_head(&harness.head, &BufferPool::default());
    let first = std::mem::replace(&mut harness.transfer, spare);
    let filters = first.rewind(&mut harness.buffer).unwrap();
    harness.begin_attempt(Framing::Chunked, filters);
    assert_eq!(harness.send("c\r\n"), outcome("Pending", "4\r\naabb\r\n2\r\ncc\r\n"));
    assert!(harness.transfer.is_replayable());
    harness.send(&format!("40\r\n{}\r\n", "x".repeat(64)));
    assert!(!harness.transfer.is_replayable(), "the output exceeds the limit");
}
