//! Reads the checks of a pool.

use std::num::NonZeroU16;
use std::sync::Arc;

use evenkeel_http1::is_token;

use super::checks::{Check, CheckKind, HttpCheck, Login, ProbeSpec, SecretHeader};
use super::payload::regex;
use super::script::ScriptStep;
use super::settings::{EXPECT, ExpectKeys, HEALTH, HealthCheck, HealthKeys};
use super::tls::{HANDSHAKE_CHECKS, TLS_CHECKS, TLS_KEYS, own_tls};
use super::udp::{self, expects_only};
use evenkeel_schema::definition::quoted;
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::extension;
use evenkeel_schema::prelude::*;
use evenkeel_schema::tree::Data;
use evenkeel_schema::values::command::is_script_argument;
use evenkeel_schema::values::secret::{self, Secret};
use evenkeel_schema::values::units::statuses;

/// The most checks per pool.
const MAX_CHECKS: usize = 8;

type HealthReader<'a> = Reader<'a, HealthKeys>;
type ExpectReader<'a> = Reader<'a, ExpectKeys>;

/// What checks need to know of their pool.
pub(crate) struct ProbeContext {
    pub(crate) uses_tls: bool,
    pub(crate) is_discovered: bool,
    /// Where the checks are configured.
    pub(crate) position: Position,
}

/// The probes of a pool, if it has any.
pub(crate) fn health<T: Table, V: Holds<One = HealthKeys>>(
    pool: &Reader<'_, T>,
    key: Key<T, V>,
    context: &ProbeContext,
) -> Option<HealthCheck> {
    let item = pool.item(key);
    match item.as_ref().map(|item| (item, item.value)) {
        Some((item, Data::String(_))) => by_path(item),
        Some((item, Data::Array(list))) => {
            let title = pool.title_of(key.name());
            let readers = list.iter().filter_map(|entry| item.child(entry).table(title.clone()));
            check_list(item, &readers.collect::<Vec<_>>(), context)
        }
        _ => {
            let reader = pool.switched(key)?;
            let probe_spec = probe(&reader, context);
            HealthCheck::read(&reader, probe_spec.map(|probe_spec| vec![probe_spec]))
        }
    }
}

/// `[[pool.NAME.health]]`.
fn check_list(
    item: &Item<'_>,
    readers: &[HealthReader<'_>],
    context: &ProbeContext,
) -> Option<HealthCheck> {
    let Some((first, others)) = readers.split_first() else {
        // Entries that are not tables were already reported.
        if matches!(item.value, Data::Array(list) if list.is_empty()) {
            item.problem(
                "there is no check in the list",
                Some("add one, or write health = false".into()),
            );
        }
        return None;
    };
    if readers.len() > MAX_CHECKS {
        let advice =
            format!("at most {MAX_CHECKS} are allowed, since each is a connection per probe");
        item.problem(format!("there are {} checks", readers.len()), Some(advice));
    }
    let shared = [
        HEALTH.interval.untyped(),
        HEALTH.fast_interval.untyped(),
        HEALTH.down_interval.untyped(),
        HEALTH.timeout.untyped(),
        HEALTH.rise.untyped(),
        HEALTH.fall.untyped(),
        HEALTH.close_on_down.untyped(),
        HEALTH.close_on_failback.untyped(),
        HEALTH.multi_primary.untyped(),
        HEALTH.drain_status.untyped(),
        HEALTH.agent_check.untyped(),
    ];
    for (other, key) in others.iter().flat_map(|other| shared.map(|key| (other, key))) {
        if other.has(key) {
            let message = format!("`{}` applies to all checks of a pool", key.name());
            other.conflict(key, message, "write it only in the first");
        }
    }
    let probes = readers.iter().map(|reader| probe(reader, context));
    // Read every check first, so that all problems are reported together.
    let probes: Vec<Option<ProbeSpec>> = probes.collect();
    HealthCheck::read(first, probes.into_iter().collect())
}

fn probe(reader: &HealthReader<'_>, context: &ProbeContext) -> Option<ProbeSpec> {
    let custom = extension::custom_value(reader, HEALTH.check);
    // A custom check has no keys of its own, like `tcp` without TLS or a script.
    let of_tcp = [HEALTH.script.untyped(), HEALTH.host.untyped()].into_iter().chain(TLS_KEYS);
    for key in of_tcp.filter(|key| custom.is_some() && reader.has(*key)) {
        reader.conflict(key, format!("`{}` is not for custom checks", key.name()), "remove it");
    }
    let check_kind =
        if custom.is_some() { Some(CheckKind::Tcp) } else { reader.try_get(HEALTH.check) };
    if let Some(check_kind) = check_kind {
        reject_unused_keys(reader, check_kind);
    }
    let database = || reader.plain(HEALTH.database).map(str::to_owned);
    let role = || reader.try_get(HEALTH.role).unwrap_or_default();
    let check = match check_kind? {
        CheckKind::Tcp => match custom {
            Some(item) => extension::find(&item, "check", |all| &all.checks).map(Check::Custom),
            None => tcp(reader),
        },
        CheckKind::Tls => Some(Check::Tls),
        CheckKind::Grpc => Some(Check::Grpc {
            service: reader.text(HEALTH.service).unwrap_or_default().into(),
            host: host(reader),
        }),
        CheckKind::Dns => Some(udp::dns(reader)),
        CheckKind::Udp => udp::udp(reader),
        CheckKind::Http => {
            let path = reader.text(HEALTH.path).unwrap_or_default();
            if reader.has(HEALTH.path) && !is_path(path) {
                let advice = "write one such as \"/healthz\", with special characters as %XX";
                reader.conflict(HEALTH.path, format!("{path:?} is not a path to request"), advice);
            }
            Some(Check::Http(http_check(reader, path)))
        }
        CheckKind::Exec => command(reader, context.is_discovered),
        CheckKind::Redis => Some(Check::Redis { login: login(reader), role: role() }),
        CheckKind::Postgres => {
            Some(Check::Postgres { login: login(reader), database: database(), role: role() })
        }
        CheckKind::Mysql => {
            Some(Check::Mysql { login: login(reader), database: database(), role: role() })
        }
        CheckKind::Smtp => Some(Check::Smtp),
    };
    Some(ProbeSpec {
        check: check?,
        port: reader.get(HEALTH.port).and_then(NonZeroU16::new),
        tls: reader.get(HEALTH.tls),
        own_tls: own_tls(reader, check_kind?, context.uses_tls, &context.position),
    })
}

/// A TCP check, with its script if it has any steps.
fn tcp(health: &HealthReader<'_>) -> Option<Check> {
    // Read every step first, so that all problems are reported together.
    let steps: Vec<_> = health.tables(HEALTH.script).iter().map(ScriptStep::read).collect();
    if steps.is_empty() {
        return Some(Check::Tcp);
    }
    steps.into_iter().collect::<Option<_>>().map(Check::Script)
}

fn login(reader: &HealthReader<'_>) -> Login {
    let (password, password_from) =
        secret::read(reader, HEALTH.password, "PROBE_PASSWORD", secret::password).unzip();
    Login { user: reader.plain(HEALTH.user).map(str::to_owned), password, password_from }
}

fn command(reader: &HealthReader<'_>, is_discovered: bool) -> Option<Check> {
    let words = reader.entries(HEALTH.command);
    let command: Vec<String> = words.iter().filter_map(Item::text).map(str::to_owned).collect();
    if command.first().is_none_or(String::is_empty) {
        let advice = "write command = [\"/usr/local/bin/check\", \"{host}\", \"{port}\"]";
        reader.conflict(HEALTH.command, "`check = \"exec\"` needs a program to run", advice);
        return None;
    }
    let script = (0..command.len())
        .find(|index| command[*index].contains("{host}") && is_script_argument(&command, *index));
    if is_discovered && let Some(word) = script.and_then(|index| words.get(index)) {
        let message = "`{host}` puts text from the discovery source into a script that a shell or interpreter runs";
        let advice = r#"pass it as an argument: ["sh", "-c", 'check "$1"', "sh", "{host}"]"#;
        reader.cx.hint(&word.position, message, advice);
    }
    Some(Check::Exec { command })
}

/// `health = "/healthz"`.
fn by_path(item: &Item<'_>) -> Option<HealthCheck> {
    let path = item.text()?;
    if !is_path(path) {
        let advice = match CheckKind::ALL.iter().find(|word| word.as_str() == path) {
            Some(word) => format!("write health = {{ check = \"{}\" }}", word.as_str()),
            None => "write one such as \"/healthz\", or a table: health = { check = \"tcp\" }"
                .to_owned(),
        };
        item.problem(format!("{path:?} is not a path to request"), Some(advice));
        return None;
    }
    let defaults = Reader::absent(item.cx);
    let check = Check::Http(http_check(&defaults, path));
    HealthCheck::read(
        &defaults,
        Some(vec![ProbeSpec { check, port: None, tls: defaults.get(HEALTH.tls), own_tls: None }]),
    )
}

/// Rejects keys that this kind of check does not use.
fn reject_unused_keys(reader: &HealthReader<'_>, check_kind: CheckKind) {
    const DATABASES: &[CheckKind] = &[CheckKind::Redis, CheckKind::Postgres, CheckKind::Mysql];
    const KEY_USERS: [(Key<HealthKeys, ()>, &[CheckKind]); 20] = [
        (HEALTH.script.untyped(), &[CheckKind::Tcp]),
        (HEALTH.verify.untyped(), HANDSHAKE_CHECKS),
        (HEALTH.path.untyped(), &[CheckKind::Http]),
        (HEALTH.method.untyped(), &[CheckKind::Http]),
        (HEALTH.headers.untyped(), &[CheckKind::Http]),
        (HEALTH.command.untyped(), &[CheckKind::Exec]),
        (HEALTH.user.untyped(), DATABASES),
        (HEALTH.password.untyped(), DATABASES),
        (HEALTH.database.untyped(), &[CheckKind::Postgres, CheckKind::Mysql]),
        (HEALTH.role.untyped(), DATABASES),
        (HEALTH.host.untyped(), TLS_CHECKS),
        (HEALTH.service.untyped(), &[CheckKind::Grpc]),
        (HEALTH.ca.untyped(), TLS_CHECKS),
        (HEALTH.certificate.untyped(), TLS_CHECKS),
        (HEALTH.key.untyped(), TLS_CHECKS),
        (HEALTH.query.untyped(), &[CheckKind::Dns]),
        (HEALTH.record.untyped(), &[CheckKind::Dns]),
        (HEALTH.send.untyped(), &[CheckKind::Udp]),
        (HEALTH.send_hex.untyped(), &[CheckKind::Udp]),
        (HEALTH.expect.untyped(), &[CheckKind::Http, CheckKind::Dns, CheckKind::Udp]),
    ];
    for (key, by) in
        KEY_USERS.into_iter().filter(|(key, by)| reader.has(*key) && !by.contains(&check_kind))
    {
        let checks = quoted(&by.iter().map(|check_kind| check_kind.as_str()).collect::<Vec<_>>());
        let message = format!("`{}` is only for check = {checks}", key.name());
        reader.conflict(key, message, format!("write check = {checks}, or remove it"));
    }
}

/// The configured `host`, if any.
fn host(reader: &HealthReader<'_>) -> Option<Arc<str>> {
    let host = reader.plain(HEALTH.host);
    if let Some(host) = host.filter(|host| !is_host(host)) {
        let message = format!("{host:?} is not a host name");
        reader.conflict(HEALTH.host, message, "write one such as \"app.example.com\"");
    }
    host.map(Into::into)
}

fn http_check(reader: &HealthReader<'_>, path: &str) -> HttpCheck {
    let host = host(reader);
    let expect = reader.table_or_defaults(HEALTH.expect);
    expects_only(
        &expect,
        CheckKind::Http,
        &[EXPECT.status.untyped(), EXPECT.body.untyped(), EXPECT.regex.untyped()],
    );
    let body = expect.text(EXPECT.body);
    if body == Some("") {
        expect.conflict(EXPECT.body, "`body` is empty", "remove it to accept any body");
    }
    let method = reader.text(HEALTH.method).unwrap_or_default();
    if !is_token(method.as_bytes()) || method == "CONNECT" {
        let message = format!("{method:?} is not a method that can be used here");
        reader.conflict(
            HEALTH.method,
            message,
            "write one such as \"GET\", \"HEAD\" or \"OPTIONS\"",
        );
    }
    if method == "HEAD" && (expect.has(EXPECT.body) || expect.has(EXPECT.regex)) {
        reader.conflict(
            HEALTH.method,
            "a response to HEAD has no body to match",
            "write another method",
        );
    }
    let regex = regex(&expect, EXPECT.regex);
    let (headers, secret_headers) = headers(reader);
    HttpCheck {
        method: method.into(),
        path: path.into(),
        host,
        headers,
        secret_headers,
        status: expected_statuses(&expect),
        body: body.map(Into::into),
        regex,
    }
}

/// Further headers with written values, and those with secrets, each sorted by name.
fn headers(reader: &HealthReader<'_>) -> (Vec<(String, String)>, Vec<SecretHeader>) {
    /// Headers that the probe sets itself, or that would change the request's framing.
    const RESERVED_HEADERS: [&str; 6] =
        ["host", "connection", "content-length", "transfer-encoding", "te", "upgrade"];
    let mut headers = Vec::new();
    let mut secrets = Vec::new();
    for (name, item) in reader.map(HEALTH.headers) {
        let (value, source) = if secret::is_reference(&item) {
            let Some((value, source)) = secret::header_value(name, &item) else { continue };
            (value.0, Some(source))
        } else {
            let Some(value) = item.text() else { continue };
            (value.to_owned(), None)
        };

        let is_text = value.bytes().all(|b| b == b'\t' || (b' '..=b'~').contains(&b))
            && value.trim() == value;
        if !is_token(name.as_bytes()) || !is_text {
            item.problem(format!("{name:?} and its value cannot be sent as a header"), None);
        } else if RESERVED_HEADERS.iter().any(|ours| name.eq_ignore_ascii_case(ours)) {
            let advice = if name.eq_ignore_ascii_case("host") {
                "write `host` instead"
            } else {
                "remove it"
            };
            item.problem(format!("the header {name:?} cannot be set"), Some(advice.into()));
        }

        let name = name.to_ascii_lowercase();
        match source {
            Some(source) => secrets.push(SecretHeader { name, value: Secret(value), source }),
            None => headers.push((name, value)),
        }
    }

    headers.sort();
    secrets.sort_by(|one, other| one.name.cmp(&other.name));
    (headers, secrets)
}

fn is_path(path: &str) -> bool {
    path.starts_with('/') && !path.contains('#') && path.bytes().all(|b| b.is_ascii_graphic())
}

fn is_host(host: &str) -> bool {
    host != ":" && host.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._:[]".contains(&b))
}

fn expected_statuses(expect: &ExpectReader<'_>) -> Vec<(u16, u16)> {
    let Some(item) = expect.item(EXPECT.status) else {
        // A test ensures that the default is valid.
        let default_value = if let DefaultValue::Text(text) = EXPECT.status.definition.default_value
        {
            text
        } else {
            ""
        };
        return statuses(default_value).unwrap_or_default();
    };
    if matches!(item.value, Data::Array(all) if all.is_empty()) {
        expect.conflict(
            EXPECT.status,
            "no status would be accepted",
            "write at least one, such as \"200\"",
        );
    }
    item.entries().iter().filter_map(expected_status).flatten().collect()
}

/// A single status may also be a number.
fn expected_status(item: &Item<'_>) -> Option<Vec<(u16, u16)>> {
    let text = match item.value {
        Data::Integer(n) => n.to_string(),
        _ => item.text()?.to_owned(),
    };
    statuses(&text).map_err(|value_error| item.report(value_error)).ok()
}
