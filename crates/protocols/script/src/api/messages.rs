//! `respond` and `httpCall`, whose heads are tables.

use std::time::Duration;

use evenkeel_http1::{GRPC_STATUS, GrpcStatus, Head, MAX_METHOD_BYTES, add_grpc_status, is_token};
use mlua::{FromLua, Lua, LuaString, Result, Table, Value};

use super::fields::{Access, access, checked_host, checked_status, checked_value, set_status_line};
use super::routing::find_pool;
use crate::context::{Context, Functions, Text, fail};
use crate::message::{Direction, HttpCall, Step, WholeMessage};

const MAX_HEAD_BYTES: usize = 64 << 10;
/// gRPC clients accept 8 KiB of headers, and a byte may need three.
const MAX_GRPC_MESSAGE_BYTES: usize = 2 << 10;
const MAX_HTTP_CALLS: u32 = 32;
/// Also for a call that names no timeout, which in Envoy waits for ever.
const MAX_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn add(native: &Functions<'_>) -> Result<()> {
    native.add("respond", |lua, context, (headers, body): (Table, Option<Text>)| {
        respond(context, &Written::read(lua, &headers)?, body.as_ref())
    })?;

    type Arguments = (Text, Table, Option<Text>, Table);
    native.add("http_call", |lua, context, (pool, headers, body, options): Arguments| {
        let head = Written::read(lua, &headers)?.request_head()?;
        let request = WholeMessage { head, body: bytes_of(body.as_ref()) };
        http_call(context, pool.to_str()?, request, &options)
    })
}

/// The head of a response as `httpCall` returns it.
pub(crate) fn response_headers(lua: &Lua, head: &Head, keeps_duplicates: bool) -> Result<Table> {
    let headers = lua.create_table()?;
    headers.raw_set(":status", head.status().to_string())?;

    for (name, value) in head.iter().filter(|(name, _)| !name.is("connection")) {
        let name = lua.create_string(name.as_bytes().to_ascii_lowercase())?;
        let value = lua.create_string(value)?;
        match headers.raw_get(&name)? {
            Value::String(first) if keeps_duplicates => {
                headers.raw_set(name, lua.create_sequence_from([first, value])?)?;
            }
            Value::Table(earlier) => earlier.raw_push(value)?,
            _ => headers.raw_set(name, value)?,
        }
    }
    Ok(headers)
}

pub(crate) fn response_body(lua: &Lua, body: &[u8]) -> Result<Option<LuaString>> {
    (!body.is_empty()).then(|| lua.create_string(body)).transpose()
}

fn respond(context: &Context, written: &Written, body: Option<&Text>) -> Result<()> {
    let mut call = context.call.borrow_mut();
    if call.direction == Direction::Response {
        return fail(
            "respond() is only for envoy_on_request; replace :status and the body instead",
        );
    }

    let mut head = written.fields.clone();
    set_status_line(&mut head, checked_status(written.pseudo_header(":status")?)?, None);

    let mut body = bytes_of(body);
    if is_native_grpc(&context.message.borrow().head) {
        convert_to_grpc(&mut head, &std::mem::take(&mut body));
    } else if !body.is_empty() && head.get("content-type").is_none() {
        head.add("content-type", "text/plain");
    }
    call.step = Some(Step::Respond(Box::new(WholeMessage { head, body })));
    Ok(())
}

/// A response in gRPC-Web has its trailers in the body, so a script can write it itself.
fn is_native_grpc(request: &Head) -> bool {
    let content_type = request.get("content-type").unwrap_or_default();
    matches!(content_type.strip_prefix(b"application/grpc"), Some([] | [b'+', ..]))
}

/// Makes a response "Trailers-Only", with the body as its message. A script's own fields stay.
fn convert_to_grpc(head: &mut Head, body: &[u8]) {
    let status = match head.status() {
        400 => GrpcStatus::Internal,
        401 => GrpcStatus::Unauthenticated,
        403 => GrpcStatus::PermissionDenied,
        404 => GrpcStatus::Unimplemented,
        429 | 502..=504 => GrpcStatus::Unavailable,
        _ => GrpcStatus::Unknown,
    };
    let message = String::from_utf8_lossy(&body[..body.len().min(MAX_GRPC_MESSAGE_BYTES)]);
    let mut derived = Head::default();
    add_grpc_status(&mut derived, status, message.trim_matches(' '));

    set_status_line(head, 200, None);
    head.set("content-type", "application/grpc");
    for name in [GRPC_STATUS, "grpc-message"] {
        if let (None, Some(value @ [_, ..])) = (head.get(name), derived.get(name)) {
            head.add(name, value);
        }
    }
}

fn http_call(context: &Context, pool: &str, request: WholeMessage, options: &Table) -> Result<()> {
    let pool = find_pool(context, pool)?.clone();
    let timeout = match options.raw_get::<Option<f64>>("timeout_ms")?.unwrap_or(0.0) {
        0.0 => MAX_TIMEOUT,
        ms => match Duration::try_from_secs_f64(ms / 1e3) {
            Ok(timeout) => timeout.min(MAX_TIMEOUT),
            Err(_) => return fail("the timeout of httpCall() must not be negative"),
        },
    };
    let is_asynchronous = options.raw_get("asynchronous")?;
    let names_client = options.raw_get::<Option<bool>>("send_xff")?.unwrap_or(true);

    let mut call = context.call.borrow_mut();
    call.http_calls += 1;
    if call.http_calls > MAX_HTTP_CALLS {
        return fail(format!("a script can make at most {MAX_HTTP_CALLS} calls for one message"));
    }
    call.keeps_duplicates = options.raw_get("return_duplicate_headers")?;

    let wanted = HttpCall { pool, request, timeout, is_asynchronous, names_client };
    if !matches!(call.step, Some(Step::Respond(_))) {
        call.step = Some(Step::HttpCall(Box::new(wanted)));
    }
    Ok(())
}

fn bytes_of(body: Option<&Text>) -> Vec<u8> {
    body.map(|body| body.0.to_vec()).unwrap_or_default()
}

/// A table of headers.
struct Written {
    pseudo_headers: Vec<(String, Vec<u8>)>,
    fields: Head,
    /// It has `te: trailers`, which gRPC servers require.
    accepts_trailers: bool,
}

impl Written {
    fn read(lua: &Lua, table: &Table) -> Result<Self> {
        let mut entries: Vec<(String, Value)> = table.pairs().take(1_000).collect::<Result<_>>()?;
        if entries.len() == 1_000 {
            return fail("the table has too many headers");
        }
        // The order of a table differs from run to run.
        entries.sort_by(|(one, _), (other, _)| one.cmp(other));

        let mut written =
            Self { pseudo_headers: Vec::new(), fields: Head::default(), accepts_trailers: false };
        for (name, value) in entries {
            match value {
                Value::Table(list) => {
                    list.sequence_values().try_for_each(|value| written.add(&name, &value?))?;
                }
                value => written.add(&name, &Text::from_lua(value, lua)?)?,
            }
        }
        Ok(written)
    }

    fn add(&mut self, name: &str, value: &Text) -> Result<()> {
        let value = checked_value(name, &value.0)?;
        if self.fields.as_bytes().len() + name.len() + value.len() > MAX_HEAD_BYTES {
            return fail("the headers are larger than 64 KiB");
        }

        let mut set_pseudo_header = |name: &str| {
            self.pseudo_headers.retain(|(own, _)| own != name);
            self.pseudo_headers.push((name.to_owned(), value.to_vec()));
        };
        if name.starts_with(':') {
            set_pseudo_header(name);
            return Ok(());
        }

        match access(name)? {
            Access::Free => self.fields.add(name, value),
            Access::Host => set_pseudo_header(":authority"),
            Access::Reserved if name.eq_ignore_ascii_case("te") => {
                let mut codings = value.split(|byte| *byte == b',');
                self.accepts_trailers |=
                    codings.any(|coding| coding.trim_ascii().eq_ignore_ascii_case(b"trailers"));
            }
            // Scripts copy whole heads from other messages, whose connections do not matter here.
            Access::Derived | Access::Reserved => {}
        }
        Ok(())
    }

    fn pseudo_header(&self, name: &str) -> Result<&[u8]> {
        match self.pseudo_headers.iter().find(|(own, _)| own == name) {
            Some((_, value)) => Ok(value),
            None => fail(format!("the table of headers needs {name}")),
        }
    }

    fn request_head(&self) -> Result<Head> {
        let method = String::from_utf8_lossy(self.pseudo_header(":method")?);
        let is_valid =
            (1..=MAX_METHOD_BYTES).contains(&method.len()) && is_token(method.as_bytes());
        if !is_valid || method.eq_ignore_ascii_case("CONNECT") {
            return fail(format!("{method:?} cannot be the :method of a call"));
        }

        let path = self.pseudo_header(":path")?;
        let is_encoded = path.iter().all(|byte| byte.is_ascii_graphic() && *byte != b'#');
        if !path.starts_with(b"/") || !is_encoded {
            return fail("a :path must begin with a slash, and be percent-encoded");
        }

        let mut head = Head::default();
        head.start_request(&method, path);
        head.add("host", checked_host(self.pseudo_header(":authority")?)?);
        head.append(&self.fields);
        if self.accepts_trailers {
            head.add("connection", "te");
            head.add("te", "trailers");
        }
        Ok(head)
    }
}
