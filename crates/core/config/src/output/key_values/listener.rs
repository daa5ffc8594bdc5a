//! Listeners and their routes.

use evenkeel_route::{RouteConditions, ValueMatcher};
use evenkeel_types::PoolName;

use super::tunnel::{agent, tunnel};
use super::{TableEntries, Value, access_control, policies};
use crate::checked::{
    Action, CertificateFiles, CertificateLocation, ClientPolicy, ForwardedTrust, HttpService,
    HttpSettings, Listener, Protocol, Route, Tls, UdpService,
};
use crate::keys::{
    CERTIFICATE, HTTP, LISTENER, ProxyMode, REDIRECT, RESPOND, ROUTE, TIMEOUTS, TLS, UDP, WHEN,
};

/// A listener: its own table, then its inner tables. Routes are separate, in [`route`].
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
    if let Some(limit) = listener.http().and_then(|http| http.rate_limit.as_ref()) {
        block.push(LISTENER.rate_limit, access_control::rate_limit(limit), false);
    }
    if let Some(http) = listener.http() {
        policies::write_of_listener(&mut block, &http.policies);
    }
    if let Some(jwt) = listener.jwt() {
        block.push(LISTENER.jwt, access_control::jwt(jwt), false);
    }
    let mut blocks = vec![block];
    blocks.extend(listener.dsr().map(|settings| super::dsr::dsr(name, settings)));
    blocks.extend(listener.tls.as_ref().map(|settings| tls(name, settings, listener.protocol())));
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

fn tls(listener: &str, settings: &Tls, protocol: Protocol) -> TableEntries {
    let mut block = TableEntries::new(&["listener", listener, "tls"]);
    let location = |location: &CertificateLocation| {
        let mut table = TableEntries::inline();
        match location {
            CertificateLocation::Files(CertificateFiles { cert, key: None }) => {
                return Value::Text(cert.clone());
            }
            CertificateLocation::Files(CertificateFiles { cert, key: Some(key) }) => {
                table.text(CERTIFICATE.cert, cert);
                table.text(CERTIFICATE.key, key);
            }
            CertificateLocation::Directory(folder) => table.text(CERTIFICATE.directory, folder),
        }
        table.table()
    };
    block.push(
        TLS.certificates,
        Value::List(settings.locations.iter().map(location).collect()),
        false,
    );
    block.push(TLS.alpn, Value::texts(&settings.alpn), settings.alpn == protocol.alpn());
    block.word(TLS.min_version, settings.min_version);
    block.texts(TLS.ciphers, settings.ciphers.iter().map(|cipher| cipher.as_str()));
    block.duration(TLS.timeout, settings.timeout);
    block.number(TLS.max_handshakes, settings.max_handshakes);
    if let Some(clients) = &settings.clients {
        block.text(TLS.client_ca, &clients.ca);
        let is_default = clients.policy == ClientPolicy::Required;
        let policy = Value::Text(clients.policy.as_str().to_owned());
        block.push(TLS.client_certificate, policy, is_default);
        block.texts(TLS.client_crl, &clients.crl);
        block.flag(TLS.forward_client_cert, clients.is_forwarded);
    }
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

/// One route of the listener `name`.
pub(crate) fn route(name: &str, route: &Route) -> TableEntries {
    let mut block = TableEntries::new(&["listener", name, "route"]).always_written();
    block.is_entry = true;
    block.maybe_text(ROUTE.name, route.name.as_ref());
    let conditions = when(&route.when);
    let is_empty = matches!(&conditions, Value::Table(pairs) if pairs.is_empty());
    block.push(ROUTE.when, conditions, is_empty);
    block.maybe(ROUTE.order, route.when.order);
    match &route.action {
        Action::Pool(pool) => block.text(ROUTE.pool, pool),
        Action::Endpoint { pool, endpoint } => {
            block.text(ROUTE.pool, pool);
            block.text(ROUTE.endpoint, endpoint);
        }
        Action::Split { shares, by } => {
            let share = |(pool, share): &(PoolName, u32)| {
                (pool.to_string(), Value::Plain(share.to_string()))
            };
            block.push(ROUTE.split, Value::Table(shares.iter().map(share).collect()), false);
            block.maybe_text(ROUTE.split_by, by.as_ref());
        }
        Action::Respond { status, body } => {
            let mut respond = TableEntries::inline();
            respond.maybe(RESPOND.status, Some(*status));
            respond.text(RESPOND.body, body);
            block.push(ROUTE.respond, respond.table(), false);
        }
        Action::Redirect { to, status } => {
            let mut redirect = TableEntries::inline();
            redirect.text(REDIRECT.to, to);
            redirect.number(REDIRECT.status, *status);
            block.push(ROUTE.redirect, redirect.table(), false);
        }
    }
    policies::write(&mut block, &route.policies);
    block
}

/// The conditions of a route.
pub(crate) fn when(when: &RouteConditions) -> Value {
    let mut block = TableEntries::inline();
    block.maybe_text(WHEN.host, when.host.as_ref());
    block.maybe_text(WHEN.path, when.path.as_ref());
    block.texts(WHEN.method, &when.methods);
    for (key, pairs) in
        [(WHEN.header, &when.headers), (WHEN.query, &when.query), (WHEN.cookie, &when.cookies)]
    {
        let pair =
            |(name, value): &(String, ValueMatcher)| (name.clone(), Value::Text(value.to_string()));
        let table = pairs.iter().map(pair).collect();
        block.push(key, Value::Table(table), pairs.is_empty());
    }
    block.texts(WHEN.from, when.from.iter().map(|(ip, prefix)| format!("{ip}/{prefix}")));
    block.texts(WHEN.alpn, &when.alpn);
    block.table()
}
