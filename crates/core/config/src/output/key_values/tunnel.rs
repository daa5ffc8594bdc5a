//! The two ends of a tunnel.

use super::{TableEntries, Value, secret};
use crate::checked::{Agent, SecretSource, StaticToken, Tenant, TunnelService};
use crate::keys::{AGENT, STATIC_TOKEN, TENANT, TUNNEL};

pub(super) fn tunnel(listener: &str, settings: &TunnelService) -> TableEntries {
    let mut block = TableEntries::new(&["listener", listener, "tunnel"]);
    if let Some(from) = &settings.token_from {
        block.push(TUNNEL.token, secret(from), false);
    }
    // Write empty lists too: they admit no agent, unlike a missing key.
    if let Some(tokens) = &settings.tokens {
        block.push(TUNNEL.tokens, Value::List(tokens.iter().map(static_token).collect()), false);
    }
    if let Some(names) = &settings.certificate_names {
        block.push(TUNNEL.certificate_names, Value::texts(names), false);
    }
    block.flag(TUNNEL.agents, settings.accepts_agents);
    block.flag(TUNNEL.forward, settings.forwards);
    block.flag(TUNNEL.require_endpoints, settings.requires_endpoints);
    block.maybe(TUNNEL.max_per_address, settings.max_per_address);
    block.push(
        TUNNEL.tenant,
        Value::List(settings.tenants.iter().map(tenant).collect()),
        settings.tenants.is_empty(),
    );
    block
}

fn static_token(token: &StaticToken) -> Value {
    let mut block = TableEntries::inline();
    match &token.from {
        None => block.text(STATIC_TOKEN.sha256, &token.sha256.0),
        Some(SecretSource::Env(name)) => block.text(STATIC_TOKEN.env, name),
        Some(SecretSource::File(path)) => block.text(STATIC_TOKEN.file, &path.display()),
    }
    if let Some(endpoints) = &token.endpoints {
        block.push(STATIC_TOKEN.endpoints, Value::texts(endpoints), false);
    }
    block.table()
}

fn tenant(tenant: &Tenant) -> Value {
    let mut block = TableEntries::inline();
    block.text(TENANT.id, &tenant.id);
    block.push(TENANT.endpoints, Value::texts(&tenant.endpoints), false);
    block.put(TENANT.jwt, &tenant.jwt);
    block.table()
}

pub(super) fn agent(listener: &str, settings: &Agent) -> TableEntries {
    let mut block = TableEntries::new(&["listener", listener, "agent"]);
    block.text(AGENT.connect, &settings.to.url);
    block.push(
        AGENT.endpoint,
        Value::texts([&settings.endpoint]),
        settings.endpoint.as_str() == listener,
    );
    if let Some(from) = &settings.to.token_from {
        block.push(AGENT.token, secret(from), false);
    }
    block.texts(AGENT.ca, settings.to.tls.iter().flat_map(|tls| &tls.ca));
    if let Some(files) = &settings.certificate {
        block.text(AGENT.certificate, &files.cert);
        block.maybe_text(AGENT.key, files.key.as_ref());
    }
    block.maybe_text(AGENT.tenant, settings.tenant.as_ref());
    block.maybe_text(AGENT.proxy, settings.proxy.as_ref().map(|proxy| &proxy.url));
    if let Some(from) = settings.proxy.as_ref().and_then(|proxy| proxy.token_from.as_ref()) {
        block.push(AGENT.proxy_credentials, secret(from), false);
    }
    block.maybe_text(AGENT.name, settings.name.as_ref());
    block.number(AGENT.weight, settings.weight);
    block.number(AGENT.connections, settings.connections);
    block
}
