//! The keys of pools.

use std::collections::BTreeSet;

use evenkeel_testkit::Config;

use super::{Backends, CERTIFICATE, CERTIFICATES, Fixture, KeyCase, SHORT_TIMEOUT, from};

impl Backends {
    #[expect(clippy::too_many_lines, reason = "a line or two for each key")]
    pub(super) fn pool(&self, key: &str) -> Option<KeyCase> {
        let pool = |line: &str| self.base().pool(line);
        let only = |targets: Config, origin: &'static str| {
            self.observable(self.of(targets), move |world| {
                world.origins() == BTreeSet::from([origin.to_owned()])
            })
        };
        // The first target is always down.
        let retried = |retry: &str| {
            let config = self.of(Config::http().target(&self.closed_port).target(&self.a));
            config.pool(format!("algorithm = 'first'\npassive = false\nretry = {{ {retry} }}"))
        };
        let breaker = |with: &str| pool(&format!("breaker = {{ {with} }}"));
        let probed = |with: &str| pool(&format!("health = {{ check = 'http', {with} }}"));
        let often = |with: &str| probed(&format!("interval = '500ms', timeout = '500ms', {with}"));
        let limited = |limits: &str| pool(&format!("limits = {{ {limits} }}"));
        Some(match key {
            "algorithm" => {
                only(Config::http().targets([&self.a, &self.b]).pool("algorithm = 'first'"), "a")
            }
            "hash_by" => {
                let with = |line| Config::http().targets([&self.a, &self.b]).pool("algorithm = 'rendezvous'").pool(line);
                from(with(""), with("hash_by = 'query:id'"), |world| {
                    let target = |path, id| world.get(&format!("/{path}?x={path}&id={id}")).origin().to_owned();
                    let first = target(0, 0);
                    (1..40).any(|id| target(0, id) != first) && (1..10).all(|path| target(path, 0) == first)
                })
            }
            "targets" => only(Config::http().target(&self.c), "c"),
            "targets.address" => only(Config::http().target_with(&self.c, "weight = 1"), "c"),
            "targets.name" => self
                .observable(Config::http().target_with(&self.a, "name = 'web1'"), |world| {
                    world.proxy.admin.targets("app")[0].name.as_deref() == Some("web1")
                }),
            "targets.weight" => {
                only(Config::http().target_with(&self.a, "weight = 0").target(&self.b), "b")
            }
            "targets.priority" => {
                only(Config::http().target_with(&self.a, "priority = 1").target(&self.b), "b")
            }
            "targets.max_connections" => {
                let with = |max: &str| {
                    self.of(Config::http().target_with(&self.a, max)).pool("limits.pending = 0")
                };
                from(
                    with("max_connections = 99"),
                    with("max_connections = 1"),
                    Fixture::rejects_second_client,
                )
            }
            "emergency" => {
                let down = self.of(Config::http().target(&self.closed_port)).pool("health = true");
                let after = down.clone().pool(format!("emergency = '{}'", self.c));
                from(down, after, |world| world.get("/").origin() == "c")
            }
            "protocol" => self.observable(pool("protocol = 'http2'"), |world| {
                // The targets speak HTTP/1.
                world.get("/").status_and_reason().1 == "protocol-mismatch"
            }),
            "send_proxy_protocol" => self.observable(pool("send_proxy_protocol = 'v1'"), |world| {
                // The targets do not expect it.
                world.get("/").status != 200
            }),
            "connect_timeout" => self.reported(pool("connect_timeout = '1s'")),
            "keep_alive_timeout" => self.observable(
                pool(&format!("keep_alive_timeout = {SHORT_TIMEOUT}")),
                Fixture::keeps_no_connection,
            ),
            "max_idle" => self.observable(pool("max_idle = 0"), Fixture::keeps_no_connection),
            "tls" => {
                let quick = pool("connect_timeout = '100ms'");
                let secured = quick.clone().pool(format!("tls = {{ ca = '{CERTIFICATE}' }}"));
                from(quick, secured, |world| world.get("/").status == 504)
            }
            key if key.starts_with("tls.") => self.tls_of_pool(key)?,
            "health.verify" => self.reported(probed("verify = false")),
            "health.fast_interval" | "health.down_interval" => self.reported(pool(&format!("{key} = '9s'"))),
            key if key.starts_with("health.script") => {
                let part = key.strip_prefix("health.script.").unwrap_or("send");
                self.reported(pool(&format!("health.script = [{{ {part} = 'ff' }}]")))
            }
            "targets.health_port" => {
                self.reported(self.of(Config::http().target_with(&self.a, "health_port = 9").target(&self.b)))
            }
            "health.tls" => self.reported(probed("tls = false")),
            "fail_open_below_percent" => {
                self.reported(pool("fail_open = true\nfail_open_below_percent = 50"))
            }
            "affinity" => self.observable(pool("affinity = true"), |world| {
                world.get("/");
                !world.proxy.admin.clients().is_empty()
            }),
            "affinity.by" => self.observable(pool("affinity = { by = 'cookie' }"), |world| {
                world.get("/").header("set-cookie").is_some()
            }),
            "affinity.same_site" | "affinity.domain" | "affinity.path" | "affinity.max_age" => {
                let (line, attribute) = match key {
                    "affinity.domain" => ("domain = 'a.test'", "Domain=a.test"),
                    "affinity.path" => ("path = '/shop'", "Path=/shop;"),
                    "affinity.max_age" => ("max_age = '2d'", "Max-Age=172800;"),
                    _ => ("same_site = 'strict'", "SameSite=Strict"),
                };
                let after = pool(&format!("affinity = {{ by = 'cookie', {line} }}"));
                from(pool("affinity = { by = 'cookie' }"), after, move |world| {
                    world.get("/").header("set-cookie").is_some_and(|set| set.contains(attribute))
                })
            }
            "affinity.cookie" => {
                let named = pool("affinity = { by = 'cookie', cookie = 'home' }");
                from(pool("affinity = { by = 'cookie' }"), named, |world| {
                    world
                        .get("/")
                        .header("set-cookie")
                        .is_some_and(|cookie| cookie.starts_with("home="))
                })
            }
            "affinity.fail_back" => self.reported(pool("affinity = { fail_back = true }")),
            "affinity.wait" => self.reported(pool("affinity = { wait = true }")),
            "health" => self.observable(pool("health = '/one'"), |world| {
                world.received_request(|probe| probe.path == "/one")
            }),
            "health.check" => {
                let after = probed("path = '/two'");
                from(pool("health = true"), after, |world| {
                    world.received_request(|probe| probe.path == "/two")
                })
            }
            "health.path" => from(probed("path = '/two'"), probed("path = '/three'"), |world| {
                world.received_request(|probe| probe.path == "/three")
            }),
            "health.host" => from(
                probed("path = '/two'"),
                probed("path = '/two', host = 'h.example'"),
                |world| {
                    world.received_request(|probe| {
                        probe.path == "/two" && probe.header("host") == Some("h.example")
                    })
                },
            ),
            "health.method" => {
                from(probed("path = '/two'"), probed("path = '/two', method = 'HEAD'"), |world| {
                    world.received_request(|probe| probe.method == "HEAD")
                })
            }
            "health.headers" => self
                .observable(probed("path = '/two', headers = { x-probe = 'yes' }"), |world| {
                    world.received_request(|probe| probe.header("x-probe") == Some("yes"))
                }),
            "health.command" => {
                let exec = |program: &str| {
                    let times = "interval = '500ms', timeout = '500ms'";
                    pool(&format!("health = {{ check = 'exec', command = '{program}', {times} }}"))
                };
                from(exec("true"), exec("false"), Fixture::is_all_down)
            }
            "health.user"
            | "health.role"
            | "health.password.env"
            | "health.password.file"
            | "health.database" => {
                let secret =
                    if key.ends_with("file") { "file = '{dir}/token'" } else { "env = 'TOKEN'" };
                let login = format!(
                    "user = 'a', database = 'b', role = 'primary', password = {{ {secret} }}"
                );
                self.reported(pool(&format!("health = {{ check = 'postgres', {login} }}")))
            }
            "health.expect.regex" => from(
                often("path = '/'"),
                often("expect = { regex = 'no such (words)' }"),
                Fixture::is_all_down,
            ),
            key if key.starts_with("discover.") => {
                let ca = format!("http = 'https://127.0.0.1:1/', ca = '{CERTIFICATES}/ca.crt'");
                let source = match &key["discover.".len()..] {
                    "dns" => "dns = '_a._tcp.test'",
                    "docker" => "docker = 'unix:/nowhere.sock'",
                    "consul" | "token.env" => {
                        "consul = 'http://127.0.0.1:1/a', token = { env = 'TOKEN' }"
                    }
                    "http" | "token.file" => {
                        "http = 'http://127.0.0.1:1/', token = { file = '{dir}/token' }"
                    }
                    "ca" => &ca,
                    "agents" => "agents = 'shop'",
                    "file" | "interval" | "min_targets" | "max_removed_percent" => {
                        "file = 'a.toml', interval = '1s', min_targets = 0, max_removed_percent = 9"
                    }
                    "hold" | "grace" => "file = 'a.toml', hold = '5s', grace = '1s'",
                    _ => return None,
                };
                self.reported(pool(&format!("discover = {{ {source} }}")))
            }
            "health.service" => {
                self.reported(pool("health = { check = 'grpc', service = 'a.v1.B' }"))
            }
            "health.query" | "health.record" | "health.expect.code" | "health.expect.address" => {
                let expect = "expect = { code = 'NOERROR', address = '::1' }";
                self.reported(pool(&format!(
                    "health = {{ check = 'dns', query = 'a', record = 'AAAA', {expect} }}"
                )))
            }
            "health.send" => self.reported(pool("health = { check = 'udp', send = 'hi' }")),
            "health.send_hex" | "health.expect.hex" => self.reported(pool(
                "health = { check = 'udp', send_hex = '00', expect = { hex = '00' } }",
            )),
            "health.ca" => self.reported(pool(&format!(
                "health = {{ check = 'tls', ca = '{CERTIFICATES}/ca.crt' }}"
            ))),
            "health.certificate" | "health.key" => self.reported(pool(&format!(
                "health = {{ check = 'mysql', certificate = '{CERTIFICATE}', key = '{CERTIFICATE}' }}"
            ))),
            "health.port" => {
                let closed_port = often(&format!("port = {}", self.closed_port.addr().port()));
                from(often("path = '/'"), closed_port, Fixture::is_all_down)
            }
            "health.expect.status" => from(
                often("path = '/'"),
                often("expect = { status = '500' }"),
                Fixture::is_all_down,
            ),
            "health.expect.body" => from(
                often("path = '/'"),
                often("expect = { body = 'no such words' }"),
                Fixture::is_all_down,
            ),
            "health.interval" => {
                let every = |time: &str| {
                    probed(&format!("path = '/often', timeout = '100ms', interval = '{time}'"))
                };
                from(every("1m"), every("100ms"), |world| {
                    world
                        .backends
                        .a
                        .journal()
                        .entries()
                        .iter()
                        .filter(|probe| probe.path == "/often")
                        .count()
                        > 3
                })
            }
            "health.rise" => self.reported(probed("rise = 9")),
            "health.close_on_down" => self.reported(probed("close_on_down = true")),
            "health.close_on_failback" => self.reported(probed("close_on_failback = true")),
            "health.multi_primary" => self.reported(pool(
                "health = { check = 'redis', role = 'primary', multi_primary = true }",
            )),
            "health.fall" => self.reported(probed("fall = 9")),
            "passive.slow_factor" => self.reported(pool("passive = { slow_factor = 9 }")),
            "passive.grpc_status" => self.reported(pool("passive = { grpc_status = 'INTERNAL' }")),
            "passive.avoid_failing" => self.reported(pool("passive = { avoid_failing = false }")),
            "passive.window" => self.reported(pool("passive = { window = '9s' }")),
            "passive.eject_for" => self.reported(pool("passive = { eject_for = '9s' }")),
            "slow_start" => self.reported(pool("slow_start = '30s'")),
            "breaker.slow_percent" => self.reported(breaker("slow_percent = 9")),
            "breaker.window" => self.reported(breaker("window = '9s'")),
            "breaker.open_for" => self.reported(breaker("open_for = '9s'")),
            "breaker.trials" => self.reported(breaker("trials = 9")),
            "retry.attempts" => from(retried("attempts = 1"), retried("attempts = 0"), |world| {
                world.get("/").status != 200
            }),
            "retry.on" => from(retried("attempts = 1"), retried("on = 'stale'"), |world| {
                world.get("/").status != 200
            }),
            "retry.hedge" => self.reported(pool("retry = { hedge = true }")),
            "limits.connections" => from(
                limited("pending = 0"),
                limited("connections = 1, pending = 0"),
                Fixture::rejects_second_client,
            ),
            "limits.adaptive" => {
                // The other listener is for TCP.
                let alone = Config::http().targets([&self.a, &self.b]).access_log();
                self.reported(alone.pool("limits = { adaptive = true }"))
            }
            "limits.fair" => self.reported(limited("connections = 8, fair = true")),
            "limits.pending" => {
                let wait = "connections = 1, queue_timeout = '30s'";
                from(
                    limited(wait),
                    limited(&format!("{wait}, pending = 0")),
                    Fixture::rejects_second_client,
                )
            }
            "limits.queue_timeout" => {
                let wait =
                    |time: &str| limited(&format!("connections = 1, queue_timeout = {time}"));
                from(wait("'30s'"), wait(SHORT_TIMEOUT), Fixture::rejects_second_client)
            }
            _ => return None,
        })
    }
}
