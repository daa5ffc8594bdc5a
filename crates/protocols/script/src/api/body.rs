//! The buffer object: the whole body of a message, or its current chunk.

use evenkeel_http1::is_grpc;
use mlua::Result;

use crate::context::{Context, Functions, Text, This, fail};
use crate::message::{Direction, Message};

pub(super) fn add(native: &Functions<'_>) -> Result<()> {
    native.add("has_trailers", |_, context, ()| Ok(context.message.borrow().trailers.is_some()))?;
    native.add("has_empty_buffer", |_, context, creates: bool| {
        let mut call = context.call.borrow_mut();
        call.has_empty_buffer |= creates;
        Ok(call.has_empty_buffer)
    })?;
    native.add("needs_final_chunk", |_, context, ()| {
        Ok(context.program.settings.has_final_chunk && needs_final_chunk(&context.message.borrow()))
    })?;
    native.add("set_at_final_chunk", |_, context, is_there: bool| {
        context.call.borrow_mut().is_at_final_chunk = is_there;
        Ok(())
    })?;
    native.add("replace_from", |_, context, (start, bytes): (usize, Text)| {
        let mut body = context.message.borrow().body.clone().unwrap_or_default();
        body.truncate(start);
        body.extend_from_slice(&bytes.0);

        // This copy is outside of Lua's memory, and a loop could append to it again and again.
        if body.len() > context.program.settings.memory_bytes {
            return fail("not enough memory for this body");
        }
        replace(context, &body).map(|()| bytes.0.len())
    })?;

    let buffer = native.add_table("buffer")?;
    buffer.add("length", |_, context, ()| {
        Ok(context.message.borrow().body.as_ref().map_or(0, Vec::len))
    })?;
    buffer.add("getBytes", |lua, context, (_, start, length): (This, f64, f64)| {
        if start < 0.0 || length < 0.0 {
            return fail(format!("getBytes({start}, {length}): an argument is negative"));
        }

        let (start, length) = (start as usize, length as usize);
        let message = context.message.borrow();
        let body = message.body.as_deref().unwrap_or_default();
        match body.get(start..).and_then(|rest| rest.get(..length)) {
            Some(bytes) => lua.create_string(bytes),
            None => fail(format!("getBytes({start}, {length}): the body has {} bytes", body.len())),
        }
    })?;
    buffer.add("setBytes", |_, context, (_, bytes): (This, Text)| {
        replace(context, &bytes.0).map(|()| bytes.0.len())
    })
}

/// Envoy ends every body of HTTP/1.1 with an empty chunk, but not that of a gRPC message.
fn needs_final_chunk(message: &Message) -> bool {
    let has_body =
        message.is_head_sent || message.body.as_ref().is_some_and(|body| !body.is_empty());
    has_body && !message.head.get("content-type").is_some_and(is_grpc)
}

fn replace(context: &Context, bytes: &[u8]) -> Result<()> {
    let mut message = context.message.borrow_mut();
    let Some(old) = &message.body else {
        return fail("this buffer is of another message; call body() first");
    };
    if old == bytes {
        return Ok(());
    }

    let is_upgrade = match context.call.borrow().direction {
        Direction::Request => message.head.get("upgrade").is_some(),
        Direction::Response => message.head.status() == 101,
    };
    if is_upgrade {
        return fail("an upgrade has no body");
    }
    // The client would put the result together with other parts.
    if message.head.status() == 206 {
        return fail("a partial response cannot be changed; remove the request's header range");
    }

    message.body = Some(bytes.to_vec());
    message.is_body_changed = true;
    Ok(())
}
