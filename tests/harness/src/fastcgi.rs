//! Checks for the fuzz target `fastcgi`.

use evenkeel_fastcgi::{DecodeError, Event, ResponseDecoder, head_length, write_http_head};

/// Both streams, and how the response has ended, if it has.
type Decoded = (Vec<u8>, Vec<u8>, Option<Result<(), DecodeError>>);

/// A response means the same however it is split, and its head yields no second one.
pub fn response(data: &[u8]) {
    let whole = decode(data, usize::MAX, usize::MAX);
    for (step, max_stdout) in [(1, usize::MAX), (7, 3)] {
        assert_eq!(decode(data, step, max_stdout), whole);
    }

    let stdout = whole.0;
    let length = head_length(&stdout, 0);
    assert_eq!((0..stdout.len()).find_map(|known| head_length(&stdout[..=known], known)), length);

    let mut text = Vec::new();
    if length.is_some_and(|length| write_http_head(&stdout[..length], &mut text).is_ok()) {
        assert!(text.starts_with(b"HTTP/1.1 ") && head_length(&text, 0).is_none());
    }
}

fn decode(data: &[u8], step: usize, max_stdout: usize) -> Decoded {
    let mut decoder = ResponseDecoder::default();
    let [mut stdout, mut stderr, mut unread] = [const { Vec::new() }; 3];
    for piece in data.chunks(step) {
        unread.extend_from_slice(piece);

        let mut needs_input = false;
        while !needs_input {
            let (consumed, event) = match decoder.decode(&unread, max_stdout) {
                Ok(decoded) => decoded,
                Err(error) => return (stdout, stderr, Some(Err(error))),
            };
            match event {
                Some(Event::Stdout(bytes)) => stdout.extend_from_slice(bytes),
                Some(Event::Stderr(bytes)) => stderr.extend_from_slice(bytes),
                Some(Event::End) => return (stdout, stderr, Some(Ok(()))),
                None => needs_input = true,
            }
            unread.drain(..consumed);
        }
        assert!(unread.len() < 16);
    }
    (stdout, stderr, None)
}
