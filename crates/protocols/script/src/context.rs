//! What the functions that Lua calls can reach.
//!
//! The objects of the API exist once per instance, and act on the call that is running. So a call
//! creates no object, and one that a script has kept cannot show it another client's request.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use mlua::{BorrowedBytes, Error, FromLua, FromLuaMulti, IntoLuaMulti, Lua, Result, Table, Value};

use crate::budget::Budget;
use crate::message::{Direction, Message, Step};
use crate::program::Program;
use crate::request::RequestState;

/// How deeply Lua and the functions of this crate may call each other. Lua's own limit of 200 is
/// meant for C, whose frames on the worker's stack are much smaller.
const MAX_NESTING: u8 = 16;

/// The first argument of a method. It is not needed, and this type is the cheapest to convert.
pub(crate) type This = bool;

/// The state of one instance outside of Lua.
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) program: Arc<Program>,
    pub(crate) budget: Budget,
    /// That of the running call. No function calls into Lua code while it has borrowed this.
    pub(crate) message: RefCell<Message>,
    /// The same.
    pub(crate) call: RefCell<CallState>,
    /// The running call has used up its time.
    pub(crate) is_overdue: Cell<bool>,
    /// Where it has done so, or has last been seen while memory was short.
    pub(crate) place: RefCell<Option<String>>,
    /// How many functions of this crate are running.
    pub(crate) nesting: Cell<u8>,
}

/// What a call keeps while it waits.
#[derive(Debug, Default)]
pub(crate) struct CallState {
    pub(crate) request: Option<Rc<RequestState>>,
    pub(crate) direction: Direction,
    /// The head may grow to this length.
    pub(crate) max_head_bytes: usize,
    /// The script has tried to change headers that were sent already.
    pub(crate) has_late_edit: bool,
    /// The names of the fields that it has added, each followed by a space.
    pub(crate) added_names: Vec<u8>,
    /// A step that carries a message, and so is not returned through Lua.
    pub(crate) step: Option<Step>,
    pub(crate) http_calls: u32,
    pub(crate) keeps_duplicates: bool,
    pub(crate) has_read_path: bool,
    /// `body(true)` has returned an empty buffer for a message without a body.
    pub(crate) has_empty_buffer: bool,
    /// Its loop over `bodyChunks()` is at the empty chunk that follows the body.
    pub(crate) is_at_final_chunk: bool,
}

impl Context {
    /// Fails once the running call has used up its time.
    pub(crate) fn check_time(&self, lua: &Lua) -> Result<()> {
        if !self.is_overdue.get() {
            if self.budget.has_time() {
                return Ok(());
            }
            self.is_overdue.set(true);
            self.note_place(lua);
        }
        fail("out of CPU time")
    }

    /// Remembers the innermost line of the user's code.
    pub(crate) fn note_place(&self, lua: &Lua) {
        let frames = (0..8).map_while(|level| {
            lua.inspect_stack(level, |frame| {
                let file = frame.source().source?.strip_prefix('@')?.to_owned();
                Some(format!("{file}:{}", frame.current_line()?))
            })
        });
        self.place.replace(frames.flatten().next());
    }

    pub(crate) fn request(&self) -> Result<Rc<RequestState>> {
        self.call.borrow().request.clone().ok_or_else(|| Error::runtime("there is no request"))
    }
}

/// Fills a Lua table with functions.
pub(crate) struct Functions<'a> {
    pub(crate) lua: &'a Lua,
    pub(crate) context: &'a Rc<Context>,
    pub(crate) table: Table,
}

impl Functions<'_> {
    pub(crate) fn add<A: FromLuaMulti, R: IntoLuaMulti>(
        &self,
        name: &str,
        function: impl Fn(&Lua, &Context, A) -> Result<R> + 'static,
    ) -> Result<()> {
        let context = Rc::clone(self.context);
        let function = move |lua: &Lua, arguments| {
            let nesting = context.nesting.get();
            if nesting == MAX_NESTING {
                return fail("stack overflow");
            }

            context.nesting.set(nesting + 1);
            let result = function(lua, &context, arguments);
            context.nesting.set(nesting);
            result
        };
        self.table.raw_set(name, self.lua.create_function(function)?)
    }

    /// Adds an empty table, and returns it to be filled.
    pub(crate) fn add_table(&self, name: &str) -> Result<Self> {
        let table = self.lua.create_table()?;
        self.table.raw_set(name, &table)?;
        Ok(Self { table, ..*self })
    }
}

/// An argument that is a string or a number.
pub(crate) struct Text(pub(crate) BorrowedBytes);

impl Text {
    pub(crate) fn to_str(&self) -> Result<&str> {
        str::from_utf8(&self.0).map_err(|_| Error::runtime("a name must be valid UTF-8"))
    }
}

impl FromLua for Text {
    fn from_lua(value: Value, lua: &Lua) -> Result<Self> {
        let value = match value {
            Value::String(text) => return Ok(Self(text.as_bytes())),
            // Envoy's Lua has one type of number, and writes 4 / 2 as `2`, not as `2.0`.
            Value::Number(number) => whole_number(number).map_or(value, Value::Integer),
            Value::Integer(_) => value,
            other => return fail(format!("expected a string, got {}", other.type_name())),
        };
        BorrowedBytes::from_lua(value, lua).map(Self)
    }
}

pub(crate) fn whole_number(number: f64) -> Option<i64> {
    (number.fract() == 0.0 && number.abs() < 2_f64.powi(53)).then_some(number as i64)
}

/// Raises an error in the script.
pub(crate) fn fail<T>(message: impl Into<String>) -> Result<T> {
    Err(Error::RuntimeError(message.into()))
}
