//! The frames and QPACK of HTTP/3: a stream gives one result, however its bytes are divided.

use std::task::Poll;

use evenkeel_http2::FieldList;
use evenkeel_http3::{BodyPart, Error, Input, RequestReader, Session, StreamInput, decode_fields};

const MAX_HEAD_BYTES: usize = 1_000;

struct Pieces<'b> {
    bytes: &'b [u8],
    size: usize,
    is_paused: bool,
}

impl StreamInput for Pieces<'_> {
    fn read(&mut self, space: &mut [u8]) -> Input {
        self.is_paused = !self.is_paused;
        match self.size.min(space.len()).min(self.bytes.len()) {
            0 => Input::End,
            _ if self.is_paused => Input::Pending,
            length => {
                space[..length].copy_from_slice(self.bytes.split_off(..length).unwrap());
                Input::Data(length)
            }
        }
    }
}

/// The bytes as a request stream, as a unidirectional stream, and as a field section.
pub fn stream(bytes: &[u8]) {
    let [bytewise, whole] = [1, usize::MAX].map(|size| {
        let input = || Pieces { bytes, size, is_paused: false };
        (read_request(&mut input()), read_unidirectional(&mut input()))
    });
    assert_eq!(bytewise, whole);
    if let Ok(Some(fields)) = decode_fields(bytes, &mut FieldList::default(), MAX_HEAD_BYTES) {
        assert!(
            fields.map(|(name, value)| name.len() + value.len()).sum::<usize>()
                <= 2 * MAX_HEAD_BYTES
        );
    }
}

fn read_request(input: &mut Pieces<'_>) -> Result<Option<Vec<u8>>, Error> {
    let session = &mut Session::new(MAX_HEAD_BYTES, 100);
    let (mut reader, mut list, mut body) =
        (RequestReader::default(), FieldList::default(), Vec::new());
    while reader.poll_head(input, session)?.is_pending() {}
    if reader.head(&mut list, session)?.is_none() {
        return Ok(None);
    }
    loop {
        let mut space = [0; 64];
        match reader.poll_body(input, session, &mut space)? {
            Poll::Pending => continue,
            Poll::Ready(BodyPart::Data(read)) => {
                body.extend_from_slice(&space[..read]);
                continue;
            }
            Poll::Ready(BodyPart::Trailers) => _ = reader.trailers(&mut list, session)?,
            Poll::Ready(BodyPart::End) => {}
        }
        return Ok(Some(body));
    }
}

fn read_unidirectional(input: &mut Pieces<'_>) -> Result<(), Error> {
    let mut session = Session::new(MAX_HEAD_BYTES, 100);
    while session.read_unidirectional(2, input)? {}
    Ok(())
}
