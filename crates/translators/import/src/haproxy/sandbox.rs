//! A sandboxed copy for a comparison. It has only the directives listed here, so that it reaches no
//! real server, peer, socket or log.

use std::collections::BTreeSet;

use super::probes::{CHECKS, has_protocol};
use super::sections::Sections;
use super::syntax::{bind_address, first_option, options};
use crate::comparison::{Aspect, Invocation, Sandbox, SandboxedConfig};
use crate::draft::DraftConfig;
use crate::statement::{Error, Line, Source, Statement, flattened};

const ALLOWED_DIRECTIVES: &str = "ca-base, crt-base, ssl-default-bind-options, ssl-server-verify, mode, acl, default_backend, use_backend, \
    use-server, redirect, balance, hash-type, monitor-uri, disabled, enabled, retries, retry-on, option redispatch, \
    option forwardfor, option allbackups, tcp-request inspect-delay, tcp-request * accept, tcp-request * reject";

const ACTIONS: &str = "* allow, * deny, * reject, * auth, * return, * redirect, * set-header, * add-header, * del-header, \
    * replace-*, * set-path*, * set-query, * set-uri, * set-method, * set-status, * set-var*";

/// The allowed options of `bind` and `server`. Sandbox targets speak HTTP/1, and their certificate
/// is not signed by a CA.
const BIND_OPTIONS: [&str; 10] = [
    "ssl",
    "crt",
    "crt-list",
    "alpn",
    "verify",
    "ca-file",
    "crl-file",
    "ssl-min-ver",
    "strict-sni",
    "accept-proxy",
];
const SERVER_OPTIONS: [&str; 9] = [
    "weight",
    "backup",
    "no-backup",
    "disabled",
    "enabled",
    "ssl",
    "no-ssl",
    "send-proxy",
    "send-proxy-v2",
];

const CHECK_OPTIONS: [&str; 6] =
    ["check", "no-check", "check-ssl", "no-check-ssl", "check-send-proxy", "port"];
/// The checks that need no reply before they have sent their request.
const COMPARED_CHECKS: &str = "option httpchk, option tcp-check, option ssl-hello-chk";

/// The health checks of the backends that get traffic.
pub(crate) struct Checks {
    /// How many servers have one.
    pub(crate) servers: usize,
    backends: BTreeSet<String>,
    /// The backends whose probes only connect in the copy.
    connecting: BTreeSet<String>,
}

impl Checks {
    pub(crate) fn new(
        lines: &[Line],
        source: &dyn Source,
        result: &DraftConfig,
    ) -> Result<Self, Error> {
        let sections = Sections::new(lines, source)?;
        let backends = result.original_pool_names.clone();
        let mut servers = 0;
        let mut connecting = BTreeSet::new();
        for proxy in backends.iter().filter_map(|name| sections.backend(name)) {
            if !has_protocol(proxy)
                || proxy.last(CHECKS).is_some_and(|line| !line.is(COMPARED_CHECKS))
            {
                connecting.insert(proxy.head.word(1).to_owned());
            }
            let mut defaults = Vec::new();
            for line in proxy.all("server, server-template, default-server") {
                if line.is("default-server") {
                    defaults.extend(options(&line.rest(1)));
                    continue;
                }
                let all = [&defaults[..], &options(&line.rest(first_option(line)))].concat();
                let last = |names: [&str; 2]| {
                    all.iter().map(|(name, _)| *name).rfind(|name| names.contains(name))
                };
                servers += usize::from(
                    last(["check", "no-check"]) == Some("check")
                        && last(["disabled", "enabled"]) != Some("disabled"),
                );
            }
        }
        Ok(Self { servers, backends, connecting })
    }
}

/// Without `checks`, the copy probes nothing.
pub(crate) fn sandboxed_copy(
    sections: &[Line],
    checks: Option<&Checks>,
    to: &mut Sandbox<'_>,
) -> Result<SandboxedConfig, Error> {
    let added = |text: &str| Statement::new("--prove", &text.split(' ').collect::<Vec<_>>(), None);
    let mut copy =
        vec![Statement::new("--prove", &["global"], Some(vec![added("max-spread-checks 1")]))];
    for section in sections
        .iter()
        .filter(|section| section.is("global, defaults, frontend, backend, listen, userlist"))
    {
        let mut lines = Vec::new();
        for line in section.children() {
            if line.is("stats, http-request use-service") && !section.is("global") {
                to.omitted.insert("the statistics page");
            }
            let words = match line.word(0) {
                "bind" => {
                    lines.extend(binds(line, to)?);
                    continue;
                }
                "server" | "server-template" | "default-server" => {
                    Some(server(section, line, checks, to)?)
                }
                "http-check" | "tcp-check" if checks.is_some() => {
                    Some(check_rule(section, line, to)?)
                }
                _ if checks.is_some() && line.is(COMPARED_CHECKS) => Some(owned(&line.words())),
                _ => aspect_line(section, line, to).or_else(|| rule(section, line, to)),
            };
            lines.extend(words.map(|words| Statement::new(&line.location, &words, None)));
        }
        // Without `linger`, HAProxy resets the connection before a target can accept it.
        if section.is("backend, listen")
            && checks.is_some_and(|checks| checks.connecting.contains(section.word(1)))
        {
            lines.retain(|line| !line.is("http-check, tcp-check") && !line.is(COMPARED_CHECKS));
            lines.extend(["option tcp-check", "tcp-check connect default linger"].map(added));
        }
        copy.push(Statement::new(&section.location, &section.words(), Some(lines)));
    }
    let written = |line: &&Line| {
        let quoted = |word: &&str| {
            format!(
                "'{}' ",
                word.replace('\'', r"'\''").replace('\n', r"'\n'").replace('\r', r"'\r'")
            )
        };
        line.words().iter().map(quoted).collect::<String>() + "\n"
    };
    let text = flattened(&copy).iter().map(written).collect();
    Ok((
        copy,
        vec![Invocation {
            arguments: ["-db", "-n", "100", "-f", "{file}"].map(str::to_owned).into(),
            text,
            module: None,
        }],
    ))
}

fn owned(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

/// The options that are among `allowed`, with their values.
fn allowed_options(words: &[&str], allowed: &[&str]) -> Vec<String> {
    let kept = options(words).into_iter().filter(|(name, _)| allowed.contains(name));
    kept.flat_map(<[&str; 2]>::from).filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

/// One line for each address, since each gets another port.
fn binds(line: &Line, to: &mut Sandbox<'_>) -> Result<Vec<Line>, Error> {
    let mut moved = Vec::new();
    for name in line.word(1).split(',') {
        let address = bind_address(name).unwrap_or_default();
        if address.starts_with("[::]") && !line.words().contains(&"v6only") {
            to.dual_stack.insert(address.clone(), line.clone());
        }
        moved.extend(to.listeners(name, &address, line)?);
    }
    let options = allowed_options(&line.rest(2), &BIND_OPTIONS);
    let words = |address: &str| [owned(&["bind", address]), options.clone()].concat();
    Ok(moved.iter().map(|address| Statement::new(&line.location, &words(address), None)).collect())
}

fn server(
    section: &Line,
    line: &Line,
    checks: Option<&Checks>,
    to: &mut Sandbox<'_>,
) -> Result<Vec<String>, Error> {
    let backend = section.word(1);
    let is_default = line.is("default-server");
    let options = line.rest(first_option(line));
    let role = options.iter().find(|word| matches!(**word, "backup" | "disabled"));
    let is_named = section.all("use-server").iter().any(|rule| rule.word(1) == line.word(1));
    let is_idle = role.is_some() || options.windows(2).any(|pair| pair == ["weight", "0"]);
    to.omitted.extend(
        (is_named && !is_idle).then_some("`use-server` for a server that is also balanced"),
    );

    // Requests may go to any server of a backend, and probes must go to each.
    let name = match (checks, role) {
        _ if is_default => backend.to_owned(),
        (Some(_), _) => format!("{backend}/{}", line.word(1)),
        (None, _) if is_named && is_idle => format!("{backend}/{}", line.word(1)),
        (None, Some(role)) => format!("{backend} {role}"),
        (None, None) => backend.to_owned(),
    };
    let mut words = match is_default {
        true => owned(&["default-server"]),
        false => {
            owned(&["server", line.word(1), &to.target(&name, line)?.to_string(), "verify", "none"])
        }
    };
    words.extend(allowed_options(&options, &SERVER_OPTIONS));
    words.extend(aspect_options(&options, to.aspect));
    let Some(checks) = checks else { return Ok(words) };
    words.extend(with_moved_port(allowed_options(&options, &CHECK_OPTIONS), &name, line, to)?);
    if !is_default {
        words.extend(owned(&["inter", "30s"]));
        words.extend((!checks.backends.contains(backend)).then(|| "no-check".to_owned()));
    }
    Ok(words)
}

/// A line that only the copy for an aspect has.
fn aspect_line(section: &Line, line: &Line, to: &mut Sandbox<'_>) -> Option<Vec<String>> {
    let words = line.words();
    Some(match (to.aspect?, &words[..]) {
        (Aspect::Affinity | Aspect::RateLimits, ["stick-table", options @ ..]) => {
            let kind = options.iter().skip_while(|word| **word != "type").nth(1)?;
            owned(&["stick-table", "type", kind, "size", "1k", "store", "http_req_rate(1h)"])
        }
        (Aspect::Affinity, ["cookie" | "dynamic-cookie-key" | "stick", ..]) => {
            with_moved_conditions(line, to)
        }
        (Aspect::RateLimits, _) if words.ends_with(&["track-sc0", "src"]) => owned(&words),
        (Aspect::ListenerLimits, ["maxconn", count]) if !section.is("global") => {
            owned(&["maxconn", at_most_one(count)])
        }
        (
            Aspect::Probes,
            ["option", "httpchk", ..] | ["http-check", "expect" | "disable-on-404", ..],
        ) => owned(&words),
        (Aspect::Timeouts, ["timeout", "server", _]) => {
            owned(&["timeout", "server", to.scaled_timeout(line)])
        }
        _ => return None,
    })
}

/// The options of a server that only the copy for an aspect has.
fn aspect_options(words: &[&str], aspect: Option<Aspect>) -> Vec<String> {
    let mut kept = Vec::new();
    for (name, value) in options(words) {
        match (aspect, name) {
            (Some(Aspect::Affinity), "cookie") => kept.extend([name, value]),
            (Some(Aspect::Affinity), "weight") | (Some(Aspect::ServerLimits), "maxconn") => {
                kept.extend([name, at_most_one(value)]);
            }
            (Some(Aspect::Probes), "check" | "no-check") => {
                kept.extend([name, "inter", "100ms", "rise", "1", "fall", "1"]);
            }
            _ => {}
        }
    }
    owned(&kept)
}

fn at_most_one(count: &str) -> &'static str {
    if count == "0" { "0" } else { "1" }
}

/// A line of `http-check` or `tcp-check`. Only `connect` can name an address.
fn check_rule(section: &Line, line: &Line, to: &mut Sandbox<'_>) -> Result<Vec<String>, Error> {
    if !line.is("* connect") {
        return Ok(owned(&line.words()));
    }
    let mut kept = Vec::new();
    let mut words = line.rest(2).into_iter();
    while let Some(word) = words.next() {
        match word {
            "default" | "ssl" | "send-proxy" => kept.push(word),
            "port" => kept.extend([word, words.next().unwrap_or_default()]),
            _ => {}
        }
    }
    kept.push("linger");
    let kept = with_moved_port(owned(&kept), section.word(1), line, to)?;
    Ok([owned(&[line.word(0), "connect"]), kept].concat())
}

/// Replaces each `port` by that of a new target. All targets have the same IP address.
fn with_moved_port(
    mut words: Vec<String>,
    name: &str,
    line: &Line,
    to: &mut Sandbox<'_>,
) -> Result<Vec<String>, Error> {
    for at in 1..words.len() {
        if words[at - 1] == "port" {
            let name = format!("{name} port {}", words[at]);
            words[at] = to.target(name.trim(), line)?.port().to_string();
        }
    }
    Ok(words)
}

fn rule(section: &Line, line: &Line, to: &mut Sandbox<'_>) -> Option<Vec<String>> {
    let is_action = line.is("http-request, http-response, http-after-response") && line.is(ACTIONS);
    if !(is_action || line.is(ALLOWED_DIRECTIVES) || section.is("userlist")) {
        return None;
    }
    if is_action && line.word(1).ends_with("-header") {
        let names = if line.is("http-request") {
            &mut to.request_headers
        } else {
            &mut to.response_headers
        };
        names.insert(line.word(2).to_ascii_lowercase());
    }
    Some(with_moved_conditions(line, to))
}

fn with_moved_conditions(line: &Line, to: &mut Sandbox<'_>) -> Vec<String> {
    let mut words = Vec::new();
    let mut is_source = false;
    let mut rest = line.words().into_iter();
    while let Some(word) = rest.next() {
        is_source = word == "src" || (is_source && word != "}");
        let is_rate = matches!(word, "sc_http_req_rate(0)" | "sc0_http_req_rate");
        let is_count = word.contains("_conn_cur") && matches!(rest.as_slice(), ["gt" | "ge", ..]);
        to.omitted.extend(is_count.then_some("connections per client"));
        if is_rate || is_count {
            let operator = rest.next().unwrap_or_default();
            rest.next();
            words.extend(match to.aspect {
                Some(Aspect::RateLimits) if is_rate => owned(&[word, operator, "3"]),
                // The limit would reject the many requests of other comparisons.
                _ => owned(&["always_false"]),
            });
        } else {
            words.push(
                is_source
                    .then(|| to.network(word))
                    .flatten()
                    .map_or(word.to_owned(), |net| net.to_string()),
            );
        }
    }
    words
}
