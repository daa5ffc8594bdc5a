//! Listeners and their routes.

use super::tunnel::{agent, tunnel};
use super::{TableEntries, Value};
use crate::checked::{ForwardedTrust, HttpService, HttpSettings, Listener, UdpService};
use crate::keys::{HTTP, LISTENER, ProxyMode, TIMEOUTS, UDP};

/// A listener: its own table, then its inner tables. Routes are separate.
pub(crate) fn listener(listener: &Listener) -> Vec<TableEntries> {
    let name = listener.name.as_str();
    let mut block = TableEntries::new(&["listener", name]).always_written();
    let bind = listener.bind_texts();
    block.push(LISTENER.bind, Value::texts(&bind), bind.is_empty());
    block.word(LISTENER.protocol, listener.protocol());
    block.maybe_text(LISTENER.pool, listener.pool());
    if let Some(allow) = &listener.access.allow {
        block.push(LISTENER.allow, Value::texts(allow), false);
    }
    block.texts(LISTENER.deny, &listener.access.deny);
    if let Some(proxies) = &listener.proxies {
        block.word(
            LISTENER.proxy_protocol,
            if proxies.is_required { ProxyMode::Require } else { ProxyMode::Accept },
        );
        block.texts(LISTENER.trusted, &proxies.trusted);
    }
    block.number(LISTENER.max_connections, listener.max_connections);
    block.number(LISTENER.backlog, listener.backlog);
    block.flag(LISTENER.defer_accept, listener.defer_accept);
    if listener.tunnel().is_none() && listener.dns().is_none() {
        block.duration(LISTENER.idle_timeout, listener.idle_timeout().unwrap_or_default());
        // For UDP, writing the default value is not the same as leaving the key out.
        let is_set = listener.udp().is_some_and(|udp| udp.is_idle_timeout_set)
            || listener.dsr().is_some_and(|dsr| dsr.is_idle_timeout_set);
        if let Some(entry) = block.entries.last_mut().filter(|_| is_set) {
            entry.is_default = false;
        }
        block.flag(LISTENER.abort_on_close, listener.abort_on_close);
    }
    if let Some(HttpService { rate_limit, policies, .. }) = listener.http() {
        block.put(LISTENER.rate_limit, rate_limit);
        block.put(LISTENER.compress, &policies.compress);
        crate::sections::route::policy::headers::print(
            LISTENER.headers,
            &policies.request,
            &policies.response,
            &mut block,
        );
        block.put(LISTENER.cors, &policies.cors);
        block.flag(LISTENER.security_headers, policies.security_headers == Some(true));
        block.texts(LISTENER.filters, policies.filters.iter().map(crate::NamedExtension::name));
    }
    block.put(LISTENER.jwt, &listener.jwt().cloned());
    let mut blocks = vec![block];
    blocks.extend(listener.dsr().map(|settings| super::dsr::dsr(name, settings)));
    if let Some(tls) = &listener.tls {
        blocks.extend(TableEntries::all(&["listener", name, "tls"], |out| tls.print(out)));
    }
    if let Some(HttpService { settings, .. }) = listener.http() {
        let trusts =
            HttpSettings::trusts_forwarded(listener.agent.is_some(), !listener.bind.is_empty());
        blocks.extend([http(name, settings, trusts), timeouts(name, settings)]);
    }
    blocks.extend(listener.udp().map(|settings| udp(name, settings)));
    blocks.extend(listener.agent.as_ref().map(|settings| agent(name, settings)));
    blocks.extend(listener.dns().map(|settings| super::dns::dns(name, settings)));
    blocks.extend(listener.tunnel().map(|settings| tunnel(name, settings)));
    blocks
}

fn udp(listener: &str, settings: &UdpService) -> TableEntries {
    let mut block = TableEntries::new(&["listener", listener, "udp"]);
    block.word(UDP.flow, settings.flow);
    block.maybe(UDP.answers, settings.expected_replies);
    if let Some(port) = settings.reply_port {
        block.word(UDP.reply_port, port);
    }
    block.word(UDP.on_down, settings.on_down);
    block.word(UDP.proxy_header, settings.proxy_header);
    if let Some(on) = settings.trusted_header {
        block.word(UDP.trusted_header, on);
    }
    block.number(UDP.max_sockets, settings.max_sockets);
    block
}

/// `trusts`: the default of `trust_forwarded`.
fn http(listener: &str, settings: &HttpSettings, trusts: bool) -> TableEntries {
    let mut block = TableEntries::new(&["listener", listener, "http"]);
    block.number(HTTP.max_head_bytes, settings.max_head_bytes);
    block.number(HTTP.max_headers, settings.max_headers);
    block.number(HTTP.max_target_bytes, settings.max_target_bytes);
    block.maybe(HTTP.max_body_bytes, settings.max_body_bytes);
    block.flag(HTTP.h2c, settings.h2c);
    block.number(HTTP.max_streams, settings.max_streams);
    block.word(HTTP.path, settings.path);
    let trust = match &settings.trust_forwarded {
        ForwardedTrust::Networks(networks) => Value::texts(networks),
        flag => Value::Plain((*flag == ForwardedTrust::AnyPeer).to_string()),
    };
    let is_default = settings.trust_forwarded == ForwardedTrust::from(trusts);
    block.push(HTTP.trust_forwarded, trust, is_default);
    block.flag(HTTP.request_id, settings.request_id);
    block
}

fn timeouts(listener: &str, settings: &HttpSettings) -> TableEntries {
    let mut block = TableEntries::new(&["listener", listener, "timeouts"]);
    block.duration(TIMEOUTS.header, settings.header_timeout);
    block.duration(TIMEOUTS.body, settings.body_timeout);
    block.duration(TIMEOUTS.response, settings.response_timeout);
    block.maybe_duration(TIMEOUTS.stream_idle, settings.stream_idle_timeout);
    block.maybe_duration(TIMEOUTS.total, settings.total_timeout);
    block.duration(TIMEOUTS.max_grpc, settings.max_grpc_timeout);
    block.duration(TIMEOUTS.write, settings.write_timeout);
    block.duration(TIMEOUTS.keep_alive, settings.keep_alive_timeout);
    block
}
