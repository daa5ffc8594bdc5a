//! The state of a connection: the client's unidirectional streams (RFC 9114 §6.2), and flood limits.

use std::task::{Poll, ready};
use std::time::Duration;

use evenkeel_http2::SendScheduler;
use evenkeel_http2::shared::{FloodLimits, FrameClass};

use crate::encoder_table::{ENCODER_STREAM, EncoderTable};
use crate::frame::{
    self, CANCEL_PUSH, FrameReader, GOAWAY, MAX_PUSH_ID, PRIORITY_UPDATE, SETTINGS, take_varint,
};
use crate::{Code, Error, Input, STREAM_STEP, StreamInput};

const CONTROL_STREAM: u64 = 0;
const PUSH_STREAM: u64 = 1;
const DECODER_STREAM: u64 = 3;

const QPACK_MAX_TABLE_CAPACITY: u64 = 1;
const MAX_FIELD_SECTION_SIZE: u64 = 6;
/// Clients send less than 100.
const MAX_CONTROL_FRAME_BYTES: u64 = 1024;
/// A skipped frame counts once more for each of these.
const SKIPPED_BYTES_PER_CHARGE: u64 = 1024;
/// The only valid instruction of an encoder without a dynamic table.
const SET_CAPACITY_ZERO: u8 = 0b0010_0000;
/// Of an integer of 62 bits.
const MAX_CONTINUATION_BYTES: u8 = 9;

/// What all streams of a connection share.
#[derive(Debug)]
pub struct Session {
    /// Orders the responses, and receives the client's PRIORITY_UPDATE frames.
    pub scheduler: SendScheduler,
    /// The fields that responses need not repeat.
    pub table: EncoderTable,
    pub(crate) max_head_bytes: usize,
    floods: FloodLimits,
    /// The open unidirectional streams.
    streams: Vec<UniStream>,
    has_settings: bool,
    /// The push IDs of the client's last GOAWAY and MAX_PUSH_ID.
    goaway: u64,
    max_push_id: u64,
}

#[derive(Debug, Default)]
struct UniStream {
    id: u64,
    kind: Option<u64>,
    frames: FrameReader,
    /// Control stream: the type of the frame whose payload is being collected.
    frame: Option<u64>,
    payload: Vec<u8>,
    /// Decoder stream: how many more bytes the present instruction may have.
    continuation: u8,
}

impl Session {
    /// `max_head_bytes` is counted as in RFC 9114 §4.2.2.
    pub fn new(max_head_bytes: usize, max_streams: u16) -> Self {
        Self {
            scheduler: SendScheduler::default(),
            table: EncoderTable::default(),
            max_head_bytes,
            floods: FloodLimits::new(max_streams),
            streams: Vec::new(),
            has_settings: false,
            goaway: u64::MAX,
            max_push_id: 0,
        }
    }

    /// The first bytes of our control stream.
    pub fn preface(&self) -> Vec<u8> {
        let mut out = Vec::new();
        frame::write_varint(&mut out, CONTROL_STREAM);
        frame::write_numbers(
            &mut out,
            SETTINGS,
            &[MAX_FIELD_SECTION_SIZE, self.max_head_bytes as u64],
        );
        out
    }

    /// Replenishes the flood limits. `now` is the time since the connection began.
    pub fn handle_time(&mut self, now: Duration) {
        self.floods.refill(now);
    }

    /// A response of this size was completed.
    pub fn handle_response(&mut self, bytes: usize) {
        self.floods.on_response_complete();
        self.floods.on_response_bytes(bytes);
    }

    /// A request was cancelled before its response, or was malformed.
    ///
    /// # Errors
    /// That happens too often.
    pub fn handle_failed_request(&mut self) -> Result<(), Error> {
        self.charge(FrameClass::EarlyReset)
    }

    /// Whether both sides are better off with a new connection.
    pub fn is_near_flood_limit(&self) -> bool {
        self.floods.is_near_flood_limit()
    }

    /// Reads all that has arrived on a unidirectional stream of the client. `false`: the stream is of
    /// no use, and the client should be told to stop sending.
    ///
    /// # Errors
    /// A connection error.
    pub fn read_unidirectional(
        &mut self,
        id: u64,
        input: &mut impl StreamInput,
    ) -> Result<bool, Error> {
        let known = self.streams.iter().position(|stream| stream.id == id);
        let mut stream = known.map_or_else(
            || UniStream { id, ..UniStream::default() },
            |at| self.streams.swap_remove(at),
        );
        match self.poll_stream(&mut stream, input) {
            Poll::Pending => {
                self.streams.push(stream);
                Ok(true)
            }
            Poll::Ready(Ok(())) => self.charge(FrameClass::Ignored).map(|()| false),
            Poll::Ready(Err(error)) if error.is_fatal() => Err(error),
            Poll::Ready(Err(_)) => Err(Code::ClosedCriticalStream.into()),
        }
    }

    /// Ready if the stream is to be ignored.
    fn poll_stream(
        &mut self,
        stream: &mut UniStream,
        input: &mut impl StreamInput,
    ) -> Poll<Result<(), Error>> {
        if stream.kind.is_none() {
            // A stream may end before its type.
            stream.kind = ready!(stream.frames.poll_varint(input)).ok().flatten();
            if stream.kind == Some(PUSH_STREAM)
                || stream.kind.is_some()
                    && self.streams.iter().any(|other| other.kind == stream.kind)
            {
                return Poll::Ready(Err(Code::StreamCreation.into()));
            }
        }
        loop {
            match stream.kind {
                Some(CONTROL_STREAM) => ready!(self.poll_control_frame(stream, input))?,
                Some(ENCODER_STREAM | DECODER_STREAM) => {
                    ready!(self.poll_qpack_byte(stream, input))?;
                }
                _ => return Poll::Ready(Ok(())),
            }
        }
    }

    fn poll_control_frame(
        &mut self,
        stream: &mut UniStream,
        input: &mut impl StreamInput,
    ) -> Poll<Result<(), Error>> {
        if stream.frame.is_none() {
            let next = if self.has_settings {
                self.poll_known_frame(&mut stream.frames, input)
            } else {
                stream.frames.poll_next(input)
            };
            let kind = ready!(next)?.ok_or(Code::ClosedCriticalStream)?;
            let problem = match kind {
                SETTINGS if !self.has_settings => {
                    (stream.frames.left > MAX_CONTROL_FRAME_BYTES).then_some(Code::ExcessiveLoad)
                }
                _ if !self.has_settings => Some(Code::MissingSettings),
                PRIORITY_UPDATE => {
                    (stream.frames.left > MAX_CONTROL_FRAME_BYTES).then_some(Code::ExcessiveLoad)
                }
                CANCEL_PUSH | GOAWAY | MAX_PUSH_ID => {
                    (stream.frames.left > 8).then_some(Code::Frame)
                }
                _ => Some(Code::FrameUnexpected),
            };
            problem.map_or(Ok(()), Err)?;
            stream.frame = Some(kind);
        }
        ready!(stream.frames.poll_whole(input, &mut stream.payload))?;
        let payload = std::mem::take(&mut stream.payload);
        Poll::Ready(match stream.frame.take() {
            Some(SETTINGS) => self.handle_settings(&payload),
            Some(PRIORITY_UPDATE) => self.handle_priority_update(&payload),
            kind => self.handle_push_id(kind, &payload),
        })
    }

    fn handle_settings(&mut self, mut payload: &[u8]) -> Result<(), Error> {
        let mut seen = Vec::new();
        while !payload.is_empty() {
            let (id, value) =
                take_varint(&mut payload).zip(take_varint(&mut payload)).ok_or(Code::Frame)?;
            // These are reserved, because HTTP/2 has them.
            if matches!(id, 0 | 2..=5) || seen.contains(&id) {
                return Err(Code::Settings.into());
            }
            seen.push(id);

            if id == QPACK_MAX_TABLE_CAPACITY {
                self.table.handle_max_capacity(value);
            }
        }
        self.has_settings = true;
        Ok(())
    }

    /// RFC 9218 §7.2.
    fn handle_priority_update(&mut self, mut payload: &[u8]) -> Result<(), Error> {
        self.charge(FrameClass::Priority)?;

        let id = take_varint(&mut payload).ok_or(Code::Frame)?;
        if !id.is_multiple_of(STREAM_STEP) {
            return Err(Code::Id.into());
        }

        self.scheduler.handle_update(id, payload);
        Ok(())
    }

    fn handle_push_id(&mut self, kind: Option<u64>, mut payload: &[u8]) -> Result<(), Error> {
        let id = take_varint(&mut payload).filter(|_| payload.is_empty()).ok_or(Code::Frame)?;
        match kind {
            Some(GOAWAY) if id <= self.goaway => self.goaway = id,
            Some(MAX_PUSH_ID) if id >= self.max_push_id => self.max_push_id = id,
            // No push was ever promised, so none can be cancelled.
            _ => return Err(Code::Id.into()),
        }
        self.charge(FrameClass::Ignored)
    }

    fn poll_qpack_byte(
        &mut self,
        stream: &mut UniStream,
        input: &mut impl StreamInput,
    ) -> Poll<Result<(), Error>> {
        let mut byte = [0];
        match input.read(&mut byte) {
            Input::Data(_) => {}
            Input::Pending => return Poll::Pending,
            Input::End | Input::Reset => {
                return Poll::Ready(Err(Code::ClosedCriticalStream.into()));
            }
        }

        let [byte] = byte;
        if stream.kind == Some(ENCODER_STREAM) {
            return Poll::Ready(match byte {
                SET_CAPACITY_ZERO => self.charge(FrameClass::Ignored),
                _ => Err(Code::QpackEncoderStream.into()),
            });
        }

        stream.continuation = match (stream.continuation, byte) {
            (0, _) => self.handle_decoder_instruction(byte)?,
            (_, ..0x80) => 0,
            (1, _) => return Poll::Ready(Err(Code::QpackDecoderStream.into())),
            (left, _) => left - 1,
        };
        Poll::Ready(Ok(()))
    }

    /// Handles an instruction of RFC 9204 §4.4 by its first byte, and returns how many more bytes it
    /// may have. Those belong to a stream ID, which does not matter, since no entry is evicted.
    fn handle_decoder_instruction(&mut self, first: u8) -> Result<u8, Error> {
        match first {
            ..0x40 => self.table.handle_increment(first.into())?,
            // Stream Cancellation.
            0x40..0x80 => self.charge(FrameClass::Ignored)?,
            0x80.. => self.table.handle_section_ack()?,
        }
        Ok(if matches!(first, 0x7f | 0xff) { MAX_CONTINUATION_BYTES } else { 0 })
    }

    /// Skips frames of unknown types.
    pub(crate) fn poll_known_frame(
        &mut self,
        frames: &mut FrameReader,
        input: &mut impl StreamInput,
    ) -> Poll<Result<Option<u64>, Error>> {
        loop {
            let kind = ready!(frames.poll_next(input))?;
            if kind.is_none_or(frame::is_known) {
                return Poll::Ready(Ok(kind));
            }
            for _ in 0..=frames.left / SKIPPED_BYTES_PER_CHARGE {
                self.charge(FrameClass::Ignored)?;
            }
        }
    }

    pub(crate) fn charge(&mut self, class: FrameClass) -> Result<(), Error> {
        self.floods
            .charge(class)
            .map_err(|flood| Error { code: Code::ExcessiveLoad, reason: flood.reason })
    }
}
