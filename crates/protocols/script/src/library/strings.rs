//! `string.find`, `match`, `gmatch` and `gsub`, on our own [matcher](super::pattern).

use std::ops::Range;

use mlua::{BorrowedBytes, Error, FromLua, Lua, MultiValue, Result, Value};

use super::pattern::{Capture, Matcher, PatternError};
use crate::context::{Context, Functions, Text, fail};

const SPECIAL: &[u8] = b"^$*+?.([%-";

impl From<PatternError> for Error {
    fn from(error: PatternError) -> Self {
        Self::runtime(error)
    }
}

pub(super) fn add(native: &Functions<'_>) -> Result<()> {
    native.add("find", find)?;
    native.add("match", first_match)?;
    native.add("next_match", next_match)?;
    native.add("gsub", substitute)
}

fn find(
    lua: &Lua,
    context: &Context,
    (Text(text), Text(pattern), init, is_plain): (Text, Text, Option<f64>, bool),
) -> Result<MultiValue> {
    let start = start_of(init, text.len());
    let may_continue = || context.check_time(lua).is_ok();
    let mut matcher = Matcher::new(&text, &pattern, true, &may_continue);

    let found = if is_plain || !pattern.iter().any(|byte| SPECIAL.contains(byte)) {
        let at = text.get(start..).and_then(|rest| memchr::memmem::find(rest, &pattern));
        at.map(|at| start + at..start + at + pattern.len())
    } else {
        matcher.find(start, None)?
    };
    let Some(found) = found else { return Ok(no_match()) };

    let mut values = captures(lua, &matcher, None)?;
    values.push_front(Value::Integer(found.end as i64));
    values.push_front(Value::Integer(found.start as i64 + 1));
    Ok(values)
}

fn first_match(
    lua: &Lua,
    context: &Context,
    (Text(text), Text(pattern), init): (Text, Text, Option<f64>),
) -> Result<MultiValue> {
    let may_continue = || context.check_time(lua).is_ok();
    let mut matcher = Matcher::new(&text, &pattern, true, &may_continue);
    match matcher.find(start_of(init, text.len()), None)? {
        Some(found) => captures(lua, &matcher, Some(found)),
        None => Ok(no_match()),
    }
}

/// One step of `gmatch`: where the match ends, and then its captures.
fn next_match(
    lua: &Lua,
    context: &Context,
    (Text(text), Text(pattern), init, last_end): (Text, Text, Option<f64>, Option<usize>),
) -> Result<MultiValue> {
    let may_continue = || context.check_time(lua).is_ok();
    let mut matcher = Matcher::new(&text, &pattern, false, &may_continue);
    let start = last_end.unwrap_or_else(|| start_of(init, text.len()));
    let Some(found) = matcher.find(start, last_end)? else { return Ok(MultiValue::new()) };

    let mut values = captures(lua, &matcher, Some(found.clone()))?;
    values.push_front(Value::Integer(found.end as i64));
    Ok(values)
}

fn substitute(
    lua: &Lua,
    context: &Context,
    (Text(text), Text(pattern), replacement, max): (Text, Text, Value, Option<f64>),
) -> Result<(mlua::LuaString, i64)> {
    let replacement = Replacement::of(lua, replacement)?;
    let may_continue = || context.check_time(lua).is_ok();
    let mut matcher = Matcher::new(&text, &pattern, true, &may_continue);

    // The result is not in Lua's memory yet, but counts as if it were.
    let max_bytes = context.program.settings.memory_bytes.saturating_sub(lua.used_memory() / 2);
    let mut out = Output { bytes: Vec::new(), max_bytes };
    let mut last_end = None;
    let mut count = 0;

    while count < max.map_or(i64::MAX, |max| max as i64)
        && let Some(found) = matcher.find(last_end.unwrap_or(0), last_end)?
    {
        out.push(&text[last_end.unwrap_or(0)..found.start])?;
        last_end = Some(found.end);
        count += 1;
        replacement.write(lua, &matcher, found, &mut out)?;

        if matcher.is_anchored {
            break;
        }
        if count % 64 == 0 {
            context.check_time(lua)?;
        }
    }

    out.push(&text[last_end.unwrap_or(0)..])?;
    Ok((lua.create_string(out.bytes)?, count))
}

/// The third argument of `gsub`.
enum Replacement {
    Template(BorrowedBytes),
    Table(mlua::Table),
    Function(mlua::Function),
}

struct Output {
    bytes: Vec<u8>,
    max_bytes: usize,
}

impl Output {
    fn push(&mut self, bytes: &[u8]) -> Result<()> {
        if self.bytes.len() + bytes.len() > self.max_bytes {
            return Err(Error::MemoryError("not enough memory".to_owned()));
        }
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }
}

impl Replacement {
    fn of(lua: &Lua, value: Value) -> Result<Self> {
        Ok(match value {
            Value::Table(table) => Self::Table(table),
            Value::Function(function) => Self::Function(function),
            other => Self::Template(Text::from_lua(other, lua)?.0),
        })
    }

    fn write(
        &self,
        lua: &Lua,
        matcher: &Matcher<'_>,
        found: Range<usize>,
        out: &mut Output,
    ) -> Result<()> {
        let value: Value = match self {
            Self::Template(template) => return write_template(template, matcher, &found, out),
            Self::Table(table) => {
                let whole = Capture::Text(found.clone());
                table.get(value_of(lua, matcher, matcher.captures.first().unwrap_or(&whole))?)?
            }
            Self::Function(function) => {
                function.call(captures(lua, matcher, Some(found.clone()))?)?
            }
        };

        match value {
            Value::Nil | Value::Boolean(false) => out.push(&matcher.text[found]),
            value => out.push(&Text::from_lua(value, lua)?.0),
        }
    }
}

fn write_template(
    mut template: &[u8],
    matcher: &Matcher<'_>,
    found: &Range<usize>,
    out: &mut Output,
) -> Result<()> {
    let whole = &matcher.text[found.clone()];
    while let Some(at) = memchr::memchr(b'%', template) {
        out.push(&template[..at])?;
        match template.get(at + 1) {
            Some(b'0') => out.push(whole)?,
            Some(b'1') if matcher.captures.is_empty() => out.push(whole)?,
            Some(digit @ b'1'..=b'9') => match matcher.captures.get(usize::from(digit - b'1')) {
                Some(Capture::Text(range)) => out.push(&matcher.text[range.clone()])?,
                Some(Capture::Position(at)) => out.push((at + 1).to_string().as_bytes())?,
                Some(Capture::Open(_)) => return Err(PatternError::OpenCapture.into()),
                None => return Err(PatternError::CaptureIndex.into()),
            },
            // Lua 5.4 allows only `%%`, but Envoy's Lua takes any byte for itself.
            Some(other) => out.push(&[*other])?,
            None => return fail("invalid use of '%' in replacement string"),
        }
        template = &template[at + 2..];
    }
    out.push(template)
}

/// The captures of the last match. If there are none, `whole` stands for them.
fn captures(lua: &Lua, matcher: &Matcher<'_>, whole: Option<Range<usize>>) -> Result<MultiValue> {
    let whole = whole.map(Capture::Text);
    let all = if matcher.captures.is_empty() { whole.as_slice() } else { &matcher.captures[..] };
    all.iter().map(|capture| value_of(lua, matcher, capture)).collect()
}

fn value_of(lua: &Lua, matcher: &Matcher<'_>, capture: &Capture) -> Result<Value> {
    match capture {
        Capture::Text(range) => lua.create_string(&matcher.text[range.clone()]).map(Value::String),
        Capture::Position(at) => Ok(Value::Integer(*at as i64 + 1)),
        Capture::Open(_) => Err(PatternError::OpenCapture.into()),
    }
}

fn no_match() -> MultiValue {
    MultiValue::from_iter([Value::Nil])
}

/// The offset for a position that counts from 1, or from the end if it is negative. As in LuaJIT, a
/// fraction is cut off.
fn start_of(init: Option<f64>, length: usize) -> usize {
    let init = init.map_or(1, |init| init as i64);
    let distance = usize::try_from(init.unsigned_abs()).unwrap_or(usize::MAX);
    if init < 0 { length.saturating_sub(distance) } else { distance.saturating_sub(1) }
}
