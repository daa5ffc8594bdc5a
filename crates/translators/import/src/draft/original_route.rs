//! The route that forwards a whole server to the original.

use std::collections::HashSet;
use std::rc::Rc;

use std::collections::BTreeSet;

use crate::draft::forwarded::URL_HEADERS;
use crate::draft::{DraftConfig, Pool};
use crate::statement::{Forwarding, Line};
use crate::table::{HeaderChange, MAX_TIMEOUT_MS, Side, Table, UNLIMITED_BYTES};
use crate::values::list;

/// Names the client to an nginx that has trusted a proxy in front. A PROXY header names that proxy.
pub(crate) const CLIENT_HEADER: &str = "x-evenkeel-client";

/// The source of connections whose [`CLIENT_HEADER`] is a list. The original skips the trusted addresses
/// in that list, and 127.0.0.1 may be a peer that it does not trust.
pub(crate) const RELAY_SOURCE: &str = "127.0.0.99";

/// The original decides for itself whose values it believes.
const PROXY_HEADERS: [&str; 3] = ["x-forwarded-host", "x-forwarded-proto", "x-real-ip"];

/// The directives that only record a header or pass it on.
pub(crate) const COPYING: &str = "log*, capture, access_log, proxy_set_header, grpc_set_header, fastcgi_param, uwsgi_param, \
    scgi_param, real_ip_header, header_up, client_ip_headers, http-request capture, http-request set-header, \
    http-request add-header, http-request del-header";

const ZONES: &str = "limit_req_zone, limit_conn_zone";

/// The variables and fetches, in lower case, whose values would describe Evenkeel's connection, or would
/// be empty.
const CHANGED_VALUES: [&str; 23] = [
    "$server_protocol",
    "$ssl_protocol",
    "$ssl_cipher",
    "$ssl_ciphers",
    "$http2",
    "$http3",
    "$http_forwarded",
    "req.ver",
    "req_ver",
    "http_1.0",
    "http_1.1",
    "http_2.0",
    "fc_http_major",
    "ssl_fc_protocol",
    "ssl_fc_protocol_hello_id",
    "ssl_fc_cipher",
    "ssl_fc_cipherlist_bin",
    "ssl_fc_cipherlist_hex",
    "ssl_fc_cipherlist_str",
    "ssl_fc_cipherlist_xxh",
    "ssl_fc_alpn",
    "hdr(forwarded",
    "fhdr(forwarded",
];

/// The listener that takes over some addresses of the original.
pub(crate) struct Entrance<'a> {
    /// What the copy calls these addresses.
    pub(crate) name: &'a str,
    pub(crate) binds: &'a [String],
    pub(crate) table: &'a Table,
    pub(crate) is_tls: bool,
}

impl Forwarding {
    /// The only route of `block`. Gives the original a port for this listener.
    pub(crate) fn route(
        &self,
        block: &Line,
        from: &Entrance<'_>,
        draft: &mut DraftConfig,
    ) -> Table {
        if let Some(why) = self.obstacle.or_else(|| from.obstacle()) {
            return Table::closed(block, &format!("this cannot be left to the original: {why}"));
        }

        let port = draft.original_ports.assign(from.name, from.binds, &self.ports);

        let mut pool = pool(port, from.is_tls, block);
        if self.relayed_header.is_some() {
            pool.table.set(key!("source"), RELAY_SOURCE, block);
        }

        let mut route = Table::default();
        route.cite(block);
        route.set(key!("pool"), draft.pool(pool), block);
        route.set(key!("max_body_bytes"), UNLIMITED_BYTES, block);
        route.set_response_timeout(Some((MAX_TIMEOUT_MS, block.clone())));

        // The PROXY header names the peer, so the original adds it to `X-Forwarded-For` itself.
        for name in PROXY_HEADERS.into_iter().chain(URL_HEADERS).chain(["x-forwarded-for"]) {
            route.header(
                Side::Request,
                name,
                HeaderChange::Set(format!("{{header:{name}}}")),
                block,
            );
        }
        route.header(Side::Request, "forwarded", HeaderChange::Remove, block);
        if self.reads_client_header {
            let addresses = match &self.relayed_header {
                Some(name) => format!("{{header:{name}}}, {{client_ip}}"),
                None => "{client_ip}".to_owned(),
            };
            route.header(Side::Request, CLIENT_HEADER, HeaderChange::Set(addresses), block);
        }

        let inner_url = format!("^(https?://[^/]+):{port}/");
        route.replace_in_response("location", &inner_url, &from.public_url(), block);
        route
    }
}

/// Finds a rule about a header of proxies that the original would not get as the client has sent it.
pub(crate) fn header_obstacle(lines: &[&Line]) -> Option<&'static str> {
    let rules = lines.iter().filter(|line| !line.is(COPYING));
    let words = rules.flat_map(|line| line.words());
    let mut names = words.map(|word| word.to_ascii_lowercase().replace('_', "-"));

    let is_changed = |word: &str| {
        let others = PROXY_HEADERS.into_iter().chain(URL_HEADERS);
        others.fold(word.to_owned(), |rest, name| rest.replace(name, "")).contains("x-forwarded-")
    };
    let trusts_proxy = lines.iter().any(|line| line.is("geo") && !line.all("proxy").is_empty());

    if trusts_proxy || names.any(|word| is_changed(&word)) {
        return Some("a rule reads an X-Forwarded header that Evenkeel would change");
    }

    lines.iter().any(|line| tests_changed_value(line) && has_effect(line, lines)).then_some(
        "a rule tests the version of HTTP or TLS, or `Forwarded`, which Evenkeel would change",
    )
}

fn tests_changed_value(line: &Line) -> bool {
    let words = line.words();
    let start = words.iter().position(|word| matches!(*word, "if" | "unless" | "map" | "acl"));
    let condition = words[start.unwrap_or(words.len())..].join(" ");

    CHANGED_VALUES.iter().any(|value| names(&condition, value))
}

/// False if the line only defines a variable of nginx, and no rule about access uses its value.
pub(crate) fn has_effect(line: &Line, lines: &[&Line]) -> bool {
    let Some(variable) = defined_variable(line) else { return true };
    let mut variables = vec![variable];

    // The entries of a map count as that map.
    let maps = lines.iter().filter(|other| defined_variable(other).is_some());
    let entries: HashSet<_> = maps.flat_map(|map| map.children()).map(Rc::as_ptr).collect();
    let may_decide = |other: &&&Line| {
        !other.is(COPYING) && !other.is(ZONES) && !entries.contains(&Rc::as_ptr(other))
    };

    let mut next = 0;
    while let Some(&variable) = variables.get(next) {
        let uses = |line: &Line| line.words().iter().any(|word| names(word, variable));

        for user in lines.iter().filter(may_decide) {
            let Some(own) = defined_variable(user) else {
                if uses(user) {
                    return true;
                }
                continue;
            };
            if (uses(user) || user.children().iter().any(uses)) && !variables.contains(&own) {
                variables.push(own);
            }
        }
        next += 1;
    }
    false
}

fn defined_variable(line: &Line) -> Option<&str> {
    line.words().pop().filter(|name| line.is("map, geo") && name.starts_with('$'))
}

/// Whether `text` has this whole name, in any case.
fn names(text: &str, name: &str) -> bool {
    let text = text.to_ascii_lowercase().replace("${", "$");
    let name = name.to_ascii_lowercase();
    let is_part_of_name = |one: char| one.is_alphanumeric() || one == '_';

    text.match_indices(&name).any(|(start, _)| {
        let begins = name.starts_with('$') || !text[..start].ends_with(is_part_of_name);
        begins && !text[start + name.len()..].starts_with(is_part_of_name)
    })
}

impl Entrance<'_> {
    /// What replaces the start of a URL with the original's port. `$1` is its scheme and host.
    fn public_url(&self) -> String {
        let ports = self.binds.iter().filter_map(|address| address.rsplit(':').next());

        match (&Vec::from_iter(BTreeSet::from_iter(ports))[..], self.is_tls) {
            (["80"], false) | (["443"], true) => "${1}/".to_owned(),
            ([port], _) if !port.contains('-') => format!("${{1}}:{port}/"),
            _ => "{scheme}://{header:host}/".to_owned(),
        }
    }

    fn obstacle(&self) -> Option<&'static str> {
        if self.binds.iter().any(|address| address.starts_with("unix:")) {
            return Some("it would take the clients of a unix socket for 127.0.0.1");
        }

        let keys = [key!("tls.client_ca"), key!("tls.client_certificate")];
        self.table.part(&keys).has_keys().then_some("it would not see client certificates")
    }
}

/// With TLS, the original knows the client's scheme and server name without any rule.
fn pool(port: u16, is_tls: bool, line: &Line) -> Pool {
    let mut table = Table::default();
    table.set(key!("send_proxy_protocol"), "v2", line);

    // The original has its own limits for the heads of responses, and its own retries.
    table.set(key!("max_head_bytes"), "1MiB", line);
    table.set(key!("max_headers"), 256, line);
    table.set(key!("retry.on"), list(["connect", "stale"]), line);

    if is_tls {
        table.set(key!("protocol"), "auto", line);
        table.set(key!("tls.server_name_from_host"), true, line);
        // The connection does not leave the machine.
        table.set(key!("tls.verify"), false, line);
    }

    let mut target = Table::default();
    target.set(key!("address"), format!("127.0.0.1:{port}"), line);
    Pool { name: format!("original-{port}"), table, targets: vec![target], ..Pool::default() }
}
