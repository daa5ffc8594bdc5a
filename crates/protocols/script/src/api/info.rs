//! The log, the facts about a connection, and metadata.

use mlua::{Lua, Result, Table, Value};

use crate::context::{Context, Functions, Text, fail};
use crate::library::json;
use crate::request::{Address, JWT_NAMESPACE, Level, MetadataEntry, TlsSession};

/// By Envoy's numbers, whose first one is for tracing.
const LEVELS: [Level; 5] = [Level::Debug, Level::Debug, Level::Info, Level::Warn, Level::Error];
const MAX_LOG_BYTES: usize = 8 << 10;
const MAX_METADATA_ENTRIES: usize = 256;
/// Scripts pass bodies on in the metadata, so it may have this much more than a body.
const METADATA_BYTES: usize = 64 << 10;

pub(super) fn add(native: &Functions<'_>) -> Result<()> {
    native.add("log", |_, context, (level, message): (usize, Text)| {
        let text = String::from_utf8_lossy(&message.0[..message.0.len().min(MAX_LOG_BYTES)]);
        let level = LEVELS.get(level).copied().unwrap_or(Level::Error);
        // There is none while `check` runs the code outside of functions.
        if let Ok(request) = context.request() {
            request.host.log(&context.program.name, level, &text);
        }
        Ok(())
    })?;

    for (name, which) in [
        ("client_address", Address::Client),
        ("peer_address", Address::Peer),
        ("local_address", Address::Local),
    ] {
        native.add(name, move |_, context, ()| {
            let address = context.request()?.host.address(which);
            Ok(address.map(|address| address.to_string()).unwrap_or_default())
        })?;
    }

    native.add("protocol", |_, context, ()| Ok(context.request()?.host.protocol()))?;
    native.add("route", |lua, context, ()| lua.create_string(context.request()?.host.route()))?;
    native.add("tls", |lua, context, ()| {
        context.request()?.host.tls().map(|session| tls_table(lua, session)).transpose()
    })?;

    native.add("metadata", |lua, context, ()| {
        let text = context.program.settings.metadata.as_deref().unwrap_or("{}");
        json::decode(lua, context, text.as_bytes(), &Value::Nil)
    })?;
    native.add("dynamic_metadata", |lua, context, namespace: Option<Text>| {
        dynamic_metadata(lua, context, namespace.as_ref().map(Text::to_str).transpose()?)
    })?;
    native.add("set_metadata", |lua, context, (namespace, key, value): (Text, Text, Value)| {
        let json = json::encode(lua, context, &value)?;
        let (namespace, key) = (namespace.to_str()?.to_owned(), key.to_str()?.to_owned());
        set_metadata(context, MetadataEntry { namespace, key, json })
    })
}

fn tls_table(lua: &Lua, session: TlsSession) -> Result<Table> {
    let table = lua.create_table()?;
    table.raw_set("version", format!("TLSv{}", session.version))?;
    table.raw_set("server_name", session.server_name)?;
    table.raw_set("has_certificate", session.peer.is_some())?;

    let peer = session.peer.unwrap_or_default();
    table.raw_set("fingerprint", peer.fingerprint)?;
    table.raw_set("subject", peer.subject)?;
    table.raw_set("uris", peer.uris)?;
    table.raw_set("hosts", peer.hosts)?;
    Ok(table)
}

/// The tables of one namespace or of all, by their names.
fn dynamic_metadata(lua: &Lua, context: &Context, wanted: Option<&str>) -> Result<Table> {
    let request = context.request()?;
    let all = lua.create_table()?;

    if wanted.is_none_or(|wanted| wanted == JWT_NAMESPACE)
        && let Some(claims) = request.host.token_claims()
    {
        let namespace = lua.create_table()?;
        let claims = json::decode(lua, context, &claims, &Value::Nil)?;
        namespace.raw_set(&*context.program.settings.payload_key, claims)?;
        all.raw_set(JWT_NAMESPACE, namespace)?;
    }

    for entry in request.metadata.borrow().iter() {
        if wanted.is_some_and(|wanted| wanted != entry.namespace) {
            continue;
        }

        let known: Option<Table> = all.raw_get(&*entry.namespace)?;
        let namespace = known.map_or_else(|| lua.create_table(), Ok)?;
        let value = json::decode(lua, context, &entry.json, &Value::Nil)?;
        namespace.raw_set(&*entry.key, value)?;
        all.raw_set(&*entry.namespace, namespace)?;
    }
    Ok(all)
}

fn set_metadata(context: &Context, entry: MetadataEntry) -> Result<()> {
    let request = context.request()?;
    let mut all = request.metadata.borrow_mut();
    let is_other = |own: &MetadataEntry| own.key != entry.key || own.namespace != entry.namespace;

    let size = |own: &MetadataEntry| own.namespace.len() + own.key.len() + own.json.len();
    let others = all.iter().filter(|own| is_other(own));
    let bytes = others.clone().map(size).sum::<usize>() + size(&entry);
    let max_bytes = context.program.settings.max_body_bytes + METADATA_BYTES;
    if bytes > max_bytes || others.count() >= MAX_METADATA_ENTRIES {
        return fail(format!(
            "the dynamic metadata is limited to {MAX_METADATA_ENTRIES} values and {max_bytes} bytes"
        ));
    }

    all.retain(is_other);
    all.push(entry);
    Ok(())
}
