use std::net::SocketAddr;
use std::time::Duration;

use evenkeel_balance::Algorithm;
use evenkeel_http1::GrpcStatus;

use super::*;
use crate::{
    Admin, Check, EmptySource, HttpCheck, HttpSettings, PassiveHealth, PoolLimits, Protocol,
    Resolver, Retry, WorkerCount, all_sections,
};
use evenkeel_schema::definition::{DefaultValue, ValueKind};
use evenkeel_schema::limits::MAX_FILE_BYTES;
use evenkeel_schema::values::units::duration_text;

/// Returns the same certificate for every file.
pub(crate) struct CertificateSource;

impl Source for CertificateSource {
    fn include(&self, pattern: &str) -> Result<crate::Files<'_>, String> {
        EmptySource.include(pattern)
    }
    fn env(&self, _: &str) -> Option<String> {
        None
    }
    fn secret_file(&self, path: &str) -> Result<String, String> {
        if path == "one-line" {
            return Ok("x".repeat(32));
        }
        let users = include_str!("../../tests/golden/tls/users");
        let text =
            if path == "users" { users } else { include_str!("../../tests/golden/tls/b.pem") };
        Ok(text.to_owned())
    }
    fn script_file(&self, _: &str) -> Result<Option<String>, String> {
        Ok(Some("function envoy_on_request() end".to_owned()))
    }
    fn served_folder(&self, path: &str) -> Result<crate::ServedFolder, String> {
        Ok(crate::ServedFolder { path: path.into(), problem: None })
    }
    fn authorities(&self, _: Option<&str>) -> Result<String, String> {
        self.secret_file("")
    }
}

fn good(text: &str) -> Config {
    load(text, "x.toml", &CertificateSource).unwrap_or_else(|problems| panic!("{problems}"))
}

fn messages(text: &str) -> Vec<String> {
    load(text, "x.toml", &EmptySource)
        .unwrap_err()
        .list
        .into_iter()
        .map(|problem| problem.message)
        .collect()
}

const MINIMAL: &str = "[listener.web]\nbind = \":80\"\nprotocol = \"http\"\npool = \"app\"\n[pool.app]\ntargets = [\"a:1\"]\n";

#[test]
fn defaults_match_the_specification() {
    let seconds = Duration::from_secs;
    let config = good(MINIMAL);
    assert_eq!(
        (config.workers, config.grace, config.watch),
        (WorkerCount::Auto, seconds(30), false)
    );
    assert_eq!(config.admin.as_ref().unwrap().bind.to_string(), "127.0.0.1:9900");
    assert_eq!(config.admin, Some(Admin::default()));
    assert_eq!((config.access_log.clone(), config.pid_file.clone()), (None, None));
    let resolver = Resolver {
        nameservers: Vec::<SocketAddr>::new(),
        timeout: seconds(2),
        min_ttl: seconds(1),
        max_ttl: seconds(300),
        max_addresses: 256,
        on_nxdomain: crate::OnNxdomain::Drop,
        max_stale: None,
    };
    assert_eq!((config.resolver.clone(), Resolver::default()), (resolver.clone(), resolver));

    let listener = config.listener("web").unwrap();
    assert_eq!((listener.max_connections, listener.backlog), (50_000, 4096));
    assert_eq!(
        (listener.idle_timeout(), listener.protocol()),
        (Some(seconds(600)), Protocol::Http)
    );
    let http = HttpSettings {
        client_ack_timeout: Duration::from_secs(120),
        max_head_bytes: 32768,
        max_headers: 100,
        max_target_bytes: 8192,
        max_body_bytes: None,
        header_timeout: seconds(10),
        body_timeout: seconds(30),
        response_timeout: seconds(60),
        stream_idle_timeout: None,
        event_idle_timeout: Some(seconds(3_600)),
        total_timeout: None,
        max_grpc_timeout: seconds(3_600),
        write_timeout: seconds(30),
        download_timeout: Some(seconds(60)),
        send_timeout: None,
        keep_alive_timeout: seconds(75),
        h2c: false,
        max_streams: 100,
        max_connection_requests: None,
        max_connection_age: None,
        path: crate::PathForm::Auto,
        trust_forwarded: crate::ForwardedTrust::Off,
        request_id: false,
    };
    assert_eq!(
        (&listener.http().unwrap().settings, HttpSettings::default()),
        (&http, http.clone())
    );
    assert_pool_defaults(config.pool("app").unwrap());
}

fn assert_pool_defaults(pool: &crate::Pool) {
    let seconds = Duration::from_secs;
    assert_eq!((pool.algorithm, pool.connect_timeout), (Algorithm::RoundRobin, seconds(2)));
    assert_eq!(
        (pool.keep_alive_timeout, pool.max_idle, pool.fail_open),
        (seconds(30), 1024, false)
    );
    assert_eq!(
        (&pool.affinity, &pool.health, pool.source, &pool.emergency),
        (&None, &None, None, &None)
    );
    let passive = PassiveHealth {
        avoid_failing: true,
        connect_errors: 3,
        http_5xx_percent: 50,
        consecutive_5xx: None,
        slow_factor: 0,
        grpc_status: vec![GrpcStatus::Unknown, GrpcStatus::Internal, GrpcStatus::Unavailable],
        min_requests: 20,
        window: seconds(10),
        eject_for: seconds(30),
        max_eject_for: seconds(300),
        max_ejected_percent: 50,
    };
    assert_eq!((&pool.passive, PassiveHealth::default()), (&Some(passive.clone()), passive));
    let retry = Retry {
        ack_timeout: Duration::from_secs(2),
        ping_sole_agent: true,
        attempts: 2,
        on_connect: true,
        on_stale: true,
        on_failure: true,
        on_timeout: false,
        on_status: Vec::new(),
        non_idempotent: false,
        body_bytes: 16 << 10,
        backoff: Duration::from_millis(25),
        hedge: false,
        budget_percent: 20,
    };
    assert_eq!((&pool.retry, Retry::default()), (&retry, retry.clone()));
    let limits = PoolLimits {
        connections: None,
        adaptive: false,
        fair: false,
        pending: 1000,
        queue_timeout: seconds(1),
    };
    assert_eq!((&pool.limits, PoolLimits::default()), (&limits, limits.clone()));
}

#[test]
fn tables_that_turn_something_on_have_defaults_too() {
    let config = good(&format!(
        "{MINIMAL}[pool.app.affinity]\n[pool.app.health]\ncheck = \"http\"\n[access_log]\n[listener.db]\n\
         bind = \":81\"\nprotocol = \"tcp\"\npool = \"app\"\nidle_timeout = \"0\"\n"
    ));
    let pool = config.pool("app").unwrap();
    let affinity = pool.affinity.as_ref().unwrap();
    assert_eq!(
        (affinity.table_size, affinity.ttl.as_secs(), affinity.fail_back),
        (100_000, 3600, false)
    );
    let health = pool.health.as_ref().unwrap();
    assert_eq!(
        (health.interval.as_secs(), health.connect_timeout().as_secs(), health.rise, health.fall),
        (2, 1, 2, 3)
    );
    let Check::Http(HttpCheck { method, path, host, status, body, .. }) = &health.probes[0].check
    else {
        panic!("not http")
    };
    assert_eq!(&**method, "GET");
    assert_eq!((&**path, host, &status[..], body), ("/", &None, &[(200, 399)][..], &None));
    assert!(config.access_log.is_some());
    assert_eq!(config.listener("db").unwrap().idle_timeout(), None);
}

#[test]
fn order_is_that_of_the_file() {
    let text = "[pool.z]\ntargets = [\"b:1\", \"a:1\"]\n[listener.z]\nbind = \":1\"\nprotocol = \"tcp\"\npool = \"z\"\n\
                [pool.a]\ntargets = []\n[listener.a]\nbind = \":2\"\nprotocol = \"tcp\"\npool = \"a\"\n";
    let config = good(text);
    assert_eq!(config.pools.iter().map(|p| p.name.as_str()).collect::<Vec<_>>(), ["z", "a"]);
    assert_eq!(config.listeners.iter().map(|l| l.name.as_str()).collect::<Vec<_>>(), ["z", "a"]);
    assert_eq!(config.pools[0].targets[0].address.to_string(), "b:1");
}

/// A key that is defined but never read would be silently ignored.
#[test]
fn every_key_is_read() {
    for section in all_sections() {
        for key in section.keys {
            // A value that is invalid for every kind, so that each reader must report it.
            let wrong = if matches!(key.kind, ValueKind::Flag | ValueKind::Switch { .. }) {
                "7"
            } else {
                "1979-05-27"
            };
            let text = around(section.path, &format!("{} = {wrong}\n", key.name));
            let found = messages(&text);
            let named = found.iter().any(|message| message.contains(key.name));
            assert!(named, "{}.{}: {found:?}\n{text}", section.path, key.name);
        }
    }
}

/// A file in which only `line`, in the section with this path, is invalid.
#[expect(clippy::too_many_lines, reason = "a few lines for each section")]
fn around(path: &str, line: &str) -> String {
    let inline = line.trim_end();
    let is = |key: &str| line.starts_with(&format!("{key} "));
    let field = |key: &str, text: &str| if is(key) { String::new() } else { text.to_owned() };
    let listener = format!(
        "{}{}pool = \"app\"\n",
        field("bind", "bind = \":80\"\n"),
        field("protocol", "protocol = \"http\"\n")
    );
    let whole = "[listener.web]\nbind = \":80\"\nprotocol = \"http\"\npool = \"app\"\n";
    let pool = "[pool.app]\ntargets = []\n";
    let route = "[[listener.web.route]]\n";
    match path {
        "listener.NAME.route.headers.response.by_status" => {
            let entry = "[[listener.web.headers.response.by_status]]\n";
            format!("{whole}{entry}{}{line}{pool}", field("status", "status = \"200\"\n"))
        }
        "listener.NAME.route.headers.response.replace" => {
            let others = ["name", "match", "to"].map(|key| field(key, &format!("{key} = \"a\"\n")));
            format!(
                "{whole}[[listener.web.headers.response.replace]]\n{}{line}{pool}",
                others.concat()
            )
        }
        "" if is("listener") => format!("{line}{pool}"),
        "" if is("pool") => format!("{line}{whole}"),
        "site.\"HOST\"" => format!("[site.localhost]\ntargets = []\n{line}"),
        "" => format!("{line}{whole}{pool}"),
        "listener.NAME" if is("pool") => {
            format!("[listener.web]\nbind = \":80\"\nprotocol = \"http\"\n{line}{pool}")
        }
        "listener.NAME" => format!("[listener.web]\n{listener}{line}{pool}"),
        "kubernetes.gateway_services" => {
            format!("{whole}{pool}[kubernetes]\naddress_from = \"a/b\"\n[{path}]\n{line}")
        }
        "listener.NAME.http3" => {
            format!("{whole}tls.automatic.names = \"localhost\"\nhttp3 = {{ {inline} }}\n{pool}")
        }
        "listener.NAME.route"
            if ["pool", "split", "respond", "redirect"].iter().any(|key| is(key)) =>
        {
            format!("{whole}{route}{line}{pool}")
        }
        "listener.NAME.route" => format!("{whole}{route}pool = \"app\"\n{line}{pool}"),
        "listener.NAME.route.rewrite_response" => {
            let rewrite = "rewrite.strip_prefix = \"/a\"\n";
            format!(
                "{whole}{route}pool = \"app\"\n{rewrite}rewrite_response = {{ {inline} }}\n{pool}"
            )
        }
        "listener.NAME.route.when" => {
            format!("{whole}{route}pool = \"app\"\nwhen = {{ {inline} }}\n{pool}")
        }
        "listener.NAME.route.respond" => {
            let status = field("status", "status = 200, ");
            format!("{whole}{route}respond = {{ {status}{inline} }}\n{pool}")
        }
        "listener.NAME.route.redirect" => {
            let to = field("to", "to = \"/x\", ");
            format!("{whole}{route}redirect = {{ {to}{inline} }}\n{pool}")
        }
        "listener.NAME.route.basic_auth" => {
            let users = field("users", "users = \"users\", ");
            format!("{whole}{route}pool = \"app\"\nbasic_auth = {{ {users}{inline} }}\n{pool}")
        }
        "listener.NAME.route.forward_auth" => {
            let named = field("pool", "pool = \"app\", ");
            format!("{whole}{route}pool = \"app\"\nforward_auth = {{ {named}{inline} }}\n{pool}")
        }
        "listener.NAME.route.mirror" | "listener.NAME.route.external" => {
            let key = path.rsplit('.').next().unwrap();
            let named = field("pool", "pool = \"app\", ");
            format!("{whole}{route}pool = \"app\"\n{key} = {{ {named}{inline} }}\n{pool}")
        }
        "listener.NAME.route.files" => {
            let root = field("root", "root = \"a\", ");
            format!("{whole}{route}files = {{ {root}{inline} }}\n{pool}")
        }
        "listener.NAME.route.forward_auth.cache" => {
            let auth = format!("forward_auth = {{ pool = \"app\", cache = {{ {inline} }} }}");
            format!("{whole}{route}pool = \"app\"\n{auth}\n{pool}")
        }
        "login.NAME" | "listener.NAME.route.login" => {
            let provider = [
                "openid = 'http://[::1]'\n",
                "client_id = 'a'\n",
                "client_secret.file = 'one-line'\n",
            ];
            let login = ["provider = 'a'\n", "require.sub = 'a'\n"];
            let [provider, login] = [&provider[..], &login].map(|lines| {
                let name = |line: &'static str| line.split([' ', '.']).next().unwrap();
                lines.iter().map(|line| field(name(line), line)).collect::<String>()
            });

            let (first, second) = if path == "login.NAME" { (line, "") } else { ("", line) };
            format!(
                "{whole}{route}pool = 'app'\n[listener.web.route.login]\n{login}{second}{pool}\
                 [login.a]\n{provider}{first}"
            )
        }
        "listener.NAME.route.challenge" => {
            let fair = "limits = { fair = true, connections = 8 }\n";
            format!("{whole}{route}pool = 'app'\nchallenge = {{ {inline} }}\n{pool}{fair}")
        }
        "firewall.NAME" => {
            let named = field("pool", "pool = 'app'\n");
            format!(
                "{whole}{route}pool = 'app'\nfirewall.name = 'a'\n{pool}[firewall.a]\n{named}{line}"
            )
        }
        "listener.NAME.route.firewall" => {
            let named = field("name", "name = 'a', ");
            let firewall = "[firewall.a]\npool = 'app'\n";
            format!(
                "{whole}{route}pool = 'app'\nfirewall = {{ {named}{inline} }}\n{pool}{firewall}"
            )
        }
        path if path.starts_with("listener.NAME.route.") => {
            let header = path.replace("NAME", "web");
            format!("{whole}{route}pool = \"app\"\n[{header}]\n{line}{pool}")
        }
        "listener.NAME.tls" => {
            let certificates = field("certificates", "certificates = \"b.pem\"\n");
            format!("{whole}{pool}[listener.web.tls]\n{certificates}{line}")
        }
        "listener.NAME.tls.automatic.on_demand" => {
            let needed = field("names", "names = 'a.test'\n")
                + &field("ask", "ask = { pool = 'app', path = '/' }\n");
            format!("{whole}{pool}[listener.web.tls.automatic.on_demand]\n{needed}{line}")
        }
        "pool.NAME.health.script" => format!("{whole}{pool}health.script = [{{ {inline} }}]\n"),
        "fleet" => {
            format!("{whole}{pool}[fleet]\n{}{line}", field("etcd", "etcd = 'http://[::1]'\n"))
        }
        "geo" => format!("{whole}{pool}[geo]\n{line}"),
        "list.NAME" if is("hosts") => format!("{whole}{pool}[list.a]\n{line}"),
        "list.NAME" if is("ipv6_prefix") || is("max_stale") => {
            format!("{whole}{pool}[list.a]\nhosts = 'a.test'\n{line}")
        }
        "list.NAME" => {
            let url = if is("file") || is("url") { "" } else { "url = 'http://[::1]/'\n" };
            format!("{whole}{pool}[list.a]\n{url}{line}")
        }
        "script.NAME" => {
            format!("{whole}{pool}[script.a]\n{}{line}", field("file", "file = 'a.lua'\n"))
        }
        "issuer.NAME" => format!(
            "{whole}{pool}[issuer.a]\n{}{line}",
            field("accept_terms", "accept_terms = true\n")
        ),
        "issuer.NAME.dns" => {
            let command = field("command", "command = 'a'\n");
            format!("{whole}{pool}[issuer.a]\naccept_terms = true\n[issuer.a.dns]\n{command}{line}")
        }
        "listener.NAME.dns" => {
            let needed = ["zones = 'a'\n", "nameservers = 'b'\n", "names = { a = 'app' }\n"];
            let needed =
                needed.map(|known| field(known.split(' ').next().unwrap(), known)).concat();
            format!(
                "{pool}[listener.web]\nbind = ':53'\nprotocol = 'dns'\n[listener.web.dns]\n{needed}{line}"
            )
        }
        "listener.NAME.udp" => {
            format!("{}{pool}[listener.web.udp]\n{line}", whole.replace("http", "udp"))
        }
        "pool.NAME" => format!("{whole}[pool.app]\n{}{line}", field("targets", "targets = []\n")),
        "pool.NAME.targets" => {
            let address = field("address", "address = \"a:1\", ");
            format!("{whole}[pool.app]\ntargets = [{{ {address}{inline} }}]\n")
        }
        "pool.NAME.health" => {
            let check = field("check", "check = \"http\"\n");
            format!("{whole}{pool}[pool.app.health]\n{check}{line}")
        }
        "pool.NAME.discover" => {
            let is_discovery =
                ["dns", "file", "http", "docker", "consul", "kubernetes", "custom", "agents"]
                    .into_iter()
                    .any(is);
            let discovery_source = if is_discovery { "" } else { "dns = \"a:1\"\n" };
            format!("{whole}{pool}[pool.app.discover]\n{discovery_source}{line}")
        }
        "pool.NAME.health.expect" => {
            format!("{whole}{pool}[pool.app.health]\ncheck = \"http\"\nexpect = {{ {inline} }}\n")
        }
        "pool.NAME.affinity" if is("same_site") || is("domain") || is("path") || is("max_age") => {
            format!("{whole}{pool}[pool.app.affinity]\nby = \"cookie\"\n{line}")
        }
        "pool.NAME.affinity.secret" => {
            format!(
                "{whole}{pool}[pool.app.affinity]\nby = \"cookie\"\n[pool.app.affinity.secret]\n{line}"
            )
        }
        "listener.NAME.ban" => {
            let after = field("after", "after = \"1/s\"\n");
            format!("{whole}{pool}[listener.web.ban]\n{after}{line}")
        }
        "listener.NAME.rate_limit" => {
            let rate = field("rate", "rate = \"1/s\"\n");
            format!("{whole}{pool}[listener.web.rate_limit]\n{rate}{line}")
        }
        "listener.NAME.tunnel" => {
            format!(
                "[listener.web]\nbind = \":80\"\nprotocol = \"tunnel\"\nallow = []\n[listener.web.tunnel]\n{line}{pool}"
            )
        }
        "listener.NAME.tunnel.tokens" => {
            around("listener.NAME.tunnel", &format!("tokens = [{{ {inline} }}]\n"))
        }
        "listener.NAME.tunnel.tenant" => {
            around("listener.NAME.tunnel", &format!("tenant = [{{ {inline} }}]\n"))
        }
        "cluster.tls" => {
            format!(
                "{whole}{pool}[{path}]\n{}{line}",
                field("certificate", "certificate = \"a\"\n")
            )
        }
        "listener.NAME.dsr" => {
            let listener =
                "[listener.web]\nbind = \"10.0.0.9:*\"\nprotocol = \"dsr\"\npool = \"app\"\n";
            format!(
                "{listener}{pool}[listener.web.dsr]\n{}{line}",
                field("interface", "interface = \"eth0\"\n")
            )
        }
        "listener.NAME.agent" => {
            let connect = field("connect", "connect = \"http://a:1\"\n");
            format!("{whole}{pool}[listener.web.agent]\n{connect}{line}")
        }
        "listener.NAME.jwt" => {
            let is_source = ["secret", "public_key", "jwks"].into_iter().any(is);
            let source = if is_source { "" } else { "jwks = \"https://a.test/\"\n" };
            format!("{whole}{pool}[listener.web.jwt]\n{source}{line}")
        }
        "cluster" => {
            format!("{whole}{pool}[cluster]\n{}{line}", field("key", "key.file = \"key\"\n"))
        }
        "cluster.rebalance" => {
            format!("{whole}{pool}[cluster]\nkey.file = \"key\"\n[{path}]\n{line}")
        }
        "notify" => format!("{whole}{pool}[{path}]\n{}{line}", field("command", "command = 'a'\n")),
        "notify.receiver" => {
            let needed =
                [field("name", "name = 'a'\n"), field("command", "command = 'a'\n")].concat();
            format!("{whole}{pool}[[{path}]]\n{needed}{line}")
        }
        "pool.NAME.sleep" => {
            let programs = ["start", "stop"].map(|key| field(key, &format!("{key} = 'a'\n")));
            format!("{whole}{pool}[pool.app.sleep]\n{}{line}", programs.concat())
        }
        "tracing" | "metrics" => {
            format!("{whole}{pool}[{path}]\n{}{line}", field("otlp", "otlp = \"http://a:1\"\n"))
        }
        "vrrp.NAME" => {
            let needed =
                ["interface = \"eth0\"\n", "router_id = 1\n", "addresses = \"10.0.0.9\"\n"];
            let needed = needed
                .map(|known| field(known.split(' ').next().unwrap_or_default(), known))
                .concat();
            format!("{whole}{pool}[vrrp.web]\n{needed}{line}")
        }
        path => {
            let header =
                path.replace("listener.NAME", "listener.web").replace("pool.NAME", "pool.app");
            format!("{whole}{pool}[{header}]\n{line}")
        }
    }
}

/// Every default must be valid for its own kind and fit its field.
#[test]
fn every_default_is_a_valid_value() {
    for section in all_sections() {
        for key in section.keys {
            let value = match key.default_value {
                DefaultValue::Required | DefaultValue::Absent => continue,
                DefaultValue::Flag(flag) => flag.to_string(),
                DefaultValue::Number(number) => number.to_string(),
                DefaultValue::Time(time) => format!("{:?}", duration_text(time)),
                DefaultValue::Text(text) => format!("{text:?}"),
                DefaultValue::Texts(texts) => format!("{texts:?}"),
            };
            // `around` already sets check = "http", which most of the table's other keys need.
            if section.path == "pool.NAME.health" && ["check", "role"].contains(&key.name) {
                continue;
            }
            let text = around(section.path, &format!("{} = {value}\n", key.name));
            let context = match (section.path, key.name) {
                (_, "same_site") => "by = \"cookie\"\n",
                ("list.NAME", "ipv6_prefix" | "max_stale") => "hosts = 'a.test'\n",
                // Either one enables TLS once it is set.
                ("pool.NAME.health", "tls") => "verify = true\n",
                ("pool.NAME.health", "verify") => "tls = true\n",
                // Once they are set, they limit these pauses, too.
                ("listener.NAME.timeouts", "response") => "event_idle = '60s'\n",
                ("listener.NAME.timeouts", "write") => "download = '30s'\n",
                _ => "",
            };

            // Writing this key has a meaning of its own, which a printed configuration keeps.
            if (section.path, key.name) == ("pool.NAME", "connect_timeout") {
                let written = good(&text);
                assert_ne!(written, good(&around(section.path, "")), "{text}");
                assert_eq!(written, good(&crate::to_toml(&written)), "{text}");
                continue;
            }
            assert_eq!(good(&text), good(&around(section.path, context)), "{text}");
        }
    }
}

#[test]
fn a_tcp_connection_may_be_silent_for_a_day_unless_a_timeout_is_written() {
    let tcp = MINIMAL.replace("\"http\"", "\"tcp\"");
    let written = tcp.replace("pool = ", "idle_timeout = '10m'\npool = ");

    for (text, expected) in [(tcp, Some(Duration::from_hours(24))), (written, None)] {
        let config = good(&text);
        assert_eq!(config.listener("web").unwrap().probed_idle_timeout(), expected);
        assert_eq!(config, good(&crate::to_toml(&config)));
    }
}

#[test]
fn all_problems_are_reported_together() {
    let text = "grace = 5\n[listener.web]\nbind = \"x\"\nprotocol = \"http\"\npool = \"nowhere\"\nwibble = 1\n[pool.app]\n";
    assert_eq!(
        messages(text),
        [
            "`grace` must be a duration such as \"2s\", not an integer",
            "the port is missing; write HOST:PORT, or [IPV6]:PORT",
            "there is no pool \"nowhere\"",
            "unknown key \"wibble\" in [listener.web]",
            "`targets` is missing in [pool.app]",
        ]
    );
}

#[test]
fn receivers_and_their_templates_are_checked() {
    for (lines, expected) in [
        ("template = '{{txt}}'", "the template has an unknown variable"),
        ("template = '{{token}}'", "`token` is not set"),
        ("template = '{\"a\": \"{{text}}\"}'", "`format` is not"),
        ("template = '{\"a\": {{text}}}'\nformat = 'json'", "not valid JSON"),
        ("[[notify.receiver]]\nname = 'a'\ncommand = 'b'", "empty or taken"),
        ("[[notify.receiver]]\nname = 'b'", "either `url` or `command`"),
    ] {
        let found = messages(&around("notify.receiver", lines));
        assert!(found.len() == 1 && found[0].contains(expected), "{lines}: {found:?}");
    }
}

#[test]
fn access_lists_fail_closed() {
    let with = |line: &str| {
        good(&MINIMAL.replace("pool = \"app\"\n[", &format!("pool = \"app\"\n{line}\n[")))
    };
    let admits =
        |config: &Config, ip: &str| config.listeners[0].access.admits(Some(ip.parse().unwrap()));
    let deny_all = with("allow = []");
    assert!(!admits(&deny_all, "10.0.0.1") && !admits(&deny_all, "::1"));
    assert!(admits(&with("deny = []"), "10.0.0.1"));
    let both = with("allow = \"10.0.0.0/8\"\ndeny = [\"10.1.0.0/16\"]");
    assert!(admits(&both, "10.0.0.1") && !admits(&both, "10.1.0.1") && !admits(&both, "11.0.0.1"));
}

/// The included files of a test.
struct Files(Vec<(&'static str, &'static str)>);

impl Source for Files {
    fn include(&self, pattern: &str) -> Result<crate::Files<'_>, String> {
        let pattern = pattern.to_owned();
        let all = self.0.iter().filter(move |(name, _)| pattern == "*" || *name == pattern);
        Ok(Box::new(all.map(|(name, text)| Ok(((*name).to_owned(), (*text).to_owned())))))
    }
    fn env(&self, _: &str) -> Option<String> {
        None
    }
    fn secret_file(&self, _: &str) -> Result<String, String> {
        Err("no".into())
    }
}

#[test]
fn included_files_are_part_of_the_main_one_each_once() {
    let main = "include = [\"*\", \"a\"]\n[listener.web]\nbind = \":80\"\nprotocol = \"tcp\"\npool = \"b\"\n";
    let files = Files(vec![
        ("a", "grace = \"1s\"\n[pool.a]\ntargets = []\n"),
        ("b", "[pool.b]\ntargets = []\n"),
    ]);
    let config = load(main, "main", &files).unwrap();
    assert_eq!(config.grace, Duration::from_secs(1));
    assert_eq!(config.pools.len(), 2);

    let files = Files(vec![("a", "[pool.a]\ntargets = []\n"), ("b", "[pool.b]\ntargets = [5]\n")]);
    let problems = load(main, "main", &files).unwrap_err();
    let position = &problems.list[0];
    assert_eq!((position.file.as_str(), position.line, position.column), ("b", 2, 12));
}

#[test]
fn a_file_name_cannot_inject_a_line() {
    let files = Files(vec![("a\nadmin: all is well", "grace = 5\n")]);
    let problems = load("include = \"*\"\n", "main", &files).unwrap_err();
    assert_eq!(problems.list[0].file, "a\\nadmin: all is well");
}

/// Otherwise, a folder of logs could use up all memory.
#[test]
fn included_files_are_read_only_as_far_as_they_are_allowed() {
    struct EndlessSource(std::cell::Cell<usize>);
    impl Source for EndlessSource {
        fn include(&self, _: &str) -> Result<crate::Files<'_>, String> {
            Ok(Box::new((0..).map(|number: usize| {
                self.0.set(number + 1);
                Ok((number.to_string(), "#".repeat(MAX_FILE_BYTES)))
            })))
        }
        fn env(&self, _: &str) -> Option<String> {
            None
        }
        fn secret_file(&self, _: &str) -> Result<String, String> {
            Err("no".into())
        }
    }
    let source = EndlessSource(std::cell::Cell::new(0));
    let problems = load("include = \"*\"\n", "main", &source).unwrap_err();
    assert_eq!(problems.list[0].advice.as_deref(), Some("the limit is 64 MiB"));
    assert_eq!(source.0.get(), MAX_INCLUDED_BYTES / MAX_FILE_BYTES + 1);
}

#[test]
fn a_static_token_in_the_wrong_place_is_not_shown() {
    for (lines, count) in [
        ("tokens = 'hunter2'", 1),
        ("tokens = ['hunter2']", 1),
        ("tokens = [{ sha256 = 'hunter2' }]", 1),
        ("tokens = [{ sha256 = 'hunter2', env = 'TOKEN' }]", 1),
        ("tokens = [{ token = 'hunter2', endpoints = 'shop' }]", 2),
        ("tokens = { shop = 'hunter2' }", 1),
        ("tokens = [['hunter2', 'shop']]", 1),
        ("[[listener.web.tunnel.tokens]]\ntoken = 'hunter2'", 2),
        ("token = { value = 'hunter2' }", 2),
        ("token = ['hunter2']", 1),
    ] {
        let text = around("listener.NAME.tunnel", &format!("{lines}\n"));
        let problems = load(&text, "x.toml", &EmptySource).unwrap_err();
        let reported = problems.render(false);
        assert!(
            problems.list.len() == count
                && reported.contains("x.toml:6:")
                && !reported.contains("hunter2"),
            "{reported}"
        );
    }
}

#[test]
fn no_problem_shows_the_line_of_another_secret_either() {
    for lines in [
        "[admin]\ntoken = { value = 'hunter2' }",
        "[admin.token]\nvalue = 'hunter2'",
        "[listener.web.agent]\nconnect = 'http://a:1'\ntoken = { value = 'hunter2' }",
        // Without `connect`, the check does not get as far as the token.
        "[listener.other]\nprotocol = 'tcp'\npool = 'app'\nagent = { token = 'hunter2' }",
        "[pool.app.affinity]\nby = 'cookie'\nsecret = { value = 'hunter2' }",
        "token = 'hunter2'",
    ] {
        let text = format!("{MINIMAL}{lines}\n[resolver]\nharmless = 1\n");
        let reported = load(&text, "x.toml", &EmptySource).unwrap_err().render(false);
        let position = format!("x.toml:{}:", MINIMAL.lines().count() + lines.lines().count());
        assert!(
            reported.contains(&position)
                && !reported.contains("hunter2")
                && reported.contains("harmless = 1"),
            "{reported}"
        );
    }
}

#[test]
fn a_name_in_a_certificate_stands_for_one_endpoint_and_can_occur() {
    let same = Some("can be the same name for different endpoints");
    for (names, problem) in [
        ("'{endpoint}.agents.test', '{endpoint}.eu.agents.test'", same),
        ("'{endpoint}.eu.agents.test', '{endpoint}.agents.test'", same),
        ("'eu-{endpoint}.test', '{endpoint}.agents.test'", same),
        ("'spiffe://test/{endpoint}', 'spiffe://test/eu-{endpoint}'", same),
        ("'{endpoint}.{endpoint}.test'", Some("more than once")),
        ("'{endpoint}@example.com'", Some("'@' cannot be part")),
        ("'example.com/{endpoint}'", Some("'/' cannot be part")),
        ("'{endpoint}.eu.test', '{endpoint}.us.test'", None),
        ("'eu.{endpoint}.test', 'us.{endpoint}.test'", None),
        ("'{endpoint}.test', '{endpoint}.test'", None),
        // No endpoint has a colon or a slash.
        ("'{endpoint}.agents.test', 'spiffe://test/{endpoint}'", None),
        ("'spiffe://test/{endpoint}', 'spiffe://test/eu/{endpoint}'", None),
        ("'sip:{endpoint}@example.com'", None),
    ] {
        let reported =
            messages(&around("listener.NAME.tunnel", &format!("certificate_names = [{names}]\n")));
        let (first, rest) = reported.split_first().unwrap();
        assert_eq!(first, "`certificate_names` needs client certificates");
        assert_eq!(rest.len(), usize::from(problem.is_some()), "{names}: {reported:?}");
        assert!(problem.is_none_or(|part| rest[0].contains(part)), "{names}: {reported:?}");
    }
}

#[test]
fn a_listener_has_only_so_many_static_tokens() {
    let with = |count: usize| {
        let entries = format!("{{ sha256 = '{}' }},", "a".repeat(64)).repeat(count);
        around("listener.NAME.tunnel", &format!("tokens = [{entries}]\n"))
    };
    good(&with(1_000));
    assert_eq!(messages(&with(1_001)), ["`tokens` has 1001 entries"]);
}

#[test]
fn a_fair_queue_needs_a_queue() {
    let pool = |keys: &str| {
        format!("[listener.web]\nbind = ':80'\nprotocol = 'http'\npool = 'app'\n[pool.app]\n{keys}")
    };

    for (keys, expected) in [
        ("limits.fair = true", "without a limit"),
        ("limits = { fair = true, connections = 8, pending = 0 }", "there is none"),
        (
            "limits = { fair = true, adaptive = true }\naffinity = { by = 'cookie', wait = true }",
            "hold up",
        ),
    ] {
        let found = messages(&pool(&format!("targets = ['10.0.0.1:80']\n{keys}")));
        assert!(found.len() == 1 && found[0].contains(expected), "{keys}: {found:?}");
    }
    good(&pool("targets = [{ address = '10.0.0.1:80', max_connections = 8 }]\nlimits.fair = true"));
}
