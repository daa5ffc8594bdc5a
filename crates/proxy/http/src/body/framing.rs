//! Finds the payload, the trailers and the end of a body in what its sender has sent.
//!
//! A chunked body is forwarded in one of two ways, with equivalent results. Pass-through validates
//! the framing and forwards it unchanged: it is fast, but requires HTTP/1 chunks on both sides.
//! Otherwise the payload is extracted piece by piece, and the receiver's side frames it again.

use evenkeel_http1::{ChunkDecoder, ChunkLimits, Framing, Head, HeadLimits, check_trailers};
use evenkeel_types::Reason;

/// The maximum size of chunk extensions, which are practically unused.
const MAX_CHUNK_EXT_BYTES: usize = 256;

/// How the head for the receiver frames a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FramingMode {
    /// As the sender's head does.
    PassThrough,
    /// In another way.
    Reframe {
        /// In chunks; otherwise as bare payload that ends with the connection.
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
    /// The sender has frames, so all bytes are payload.
    Frames(FrameDecoder),
}

/// The progress of a body that arrives in frames.
#[derive(Debug)]
pub(crate) struct FrameDecoder {
    /// What is left of the declared length, if there is one.
    pub(crate) left: Option<u64>,
    /// The last frame has arrived.
    pub(crate) is_ended: bool,
    limits: HeadLimits,
}

/// The next part of a body, at the front of the sender's bytes.
#[derive(Debug, Default)]
pub(crate) struct BodySegment {
    /// How many bytes of framing come first, which are not forwarded.
    pub(crate) skipped: usize,
    /// How many bytes are forwarded.
    pub(crate) ready: usize,
    /// How many of those are payload, which counts towards the limit on bodies.
    pub(crate) payload: u64,
    pub(crate) trailers: Option<Box<Trailers>>,
    /// A CR is forwarded, which the sender has left out.
    pub(crate) inserts_cr: bool,
    /// The framing so far was malformed, but its meaning is certain.
    pub(crate) is_repaired: bool,
}

/// The fields that follow a body.
#[derive(Debug, Clone, Default)]
pub(crate) struct Trailers {
    pub(crate) fields: Head,
    /// Their lines and the blank line as an HTTP/1 sender wrote them, unless a filter has run.
    pub(crate) as_received: Option<Vec<u8>>,
}

impl BodyDecoder {
    /// For an HTTP/1 sender. `head`: its limits on heads, which also apply to trailers. `lenient`:
    /// tolerate the errors in framing that the target's pool allows.
    #[inline]
    pub(crate) fn of(framing: Framing, head: &HeadLimits, lenient: bool) -> Self {
        match framing {
            Framing::None | Framing::Length(0) => Self::Done,
            Framing::Length(length) => Self::Length(length),
            Framing::Chunked => Self::Chunked(ChunkDecoder::new(ChunkLimits {
                ext_bytes: MAX_CHUNK_EXT_BYTES,
                trailer_bytes: head.head_bytes,
                trailers: head.headers,
                lenient,
            })),
            Framing::UntilClose => Self::UntilClose,
        }
    }

    /// For a sender that has frames, and whose head declares this framing.
    pub(crate) fn of_frames(framing: Framing, limits: HeadLimits) -> Self {
        let left = match framing {
            Framing::None => Some(0),
            Framing::Length(length) => Some(length),
            Framing::Chunked | Framing::UntilClose => None,
        };
        Self::Frames(FrameDecoder { left, is_ended: false, limits })
    }

    #[inline]
    pub(crate) fn is_done(&self) -> bool {
        matches!(self, Self::Done)
    }

    /// Finds the next segment in `bytes`. With `keeps_chunks`, the framing of chunks is part of
    /// what is forwarded. A body in frames is never done by itself, since its end is no byte.
    ///
    /// # Errors
    /// What is wrong with the sender's framing.
    #[inline]
    pub(crate) fn next_segment(
        &mut self,
        bytes: &[u8],
        keeps_chunks: bool,
    ) -> Result<BodySegment, Reason> {
        let ready = match self {
            Self::Done => 0,
            Self::Length(left) => {
                let ready = bytes.len().min(usize::try_from(*left).unwrap_or(usize::MAX));
                *left -= ready as u64;
                if *left == 0 {
                    *self = Self::Done;
                }
                ready
            }
            Self::UntilClose | Self::Frames(FrameDecoder { left: None, .. }) => bytes.len(),
            Self::Frames(FrameDecoder { left: Some(left), .. }) => {
                // The HTTP/2 codec enforces the length, so only a local source can exceed it.
                *left = left.checked_sub(bytes.len() as u64).ok_or(Reason::Internal)?;
                bytes.len()
            }
            Self::Chunked(_) if bytes.is_empty() => 0,
            Self::Chunked(decoder) => {
                let segment = next_chunks(decoder, bytes, keeps_chunks)?;
                if decoder.is_done() {
                    *self = Self::Done;
                }
                return Ok(segment);
            }
        };
        Ok(BodySegment { ready, payload: ready as u64, ..BodySegment::default() })
    }
}

impl FrameDecoder {
    /// Applies the rules for the trailers of a chunked body to those of a frame.
    ///
    /// # Errors
    /// A chunked body with these trailers would be rejected.
    pub(crate) fn check(&self, mut fields: Head) -> Result<Box<Trailers>, Reason> {
        check_trailers(&mut fields, &self.limits)?;
        Ok(Box::new(Trailers { fields, as_received: None }))
    }
}

fn next_chunks(
    decoder: &mut ChunkDecoder,
    bytes: &[u8],
    keeps_chunks: bool,
) -> Result<BodySegment, Reason> {
    let (skipped, ready, payload, inserts_cr) = if keeps_chunks {
        let scanned = decoder.scan(bytes)?;
        (scanned.skipped, scanned.consumed, scanned.payload_bytes, scanned.inserts_cr)
    } else {
        let step = decoder.advance(bytes)?;
        let run = step.data.unwrap_or(step.consumed..step.consumed);
        (run.start, run.len(), run.len() as u64, false)
    };
    let is_repaired = decoder.is_repaired();
    let mut segment =
        BodySegment { skipped, ready, payload, trailers: None, inserts_cr, is_repaired };
    if decoder.is_done() {
        let mut lines = decoder.take_trailers();
        // In pass-through, the blank line is still owed even if all fields were forbidden.
        if !lines.is_empty() || (keeps_chunks && skipped > 0) {
            lines.extend_from_slice(b"\r\n");
            let mut fields = Head::default();
            fields.add_lines(&lines);
            segment.trailers = Some(Box::new(Trailers { fields, as_received: Some(lines) }));
        }
    } else if skipped + ready == 0 && !inserts_cr {
        // A decoder that consumes nothing and yields nothing would loop forever.
        return Err(Reason::BadChunk);
    }
    Ok(segment)
}
