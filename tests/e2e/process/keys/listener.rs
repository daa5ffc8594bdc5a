//! The keys of listeners and their routes.

use evenkeel_testkit::{Client, Config, have};

use super::{
    Backends, CERTIFICATES, Fixture, KeyCase, MATCHING_REQUEST, SHORT_TIMEOUT, ends_soon, from,
    headers, pages, subrequests,
};

impl Backends {
    #[expect(clippy::too_many_lines, reason = "a line or two for each key")]
    pub(super) fn listener(&self, key: &str) -> Option<KeyCase> {
        let web = |line: &str| self.base().listener(line);
        let routed = |action: &str| self.base().route("path = '/r'", action);
        let rewritten = |how: &str, to: &'static str| {
            let after = routed(&format!("pool = 'other'\nrewrite = {{ {how} }}"));
            self.observable(after, move |world| {
                world.get("/r");
                world.backends.c.journal().last().is_some_and(|request| request.path == to)
            })
        };
        let mapped = |key: &str, seen: fn(&Fixture) -> bool| {
            let with = |is_on: bool| {
                routed(&format!(
                    "pool = 'other'\nrewrite.strip_prefix = '/r'\nrewrite_response{key} = {is_on}"
                ))
            };
            from(with(false), with(true), move |world| {
                let headers = [("location", "/a"), ("set-cookie", "a=1; Path=/")];
                world.backends.c.once(|behaviour| {
                    behaviour.headers =
                        headers.map(|(name, value)| (name.into(), value.into())).into();
                });
                seen(world)
            })
        };
        let teapot = |when: &str| {
            let route = self.base().route(when, "respond = { status = 418 }");
            self.observable(route, |world| world.request(MATCHING_REQUEST).status == 418)
        };
        Some(match key {
            "bind" => self.observable(self.base().bind(["127.0.0.1:0", "127.0.0.2:0"]), |world| {
                let addresses = world.proxy.listener_addrs("web");
                addresses
                    .iter()
                    .filter(|addr| Client::connect(**addr).get("/").status == 200)
                    .count()
                    == 2
            }),
            "protocol" => {
                let tcp = self.of(Config::tcp().targets([&self.a, &self.b]));
                self.observable(tcp, |world| {
                    world.request("nonsense\r\n\r\n").status_and_reason().1 == "-"
                })
            }
            "pool" => {
                let other = self.base().without_default_pool().listener("pool = 'other'");
                self.observable(other, |world| world.get("/").origin() == "c")
            }
            "allow" => {
                self.observable(web("allow = ['10.0.0.0/8']"), |world| world.get("/").status != 200)
            }
            "deny" => {
                self.observable(web("deny = ['127.0.0.0/8']"), |world| world.get("/").status != 200)
            }
            "proxy_protocol" | "trusted" => {
                let require = web("proxy_protocol = 'require'\ntrusted = '127.0.0.0/8'");
                self.observable(require, |world| {
                    world.get("/").status_and_reason().1 == "proxy-header-missing"
                })
            }
            "max_connections" => self.observable(web("max_connections = 1"), |world| {
                let _other = Client::connect(world.proxy.web());
                world.get("/").status != 200
            }),
            "rate_limit.rate" | "rate_limit.burst" => self
                .observable(web("rate_limit = { rate = '1/h', burst = 1 }"), |world| {
                    world.get("/").status == 429
                }),
            "rate_limit.key" => {
                let by_address = web("rate_limit = { rate = '1/h' }");
                let by_header = web("rate_limit = { rate = '1/h', key = 'header:x-canary' }");
                from(by_address, by_header, |world| world.request(MATCHING_REQUEST).status == 200)
            }
            key if key.starts_with("dns.") => self.zones(key)?,
            key if key.starts_with("tunnel.") || key == "route.endpoint" => self.tunnel(key)?,
            key if key.contains("jwt") => self.jwt(key)?,
            key if key.starts_with("agent.") => self.agent(key)?,
            key if pages::covers(key) => self.page(key),
            key if headers::covers(key) => self.headers(key)?,
            key if key.contains("compress") => self.compress(key)?,
            key if key.starts_with("tls.") || key.starts_with("http3") => {
                self.tls_of_listener(key)?
            }
            key if subrequests::covers(key) => self.subrequest(key)?,
            "backlog" if have("ss") => self.observable(web("backlog = 100"), |world| {
                world.sockets("listening").split_whitespace().nth(1) == Some("100")
            }),
            "defer_accept" if have("ss") => self.observable(web("defer_accept = true"), |world| {
                let _silent = Client::connect(world.proxy.web());
                !world.sockets("syn-recv").is_empty()
            }),
            "backlog" => self.reported(web("backlog = 100")),
            "defer_accept" => self.reported(web("defer_accept = true")),
            "idle_timeout" => {
                let db = format!("idle_timeout = {SHORT_TIMEOUT}");
                let after =
                    self.common(Config::http().targets([&self.a, &self.b]), &db).access_log();
                self.observable(after, |world| {
                    ends_soon(Client::idle(world.proxy.listener_addr("db")))
                })
            }
            "abort_on_close" => self.reported(web("abort_on_close = true")),
            "http.max_head_bytes" => {
                self.observable(web("http.max_head_bytes = '1KiB'"), |world| {
                    world
                        .request(&format!(
                            "GET / HTTP/1.1\r\nhost: a\r\nx: {}\r\n\r\n",
                            "x".repeat(2_000)
                        ))
                        .status
                        == 431
                })
            }
            "http.max_headers" => self.observable(web("http.max_headers = 1"), |world| {
                world.request(MATCHING_REQUEST).status == 431
            }),
            "http.max_target_bytes" => self
                .observable(web("http.max_target_bytes = 64"), |world| {
                    world.get(&format!("/{}", "x".repeat(100))).status == 414
                }),
            "http.max_body_bytes" => self.observable(web("http.max_body_bytes = 1"), |world| {
                world.request("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 2\r\n\r\nhi").status
                    == 413
            }),
            "http.h2c" => self.observable(web("http.h2c = true"), |world| {
                let mut client = Client::connect(world.proxy.web());
                client.send("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0");
                // Settings are the first frame from either side; HTTP/1 would begin with its name.
                client.reader().read_some().is_ok_and(|came| came.get(3) == Some(&4))
            }),
            "http.max_streams" => {
                self.observable(web("http = { h2c = true, max_streams = 7 }"), |world| {
                    let mut client = Client::connect(world.proxy.web());
                    client.send("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0");
                    // The limit is the first entry of the SETTINGS frame.
                    client.reader().bytes(15).is_ok_and(|came| came[9..] == [0, 3, 0, 0, 0, 7])
                })
            }
            "http.max_connection_requests" | "http.max_connection_age" => {
                let limit = if key.ends_with("age") { "'10ms'" } else { "1" };
                self.observable(web(&format!("{key} = {limit}")), |world| {
                    let mut client = Client::connect(world.proxy.web());
                    std::thread::sleep(std::time::Duration::from_millis(20));
                    client.get("/").header("connection") == Some("close")
                })
            }
            "http.path" => self.observable(web("http.path = 'as-received'"), |world| {
                world.get("/../b").status == 200
            }),
            "http.request_id" => self.observable(web("http.request_id = true"), |world| {
                world.get("/").header("x-request-id").is_some()
            }),
            "http.trust_forwarded" => {
                self.observable(web("http.trust_forwarded = true"), |world| {
                    world
                        .request("GET / HTTP/1.1\r\nhost: a\r\nx-forwarded-for: 192.0.2.7\r\n\r\n");
                    world.received_request(|requested| {
                        requested.header("x-forwarded-for").is_some_and(|f| f.contains("192.0.2.7"))
                    })
                })
            }
            "timeouts.header" => self
                .observable(web(&format!("timeouts.header = {SHORT_TIMEOUT}")), |world| {
                    ends_soon(world.begins("GET / HTTP/1.1\r\n"))
                }),
            "timeouts.body" => {
                self.observable(web(&format!("timeouts.body = {SHORT_TIMEOUT}")), |world| {
                    ends_soon(
                        world.begins("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 9\r\n\r\nhi"),
                    )
                })
            }
            "timeouts.response" => {
                let slow = self.base().without_default_pool().listener("pool = 'slow'");
                let after = slow.clone().listener(format!("timeouts.response = {SHORT_TIMEOUT}"));
                from(slow, after, |world| world.get("/").status == 504)
            }
            "timeouts.stream_idle"
            | "timeouts.event_idle"
            | "timeouts.download"
            | "timeouts.total"
            | "timeouts.max_grpc"
            | "timeouts.write"
            | "timeouts.send" => self.timeout(key)?,
            key if key.starts_with("route.timeouts.") => self.timeout(key)?,
            "timeouts.keep_alive" => self
                .observable(web(&format!("timeouts.keep_alive = {SHORT_TIMEOUT}")), |world| {
                    ends_soon(Client::idle(world.proxy.web()))
                }),
            key if key.starts_with("udp.") => self.flows(key)?,
            "route.pool" => {
                self.observable(routed("pool = 'other'"), |world| world.get("/r").origin() == "c")
            }
            "route.respond.status" => {
                let before = "respond = { status = 418 }";
                let after = "respond = { status = 451 }";
                from(routed(before), routed(after), |world| world.get("/r").status == 451)
            }
            "route.respond.body" => {
                let respond = routed("respond = { status = 200, body = 'tea' }");
                self.observable(respond, |world| world.get("/r").text() == "tea")
            }
            "route.redirect.to" => self.observable(routed("redirect = { to = '/tea' }"), |world| {
                world.get("/r").header("location") == Some("/tea")
            }),
            "route.redirect.strip_prefix" | "route.redirect.add_prefix" => {
                let (name, location) =
                    if key.ends_with("add_prefix") { ("add", "/r/r") } else { ("strip", "/") };
                let after =
                    routed(&format!("redirect = {{ to = '{{path}}', {name}_prefix = '/r' }}"));
                from(routed("redirect = { to = '/tea' }"), after, move |world| {
                    world.get("/r").header("location") == Some(location)
                })
            }
            "route.rank" => {
                let config = |rank: &str| {
                    let with_method =
                        self.base().route("path = '/r', method = 'GET'", "pool = 'other'");
                    with_method.route("path = '/r'", format!("respond.status = 418\n{rank}"))
                };
                from(config(""), config("rank = 2"), |world| world.get("/r").status == 418)
            }
            "route.when.random_below" => teapot("random_below = 1_000_000"),
            "route.redirect.status" => {
                let after = routed("redirect = { to = '/tea', status = 308 }");
                from(routed("redirect = { to = '/tea' }"), after, |world| {
                    world.get("/r").status == 308
                })
            }
            "route.allow" => {
                let others = routed("respond = { status = 200 }\nallow = '10.0.0.0/8'");
                self.observable(others, |world| world.get("/r").status == 403)
            }
            "route.deny" => {
                let us = routed("respond = { status = 200 }\ndeny = '127.0.0.0/8'");
                self.observable(us, |world| world.get("/r").status == 403)
            }
            "route.rate_limit.rate" | "route.rate_limit.burst" | "route.rate_limit.key" => {
                let limit = "rate_limit = { key = 'client-ip', rate = '1/h', burst = 1 }";
                let after = routed(&format!("respond = {{ status = 200 }}\n{limit}"));
                self.observable(after, |world| world.get("/r").status == 429)
            }
            "route.basic_auth.users"
            | "route.basic_auth.realm"
            | "route.basic_auth.user_header" => {
                let auth = format!(
                    "basic_auth = {{ users = '{CERTIFICATES}/../users', realm = 'x', user_header = 'x-a' }}"
                );
                self.observable(routed(&format!("respond = {{ status = 200 }}\n{auth}")), |world| {
                    world
                        .get("/r")
                        .header("www-authenticate")
                        .is_some_and(|requested| requested.contains("\"x\""))
                })
            }
            "route.basic_auth.hashes" => {
                let auth = "basic_auth.hashes.anna = '{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ='";
                self.observable(routed(&format!("respond.status = 200\n{auth}")), |world| {
                    world.get("/r").status == 401
                })
            }
            "route.max_requests" => {
                let max = |count: u8| routed(&format!("pool = 'slow'\nmax_requests = {count}"));
                from(max(99), max(1), |world| {
                    let _other = world.begins(&evenkeel_testkit::get("/r"));
                    world.get("/r").status_and_reason().1 == "route-full"
                })
            }
            "route.max_body_bytes" => {
                self.observable(routed("respond = { status = 200 }\nmax_body_bytes = 1"), |world| {
                    world
                        .request("POST /r HTTP/1.1\r\nhost: a\r\ncontent-length: 2\r\n\r\nhi")
                        .status
                        == 413
                })
            }
            "route.when.host" => teapot("host = 'h.example'"),
            "route.when.path" => teapot("path = '/r'"),
            "route.when.method" => teapot("method = 'GET'"),
            "route.when.header" => teapot("header = { x-canary = '1' }"),
            "route.when.query" => teapot("query = { q = '1' }"),
            "route.when.cookie" => teapot("cookie = { beta = '1' }"),
            "route.name" => from(
                self.base().route("path = '/'", "pool = 'other'"),
                self.base().route("path = '/'", "pool = 'other'\nname = 'tea'"),
                |world| world.logged("access.log").contains("\"route\":\"tea\""),
            ),
            "route.order" => {
                let config = |order: &str| {
                    let exact = self.base().route("path = '/r'", "pool = 'other'");
                    exact.route("", format!("respond = {{ status = 418 }}\n{order}"))
                };
                from(config(""), config("order = 1"), |world| world.get("/r").status == 418)
            }
            "route.split" => self.observable(routed("split = { app = 0, other = 1 }"), |world| {
                world.get("/r").origin() == "c"
            }),
            "route.split_by" => {
                let split = |by: &str| routed(&format!("split = {{ app = 1, other = 1 }}\n{by}"));
                from(split(""), split("split_by = 'client-ip'"), |world| {
                    let is_other = || world.get("/r").origin() == "c";
                    let first = is_other();
                    (0..8).all(|_| is_other() == first)
                })
            }
            "route.rewrite.strip_prefix" => rewritten("strip_prefix = '/r'", "/"),
            "route.rewrite.add_prefix" => rewritten("add_prefix = '/x'", "/x/r"),
            "route.rewrite.regex.match" => rewritten("regex = { match = 'r$', to = 'z' }", "/z"),
            "route.rewrite.regex.to" => rewritten("regex = { match = 'r$', to = 'y' }", "/y"),
            "route.rewrite.query.set" => rewritten("query = { set = { a = 'b' } }", "/r?a=b"),
            "route.rewrite.query.remove" => self.observable(
                routed("pool = 'app'\nrewrite = { query = { remove = 'gone' } }"),
                |world| {
                    world.get("/r?gone=1&stays=1");
                    world.received_request(|requested| requested.path == "/r?stays=1")
                },
            ),
            "route.rewrite.host" => {
                let after = routed("pool = 'other'\nrewrite = { host = 'z.example' }");
                self.observable(after, |world| world.other_gets("host") == Some("z.example".into()))
            }
            "route.rewrite_response" => {
                mapped("", |world| world.get("/r").header("location") == Some("/r/a"))
            }
            "route.rewrite_response.location" => {
                mapped(".location", |world| world.get("/r").header("location") == Some("/r/a"))
            }
            "route.rewrite_response.cookies" => mapped(".cookies", |world| {
                world.get("/r").header("set-cookie") == Some("a=1; Path=/r")
            }),
            "route.rewrite_response.forwarded_prefix" => mapped(".forwarded_prefix", |world| {
                world.other_gets("x-forwarded-prefix") == Some("/r".into())
            }),
            "route.when.alpn" => {
                let route = "[[listener.db.route]]\nwhen = { alpn = 'h2' }\npool = 'other'";
                self.reported(self.base().append(route))
            }
            "route.when.from" => teapot("from = '127.0.0.0/8'"),
            _ => return None,
        })
    }
}
