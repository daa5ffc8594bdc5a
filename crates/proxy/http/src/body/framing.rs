//! Converts a body from one framing to another.
//!
//! There are two modes, with equivalent results. Pass-through validates the framing and forwards it
//! unchanged: it is fast, but requires the same framing on both sides. Reframing extracts the
//! payload piece by piece and frames it again, which works for every combination.

use evenkeel_http1::{ChunkDecoder, ChunkLimits, Framing, Head, HeadLimits, LAST_CHUNK};
use evenkeel_net::Buffer;
use evenkeel_state::RouteFilters;
use evenkeel_types::Reason;

/// The maximum size of chunk extensions, which are practically unused.
const MAX_CHUNK_EXT_BYTES: usize = 256;

/// How a body is forwarded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FramingMode {
    /// Unchanged, with its framing.
    PassThrough,
    /// Extracted from the sender's framing.
    Reframe {
        /// Send chunks; otherwise the bare payload, whose end the receiver knows by its length or
        /// by the close.
        chunked: bool,
    },
}

/// Decodes the framing of the rest of a body.
#[derive(Debug)]
pub(crate) enum BodyDecoder {
    /// Nothing is left.
    Done,
    /// This many bytes.
    Length(u64),
    /// In chunks.
    Chunked(ChunkDecoder),
    /// Everything until the sender closes.
    UntilClose,
}

/// What is written next: a number of bytes from the front of the sender's buffer, and the framing
/// around them.
#[derive(Debug, Default)]
pub(crate) struct BodySegment {
    pub(crate) prefix: SegmentPrefix,
    /// How many bytes of the sender's buffer.
    pub(crate) ready: usize,
    /// How many of them are payload, which counts towards the limit on bodies.
    pub(crate) payload: u64,
    /// Written after them.
    pub(crate) suffix: &'static [u8],
}

/// The framing that is written before a segment.
#[derive(Debug, Default)]
pub(crate) enum SegmentPrefix {
    #[default]
    None,
    /// A chunk's size line.
    ChunkSize(u64),
    /// The last chunk with its trailers.
    Trailers(Vec<u8>),
}

impl BodyDecoder {
    /// `head`: the sender's limits on heads, which also apply to trailers. `lenient`: tolerate the
    /// errors in framing that the target's pool allows.
    pub(crate) fn of(framing: Framing, head: &HeadLimits, lenient: bool) -> Self {
        match framing {
            Framing::None | Framing::Length(0) => Self::Done,
            Framing::Length(length) => Self::Length(length),
            Framing::Chunked => {
                let trailer_bytes = head.head_bytes;
                let trailers = head.headers;
                let limits = ChunkLimits {
                    ext_bytes: MAX_CHUNK_EXT_BYTES,
                    trailer_bytes,
                    trailers,
                    lenient,
                };
                Self::Chunked(ChunkDecoder::new(limits))
            }
            Framing::UntilClose => Self::UntilClose,
        }
    }

    #[inline]
    pub(crate) fn is_done(&self) -> bool {
        matches!(self, Self::Done)
    }

    /// Takes the next segment from the buffer, which must not be empty. Framing that was parsed is
    /// consumed.
    ///
    /// # Errors
    /// What is wrong with the sender's framing.
    pub(crate) fn next_segment(
        &mut self,
        mode: FramingMode,
        buffer: &mut Buffer,
    ) -> Result<BodySegment, Reason> {
        let mut piece = match self {
            Self::Done => return Ok(BodySegment::default()),
            Self::Length(left) => {
                let ready = buffer.len().min(usize::try_from(*left).unwrap_or(usize::MAX));
                *left -= ready as u64;
                if *left == 0 {
                    *self = Self::Done;
                }
                BodySegment { ready, payload: ready as u64, ..BodySegment::default() }
            }
            Self::UntilClose => BodySegment {
                ready: buffer.len(),
                payload: buffer.len() as u64,
                ..BodySegment::default()
            },
            Self::Chunked(decoder) if mode == FramingMode::PassThrough => {
                let (piece, is_done) = pass_through(decoder, buffer)?;
                if is_done {
                    *self = Self::Done;
                }
                return Ok(piece);
            }
            Self::Chunked(decoder) => {
                let step = decoder.advance(buffer.filled())?;
                let run = step.data.unwrap_or(step.consumed..step.consumed);
                buffer.consume(run.start);
                let mut piece = BodySegment {
                    ready: run.len(),
                    payload: run.len() as u64,
                    ..BodySegment::default()
                };
                if step.done {
                    let trailers = decoder.take_trailers();
                    *self = Self::Done;
                    if !trailers.is_empty() && mode == (FramingMode::Reframe { chunked: true }) {
                        piece.prefix =
                            SegmentPrefix::Trailers([b"0\r\n", &trailers[..], b"\r\n"].concat());
                        return Ok(piece);
                    }
                }
                piece
            }
        };
        if mode == (FramingMode::Reframe { chunked: true }) {
            if piece.ready > 0 {
                piece.prefix = SegmentPrefix::ChunkSize(piece.ready as u64);
                piece.suffix = b"\r\n";
            }
            if self.is_done() {
                piece.suffix = if piece.ready > 0 { b"\r\n0\r\n\r\n" } else { LAST_CHUNK };
            }
        }
        Ok(piece)
    }

    /// Called when the sender has closed. Returns the final bytes to write, or `None` if the body
    /// is truncated.
    pub(crate) fn handle_eof(&mut self, mode: FramingMode) -> Option<&'static [u8]> {
        if !matches!(self, Self::UntilClose) {
            return None;
        }
        *self = Self::Done;
        Some(if mode == (FramingMode::Reframe { chunked: true }) { LAST_CHUNK } else { b"" })
    }
}

/// Removes the request trailers that a client could not have sent as headers, because some targets
/// merge the two. `text` holds the trailers as in pass-through mode, without the last chunk.
#[cold]
pub(crate) fn filter_trailers(filters: &RouteFilters, text: &mut Vec<u8>) {
    let policies = &filters.policies;
    // Filters may protect any name, and never see trailers.
    let is_filtered = policies.subrequests.external.is_some() || !policies.filters.is_empty();
    let mut trailers = Head::default();
    trailers.add_lines(text);
    trailers.remove_if(|line| {
        let copied =
            policies.subrequests.forward_auth.iter().flat_map(|auth| auth.copy_headers.iter());
        (is_filtered && !line.is("content-digest"))
            || policies.request.drops(|name| line.is_read_as(name))
            || filters.identity_headers.iter().chain(copied).any(|name| line.is_read_as(name))
    });
    *text = trailers.as_bytes().to_vec();
}

/// Passes chunks on unchanged, but removes forbidden trailers. Also returns whether the body is
/// complete.
fn pass_through(
    decoder: &mut ChunkDecoder,
    buffer: &mut Buffer,
) -> Result<(BodySegment, bool), Reason> {
    let scanned = decoder.scan(buffer.filled())?;
    buffer.consume(scanned.trailers);
    let mut piece = BodySegment {
        ready: scanned.consumed,
        payload: scanned.payload_bytes,
        ..BodySegment::default()
    };
    if scanned.trailers > 0 && scanned.done {
        piece.prefix = SegmentPrefix::Trailers([&decoder.take_trailers()[..], b"\r\n"].concat());
    }
    Ok((piece, scanned.done))
}
