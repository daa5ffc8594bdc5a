//! Health checks.

use std::num::NonZeroU16;

use evenkeel_types::Regex;

use super::{TableEntries, Value, secret};
use crate::checked::{Check, DnsRecord, HealthCheck, HttpCheck, Login, ProbeSpec, ReplicationRole};
use crate::keys::{EXPECT, HEALTH, Key, POOL, Text};
use crate::values::units::statuses_text;

/// The table of a pool's only check. Several are a list in `pool`, the pool's own table.
pub(super) fn health(
    name: &str,
    health: &HealthCheck,
    pool: &mut TableEntries,
) -> Option<TableEntries> {
    if let [only] = &health.probes[..] {
        let mut block = TableEntries::new(&["pool", name, "health"]).always_written();
        probe(&mut block, only);
        settings(&mut block, health);
        return Some(block);
    }
    let entry = |(index, one): (usize, &ProbeSpec)| {
        let mut block = TableEntries::inline();
        probe(&mut block, one);
        if index == 0 {
            settings(&mut block, health);
        }
        block.table()
    };
    let list = health.probes.iter().enumerate().map(entry).collect();
    pool.push(POOL.health, Value::List(list), false);
    None
}

fn settings(block: &mut TableEntries, health: &HealthCheck) {
    block.duration(HEALTH.interval, health.interval);
    block.duration(HEALTH.timeout, health.timeout);
    block.number(HEALTH.rise, health.rise);
    block.number(HEALTH.fall, health.fall);
    block.flag(HEALTH.close_on_down, health.close_on_down);
    if health.role() == ReplicationRole::Primary {
        block.flag(HEALTH.multi_primary, health.multi_primary);
    }
}

fn probe(block: &mut TableEntries, probe: &ProbeSpec) {
    block.text(HEALTH.check, probe.check.as_str());
    match &probe.check {
        Check::Tcp | Check::Tls | Check::Smtp | Check::Custom(_) => {}
        Check::Grpc { service, host } => {
            block.maybe_text(HEALTH.host, host.as_ref());
            block.maybe_text(HEALTH.service, Some(service).filter(|service| !service.is_empty()));
        }
        Check::Http(check) => http(block, check),
        Check::Dns { query, record, codes, address } => {
            block.maybe_text(HEALTH.query, Some(query).filter(|query| !query.is_empty()));
            block.maybe_text(
                HEALTH.record,
                Some(record.as_str()).filter(|_| *record != DnsRecord::A),
            );
            let mut expect = TableEntries::inline();
            expect.texts(EXPECT.code, codes.iter().map(|code| code.as_str()));
            expect.maybe_text(EXPECT.address, *address);
            let is_default = expect.entries.iter().all(|entry| entry.is_default);
            block.push(HEALTH.expect, expect.table(), is_default);
        }
        Check::Udp { send, expect: expected } => {
            if !send.is_empty() {
                bytes(block, HEALTH.send, HEALTH.send_hex, send);
            }
            let mut expect = TableEntries::inline();
            if let Some(expected) = expected {
                bytes(&mut expect, EXPECT.body, EXPECT.hex, expected);
            }
            block.push(HEALTH.expect, expect.table(), expected.is_none());
        }
        Check::Exec { command } => block.texts(HEALTH.command, command),
        Check::Redis { login: known, role } => login(block, known, *role),
        Check::Postgres { login: known, database, role }
        | Check::Mysql { login: known, database, role } => {
            login(block, known, *role);
            block.maybe_text(HEALTH.database, database.as_ref());
        }
    }
    if let Some(own) = &probe.own_tls {
        let files = own.certificate.as_ref();
        block.maybe_text(HEALTH.host, own.host.as_ref());
        block.texts(HEALTH.ca, &own.ca);
        block.maybe_text(HEALTH.certificate, files.map(|files| &files.cert));
        block.maybe_text(HEALTH.key, files.and_then(|files| files.key.as_ref()));
    }
    block.maybe(HEALTH.port, probe.port.map(NonZeroU16::get));
    block.flag(HEALTH.tls, probe.tls);
}

/// Bytes as text, if they are one.
fn bytes<T>(block: &mut TableEntries, text: Key<T, Text>, hex: Key<T, Text>, bytes: &[u8]) {
    match std::str::from_utf8(bytes) {
        Ok(readable) => block.text(text, readable),
        Err(_) => {
            block.text(hex, &bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>());
        }
    }
}

fn login(block: &mut TableEntries, login: &Login, role: ReplicationRole) {
    block.maybe_text(HEALTH.user, login.user.as_ref());
    if let Some(from) = &login.password_from {
        block.push(HEALTH.password, secret(from), false);
    }
    block.word(HEALTH.role, role);
}

fn http(block: &mut TableEntries, check: &HttpCheck) {
    block.text(HEALTH.path, &check.path);
    block.text(HEALTH.method, &check.method);
    let headers =
        check.headers.iter().map(|(name, value)| (name.clone(), Value::Text(value.clone())));
    block.push(HEALTH.headers, Value::Table(headers.collect()), check.headers.is_empty());
    block.maybe_text(HEALTH.host, check.host.as_ref());
    let mut expect = TableEntries::inline();
    expect.text(EXPECT.status, &statuses_text(&check.status));
    expect.maybe_text(EXPECT.body, check.body.as_ref());
    expect.maybe_text(EXPECT.regex, check.regex.as_ref().map(Regex::as_str));
    let is_default = expect.entries.iter().all(|entry| entry.is_default);
    block.push(HEALTH.expect, expect.table(), is_default);
}
