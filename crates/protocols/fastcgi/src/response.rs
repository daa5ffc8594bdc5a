//! Decodes the records of a response. It keeps none of their content, so output streams.

use crate::record::{END_REQUEST, HEADER_BYTES, REQUEST_ID, STDERR, STDOUT, VERSION};

/// The values of `protocolStatus` (§5.5).
const REQUEST_COMPLETE: u8 = 0;
const OVERLOADED: u8 = 2;
const END_BYTES: usize = 8;

/// A part of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event<'i> {
    /// Some of the CGI response; never empty.
    Stdout(&'i [u8]),
    /// Some of the script's error output; never empty.
    Stderr(&'i [u8]),
    /// The response is complete.
    End,
}

/// Why a response is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes are not the records of a responder.
    #[error("the response is not FastCGI")]
    Malformed,
    /// The server has not run the request.
    #[error("the server is overloaded")]
    Overloaded,
}

/// The position in the records of one response.
#[derive(Debug, Default)]
pub struct ResponseDecoder {
    is_stderr: bool,
    content_left: usize,
    padding_left: usize,
    is_ended: bool,
}

impl ResponseDecoder {
    /// Returns how many bytes of `input` are consumed, and the event in them; `None` if it takes more
    /// input. `Stdout` has at most `max_stdout` bytes, which must not be 0. `End` repeats.
    ///
    /// # Errors
    /// See [`DecodeError`]. Nothing more can be decoded then.
    pub fn decode<'i>(
        &mut self,
        input: &'i [u8],
        max_stdout: usize,
    ) -> Result<(usize, Option<Event<'i>>), DecodeError> {
        let mut rest = input;
        while !self.is_ended && self.content_left == 0 {
            let padding = self.padding_left.min(rest.len());
            self.padding_left -= padding;
            rest = &rest[padding..];

            match self.begin_record(rest)? {
                Some(length) => rest = &rest[length..],
                None => return Ok((input.len() - rest.len(), None)),
            }
        }

        let skipped = input.len() - rest.len();
        if self.is_ended {
            return Ok((skipped, Some(Event::End)));
        }

        let max =
            if self.is_stderr { self.content_left } else { self.content_left.min(max_stdout) };
        let content = &rest[..rest.len().min(max)];
        self.content_left -= content.len();
        let event = match content {
            [] => None,
            _ if self.is_stderr => Some(Event::Stderr(content)),
            _ => Some(Event::Stdout(content)),
        };
        Ok((skipped + content.len(), event))
    }

    /// Reads a header, or all of the last record. Returns its length once it is complete.
    fn begin_record(&mut self, input: &[u8]) -> Result<Option<usize>, DecodeError> {
        let Some((header, content)) = input.split_first_chunk::<HEADER_BYTES>() else {
            return Ok(None);
        };
        let [VERSION, kind, 0, REQUEST_ID, high, low, padding, _] = *header else {
            return Err(DecodeError::Malformed);
        };
        let length = usize::from(u16::from_be_bytes([high, low]));

        match (kind, length) {
            (STDOUT | STDERR, _) => {
                self.is_stderr = kind == STDERR;
                self.content_left = length;
                self.padding_left = padding.into();
                Ok(Some(HEADER_BYTES))
            }
            (END_REQUEST, END_BYTES) => match content.first_chunk::<END_BYTES>() {
                None => Ok(None),
                Some([.., REQUEST_COMPLETE, _, _, _]) => {
                    self.is_ended = true;
                    Ok(Some(HEADER_BYTES + END_BYTES))
                }
                Some([.., OVERLOADED, _, _, _]) => Err(DecodeError::Overloaded),
                Some(_) => Err(DecodeError::Malformed),
            },
            _ => Err(DecodeError::Malformed),
        }
    }
}
