//! `[pool.NAME]`.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use evenkeel_balance::Algorithm;
use evenkeel_http1::GrpcStatus;
use evenkeel_types::{PoolName, TargetAddr, Weight};

use crate::check::extension;
use crate::check::hint_unless_local_address;
use crate::check::pool::affinity::affinity;
use crate::check::pool::discovery::discover;
use crate::check::pool::health::health;
use crate::check::pool::pool_tls::{self, Schemes};
use crate::checked::{
    Breaker, Check, DiscoverySource, HealthCheck, PassiveHealth, Pool, PoolLimits, PoolProtocol,
    Retry, SourceAddr, Target,
};
use crate::diagnostics::problem::PendingDiagnostic;
use crate::diagnostics::suggest::nearest;
use crate::diagnostics::value_error::ValueError;
use crate::keys::{self, BREAKER, DefaultValue, LIMITS, PASSIVE, POOL, RETRY, TARGET};
use crate::read::{Item, NamedTable, Reader};
use crate::tree::Data;
use crate::values::address;

type PoolReader<'a> = Reader<'a, keys::Pool>;

/// Reads one pool.
pub(crate) fn read(named: &NamedTable<'_, keys::Pool>) -> Option<Pool> {
    let reader = &named.reader;
    let name = PoolName::new(named.name).map_err(|error| {
        reader.cx.problem(
            &named.position,
            format!("{:?} cannot be a name: {error}", named.name),
            None,
        );
    });
    let mut schemes = Schemes::default();
    let list = if reader.has(POOL.discover) {
        reader.item(POOL.targets)
    } else {
        reader.required(POOL.targets)
    };
    let title = reader.title_of(POOL.targets.name());
    let targets = list.map(|list| targets(&list, &title, &mut schemes)).unwrap_or_default();
    let protocol = reader.word(POOL.protocol).unwrap_or(PoolProtocol::Http1);
    let emergency = emergency(reader, &targets, &mut schemes);
    let source = source(reader, &targets);
    let send_proxy_protocol = reader.word(POOL.send_proxy_protocol);
    let exposes_client_addr = send_proxy_protocol.is_some() || source == Some(SourceAddr::Client);
    reject_client_addr_over_http2(reader, protocol, exposes_client_addr);
    let custom = extension::custom_value(reader, POOL.algorithm);
    let algorithm =
        if custom.is_some() { Some(Algorithm::RoundRobin) } else { reader.word(POOL.algorithm) };
    let tls = pool_tls::read(reader, &schemes, protocol);
    let discover = discover(reader);
    let health = health(reader, tls.is_some());
    hint_of_mysql(reader, &targets, health.as_ref());
    if discover
        .as_ref()
        .is_some_and(|discover| matches!(discover.discovery_source, DiscoverySource::Agents(_)))
    {
        check_agents(reader, health.as_ref());
    }
    Some(Pool {
        custom_algorithm: custom
            .and_then(|item| extension::find(&item, "algorithm", |all| &all.algorithms)),
        targets,
        discover,
        emergency,
        source,
        send_proxy_protocol,
        connect_timeout: reader.duration(POOL.connect_timeout),
        keep_alive_timeout: reader.duration(POOL.keep_alive_timeout),
        max_idle: reader.number(POOL.max_idle),
        max_head_bytes: reader.number(POOL.max_head_bytes),
        max_headers: reader.number(POOL.max_headers),
        lenient: reader.flag(POOL.lenient),
        protocol,
        affinity: affinity(reader, named.name),
        health,
        tls: tls.map(Arc::new),
        passive: passive(reader),
        retry: retries(reader, exposes_client_addr),
        limits: limits(&reader.table_or_defaults(POOL.limits)),
        breaker: breaker(reader),
        slow_start: reader.duration(POOL.slow_start),
        fail_open: reader.flag(POOL.fail_open),
        fail_open_below_percent: fail_open_below_percent(reader),
        // Return early only here, once every key has been checked.
        algorithm: algorithm?,
        name: name.ok()?,
        origin: None,
    })
}

fn fail_open_below_percent(reader: &PoolReader<'_>) -> u8 {
    let percent = reader.number(POOL.fail_open_below_percent);
    if percent > 0 && !reader.flag(POOL.fail_open) {
        let message = "`fail_open_below_percent` has no effect without `fail_open`";
        reader.conflict(
            POOL.fail_open_below_percent,
            message,
            "add fail_open = true, or remove it",
        );
    }
    percent
}

/// MySQL and MariaDB count a connection without a login against the client's host.
fn hint_of_mysql(reader: &PoolReader<'_>, targets: &[Target], health: Option<&HealthCheck>) {
    const MYSQL_PORT: u16 = 3306;
    let port_of = |target: &Target| match &target.address {
        TargetAddr::Ip(address) => Some(address.port()),
        TargetAddr::Name { port, .. } => Some(*port),
        TargetAddr::Unix(_) | TargetAddr::Agent(_) => None,
    };
    let probes = health.into_iter().flat_map(|health| &health.probes);
    let connects_only = probes.filter(|probe| probe.check == Check::Tcp).any(|probe| {
        probe.port.map_or_else(
            || targets.iter().any(|target| port_of(target) == Some(MYSQL_PORT)),
            |port| port.get() == MYSQL_PORT,
        )
    });
    if connects_only {
        reader.cx.hint(
            &reader.key_position(POOL.health),
            "MySQL and MariaDB block this machine after `max_connect_errors` TCP probes in a row",
            "write check = \"mysql\", which needs no account",
        );
    }
}

/// Rejects settings that agents do not support.
fn check_agents(reader: &PoolReader<'_>, health: Option<&HealthCheck>) {
    let advice = "move this check to the agent's own pool: the agent then withdraws while its servers are down";
    for probe in health.into_iter().flat_map(|health| &health.probes) {
        let check = &probe.check;
        if matches!(
            check,
            Check::Udp { .. } | Check::Dns { .. } | Check::Exec { .. } | Check::Custom(_)
        ) {
            let message =
                format!("the check {:?} cannot go through the tunnel of an agent", check.as_str());
            reader.conflict(POOL.health, message, advice);
        } else if probe.port.is_some() {
            reader.conflict(
                POOL.health,
                "a check cannot choose the `port` behind an agent",
                advice,
            );
        }
    }
    if reader.has(POOL.source) {
        reader.conflict(
            POOL.source,
            "`source` has no effect on agents, which connect themselves",
            "remove it",
        );
    }
}

/// The entries of a list of targets, which is called `title` in messages.
fn targets<'a>(list: &Item<'a>, title: &str, schemes: &mut Schemes<'a>) -> Vec<Target> {
    let mut seen = HashMap::new();
    let mut targets = Vec::new();
    for item in list.entries() {
        let Some(target) = target(&item, title, schemes) else { continue };
        if let Some(other) =
            seen.insert(address::normalized_key(&target.address), item.position.clone())
        {
            let message = format!("the target {} is in this pool twice", target.address);
            let advice = "write it once; for a larger share, give it a weight";
            item.add(
                PendingDiagnostic::new(&item.position, message)
                    .with_advice(advice)
                    .with_related(&other),
            );
        }
        targets.push(target);
    }
    targets
}

/// An address, or a table, called `title` in messages.
pub(crate) fn target<'a>(
    item: &Item<'a>,
    title: &str,
    schemes: &mut Schemes<'a>,
) -> Option<Target> {
    let Data::Table(_) = item.value else {
        return schemes.address(item).map(Target::new);
    };
    let reader: Reader<'_, keys::Target> = item.table(title.to_owned())?;
    let address = reader.required(TARGET.address).and_then(|item| schemes.address(&item));
    Some(Target {
        name: reader.parse(TARGET.name),
        weight: Weight::new(reader.number(TARGET.weight)).unwrap_or(Weight::ONE),
        priority: reader.number(TARGET.priority),
        max_connections: reader.maybe(TARGET.max_connections),
        address: address?,
    })
}

fn emergency<'a>(
    reader: &PoolReader<'a>,
    targets: &[Target],
    schemes: &mut Schemes<'a>,
) -> Option<TargetAddr> {
    let address = schemes.address(&reader.item(POOL.emergency)?)?;
    if targets
        .iter()
        .any(|target| address::normalized_key(&target.address) == address::normalized_key(&address))
    {
        let message = format!("the emergency target {address} is one of `targets`");
        let advice = "use another server, or replace `emergency` with a `priority` for this target";
        reader.conflict(POOL.emergency, message, advice);
    }
    Some(address)
}

fn source(reader: &PoolReader<'_>, targets: &[Target]) -> Option<SourceAddr> {
    let item = reader.item(POOL.source)?;
    let text = item.text()?;
    if text == "client" {
        return Some(SourceAddr::Client);
    }
    let is_usable = |ip: &IpAddr| {
        !ip.is_unspecified() && !ip.is_multicast() && *ip != IpAddr::V4(Ipv4Addr::BROADCAST)
    };
    let Some(source) = text.parse::<IpAddr>().ok().filter(is_usable) else {
        let advice = "write an IP address of this machine, without a port, or \"client\"";
        item.problem(format!("{text:?} is not a usable source address"), Some(advice.into()));
        return None;
    };
    let other_family = |target: &&Target| matches!(target.address, TargetAddr::Ip(a) if a.is_ipv4() != source.is_ipv4());
    if let Some(target) = targets.iter().find(other_family) {
        let message = format!("the target {} cannot be reached from {source}", target.address);
        item.problem(message, Some("use only IPv4 or only IPv6 for `source` and `targets`".into()));
    }
    let elsewhere = |target: &&Target| matches!(target.address, TargetAddr::Ip(a) if source.is_loopback() && !reader.cx.source.has_address(a.ip()));
    if let Some(target) = targets.iter().find(elsewhere) {
        let message = format!("the target {} cannot be reached from {source}", target.address);
        let advice = "a loopback address only reaches this machine; remove `source`, or write another address";
        reader.cx.hint(&item.position, message, advice);
    }
    let until_then = "no target of this pool can be reached until this address is added";
    hint_unless_local_address(reader.cx, &item.position, source, until_then);
    Some(SourceAddr::Address(source))
}

/// An HTTP/2 connection carries the requests of many clients, but can expose only one client
/// address to the target.
fn reject_client_addr_over_http2(
    reader: &PoolReader<'_>,
    protocol: PoolProtocol,
    exposes_client_addr: bool,
) {
    if !exposes_client_addr || protocol == PoolProtocol::Http1 {
        return;
    }
    let shown = [POOL.send_proxy_protocol.untyped(), POOL.source.untyped()];
    if let Some(key) = shown.into_iter().find(|key| reader.has(*key)) {
        let message = format!("`{}` cannot be combined with HTTP/2 to the targets", key.name());
        let advice = "one HTTP/2 connection carries requests of many clients: remove `protocol`, or rely on \
                      X-Forwarded-For";
        reader.conflict(key, message, advice);
    }
}

fn passive(pool: &PoolReader<'_>) -> Option<PassiveHealth> {
    let reader = pool.switched(POOL.passive)?;
    let passive = read_passive(&reader);
    if passive.eject_for > passive.max_eject_for {
        let key =
            if reader.has(PASSIVE.eject_for) { PASSIVE.eject_for } else { PASSIVE.max_eject_for };
        let advice = "make `eject_for` at most `max_eject_for`";
        reader.conflict(key, "`eject_for` is longer than `max_eject_for`", advice);
    }
    Some(passive)
}

pub(crate) fn read_passive(reader: &Reader<'_, keys::Passive>) -> PassiveHealth {
    PassiveHealth {
        connect_errors: reader.number(PASSIVE.connect_errors),
        http_5xx_percent: reader.number(PASSIVE.http_5xx_percent),
        slow_factor: reader.number(PASSIVE.slow_factor),
        grpc_status: failures(reader),
        min_requests: reader.number(PASSIVE.min_requests),
        window: reader.duration(PASSIVE.window),
        eject_for: reader.duration(PASSIVE.eject_for),
        max_eject_for: reader.duration(PASSIVE.max_eject_for),
        max_ejected_percent: reader.number(PASSIVE.max_ejected_percent),
    }
}

fn breaker(pool: &PoolReader<'_>) -> Option<Breaker> {
    let reader = pool.switched(POOL.breaker)?;
    let breaker = Breaker {
        error_percent: reader.number(BREAKER.error_percent),
        failures_in_a_row: reader.number(BREAKER.failures_in_a_row),
        slow_after: reader.duration(BREAKER.slow_after),
        slow_percent: reader.number(BREAKER.slow_percent),
        min_requests: reader.number(BREAKER.min_requests),
        window: reader.duration(BREAKER.window),
        open_for: reader.duration(BREAKER.open_for),
        max_open_for: reader.duration(BREAKER.max_open_for),
        trials: reader.number(BREAKER.trials),
    };
    if breaker.open_for > breaker.max_open_for {
        let key =
            if reader.has(BREAKER.open_for) { BREAKER.open_for } else { BREAKER.max_open_for };
        let advice = "make `open_for` at most `max_open_for`";
        reader.conflict(key, "`open_for` is longer than `max_open_for`", advice);
    }
    let never_opens =
        breaker.error_percent == 0 && breaker.failures_in_a_row == 0 && !breaker.uses_latency();
    if never_opens {
        let advice =
            "set `error_percent`, `failures_in_a_row` or `slow_after`, or write breaker = false";
        reader.conflict(BREAKER.error_percent, "nothing would ever open this breaker", advice);
    }
    Some(breaker)
}

/// The gRPC statuses that count as failures.
fn failures(reader: &Reader<'_, keys::Passive>) -> Vec<GrpcStatus> {
    match (reader.item(PASSIVE.grpc_status), PASSIVE.grpc_status.definition.default_value) {
        (Some(list), _) => list.entries().iter().filter_map(Item::word).collect(),
        (None, DefaultValue::Texts(names)) => GrpcStatus::ALL
            .iter()
            .copied()
            .filter(|status| names.contains(&status.as_str()))
            .collect(),
        (None, _) => Vec::new(),
    }
}

fn retries(pool: &PoolReader<'_>, exposes_client_addr: bool) -> Retry {
    let reader = pool.table_or_defaults(POOL.retry);
    let retry = retry(&reader);
    if retry.hedge && exposes_client_addr {
        let advice = "remove it, or rely on X-Forwarded-For instead of `send_proxy_protocol` and `source = \"client\"`";
        reader.conflict(
            RETRY.hedge,
            "with `hedge`, the second target would not get the client's address",
            advice,
        );
    }
    retry
}

/// The settings of `[pool.NAME.retry]`.
pub(crate) fn retry(reader: &Reader<'_, keys::Retry>) -> Retry {
    let mut retry = Retry {
        attempts: reader.number(RETRY.attempts),
        on_connect: false,
        on_stale: false,
        on_failure: false,
        on_timeout: false,
        on_status: Vec::new(),
        non_idempotent: reader.flag(RETRY.non_idempotent),
        body_bytes: reader.number(RETRY.body_bytes),
        backoff: reader.duration(RETRY.backoff),
        hedge: reader.flag(RETRY.hedge),
        budget_percent: reader.number(RETRY.budget_percent),
    };
    if let Some(list) = reader.item(RETRY.on) {
        for item in list.entries() {
            let Some(word) = item.text() else { continue };
            if let Err(value_error) = retry_on(&mut retry, word) {
                item.report(value_error);
            }
        }
    } else if let DefaultValue::Texts(words) = RETRY.on.definition.default_value {
        for word in words {
            // `retry_on` accepts all default words; a test ensures that.
            let _ = retry_on(&mut retry, word);
        }
    }
    retry
}

fn retry_on(retry: &mut Retry, word: &str) -> Result<(), ValueError> {
    match word {
        "connect" => retry.on_connect = true,
        "stale" => retry.on_stale = true,
        "failure" => retry.on_failure = true,
        "timeout" => retry.on_timeout = true,
        word => {
            let status = word
                .parse::<u16>()
                .ok()
                .filter(|status| word.len() == 3 && (400..600).contains(status));
            let Some(status) = status else { return Err(unknown_retry_condition(word)) };
            if !retry.on_status.contains(&status) {
                retry.on_status.push(status);
            }
        }
    }
    Ok(())
}

fn unknown_retry_condition(word: &str) -> ValueError {
    let choices = "it may be \"connect\", \"stale\", \"failure\", \"timeout\" or a status from \"400\" to \"599\"";
    let near = nearest(word, ["connect", "stale", "failure", "timeout"]);
    let advice = near.map_or_else(|| choices.to_owned(), |near| format!("did you mean {near:?}?"));
    ValueError::new(format!("{word:?} is not a condition for retries"), advice)
}

/// The settings of `[pool.NAME.limits]`.
pub(crate) fn limits(reader: &Reader<'_, keys::Limits>) -> PoolLimits {
    PoolLimits {
        connections: reader.maybe(LIMITS.connections),
        adaptive: reader.flag(LIMITS.adaptive),
        pending: reader.number(LIMITS.pending),
        queue_timeout: reader.duration(LIMITS.queue_timeout),
    }
}

#[cfg(test)]
mod tests {
    use crate::{EmptySource, load};

    #[test]
    fn agents_can_have_the_checks_that_go_through_a_tunnel() {
        let problems = |health: &str| {
            let text = format!(
                "[listener.web]\nbind = ':80'\nprotocol = 'http'\npool = 'app'\n\
                 [pool.app]\ndiscover.agents = '*'\nhealth = {health}\n"
            );
            load(&text, "test", &EmptySource)
                .err()
                .map(|problems| problems.render(false))
                .unwrap_or_default()
        };
        for health in ["'/healthz'", "{ check = 'tcp' }", "{ check = 'redis' }"] {
            assert_eq!(problems(health), "");
        }
        assert!(problems("{ check = 'dns' }").contains("cannot go through the tunnel"));
        assert!(problems("{ check = 'tcp', port = 9000 }").contains("cannot choose the `port`"));
    }
}
