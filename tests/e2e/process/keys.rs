//! What a reload does to every configuration key: the change takes effect at once, or it is
//! reported as one that needs a restart, and the active value is still shown. The keys come from
//! the schema, so that a new one fails here until its effect is added.

mod acme;
mod external_effects;
mod failure_detection;
mod headers;
mod jwt;
mod listener;
mod observe;
mod pages;
mod pool;
mod subrequests;
mod telemetry;
mod timeouts;
mod tls;
mod tuning;
mod udp;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{SocketAddr, UdpSocket};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::{
    Client, Config, Evenkeel, Origin, ReservedPort, Response, ScriptedServer, Stream, WAIT_TIMEOUT,
    command, has_network_capabilities, reserve_port, wait_until,
};
use serde_json::Value;

use crate::process::helpers::run_cli;
use crate::support::launch;

/// A configuration, and the same with another value of one key.
struct KeyCase {
    before: Config,
    after: Config,
    effect: ReloadEffect,
}

/// The effect of a reload from one to the other.
enum ReloadEffect {
    /// It is visible from outside: not before, but soon after.
    Observable(Box<dyn Fn(&Fixture) -> bool>),
    /// The reload reports the change; other tests cover its effect.
    Reported,
    /// None until the process is restarted.
    Restart,
}

/// Long enough for a deadline of [`SHORT_TIMEOUT`] to expire, and for none of the default ones.
const SETTLE_TIME: Duration = Duration::from_millis(300);
const SHORT_TIMEOUT: &str = "'50ms'";

/// A certificate and its key.
const CERTIFICATE: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../crates/configuration/config/tests/golden/tls/b.pem");

/// A folder with certificates and the authority that signed them.
const CERTIFICATES: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../crates/configuration/config/tests/golden/tls/certs");

/// A request that matches every condition of a route.
const MATCHING_REQUEST: &str =
    "GET /r?q=1 HTTP/1.1\r\nhost: h.example\r\nx-canary: 1\r\ncookie: beta=1\r\n\r\n";

/// A balancer with its environment.
struct Fixture {
    proxy: Evenkeel,
    backends: Backends,
}

struct Backends {
    a: Origin,
    b: Origin,
    c: Origin,
    slow: Origin,
    /// Responds with 500.
    broken: Origin,
    /// Responds with text, and a long head.
    long_head: Origin,
    /// Ends lines with bare line feeds.
    bare_lf: ScriptedServer,
    tls: tls::TlsFixture,
    closed_port: ReservedPort,
    nameserver: UdpSocket,
}

impl Backends {
    fn start() -> Self {
        let [a, b, c, slow, broken, long_head] =
            ["a", "b", "c", "slow", "broken", "wordy"].map(Origin::start);
        broken.set(|behaviour| behaviour.status = 500);
        let headers = vec![
            ("content-type".into(), "text/plain".into()),
            ("x-long".into(), "x".repeat(2_000)),
        ];
        long_head.set(|behaviour| behaviour.headers = headers);
        let bare_lf = ScriptedServer::responding_with("HTTP/1.1 200 OK\ncontent-length: 0\n\n");
        let tls = tls::TlsFixture::before(&c);
        slow.set(|behaviour| behaviour.delay_head = 2 * SETTLE_TIME);
        let nameserver = UdpSocket::bind("127.0.0.1:0").unwrap();
        nameserver.set_nonblocking(true).unwrap();
        Self {
            a,
            b,
            c,
            slow,
            broken,
            long_head,
            bare_lf,
            tls,
            closed_port: reserve_port(),
            nameserver,
        }
    }

    /// What all configurations have besides these listeners and targets.
    fn common(&self, config: Config, db: &str) -> Config {
        config.add_listener("db", "tcp", "app", db).add_pool("other", [&self.c], "").add_pool(
            "slow",
            [&self.slow],
            "",
        )
    }

    fn without_log(&self) -> Config {
        self.common(Config::http().targets([&self.a, &self.b]), "")
    }

    fn base(&self) -> Config {
        self.without_log().access_log()
    }

    /// A configuration whose pool has these targets.
    fn of(&self, targets: Config) -> Config {
        self.common(targets, "").access_log()
    }

    fn admin(&self, lines: &str) -> Config {
        self.base().append(format!("[admin]\nbind = 'unix:{{dir}}/admin.sock'\n{lines}"))
    }

    fn observable(&self, after: Config, seen: impl Fn(&Fixture) -> bool + 'static) -> KeyCase {
        from(self.base(), after, seen)
    }

    fn reported(&self, after: Config) -> KeyCase {
        KeyCase { before: self.base(), after, effect: ReloadEffect::Reported }
    }

    fn restart(&self, after: Config) -> KeyCase {
        KeyCase { before: self.base(), after, effect: ReloadEffect::Restart }
    }

    /// How to test a key; `None` if that is not known.
    fn case_for(&self, key: &str) -> Option<KeyCase> {
        let table = key.rsplit_once('.').map_or("", |(table, _)| table);
        match table.split('.').next().unwrap_or_default() {
            "issuer" => self.issuer(key.strip_prefix("issuer.NAME.")?),
            "listener" if key.contains(".tls.automatic") || key.ends_with(".redirect_from") => {
                self.automatic(key.strip_prefix("listener.NAME.tls.")?)
            }
            "listener" => self.listener(key.strip_prefix("listener.NAME.")?),
            "pool" => {
                let key = key.strip_prefix("pool.NAME.")?;
                self.failure_detection(key).or_else(|| self.tuning(key)).or_else(|| self.pool(key))
            }
            "sync" => self.sync(key),
            "privileges" => self.privileges(key),
            "vrrp" => self.vrrp(key.strip_prefix("vrrp.NAME.")?),
            "tracing" | "metrics" => self.telemetry(key),
            _ => self.process(key).or_else(|| self.logs(key)),
        }
    }

    fn process(&self, key: &str) -> Option<KeyCase> {
        let token = "token = { env = 'TOKEN' }";
        let top = |line: &str| self.base().top_level(line);
        let resolver =
            |line: &str| self.reported(self.base().append(format!("[resolver]\n{line}")));
        let with_nameserver = |server: SocketAddr| {
            let named = self.base().add_pool("named", ["a.example:80"], "");
            named.append(format!("[resolver]\nnameservers = '{server}'"))
        };
        Some(match key {
            "include" => {
                self.observable(top("include = 'more.toml'"), |world| world.has_pool("included"))
            }
            "expand_env" => {
                let literal = self
                    .base()
                    .route("path = '/r'", "respond = { status = 200, body = '${UNSET:-x}' }");
                from(literal.clone(), literal.top_level("expand_env = true"), |world| {
                    world.get("/r").text() == "x"
                })
            }
            "watch" => self.reported(top("watch = true")),
            "grace" => self.reported(top("grace = '5s'")),
            "upgrade_grace" => self.reported(top("upgrade_grace = '5m'")),
            "state_dir" => self.reported(top("state_dir = '{dir}/state'")),
            "pid_file" => self.observable(top("pid_file = '{dir}/moved.pid'"), |world| {
                world.file("moved.pid").trim() == world.proxy.pid().to_string()
            }),
            "admin.bind" => {
                self.restart(self.base().append("[admin]\nbind = 'unix:{dir}/other.sock'"))
            }
            "admin.group" => self.reported(self.admin("group = 'root'")),
            "admin.mode" => self.restart(self.admin("mode = '0660'")),
            "admin.token.env" => self.observable(self.admin(token), |world| {
                world.status_without_token("/api/v1/status") == 401
            }),
            "admin.token.file" => self
                .observable(self.admin("token = { file = '{dir}/token' }"), |world| {
                    world.status_without_token("/api/v1/status") == 401
                }),
            "admin.read_token.env" | "admin.read_token.file" => {
                let source =
                    if key.ends_with("env") { "env = 'HEADERS'" } else { "file = '{dir}/headers'" };
                let with_reader = self.admin(&format!("{token}\nread_token = {{ {source} }}"));
                from(self.admin(token), with_reader, |world| {
                    let headers = [("host", "localhost"), ("authorization", "Bearer a=b")];
                    world.proxy.admin.request_with("GET", "/api/v1/status", &headers, b"").status
                        == 200
                })
            }
            "admin.open_metrics" => {
                let open = self.admin(&format!("{token}\nopen_metrics = true"));
                from(self.admin(token), open, |world| world.status_without_token("/metrics") == 200)
            }
            "admin.audit_log" => {
                self.observable(self.admin("audit_log = '{dir}/audit.log'"), |world| {
                    world.proxy.admin.reload();
                    !world.file("audit.log").is_empty()
                })
            }
            "workers.count" => self.restart(self.base().workers(3)),
            "resolver.nameservers" => {
                let closed_port = self.closed_port.addr();
                let ours = self.nameserver.local_addr().unwrap();
                from(with_nameserver(closed_port), with_nameserver(ours), |world| {
                    world.backends.nameserver.recv(&mut [0; 512]).is_ok()
                })
            }
            "resolver.timeout" => resolver("timeout = '1s'"),
            "resolver.min_ttl" => resolver("min_ttl = '5s'"),
            "resolver.max_ttl" => resolver("max_ttl = '60s'"),
            "resolver.on_nxdomain" => resolver("on_nxdomain = 'keep'"),
            "resolver.max_stale" => resolver("max_stale = '5m'"),
            "resolver.max_addresses" => resolver("max_addresses = 5"),
            _ => return None,
        })
    }

    fn logs(&self, key: &str) -> Option<KeyCase> {
        Some(match key {
            "access_log" => {
                self.observable(self.without_log(), |world| world.logged("access.log").is_empty())
            }
            "access_log.path" => {
                let other = self.without_log().append("[access_log]\npath = '{dir}/other.log'");
                self.observable(other, |world| !world.logged("other.log").is_empty())
            }
            "access_log.format" => self
                .observable(self.base().append("format = 'text'"), |world| {
                    world.logged("access.log").lines().any(|line| !line.starts_with('{'))
                }),
            "access_log.fields" => self
                .observable(self.base().append("fields = ['referer']"), |world| {
                    world.logged("access.log").contains("referer")
                }),
            "access_log.headers" => self
                .observable(self.base().append("headers = ['x-canary']"), |world| {
                    world.logged("access.log").contains("header_x_canary")
                }),
            "log.level" => {
                from(self.base().append("[log]\nlevel = 'warn'"), self.base(), |world| {
                    let before = world.proxy.stderr().matches("info: ").count();
                    world.proxy.admin.reload();
                    std::thread::sleep(SETTLE_TIME);
                    world.proxy.stderr().matches("info: ").count() > before
                })
            }
            "log.format" => {
                self.observable(self.base().append("[log]\nformat = 'json'"), |world| {
                    world.proxy.admin.reload();
                    world.proxy.stderr().lines().last().is_some_and(|line| line.starts_with('{'))
                })
            }
            "log.time" => self.observable(self.base().append("[log]\ntime = 'never'"), |world| {
                world.proxy.admin.reload();
                world.proxy.stderr().lines().last().is_some_and(|line| line.starts_with("info: "))
            }),
            _ => return None,
        })
    }
}

fn from(before: Config, after: Config, seen: impl Fn(&Fixture) -> bool + 'static) -> KeyCase {
    KeyCase { before, after, effect: ReloadEffect::Observable(Box::new(seen)) }
}

/// Whether anything arrives soon, be it the end.
fn ends_soon(mut client: Client) -> bool {
    client.reader().is_readable_within(SETTLE_TIME)
}

/// Collects every key by its path, such as `pool.NAME.limits.pending`, with its schema; without
/// keys that have a single possible value.
fn keys(table: &Value, place: &str, found: &mut BTreeMap<String, Value>) {
    for (name, key) in table["properties"].as_object().unwrap() {
        let place = if place.is_empty() { name.clone() } else { format!("{place}.{name}") };
        let has_keys = |value: &&Value| value["properties"].is_object();
        let named = &key["additionalProperties"];
        if has_keys(&key) {
            keys(key, &place, found);
        } else if has_keys(&named) {
            keys(named, &format!("{place}.NAME"), found);
        } else if has_keys(&&key["items"]) {
            keys(&key["items"], &place, found);
        } else if key["enum"].as_array().is_none_or(|words| words.len() > 1) {
            // A key may accept a plain value as well as a table.
            tables(key).into_iter().for_each(|table| keys(table, &place, found));
            found.insert(place, key.clone());
        }
    }
}

/// The tables among the forms of a value, however deeply alternatives and lists are nested.
fn tables(value: &Value) -> Vec<&Value> {
    if value["properties"].is_object() {
        return vec![value];
    }
    value["anyOf"]
        .as_array()
        .into_iter()
        .flatten()
        .chain(value.get("items"))
        .flat_map(tables)
        .collect()
}

#[test]
fn every_key_takes_effect_or_is_reported_to_need_a_restart() {
    check_keys(|key| !key.starts_with("listener.") && !key.starts_with("pool."));
}

#[test]
fn every_key_of_a_listener_takes_effect() {
    check_keys(|key| key.starts_with("listener.") && !key.contains(".route."));
}

#[test]
fn every_key_of_a_route_takes_effect() {
    check_keys(|key| key.starts_with("listener.") && key.contains(".route."));
}

#[test]
fn every_key_of_a_pool_takes_effect() {
    check_keys(|key| key.starts_with("pool."));
}

/// Whether a key needs more than the fixture here, such as etcd, php-fpm or several clients. The tests
/// of its feature cover such a key, and nothing checks that they are complete.
fn needs_own_fixture(key: &str) -> bool {
    const TABLES: &str = "buffers cache cluster docker firewall fleet geo history kubernetes list login notify script site snippet";
    const PARTS: &str = "listener.NAME.dsr listener.NAME.queue_timeout max_connections_per_client \
        timeouts.client_ack retry.ack_timeout retry.ping_sole_agent \
        congestion_control tunnel.via tunnel.resume tunnel.resume_requests tunnel.tokens.name \
        ban ban_on bandwidth rate_limit.shared rate_limit.max_delay skip_guards serve_guarded snippets scripts filters query_string \
        files.search files.serve_php_source route.site route.issuer route.login route.firewall route.challenge route.maintenance route.php route.fastcgi \
        route.next_route handed_over route.buffer route.accel_redirect route.internal route.cache discover.kubernetes discover.custom \
        pool.NAME.max_connection_age keep_port sleep agent.ports consecutive_5xx drain_status agent_check affinity.learn \
        route.subset targets.labels";

    matches!(key, "history" | "store_bans")
        || TABLES.split(' ').any(|table| key.starts_with(&format!("{table}.")))
        || PARTS.split(' ').any(|part| format!(".{key}.").contains(&format!(".{part}.")))
}

/// The keys are divided among tests, which run side by side.
fn check_keys(is_own: fn(&str) -> bool) {
    let schema: Value =
        serde_json::from_str(&run_cli(&["check", "--schema"]).expect_success()).unwrap();
    let mut found = BTreeMap::new();
    keys(&schema, "", &mut found);
    assert!(found.len() > 80, "{found:?}");
    // A site only passes on the keys of routes and pools.
    let passed_on: BTreeSet<_> = found
        .keys()
        .filter_map(|key| {
            key.strip_prefix("listener.NAME.route.").or(key.strip_prefix("pool.NAME."))
        })
        .flat_map(|key| [format!("site.NAME.{key}"), format!("site.NAME.route.{key}")])
        .collect();
    found.retain(|key, _| is_own(key) && !passed_on.contains(key) && !needs_own_fixture(key));
    let world = Fixture::start();
    let mut failed = Vec::new();
    for (key, described) in &found {
        let Some(case) = world.backends.case_for(key) else {
            failed.push(format!("{key}: nobody says here what a reload does to it"));
            continue;
        };
        let manual = described["description"].as_str().unwrap_or_default();
        let needs_restart = matches!(case.effect, ReloadEffect::Restart);
        if described["anyOf"].is_null() && manual.contains("only after a restart") != needs_restart
        {
            failed.push(format!("{key}: the manual says {manual:?}"));
        }
        if key.starts_with("vrrp.") && !has_network_capabilities() {
            // Rejected, as `tests/e2e/process/lifecycle/startup.rs` shows.
            continue;
        }
        // Test all keys; each failure has been printed where it happened.
        if catch_unwind(AssertUnwindSafe(|| world.run(key, &case))).is_err() {
            failed.push(key.clone());
        }
    }
    assert!(failed.is_empty(), "{failed:#?}\n{}", world.proxy.stderr());
}

#[test]
fn reload_turns_file_watching_on_and_off() {
    let backends = Backends::start();
    let proxy = launch(backends.base()).start();
    let pool = |name: &str| format!("[pool.{name}]\ntargets = []\n");
    let has = |name: &str| proxy.admin.pools().iter().any(|pool| pool.name == name);
    let watched = backends.base().top_level("watch = true");
    proxy.reload(&watched);
    proxy.write_config(watched.clone().append(pool("seen")));
    wait_until("the change to be seen", WAIT_TIMEOUT, || has("seen"));

    proxy.reload(backends.base());
    proxy.write_config(backends.base().append(pool("unseen")));
    // There is no event for something that does not happen.
    std::thread::sleep(2 * SETTLE_TIME);
    assert!(!has("unseen"));
    proxy.reload(watched.clone().append(pool("unseen")));
    proxy.write_config(watched.append(pool("again")));
    wait_until("the change to be seen again", WAIT_TIMEOUT, || has("again"));
}
