//! What Envoy's handle lacks: the choice of a pool, of targets and of a hash key, and fields of the access log.

use evenkeel_http_filters::filter::{EditError, Request};
use evenkeel_types::PoolName;
use mlua::{Error, Result};

use crate::context::{Context, Functions, Text, This, fail};
use crate::message::Direction;

const MAX_HASH_KEY_BYTES: usize = 4 << 10;

pub(super) fn add(native: &Functions<'_>) -> Result<()> {
    let methods = native.add_table("routing")?;
    methods.add("setPool", |_, context, (_, name): (This, Text)| {
        let pool = find_pool(context, name.to_str()?)?;
        require_unsent(context, "setPool")?;
        edit(context, |request| request.set_pool(pool.as_str()))
    })?;

    methods.add("setLabel", |_, context, (_, name, value): (This, Text, Text)| {
        let (name, value) = (name.to_str()?, value.to_str()?);
        require_unsent(context, "setLabel")?;
        edit(context, |request| request.set_label(name, value))
    })?;

    methods.add("setTarget", |_, context, (_, target): (This, Text)| {
        let target = target.to_str()?;
        require_unsent(context, "setTarget")?;
        edit(context, |request| request.set_target(target))
    })?;

    methods.add("setHashKey", |_, context, (_, key): (This, Text)| {
        require_unsent(context, "setHashKey")?;
        edit(context, |request| {
            request.set_hash_key(&key.0[..key.0.len().min(MAX_HASH_KEY_BYTES)]);
            Ok(())
        })
    })?;

    methods.add("setLogField", |_, context, (_, name, value): (This, Text, Text)| {
        let name = name.to_str()?;
        let state = context.request()?;
        let is_logged = state.logged.borrow().iter().any(|own| *own == format!("filter_{name}"));
        if is_logged || context.message.borrow().is_head_sent {
            return fail(format!("the log field {name} can no longer be set"));
        }
        edit(context, |request| request.set_log_field(name, &*value.0))
    })
}

/// The pool that the script knows by this name.
pub(super) fn find_pool<'c>(context: &'c Context, name: &str) -> Result<&'c PoolName> {
    let program = &context.program;
    match program.settings.pools.iter().find(|(own, _)| own == name) {
        Some((_, pool)) => Ok(pool),
        None => fail(format!(
            "the script may not use the pool {name:?}; add it to `pools` in [script.{}]",
            program.name
        )),
    }
}

fn require_unsent(context: &Context, method: &str) -> Result<()> {
    let is_response = context.call.borrow().direction == Direction::Response;
    if is_response || context.message.borrow().is_head_sent {
        return fail(format!("the request has been forwarded, so it is too late for {method}()"));
    }
    Ok(())
}

fn edit(
    context: &Context,
    action: impl FnOnce(&mut Request<'_>) -> std::result::Result<(), EditError>,
) -> Result<()> {
    let state = context.request()?;
    let mut hooks = state.hooks.borrow_mut();
    let mut message = context.message.borrow_mut();
    action(&mut hooks.request(&mut message.head)).map_err(Error::runtime)
}
