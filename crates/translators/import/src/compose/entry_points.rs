//! Translates entry points into listeners.

use std::collections::BTreeSet;

use evenkeel_config::Docker;
use evenkeel_translation::fail_closed::STATUS_IN_FILES;

use super::routers::Router;
use super::settings::{Setting, Settings, implied};
use super::streams::Streams;
use crate::draft::{DraftConfig, Listener, Protocol};
use crate::pattern::Pattern;
use crate::request_set::{Field, RequestSet};
use crate::routes::Route;
use crate::statement::Status::{Changed, Closed, Required, Unneeded};
use crate::statement::{Line, UNKNOWN_DIRECTIVE_NOTE};
use crate::table::{Key, NAME, Table};
use crate::values::list;

const TLS_13: &str = "VersionTLS13";

/// Without Traefik's settings.
const USUAL: [(&str, &str); 2] = [("web", ":80"), ("websecure", ":443")];

/// `for_routers` becomes `docker.traefik_settings`.
pub(super) fn add(
    settings: &Settings<'_>,
    routers: &[Router<'_>],
    streams: &mut Streams<'_>,
    for_routers: &mut Table,
    draft: &mut DraftConfig,
) {
    // What could not be translated so far may be a guard for any request.
    let mut closing: Vec<_> = settings.lines.iter().filter(|line| line.has_note(Closed)).collect();

    let names: BTreeSet<_> =
        settings.below("entrypoints.").map(|one| one.name(1).to_lowercase()).collect();
    // The labels of containers need a listener for HTTP.
    let is_for_http = |address: &Setting| {
        address.path()[2..] == ["address"]
            && !address.value.contains("/udp")
            && !streams.uses(address.name(1))
            && !is_for_own_pages(address.name(1), settings, routers)
    };
    let has_http = settings.below("entrypoints.").any(is_for_http);

    for name in names {
        let prefix = format!("entrypoints.{name}.");
        let own: Vec<_> = settings.below(&prefix).collect();
        if let [address] = own[..]
            && has_http
            && address.path()[2..] == ["address"]
            && !routers.iter().any(|router| router.entry_points().contains(&address.name(1)))
            && let Some(listener) = streams.listener(address, draft)
        {
            note_ports(address, settings);
            draft.listen(listener);
            continue;
        }

        let Some(mut listener) = listener(&own, settings, routers) else {
            closing.extend(own.iter().map(|one| &one.line).filter(|line| line.has_note(Closed)));
            continue;
        };

        if has_only_tls_routers(&listener.name, routers) {
            listener.table.set(key!("tls.automatic"), true, &implied());
        }
        streams.close(&mut listener, &own[0].line);
        add_tls_options(&own, settings, &mut listener);
        copy_for_routers(&own, &listener.name, for_routers);
        draft.listen(listener);
    }
    note_other_tls_options(settings, draft);

    if draft.listeners.is_empty() {
        for (name, address) in USUAL {
            draft.listen(empty_listener(name, address, &implied()));
        }
    }
    if let Some(line) = closing.first() {
        for listener in &mut draft.listeners {
            listener.routes = vec![for_all_requests(Table::response(STATUS_IN_FILES, line))];
        }
    }
}

fn copy_for_routers(own: &[&Setting], name: &str, for_routers: &mut Table) {
    let is_for_tls = |one: &&&Setting| one.path()[2..].starts_with(&["http", "tls"]);
    let has_tls = own.iter().filter(is_for_tls).any(|one| one.path().len() > 4 || one.is_true());
    let tls = Key::named(NAME, &format!("entryPoints.{name}.http.tls"));
    for_routers.set(tls, has_tls.to_string(), &implied());

    for Setting { key, value, line } in own.iter().filter(|one| !is_for_tls(one)) {
        if Docker::is_traefik_setting(key) {
            for_routers.set(Key::named(NAME, key), value, line);
        }
    }
}

/// The options of the entry point, or else the default ones.
fn add_tls_options(own: &[&Setting], settings: &Settings<'_>, listener: &mut Listener) {
    if !listener.table.has(key!("tls")) {
        return;
    }

    let named = own.iter().find(|one| one.path()[2..] == ["http", "tls", "options"]);
    let name = named.map_or("default", |one| one.value.trim_end_matches("@file")).to_lowercase();
    for option in settings.below(&format!("tls.options.{name}.")) {
        match option.path()[3..] {
            ["minversion"] if option.value == TLS_13 => {
                listener.table.set(key!("tls.min_version"), "1.3", &option.line);
            }
            ["snistrict"] if option.is_true() => {
                listener.table.set(key!("tls.reject_unknown_names"), true, &option.line);
            }
            _ => {}
        }
    }
}

/// A listener has one version for all its routers.
fn note_other_tls_options(settings: &Settings<'_>, draft: &DraftConfig) {
    let mut with_tls = draft.listeners.iter().filter(|one| one.table.has(key!("tls")));
    if with_tls.all(|one| one.table.has(key!("tls.min_version"))) {
        return;
    }

    let of_routers = settings.below("tls.options.").filter(|one| one.path()[2] != "default");
    for option in of_routers.filter(|one| one.path()[3..] == ["minversion"] && one.value == TLS_13)
    {
        option.line.note(Required, "a listener has one `tls.min_version` for all its hosts");
    }
}

/// The listener has the port in Traefik's container, so it needs the same `ports` around it.
fn note_ports(address: &Setting, settings: &Settings<'_>) {
    let port = address.value.trim_end_matches("/tcp").rsplit(':').next().unwrap_or_default();
    let published: Vec<_> = settings.ports.iter().filter(|one| one.in_container == port).collect();
    let public =
        published.iter().find(|one| matches!(&*one.host_ip, "" | "0.0.0.0" | "[::]" | "::"));

    let advice = "run Evenkeel in a container with the same `ports`, or change `bind`";
    match public {
        _ if settings.ports.is_empty() => {}
        None => address.line.note(
            Required,
            &format!("Compose does not publish this port on all addresses; {advice}"),
        ),
        Some(one) if one.on_host != port.trim_end_matches("/udp") => {
            address
                .line
                .note(Changed, &format!("Compose publishes it under another port; {advice}"));
        }
        Some(_) => {}
    }
}

/// In Traefik, a router decides about TLS, and any entry point can have routers of both kinds.
fn has_only_tls_routers(name: &str, routers: &[Router<'_>]) -> bool {
    let mut own = routers.iter().filter(|router| router.entry_points().contains(&name)).peekable();
    !is_usual(name) && own.peek().is_some() && own.all(Router::has_tls)
}

fn empty_listener(name: &str, address: &str, line: &Line) -> Listener {
    let mut table = Table::default();
    if address.ends_with("443") || matches!(name, "websecure" | "https") {
        table.set(key!("tls.automatic"), true, line);
    }

    let binds = vec![address.to_owned()];
    Listener {
        name: name.to_owned(),
        protocol: Protocol::Http,
        binds,
        table,
        ..Listener::default()
    }
}

/// `own` are the settings of one entry point.
fn listener(own: &[&Setting], settings: &Settings<'_>, routers: &[Router<'_>]) -> Option<Listener> {
    let address = own.iter().find(|one| one.path()[2..] == ["address"]);
    let unserved = match address {
        None => Some((Closed, "the entry point has no address")),
        Some(one) if one.value.contains('$') => {
            Some((Closed, "a variable in the address is not set"))
        }
        Some(one) if one.value.ends_with("/udp") => {
            Some((Changed, "an entry point for UDP gets no listener"))
        }
        Some(one) if is_for_own_pages(one.name(1), settings, routers) => {
            Some((Unneeded, "it is for Traefik's own pages"))
        }
        Some(_) => None,
    };
    if let Some((status, why)) = unserved {
        own.iter().for_each(|one| one.line.note(status, why));
        return None;
    }

    let address = address?;
    let mut listener =
        empty_listener(address.name(1), address.value.trim_end_matches("/tcp"), &address.line);
    listener.table.cite(&address.line);
    note_ports(address, settings);
    for setting in own {
        translate(setting, settings, &mut listener);
    }
    // Each is for all requests, and a rejection comes first.
    listener.routes.truncate(1);
    listener.routes.splice(..0, for_encoded_characters(own));
    Some(listener)
}

/// The escape that an option of `encodedCharacters` is about.
fn escape_of(option: &str) -> Option<&'static str> {
    Some(match option.strip_prefix("allowencoded")? {
        "slash" => "%2F",
        "backslash" => "%5C",
        "nullcharacter" => "%00",
        "semicolon" => "%3B",
        "percent" => "%25",
        "questionmark" => "%3F",
        "hash" => "%23",
        _ => return None,
    })
}

/// Rejects the paths with an escape that the entry point does not allow.
fn for_encoded_characters(own: &[&Setting]) -> Option<Route> {
    let forbidden = |setting: &&Setting| match setting.path()[2..] {
        ["http", "encodedcharacters", option] if !setting.is_true() => escape_of(option),
        _ => None,
    };
    let line = &own.iter().find(|setting| forbidden(setting).is_some())?.line;
    let escapes: Vec<_> = own.iter().filter_map(forbidden).collect();

    let when = RequestSet::text(Field::Path, Pattern::search(&escapes.join("|"), false)?);
    Some(Route { when, ..for_all_requests(Table::response(400, line)) })
}

fn is_for_own_pages(name: &str, settings: &Settings<'_>, routers: &[Router<'_>]) -> bool {
    let has_metrics =
        settings.get("metrics.prometheus.entrypoint").is_some_and(|one| one.value == name);
    let has_ping = settings.get("ping.entrypoint").is_some_and(|one| one.value == name);

    let is_internal =
        |router: &Router<'_>| router.get("service").is_some_and(|own| own.ends_with("@internal"));
    let mut own = routers.iter().filter(|router| router.entry_points().contains(&name));
    (name == "traefik" || has_metrics || has_ping) && !is_usual(name) && own.all(is_internal)
}

fn is_usual(name: &str) -> bool {
    matches!(name, "web" | "http" | "websecure" | "https")
}

fn translate(setting: &Setting, settings: &Settings<'_>, listener: &mut Listener) {
    let Setting { key, value, line } = setting;
    let networks = || list(value.split(',').map(str::trim));
    let table = &mut listener.table;

    match setting.path()[2..] {
        ["address"] => {}
        ["http", "tls"] | ["http3"] | ["forwardedheaders" | "proxyprotocol", "insecure"]
            if !setting.is_true() =>
        {
            drop(line.cite());
        }

        ["http", "tls", "options"] if !admits_all_clients(value, settings) => {
            let why = "these options may ask for client certificates; see `tls.client_ca`";
            listener.routes.insert(0, for_all_requests(Table::closed(line, why)));
        }
        ["http", "tls", ..] => {
            drop(line.cite());
            table.set(key!("tls.automatic"), true, line);
        }
        _ if Docker::is_traefik_setting(key) => {}
        ["http3"] | ["http3", "advertisedport"] => table.set(key!("http3"), true, line),

        ["http", "redirections", "entrypoint", "to"] => {
            listener.routes.push(for_all_requests(redirect(setting, settings)));
        }
        ["http", "redirections", "entrypoint", "scheme" | "permanent"] => drop(line.cite()),

        ["forwardedheaders", "insecure"] => table.set(key!("http.trust_forwarded"), true, line),
        ["forwardedheaders" | "proxyprotocol", "trustedips"] if value.contains('$') => {
            line.note(Required, "a variable in this list is not set");
        }
        ["forwardedheaders", "trustedips"] => {
            table.set(key!("http.trust_forwarded"), networks(), line);
        }
        ["proxyprotocol", "trustedips"] => {
            table.set(key!("proxy_protocol"), "accept", line);
            table.set(key!("trusted"), networks(), line);
        }

        ["proxyprotocol", "insecure"] => line.note(Required, "name the proxies in `trusted`"),
        ["http", "encodequerysemicolons" | "maxheaderbytes"]
        | ["forwardedheaders", ..]
        | ["http", "redirections", ..] => {
            line.note(Required, "there is no such setting");
        }
        ["transport", ..] => {
            line.note(
                Changed,
                "a head may take a minute, and any other pause a day; see docs/guides/timeouts.md",
            );
        }
        ["http", "encodedcharacters", option] if escape_of(option).is_some() => drop(line.cite()),
        ["http", "sanitizepath"]
        | ["http2" | "observability" | "reuseport" | "udp" | "allowacmebypass", ..] => {
            line.note(Unneeded, "it tunes Traefik");
        }
        _ => {
            listener
                .routes
                .insert(0, for_all_requests(Table::closed(line, UNKNOWN_DIRECTIVE_NOTE)));
        }
    }
}

fn admits_all_clients(options: &str, settings: &Settings<'_>) -> bool {
    let name = options.trim_end_matches("@file").to_lowercase();
    let keys: Vec<_> = settings.below("tls.options.").filter(|one| one.path()[2] == name).collect();

    let is_known = name == "default" || !keys.is_empty();
    is_known && keys.iter().all(|one| one.path().get(3) != Some(&"clientauth"))
}

fn redirect(to: &Setting, settings: &Settings<'_>) -> Table {
    let sibling =
        |name: &str| settings.get(&format!("{}{name}", &to.key[..to.key.len() - "to".len()]));
    let scheme = sibling("scheme").map_or("https", |one| &one.value);
    let status = if sibling("permanent").is_none_or(Setting::is_true) { 308 } else { 307 };

    // It names an entry point or a port.
    let target = settings.get(&format!("entrypoints.{}.address", to.value)).unwrap_or(to);
    let port = match target.value.trim_end_matches("/tcp").rsplit_once(':') {
        Some((_, "443")) | None => String::new(),
        Some((_, port)) => format!(":{port}"),
    };

    to.line.note(Changed, "all methods are redirected with the status that Traefik uses for POST");

    let mut table = Table::default();
    table.set(key!("redirect.to"), format!("{scheme}://{{host}}{port}{{path}}{{query}}"), &to.line);
    table.set(key!("redirect.status"), status, &to.line);
    table
}

/// It comes before the routes of containers.
fn for_all_requests(table: Table) -> Route {
    Route { when: RequestSet::default(), table, order: Some(1) }
}
