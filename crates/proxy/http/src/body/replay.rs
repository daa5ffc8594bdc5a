//! Buffers the start of a request body, so that it can be replayed in a retry.

use evenkeel_http1::{Framing, HeadLimits};
use evenkeel_net::{Buffer, Pooled};

use crate::body::framing::BodyDecoder;

/// What has been consumed of a body, as it was received.
#[derive(Debug)]
pub(crate) struct ReplayBuffer {
    bytes: Pooled<Vec<u8>>,
    max_bytes: usize,
    /// The bytes include the framing of chunks.
    is_chunked: bool,
}

impl ReplayBuffer {
    /// Buffers up to `max_bytes` of the body that `decoder` is about to decode.
    pub(crate) fn new(bytes: Pooled<Vec<u8>>, max_bytes: usize, decoder: &BodyDecoder) -> Self {
        Self { bytes, max_bytes, is_chunked: matches!(decoder, BodyDecoder::Chunked(_)) }
    }

    pub(crate) fn max_bytes(&self) -> usize {
        self.max_bytes
    }

    /// Appends consumed bytes. Returns `false` if they exceed the limit, so that the request cannot
    /// be replayed.
    pub(crate) fn add(&mut self, consumed: &[u8]) -> bool {
        let fits = self.bytes.len() + consumed.len() <= self.max_bytes;
        if fits {
            self.bytes.extend_from_slice(consumed);
        }
        fits
    }

    /// A copy of the payload so far.
    pub(crate) fn payload(&self) -> Vec<u8> {
        let framing = if self.is_chunked { Framing::Chunked } else { Framing::UntilClose };
        // A body with trailers is not buffered.
        let no_trailers = HeadLimits { head_bytes: 0, headers: 0, target_bytes: 0 };
        let mut decoder = BodyDecoder::of(framing, &no_trailers, false);
        let mut payload = Vec::new();
        let mut rest = &self.bytes[..];
        while !rest.is_empty()
            && !decoder.is_done()
            && let Ok(segment) = decoder.next_segment(rest, false)
        {
            let (data, behind) = rest[segment.skipped..].split_at(segment.ready);
            payload.extend_from_slice(data);
            rest = behind;
        }
        payload
    }

    /// Puts the body back in front of what its sender has sent since.
    pub(crate) fn restore(&self, buffer: &mut Buffer) {
        buffer.replace(0, &self.bytes);
    }
}
