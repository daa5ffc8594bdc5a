//! Reads the frames of a request stream (RFC 9114 §4.1).

use std::task::{Poll, ready};

use evenkeel_http2::shared::{FrameClass, is_valid_field};
use evenkeel_http2::{FieldIter, FieldList, Request};
use evenkeel_types::Reason;

use crate::frame::{DATA, FrameReader, HEADERS};
use crate::qpack::decode_fields;
use crate::session::Session;
use crate::{Code, Error, StreamInput};

/// The state of one request stream. After an error, it must not be used again.
#[derive(Debug, Default)]
pub struct RequestReader {
    frames: FrameReader,
    state: State,
    /// The encoded head, and later the encoded trailers.
    section: Vec<u8>,
    /// The `content-length`.
    declared: Option<u64>,
    /// The sum of the lengths of all DATA frames that have begun.
    received: u64,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum State {
    #[default]
    BeforeHead,
    InHead,
    TooLarge,
    /// Between frames.
    Body,
    InData,
    BeforeTrailers,
    InTrailers,
    AfterTrailers,
    Ended(BodyPart),
}

/// What follows the head of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BodyPart {
    /// This many bytes of payload.
    Data(usize),
    /// The request has ended with [trailers](RequestReader::trailers).
    Trailers,
    /// The request has ended.
    End,
}

impl RequestReader {
    /// Ready once [`head`](Self::head) can be called.
    pub fn poll_head(
        &mut self,
        input: &mut impl StreamInput,
        session: &mut Session,
    ) -> Poll<Result<(), Error>> {
        if self.state == State::BeforeHead {
            self.state = match ready!(session.poll_known_frame(&mut self.frames, input))? {
                Some(HEADERS) if self.frames.left > session.max_head_bytes as u64 => {
                    State::TooLarge
                }
                Some(HEADERS) => State::InHead,
                Some(_) => return Poll::Ready(Err(Code::FrameUnexpected.into())),
                None => return Poll::Ready(Err(Code::RequestIncomplete.into())),
            };
        }
        if self.state == State::InHead {
            ready!(self.frames.poll_whole(input, &mut self.section))?;
            self.state = State::Body;
        }
        Poll::Ready(Ok(()))
    }

    /// Decodes the head; `None` if it is too large. It can be repeated until the body is read.
    ///
    /// # Errors
    /// It is malformed.
    pub fn head<'f>(
        &mut self,
        list: &'f mut FieldList,
        session: &Session,
    ) -> Result<Option<Request<'f>>, Error> {
        if self.state == State::TooLarge {
            return Ok(None);
        }
        let Some(fields) = decode_fields(&self.section, list, session.max_head_bytes)? else {
            return Ok(None);
        };
        let request = Request::of(fields, false).ok_or(Code::Message)?;
        self.declared = request.length;
        Ok(Some(request))
    }

    /// The length of its body, if its head has declared one.
    pub fn declared_length(&self) -> Option<u64> {
        self.declared
    }

    /// Whether anything but the end may follow.
    pub fn has_more(&self) -> bool {
        self.state != State::Ended(BodyPart::End)
    }

    /// Ready once it is known what follows the head or the last data, without reading that.
    pub fn poll_next_frame(
        &mut self,
        input: &mut impl StreamInput,
        session: &mut Session,
    ) -> Poll<Result<(), Error>> {
        while self.state == State::Body {
            let next = ready!(session.poll_known_frame(&mut self.frames, input))?;
            self.state = match next {
                Some(DATA) if self.frames.left == 0 => {
                    session.charge(FrameClass::EmptyData).map(|()| State::Body)?
                }
                Some(DATA) => {
                    self.received = self.received.saturating_add(self.frames.left);
                    State::InData
                }
                Some(HEADERS) => State::BeforeTrailers,
                Some(_) => return Poll::Ready(Err(Code::FrameUnexpected.into())),
                None => State::Ended(BodyPart::End),
            };
            let is_complete = next != Some(DATA);
            if self.declared.is_some_and(|declared| {
                self.received > declared || is_complete && self.received < declared
            }) {
                return Poll::Ready(Err(Code::Message.into()));
            }
        }
        Poll::Ready(Ok(()))
    }

    /// The next part of the body. Data is moved to `space`, which is not empty.
    pub fn poll_body(
        &mut self,
        input: &mut impl StreamInput,
        session: &mut Session,
        space: &mut [u8],
    ) -> Poll<Result<BodyPart, Error>> {
        loop {
            ready!(self.poll_next_frame(input, session))?;
            self.state = match self.state {
                State::InData => {
                    let read = ready!(self.frames.poll_payload(input, space))?;
                    if self.frames.left == 0 {
                        self.state = State::Body;
                    }
                    return Poll::Ready(Ok(BodyPart::Data(read)));
                }
                State::BeforeTrailers if self.frames.left > session.max_head_bytes as u64 => {
                    return Poll::Ready(Err(TRAILERS_TOO_LARGE));
                }
                State::BeforeTrailers => {
                    self.section.clear();
                    State::InTrailers
                }
                State::InTrailers => ready!(self.frames.poll_whole(input, &mut self.section))
                    .map(|()| State::AfterTrailers)?,
                State::AfterTrailers => {
                    match ready!(session.poll_known_frame(&mut self.frames, input))? {
                        Some(_) => return Poll::Ready(Err(Code::FrameUnexpected.into())),
                        None => State::Ended(BodyPart::Trailers),
                    }
                }
                State::Ended(part) => return Poll::Ready(Ok(part)),
                State::BeforeHead | State::InHead | State::TooLarge | State::Body => {
                    return Poll::Ready(Err(Code::Message.into()));
                }
            };
        }
    }

    /// Decodes the trailers, after [`BodyPart::Trailers`].
    ///
    /// # Errors
    /// They are malformed or too large.
    pub fn trailers<'f>(
        &self,
        list: &'f mut FieldList,
        session: &Session,
    ) -> Result<FieldIter<'f>, Error> {
        let fields = decode_fields(&self.section, list, session.max_head_bytes)?
            .ok_or(TRAILERS_TOO_LARGE)?;
        if fields.clone().all(|(name, value)| is_valid_field(name, value)) {
            Ok(fields)
        } else {
            Err(Code::Message.into())
        }
    }
}

const TRAILERS_TOO_LARGE: Error = Error { code: Code::Message, reason: Reason::HeadTooLarge };
