//! The keys for subrequests that a route sends to other services.

use evenkeel_testkit::{Client, JournalEntry};

use super::{Backends, Fixture, KeyCase, SHORT_TIMEOUT, from};

const POST: &str = "POST /r HTTP/1.1\r\nhost: a\r\ncontent-length: 2\r\n\r\nhi";

/// Whether a key of a listener is one of them.
pub(super) fn covers(key: &str) -> bool {
    ["route.forward_auth.", "route.external.", "route.mirror."]
        .iter()
        .any(|table| key.starts_with(table))
}

impl Fixture {
    /// Whether a client's request causes such a subrequest to the other pool, before the client has
    /// its response.
    fn triggers_subrequest(&self, is_it: impl Fn(&JournalEntry) -> bool) -> bool {
        let before = self.backends.c.journal().len();
        self.request(POST);
        self.backends.c.journal().entries().iter().skip(before).any(is_it)
    }

    /// Whether the service is spared the second of two equal requests. One connection stays with
    /// one worker.
    fn caches_decision(&self) -> bool {
        let mut client = Client::connect(self.proxy.web());
        let [first, second] = [(); 2].map(|()| {
            client.send("GET /r HTTP/1.1\r\nhost: a\r\ncookie: a=1\r\n\r\n");
            assert_eq!(client.response("GET").status, 200);
            self.backends.c.journal().len()
        });
        first == second
    }
}

impl Backends {
    pub(super) fn subrequest(&self, key: &str) -> Option<KeyCase> {
        let (table, name) = key.strip_prefix("route.")?.split_once('.')?;
        let with = |keys: &str| {
            let route = format!("pool = 'app'\n{table} = {{ {keys} }}");
            self.base().route("path = '/r'", route).add_pool("nobody", [&self.closed_port], "")
        };
        let other = |more: &str| with(&format!("pool = 'other', {more}"));
        let plain = with("pool = 'other'");
        Some(match (table, name) {
            ("mirror", "pool" | "percent") => {
                let (before, path) = match name {
                    "pool" => (with("pool = 'nobody'"), "/r?pool"),
                    _ => (other("percent = 0"), "/r?percent"),
                };
                from(before, plain, move |world| {
                    world.get(path);
                    world.backends.c.journal().entries().iter().any(|copy| copy.path == path)
                })
            }
            (_, "path_variants") => from(other("path_variants = false"), plain, |world| {
                let before = world.backends.c.journal().len();
                world.get("//r");
                world.backends.c.journal().len() == before + 2
            }),
            ("mirror", "also") => {
                from(with("pool = 'nobody'"), with("pool = 'nobody', also = 'other'"), |world| {
                    world.get("/r?also");
                    world.backends.c.journal().entries().iter().any(|copy| copy.path == "/r?also")
                })
            }
            ("forward_auth", "protocol") => from(plain, other("protocol = 'ext-authz'"), |world| {
                world.triggers_subrequest(|request| request.path == "/r")
            }),
            ("forward_auth", "host") => from(plain, other("host = 'auth.example'"), |world| {
                world.triggers_subrequest(|request| request.header("host") == Some("auth.example"))
            }),
            (_, "pool") => {
                from(with("pool = 'nobody'"), plain, |world| world.triggers_subrequest(|_| true))
            }
            (_, "path") => from(plain, other("path = '/a'"), |world| {
                world.triggers_subrequest(|request| request.path == "/a")
            }),
            ("forward_auth", "timeout") => {
                let after = with(&format!("pool = 'slow', timeout = {SHORT_TIMEOUT}"));
                from(with("pool = 'slow'"), after, |world| {
                    world.get("/r").status_and_reason().1 == "auth-failed"
                })
            }
            ("forward_auth", "copy_headers") => {
                from(plain, other("copy_headers = 'x-origin'"), |world| copies(world, "x-origin"))
            }
            ("forward_auth", "headers") => {
                from(plain, other("headers.x-new = 'x-origin'"), |world| copies(world, "x-new"))
            }
            ("forward_auth", "cache") => {
                from(plain, other("cache = true"), Fixture::caches_decision)
            }
            ("forward_auth", "cache.by") => from(
                other("cache = { by = 'x-b' }"),
                other("cache = { by = 'cookie' }"),
                Fixture::caches_decision,
            ),
            (_, "credentials") => self.reported(other("credentials = 'x-api-key'")),
            ("forward_auth", "restore_headers") => {
                self.reported(other("restore_headers = 'x-key'"))
            }
            ("forward_auth", "login") => self.reported(other("login = '/login'")),
            ("forward_auth", "login_from_service") => {
                self.reported(other("login_from_service = true"))
            }
            ("forward_auth", "cache.ttl") => self.reported(other("cache = { ttl = '1s' }")),
            ("external", "timeout") => {
                let within = |time: &str| with(&format!("pool = 'slow', timeout = {time}"));
                from(within("'5s'"), within(SHORT_TIMEOUT), |world| {
                    world.get("/r").status_and_reason().1 == "filter-failed"
                })
            }
            ("external", "body_bytes") => from(plain, other("body_bytes = 7"), |world| {
                world.triggers_subrequest(|request| request.header("content-length") == Some("2"))
            }),
            ("external", "on_error") => {
                let after = with("pool = 'nobody', on_error = 'pass'");
                from(with("pool = 'nobody'"), after, |world| world.get("/r").status == 200)
            }
            _ => return None,
        })
    }
}

/// Whether the target gets the service's `x-origin` under this name.
fn copies(world: &Fixture, name: &str) -> bool {
    world.get("/r");
    world.received_request(|request| request.header(name) == Some("c"))
}
