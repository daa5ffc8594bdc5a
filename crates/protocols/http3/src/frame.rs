//! Reads and writes frames (RFC 9114 §7).

use std::task::{Poll, ready};

use crate::{Code, EncoderTable, Error, Input, StreamInput, qpack};

pub(crate) const DATA: u64 = 0;
pub(crate) const HEADERS: u64 = 1;
pub(crate) const CANCEL_PUSH: u64 = 3;
pub(crate) const SETTINGS: u64 = 4;
pub(crate) const GOAWAY: u64 = 7;
pub(crate) const MAX_PUSH_ID: u64 = 0xd;
/// For a request stream (RFC 9218).
pub(crate) const PRIORITY_UPDATE: u64 = 0xf_0700;

/// Whether a type is defined, or reserved because HTTP/2 has it. All others are skipped.
pub(crate) fn is_known(kind: u64) -> bool {
    kind <= 9 || kind == MAX_PUSH_ID || kind == PRIORITY_UPDATE
}

/// Appends the beginning of a DATA frame with this much payload.
pub fn write_data_header(out: &mut Vec<u8>, length: usize) {
    write_varint(out, DATA);
    write_varint(out, length as u64);
}

/// Appends a HEADERS frame: a response head, or without a status, trailers.
pub fn write_fields<'f>(
    out: &mut Vec<u8>,
    table: &mut EncoderTable,
    status: Option<u16>,
    fields: impl Iterator<Item = (&'f [u8], &'f [u8])>,
) {
    write_varint(out, HEADERS);
    // A length need not have its shortest form, so it can be filled in afterwards.
    let at = out.len();
    out.extend_from_slice(&[0; 4]);
    qpack::encode_fields(out, table, status, fields);
    let length = (out.len() - at - 4) as u32;
    out[at..at + 4].copy_from_slice(&(0x8000_0000 | length).to_be_bytes());
}

/// Appends a GOAWAY frame: requests from this stream ID on will not be processed.
pub fn write_goaway(out: &mut Vec<u8>, stream: u64) {
    write_numbers(out, GOAWAY, &[stream]);
}

/// Appends a frame whose payload consists of integers.
pub(crate) fn write_numbers(out: &mut Vec<u8>, kind: u64, numbers: &[u64]) {
    write_varint(out, kind);
    write_varint(out, numbers.iter().map(|number| 1 << size_class(*number)).sum());
    numbers.iter().for_each(|number| write_varint(out, *number));
}

/// The logarithm of an integer's length in bytes.
fn size_class(number: u64) -> u8 {
    match number {
        0..0x40 => 0,
        0x40..0x4000 => 1,
        0x4000..0x4000_0000 => 2,
        _ => 3,
    }
}

/// RFC 9000 §16.
pub(crate) fn write_varint(out: &mut Vec<u8>, number: u64) {
    let class = size_class(number);
    let at = out.len();
    out.extend_from_slice(&number.to_be_bytes()[8 - (1 << class)..]);
    out[at] |= class << 6;
}

pub(crate) fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let length = 1 << (*bytes.first()? >> 6);
    let number =
        bytes.split_off(..length)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
    Some(number & (u64::MAX >> (66 - 8 * length)))
}

/// Reads the frames of one stream, however its bytes are divided.
#[derive(Debug, Default)]
pub(crate) struct FrameReader {
    /// The integer that is being read, and how many of its bytes are missing.
    varint: (u64, usize),
    /// The type of the frame whose length is being read.
    kind: Option<u64>,
    /// How much of the present frame's payload is unread.
    pub(crate) left: u64,
}

impl FrameReader {
    /// `None` if the stream ends before it.
    pub(crate) fn poll_varint(
        &mut self,
        input: &mut impl StreamInput,
    ) -> Poll<Result<Option<u64>, Error>> {
        loop {
            let (number, missing) = &mut self.varint;
            let mut bytes = [0; 8];
            match input.read(&mut bytes[..(*missing).max(1)]) {
                Input::Data(_) if *missing == 0 => {
                    self.varint = (u64::from(bytes[0] & 0x3f), (1 << (bytes[0] >> 6)) - 1);
                }
                Input::Data(read) => {
                    *number = bytes[..read]
                        .iter()
                        .fold(*number, |number, byte| number << 8 | u64::from(*byte));
                    *missing -= read;
                }
                Input::End if *missing == 0 => return Poll::Ready(Ok(None)),
                other => return interruption(other),
            }
            if let (number, 0) = self.varint {
                return Poll::Ready(Ok(Some(number)));
            }
        }
    }

    /// Skips the rest of the present frame, and returns the type of the next; `None` at the end.
    pub(crate) fn poll_next(
        &mut self,
        input: &mut impl StreamInput,
    ) -> Poll<Result<Option<u64>, Error>> {
        while self.left > 0 {
            ready!(self.poll_payload(input, &mut [0; 512]))?;
        }
        if self.kind.is_none() {
            self.kind = ready!(self.poll_varint(input))?;
        }
        if self.kind.is_some() {
            self.left = ready!(self.poll_varint(input))?.ok_or(Code::Frame)?;
        }
        Poll::Ready(Ok(self.kind.take()))
    }

    /// Reads some of the payload, of which something must be left.
    pub(crate) fn poll_payload(
        &mut self,
        input: &mut impl StreamInput,
        space: &mut [u8],
    ) -> Poll<Result<usize, Error>> {
        let wanted = usize::try_from(self.left).unwrap_or(usize::MAX).min(space.len());
        match input.read(&mut space[..wanted]) {
            Input::Data(read) => {
                self.left -= read as u64;
                Poll::Ready(Ok(read))
            }
            other => interruption(other),
        }
    }

    /// Appends the whole payload. Memory grows with what has arrived, not with the declared length.
    pub(crate) fn poll_whole(
        &mut self,
        input: &mut impl StreamInput,
        payload: &mut Vec<u8>,
    ) -> Poll<Result<(), Error>> {
        while self.left > 0 {
            let mut piece = [0; 1024];
            let read = ready!(self.poll_payload(input, &mut piece))?;
            payload.extend_from_slice(&piece[..read]);
        }
        Poll::Ready(Ok(()))
    }
}

/// What it means that no data follows within a frame.
fn interruption<T>(input: Input) -> Poll<Result<T, Error>> {
    match input {
        Input::Data(_) | Input::Pending => Poll::Pending,
        Input::End => Poll::Ready(Err(Code::Frame.into())),
        Input::Reset => Poll::Ready(Err(Code::RequestCancelled.into())),
    }
}
