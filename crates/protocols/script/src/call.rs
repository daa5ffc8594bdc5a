//! One run of `envoy_on_request` or `envoy_on_response`.

use std::mem;
use std::rc::Rc;
use std::time::Duration;

use mlua::{Error, Thread};

use crate::api::{response_body, response_headers};
use crate::context::CallState;
use crate::error::ScriptError;
use crate::instance::Instance;
use crate::message::{Direction, Message, Step, WholeMessage};
use crate::request::RequestState;

/// How much a script may add to a head.
const MAX_ADDED_HEAD_BYTES: usize = 64 << 10;
const MAX_IDLE_COROUTINES: usize = 16;
const FINAL_CHUNK_NOTE: &str = "at the empty last chunk, which `empty_last_chunk = false` omits";

/// A call that has not begun, or waits. Dropping it runs no further code of the script.
#[derive(Debug)]
pub struct Call {
    instance: Rc<Instance>,
    coroutine: Option<Thread>,
    state: CallState,
    time_left: Duration,
    elapsed: Duration,
}

/// What a call is resumed with.
#[derive(Debug)]
pub enum Input<'a> {
    /// It has not run yet.
    Start,
    /// All of the body is in the message.
    Body,
    /// The next chunk is in the message.
    Chunk,
    /// There is no body or no further chunk, or its last step has no result.
    End,
    /// The response to its request.
    Response(&'a WholeMessage),
    /// What it waits for is impossible, so this error is raised in the script.
    Error(&'a str),
}

impl Call {
    /// A call of a script that [handles](Instance::handles) this direction.
    pub fn new(instance: Rc<Instance>, request: Rc<RequestState>, direction: Direction) -> Self {
        let (coroutine, added_names) = instance.idle.borrow_mut().pop().unzip();
        let added_names = added_names.unwrap_or_default();
        let state =
            CallState { request: Some(request), direction, added_names, ..Default::default() };

        let time_left = instance.context.program.settings.cpu_time;
        Self { instance, coroutine, state, time_left, elapsed: Duration::ZERO }
    }

    /// Runs the script until it ends or has to wait.
    ///
    /// # Errors
    /// The script has failed. The call is over, and its edits so far stay in the message.
    pub fn resume(
        &mut self,
        message: &mut Message,
        input: &Input<'_>,
    ) -> Result<Step, ScriptError> {
        let instance = Rc::clone(&self.instance);
        let context = &instance.context;
        match input {
            Input::Start => {
                self.state.max_head_bytes = message.head.as_bytes().len() + MAX_ADDED_HEAD_BYTES;
            }
            // A stream may have any length.
            Input::Chunk => self.time_left = context.program.settings.cpu_time,
            _ => {}
        }

        let direction = self.state.direction;
        mem::swap(message, &mut context.message.borrow_mut());
        mem::swap(&mut self.state, &mut context.call.borrow_mut());
        context.budget.start(self.time_left);

        let result = self.run(direction, input);

        let usage = context.budget.stop();
        mem::swap(message, &mut context.message.borrow_mut());
        mem::swap(&mut self.state, &mut context.call.borrow_mut());
        self.time_left = usage.left;
        self.elapsed += usage.elapsed;

        let result = match result {
            Ok(_) if context.is_overdue.get() => Err(Error::runtime("out of CPU time")),
            result => result,
        };
        match result {
            Ok(wanted) => Ok(self.step(wanted)),
            Err(error) if self.state.is_at_final_chunk => {
                let failure = instance.handle_failure(&error, direction);
                Err(ScriptError::new(failure.kind, format!("{failure} ({FINAL_CHUNK_NOTE})")))
            }
            Err(error) => Err(instance.handle_failure(&error, direction)),
        }
    }

    /// How long it has run since this was last asked, without the times that it has waited.
    pub fn take_elapsed(&mut self) -> Duration {
        mem::take(&mut self.elapsed)
    }

    /// Whether it has looked at the path of the request.
    pub fn has_read_path(&self) -> bool {
        self.state.has_read_path
    }

    /// Whether it has handled all bytes of the body, and is at the empty chunk that follows them.
    pub fn is_at_final_chunk(&self) -> bool {
        self.state.is_at_final_chunk
    }

    /// Whether the script has tried to change headers that were sent already.
    pub fn has_late_edit(&self) -> bool {
        self.state.has_late_edit
    }

    /// The numbers on both sides of a yield are those of `lua/envoy.lua`.
    fn run(&mut self, direction: Direction, input: &Input<'_>) -> mlua::Result<u8> {
        let coroutine = match &self.coroutine {
            Some(coroutine) => coroutine,
            None => self.coroutine.insert(self.instance.new_coroutine()?),
        };

        let lua = &self.instance.lua;
        match input {
            Input::Start => coroutine.resume(direction == Direction::Response),
            Input::End => coroutine.resume(0),
            Input::Body => coroutine.resume(1),
            Input::Chunk => coroutine.resume(2),
            Input::Error(message) => coroutine.resume((false, *message)),
            Input::Response(response) => {
                let keeps_duplicates = self.instance.context.call.borrow().keeps_duplicates;
                let headers = response_headers(lua, &response.head, keeps_duplicates)?;
                coroutine.resume((headers, response_body(lua, &response.body)?))
            }
        }
    }

    fn step(&mut self, wanted: u8) -> Step {
        match (self.state.step.take(), wanted) {
            // This holds also if the script has caught the error of a yield that was not possible.
            (Some(step @ Step::Respond(_)), _) | (Some(step), 4) => step,
            (_, 1) => Step::Body,
            (_, 2) => Step::Chunk,
            (_, 3) => Step::Trailers,
            _ => {
                self.recycle();
                Step::Done
            }
        }
    }

    fn recycle(&mut self) {
        let mut idle = self.instance.idle.borrow_mut();
        if idle.len() < MAX_IDLE_COROUTINES
            && let Some(coroutine) = self.coroutine.take()
        {
            self.state.added_names.clear();
            idle.push((coroutine, mem::take(&mut self.state.added_names)));
        }
    }
}
