//! A script that sees a body chunk by chunk, while it is sent.
//!
//! Scripts for Envoy replace the last chunk after their loop has ended. So a chunk is held back until
//! the next one arrives, or until the sender pauses.

use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::{fmt, mem};

use evenkeel_config::{OnFilterError, Script};
use evenkeel_script::{Call, Direction, HttpCall, Input, Level, Message, Step, WholeMessage};
use evenkeel_types::Reason;

use super::calls;
use super::instances::{Instances, Loaded};
use crate::body::filter::{BodyFilter, Frame};
use crate::upstream::subrequest::SubrequestSender;

const STREAMED: &str = "body() is not possible after bodyChunks() or trailers()";
const FORWARDED: &str =
    "respond() comes too late after bodyChunks(), so the request is cut off; use body() instead";

/// A call that waits.
pub(super) struct RunningScript {
    pub(super) loaded: Rc<Loaded>,
    pub(super) instances: Rc<Instances>,
    pub(super) on_error: OnFilterError,
    pub(super) call: Call,
}

pub(super) struct ScriptStream {
    /// `None` once it has ended. The rest of the body then passes unchanged.
    script: Option<RunningScript>,
    direction: Direction,
    /// Its body is the chunk that is held back.
    message: Message,
    /// The script waits for a chunk, and not for the end.
    wants_chunks: bool,
    /// The script has emptied the latest chunk, and may still have to write those bytes.
    has_emptied_chunk: bool,
    sender: Option<Rc<dyn SubrequestSender>>,
    /// The call that the script waits for.
    pending: Option<Pin<Box<dyn Future<Output = WholeMessage>>>>,
    /// What is to be sent next.
    released: Vec<u8>,
    /// The output that was returned last.
    output: Vec<u8>,
    has_ended: bool,
    has_sent_trailers: bool,
    has_sent_end: bool,
}

impl ScriptStream {
    pub(super) fn new(
        script: RunningScript,
        direction: Direction,
        message: Message,
        sender: Option<Rc<dyn SubrequestSender>>,
        wanted: &Step,
    ) -> Self {
        Self {
            script: Some(script),
            direction,
            message,
            wants_chunks: matches!(wanted, Step::Chunk),
            has_emptied_chunk: false,
            sender,
            pending: None,
            released: Vec::new(),
            output: Vec::new(),
            has_ended: false,
            has_sent_trailers: false,
            has_sent_end: false,
        }
    }

    /// Runs the script until it waits for more of the body or for a call, or ends.
    fn advance(&mut self, mut input: Input<'_>) -> Result<(), Reason> {
        while let Some(mut script) = self.script.take() {
            let step = match script.loaded.resume(&mut script.call, &mut self.message, &input) {
                Ok(step) => step,
                Err(error) => {
                    let on_error = self.on_error(&script);
                    return script.instances.handle_failure(&script.loaded, on_error, &error);
                }
            };

            input = match step {
                Step::Done => return Ok(()),
                // The script wants to stop the request, so `on_error` must not let the rest pass.
                Step::Respond(_) => {
                    let Script { name, file, .. } = &*script.loaded.script;
                    let message = format!("failed: {file}: {FORWARDED}");
                    script.instances.log(name.as_str(), Level::Warn, &message);
                    return Err(Reason::ScriptFailed);
                }
                Step::Body => Input::Error(STREAMED),
                Step::HttpCall(call) => {
                    self.send(*call, &script);
                    Input::End
                }
                Step::Chunk | Step::Trailers if self.has_ended => Input::End,
                Step::Chunk | Step::Trailers => {
                    self.wants_chunks = matches!(step, Step::Chunk);
                    self.has_emptied_chunk = self.message.body.as_ref().is_some_and(Vec::is_empty);
                    self.script = Some(script);
                    return Ok(());
                }
            };

            self.script = Some(script);
            if self.pending.is_some() {
                break;
            }
        }
        Ok(())
    }

    /// A response stays whole if the script fails only at the empty chunk that we have added, or by
    /// changing a header after the last chunk. A request does not, because the rest of the script may be a guard.
    fn on_error(&self, script: &RunningScript) -> OnFilterError {
        let is_harmless =
            script.call.is_at_final_chunk() || (self.has_ended && script.call.has_late_edit());
        let is_whole = is_harmless && !self.has_emptied_chunk;
        if is_whole && self.direction == Direction::Response {
            OnFilterError::Pass
        } else {
            script.on_error
        }
    }

    fn send(&mut self, mut call: HttpCall, script: &RunningScript) {
        calls::complete(&mut call, self.message.request(self.direction));
        let max_bytes = script.loaded.script.max_body_bytes as usize;
        let sender = self.sender.clone();

        if !call.is_asynchronous {
            self.pending = Some(Box::pin(async move {
                let Some(sender) = sender else { return calls::failure(Reason::Draining) };
                calls::send(&*sender, &call, max_bytes).await
            }));
        } else if let Some(sender) = sender {
            calls::send_and_discard(&*sender, &call, max_bytes, &script.instances);
        }
    }

    /// An empty chunk takes its place, so what the script still writes is appended to the body.
    fn release_chunk(&mut self) {
        self.released.append(self.message.body.get_or_insert_default());
    }
}

impl BodyFilter for ScriptStream {
    fn handle_frame(&mut self, frame: Frame<'_>) -> Result<(), Reason> {
        match frame {
            Frame::Data(data) => {
                self.release_chunk();
                self.message.body.get_or_insert_default().extend_from_slice(data);
                if self.wants_chunks { self.advance(Input::Chunk) } else { Ok(()) }
            }
            // The only trailer that such a request keeps is the digest of the old body.
            Frame::Trailers(_) if self.direction == Direction::Request => Ok(()),
            Frame::Trailers(trailers) => {
                self.message.trailers = Some(Box::new(mem::take(trailers)));
                Ok(())
            }
            Frame::End => {
                self.has_ended = true;
                // A script may write into the final chunk of an empty body too.
                self.message.body.get_or_insert_default();
                self.advance(Input::End)
            }
        }
    }

    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Frame<'_>>, Reason>> {
        while let Some(pending) = &mut self.pending {
            let response = ready!(pending.as_mut().poll(cx));
            self.pending = None;
            self.advance(Input::Response(&response))?;
        }

        if self.script.is_none() {
            self.release_chunk();
        }
        if !self.released.is_empty() {
            self.output = mem::take(&mut self.released);
            return Poll::Ready(Ok(Some(Frame::Data(&self.output))));
        }
        if !self.has_ended {
            return Poll::Ready(Ok(None));
        }

        let trailers = self.message.trailers.as_deref_mut().filter(|own| own.has_fields());
        Poll::Ready(Ok(match trailers {
            Some(trailers) if !mem::replace(&mut self.has_sent_trailers, true) => {
                Some(Frame::Trailers(trailers))
            }
            _ => (!mem::replace(&mut self.has_sent_end, true)).then_some(Frame::End),
        }))
    }

    fn flush(&mut self) -> Result<(), Reason> {
        self.release_chunk();
        Ok(())
    }
}

impl fmt::Debug for ScriptStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScriptStream").field("direction", &self.direction).finish_non_exhaustive()
    }
}
