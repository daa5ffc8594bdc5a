//! Why a script has failed, and where.

use mlua::Error;

/// The name of the chunks that are written in Lua, but are not the user's.
pub(crate) const OWN_CHUNK: &str = "=[evenkeel]";
const TRACEBACK: &str = "stack traceback:";
const MAX_MESSAGE_BYTES: usize = 1_024;

/// A failure of a script. Its text begins with the file and the line.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ScriptError {
    /// Its kind.
    pub kind: FailureKind,
    message: String,
}

/// The kinds of failure that metrics tell apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureKind {
    /// An error of Lua, of our API, or one that the script has raised.
    Error,
    /// It has used up its CPU time.
    CpuTime,
    /// Its instance has used up its memory.
    Memory,
}

impl FailureKind {
    /// In the order of their numbers.
    pub const ALL: [Self; 3] = [Self::Error, Self::CpuTime, Self::Memory];

    /// Its name in metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::CpuTime => "cpu-time",
            Self::Memory => "memory",
        }
    }
}

impl ScriptError {
    pub(crate) fn new(kind: FailureKind, mut message: String) -> Self {
        message.truncate(message.floor_char_boundary(MAX_MESSAGE_BYTES));
        Self { kind, message }
    }
}

/// Whether an allocation has failed, also inside one of our functions.
pub(crate) fn is_out_of_memory(error: &Error) -> bool {
    match error {
        Error::MemoryError(_) => true,
        Error::CallbackError { cause, .. } | Error::BadArgument { cause, .. } => {
            is_out_of_memory(cause)
        }
        _ => false,
    }
}

/// The text of an error, without its traceback. It begins with the place in the user's code, or
/// else with `fallback`.
pub(crate) fn describe(error: &Error, fallback: &str) -> String {
    let (text, place) = parts(error);
    let text = without_own_place(&text).unwrap_or(&text);

    match place_of(text) {
        Some(_) => text.to_owned(),
        None => format!("{}: {text}", place.as_deref().unwrap_or(fallback)),
    }
}

/// The rest of a message that begins with a line of our own Lua code, which means nothing to the user.
pub(crate) fn without_own_place(text: &str) -> Option<&str> {
    let (_, message) = text.strip_prefix(&OWN_CHUNK[1..])?.split_once(": ")?;
    Some(message)
}

/// The innermost message, and the innermost place in the user's code.
fn parts(error: &Error) -> (String, Option<String>) {
    let first_place = |traceback: &str| {
        traceback.lines().find_map(|line| place_of(line.trim_start())).map(str::to_owned)
    };

    match error {
        Error::CallbackError { traceback, cause } => {
            let (text, place) = parts(cause);
            (text, place.or_else(|| first_place(traceback)))
        }
        Error::RuntimeError(text) => {
            let (text, traceback) = text.rsplit_once(TRACEBACK).unwrap_or((text, ""));
            (text.trim_end().to_owned(), first_place(traceback))
        }
        Error::SyntaxError { message, .. } => (message.clone(), None),
        other => (other.to_string(), None),
    }
}

/// `FILE:LINE`, if the text begins with that and a colon.
fn place_of(text: &str) -> Option<&str> {
    let (place, _) = text.split_once(": ")?;
    let (file, line) = place.rsplit_once(':')?;
    (!file.starts_with('[') && line.parse::<u32>().is_ok()).then_some(place)
}
