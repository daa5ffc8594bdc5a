//! The frames that wait to be sent.

use crate::frame::{
    CONTINUATION, DATA, END_HEADERS, END_STREAM, FrameHeader, HEADERS, MAX_PAYLOAD_BYTES,
};

/// Bodies wait once the output has this many bytes.
const MAX_DATA_OUTPUT_BYTES: usize = 64 * 1024;
/// Everything waits once it has this many.
const MAX_OUTPUT_BYTES: usize = 2 * MAX_DATA_OUTPUT_BYTES;
/// The memory, in bytes, that the output of a connection rarely exceeds.
pub const OUTPUT_CAPACITY: usize = MAX_DATA_OUTPUT_BYTES + 8 * 1024;

/// Frames are appended until all of them have been sent, so that many leave in one write.
#[derive(Debug, Default)]
pub(crate) struct OutputBuffer {
    bytes: Vec<u8>,
    sent: usize,
    /// How much of [`MAX_DATA_OUTPUT_BYTES`] bodies may not use.
    withheld: usize,
    /// The last frame with its position, if it is DATA that can still be extended.
    open_data_frame: Option<(usize, FrameHeader)>,
}

impl OutputBuffer {
    pub(crate) fn unsent(&self) -> &[u8] {
        &self.bytes[self.sent..]
    }

    pub(crate) fn advance(&mut self, bytes: usize) {
        self.sent += bytes;
        self.open_data_frame = None;
        if self.sent >= self.bytes.len() {
            self.sent = 0;
            self.bytes.clear();
        }
    }

    pub(crate) fn memory(&mut self) -> Option<&mut Vec<u8>> {
        self.bytes.is_empty().then_some(&mut self.bytes)
    }

    /// How many bytes of bodies may be added.
    pub(crate) fn room(&self) -> usize {
        MAX_DATA_OUTPUT_BYTES.saturating_sub(self.bytes.len() + self.withheld)
    }

    pub(crate) fn limit_data(&mut self, bytes: usize) {
        self.withheld = MAX_DATA_OUTPUT_BYTES.saturating_sub(bytes);
    }

    pub(crate) fn is_output_full(&self) -> bool {
        self.bytes.len() >= MAX_OUTPUT_BYTES
    }

    pub(crate) fn frame(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        self.open_data_frame = None;
        self.bytes.extend_from_slice(
            &FrameHeader { length: payload.len(), kind, flags, stream }.to_bytes(),
        );
        self.bytes.extend_from_slice(payload);
    }

    /// Appends a part of a body, in as few frames as possible.
    pub(crate) fn data(&mut self, stream: u32, mut data: &[u8], end_stream: bool) {
        loop {
            let (at, mut head) = match self.open_data_frame.take() {
                Some((at, head))
                    if head.stream == stream
                        && (head.length < MAX_PAYLOAD_BYTES || data.is_empty()) =>
                {
                    (at, head)
                }
                _ => (self.reserve_head(), FrameHeader { length: 0, kind: DATA, flags: 0, stream }),
            };
            let (now, later) = data.split_at(data.len().min(MAX_PAYLOAD_BYTES - head.length));
            self.bytes.extend_from_slice(now);
            head.length += now.len();
            head.flags = if end_stream && later.is_empty() { END_STREAM } else { 0 };
            self.set_head(at, head);
            self.open_data_frame = (!end_stream).then_some((at, head));
            if later.is_empty() {
                return;
            }
            data = later;
        }
    }

    /// Appends a head or trailers, whose compressed fields `write` appends.
    pub(crate) fn block(
        &mut self,
        stream: u32,
        end_stream: bool,
        write: impl FnOnce(&mut Vec<u8>),
    ) {
        self.open_data_frame = None;
        let at = self.reserve_head();
        write(&mut self.bytes);
        let length = self.bytes.len() - at - FrameHeader::BYTES;
        let flags = if end_stream { END_STREAM } else { 0 };
        if length <= MAX_PAYLOAD_BYTES {
            return self.set_head(
                at,
                FrameHeader { length, kind: HEADERS, flags: flags | END_HEADERS, stream },
            );
        }
        self.set_head(at, FrameHeader { length: MAX_PAYLOAD_BYTES, kind: HEADERS, flags, stream });
        let rest = self.bytes.split_off(at + FrameHeader::BYTES + MAX_PAYLOAD_BYTES);
        let mut pieces = rest.chunks(MAX_PAYLOAD_BYTES).peekable();
        while let Some(piece) = pieces.next() {
            self.frame(
                CONTINUATION,
                if pieces.peek().is_none() { END_HEADERS } else { 0 },
                stream,
                piece,
            );
        }
    }

    fn reserve_head(&mut self) -> usize {
        self.bytes.extend_from_slice(&[0; FrameHeader::BYTES]);
        self.bytes.len() - FrameHeader::BYTES
    }

    fn set_head(&mut self, at: usize, head: FrameHeader) {
        self.bytes[at..at + FrameHeader::BYTES].copy_from_slice(&head.to_bytes());
    }
}
