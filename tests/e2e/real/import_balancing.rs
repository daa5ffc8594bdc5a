//! Each scenario runs through the real HAProxy, and then through the import of its configuration.
//! The same assertions about clients and servers must hold for both.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel_testkit::{
    Client, ExternalProcess, Head, Origin, ReadyCheck, Response, ScriptedServer, TempDir,
    WAIT_TIMEOUT, get, need, reserve_port, wait_until,
};

use crate::real::helpers::{stderr_of, stdout_of};
use crate::support::{binary, start};

/// `lines` continue a `listen` section, in which `PORT` stands for its port.
fn through_both(lines: &str, scenario: impl Fn(SocketAddr)) {
    let dir = TempDir::new();
    for program in ["haproxy", "evenkeel"] {
        println!("through {program}: {lines}");
        let [port, ready] = [(); 2].map(|()| reserve_port());
        let lines = lines.replace("PORT", &port.addr().port().to_string());
        let text = format!(
            "defaults\nmode http\nlisten web\nbind {port}\n{lines}\nfrontend ready\nbind {ready}\n"
        );
        let file = dir.write("haproxy.cfg", &text);
        let file = file.to_str().unwrap();

        if program == "haproxy" {
            let ready = ReadyCheck::Accepts(ready.addr().into());
            let _haproxy =
                ExternalProcess::start(program, &["-db", "-n", "100", "-f", file], &ready);
            scenario(port.addr());
        } else {
            let import = Command::new(binary()).args(["import", "haproxy", file]).output().unwrap();
            assert!(import.status.success(), "{}", stderr_of(&import));
            let _proxy = start(stdout_of(&import));
            scenario(port.addr());
        }
    }
}

fn request(web: SocketAddr, path: &str, headers: &str) -> Response {
    let mut client = Client::connect(web);
    client.send(format!("GET {path} HTTP/1.1\r\nhost: a.test\r\n{headers}\r\n"));
    client.response("GET")
}

/// The `NAME=VALUE` that a response sets.
fn new_cookie(response: &Response) -> Option<&str> {
    response.header("set-cookie")?.split(';').next()
}

/// `respond` returns the status, which headers may follow.
fn server(respond: impl Fn(&Head) -> String + Send + Sync + 'static) -> ScriptedServer {
    ScriptedServer::start(move |call| {
        let mut wire = call.into_reader();
        let Ok(head) = wire.head() else { return };
        let response = format!(
            "HTTP/1.1 {}\r\nconnection: close\r\ncontent-length: 0\r\n\r\n",
            respond(&head)
        );
        let _ = wire.stream().write_all(response.as_bytes());
    })
}

#[test]
#[ignore = "needs haproxy"]
fn a_client_keeps_its_servers_in_two_backends_with_one_cookie() {
    need!("haproxy");
    let origins = ["a", "b", "c", "d"].map(Origin::start);
    let backend = |at: usize| {
        format!(
            "cookie SRV insert indirect\nserver 1 {} cookie 1\nserver 2 {} cookie 2",
            origins[at],
            origins[at + 1]
        )
    };

    for (second, servers) in [(0, 1), (2, 2)] {
        let lines = format!(
            "use_backend api if {{ path /api }}\n{}\nbackend api\n{}",
            backend(0),
            backend(second)
        );
        through_both(&lines, |web| {
            let mut jar = BTreeMap::<String, String>::new();
            let mut seen = BTreeSet::new();
            for path in ["/", "/api"].repeat(6) {
                let cookies = Vec::from_iter(jar.values().cloned()).join("; ");
                let response = request(web, path, &format!("cookie: {cookies}\r\n"));
                if let Some(pair) = new_cookie(&response) {
                    jar.insert(pair.split('=').next().unwrap().to_owned(), pair.to_owned());
                }
                seen.insert(response.origin().to_owned());
            }
            assert_eq!(seen.len(), servers, "{seen:?}");
        });
    }
}

#[test]
#[ignore = "needs haproxy"]
fn a_hashed_value_keeps_its_server() {
    need!("haproxy");
    let [a, b] = ["a", "b"].map(Origin::start);
    for (rule, hashed) in [("uri", 0), ("url_param user", 1), ("hdr(X-User)", 2)] {
        through_both(&format!("balance {rule}\nserver a {a}\nserver b {b}"), |web| {
            let mut servers = BTreeMap::new();
            for number in 0..64 {
                let mut values = [number; 3];
                values[hashed] = number / 2;
                let [path, query, header] = values;
                let response = request(
                    web,
                    &format!("/p{path}?user={query}"),
                    &format!("x-user: {header}\r\n"),
                );

                let first =
                    servers.entry(number / 2).or_insert_with(|| response.origin().to_owned());
                assert_eq!(first, response.origin());
            }
            assert_eq!(servers.values().collect::<BTreeSet<_>>().len(), 2);
        });
    }
}

#[test]
#[ignore = "needs haproxy"]
fn a_session_stays_on_the_server_that_has_issued_it() {
    need!("haproxy");
    let [a, b] = ["a", "b"].map(|name| {
        server(move |head| {
            let cookie = head.header("cookie").and_then(|pair| pair.strip_prefix("ID="));
            let new = format!("{name}{}", &head.word(1)[1..]);
            match head.header("mcp-session-id").or(cookie) {
                Some(id) if id.starts_with(name) => "200 OK".to_owned(),
                Some(_) => "404 Not Found".to_owned(),
                None => format!("200 OK\r\nmcp-session-id: {new}\r\nset-cookie: ID={new}"),
            }
        })
    });
    for rules in [
        "stick match req.hdr(Mcp-Session-Id)\nstick store-response res.hdr(mcp-session-id)",
        "stick on req.cook(ID)\nstick store-response res.cook(ID)",
        "cookie ID prefix",
    ] {
        let servers = format!("server a {a} cookie a\nserver b {b} cookie b");
        through_both(&format!("stick-table type string size 1k\n{rules}\n{servers}"), |web| {
            for client in 0..12 {
                let first = request(web, &format!("/{client}"), "");
                let header = match rules.contains("hdr") {
                    true => {
                        format!("mcp-session-id: {}\r\n", first.header("mcp-session-id").unwrap())
                    }
                    false => format!("cookie: {}\r\n", new_cookie(&first).unwrap()),
                };
                assert_eq!(request(web, "/", &header).status, 200);
            }
        });
    }
}

#[test]
#[ignore = "needs haproxy"]
fn a_bound_client_waits_for_its_full_server() {
    need!("haproxy");
    let [a, b] = ["a", "b"].map(Origin::start);
    for origin in [&a, &b] {
        origin.set(|behaviour| behaviour.delay_head = Duration::from_millis(30));
    }
    for rule in ["balance source", "stick-table type ip size 1k\nstick on src"] {
        through_both(&format!("{rule}\nserver a {a} maxconn 1\nserver b {b} maxconn 1"), |web| {
            let first = request(web, "/", "");
            let mut clients = [(); 4].map(|()| Client::connect(web));
            for client in &mut clients {
                client.send(get("/"));
            }
            for mut client in clients {
                assert_eq!(client.response("GET").origin(), first.origin());
            }
        });
    }
}

#[test]
#[ignore = "needs haproxy"]
fn a_status_is_retried_unless_its_method_is_exempt() {
    need!("haproxy");
    let app = Origin::start("app");
    for (rule, method, status) in [
        ("", "POST", 200),
        ("http-request disable-l7-retry if METH_POST", "POST", 503),
        ("http-request disable-l7-retry if METH_POST", "GET", 200),
    ] {
        through_both(&format!("retry-on all-retryable-errors\n{rule}\nserver a {app}"), |web| {
            app.once(|behaviour| behaviour.status = 503);
            let mut client = Client::connect(web);
            client.send(format!("{method} / HTTP/1.1\r\nhost: a\r\ncontent-length: 0\r\n\r\n"));
            assert_eq!(client.response(method).status, status);
        });
    }
}

#[test]
#[ignore = "needs haproxy"]
fn a_userlist_admits_its_users_and_groups() {
    need!("haproxy");
    let app = Origin::start("app");
    let lines = format!(
        "acl known http_auth(staff)
         http-request auth realm Staff unless known || {{ path /open }}
         http-request return status 204 if {{ path /local }}
         http-request set-header Authorization 'Basic YTph' if {{ path /replaced }}
         http-request del-header Authorization if {{ path /removed }}
         server a {app}"
    );
    let of_group = format!(
        "http-request auth if {{ path /admin }} !{{ http_auth_group(staff) admins }}\nserver a {app}"
    );
    let users = "userlist staff\ngroup admins users b\nuser a insecure-password a
        user b password $5$salt$x64yQPdSldgQ.a3peJ2CG28dkkr72QnCs9bSDG.rxe6";

    // The columns are for no password, and for `a:b`, `a:a` and `b:b`.
    let known = [401, 401, 200, 200];
    for (lines, expected) in [
        (
            lines,
            &[
                ("/", known),
                ("/replaced", known),
                ("/removed", known),
                ("/open", [200; 4]),
                ("/local", [401, 401, 204, 204]),
            ][..],
        ),
        (of_group, &[("/", [200; 4]), ("/admin", [401, 401, 401, 200])]),
    ] {
        through_both(&format!("{lines}\n{users}"), |web| {
            for (path, statuses) in expected {
                let seen = ["", "YTpi", "YTph", "Yjpi"].map(|encoded| match encoded {
                    "" => request(web, path, "").status,
                    _ => request(web, path, &format!("authorization: Basic {encoded}\r\n")).status,
                });
                assert_eq!(seen, *statuses, "{path}");
            }
        });
    }
}

#[test]
#[ignore = "needs haproxy"]
fn the_backends_of_a_frontend_share_its_rate_limit() {
    need!("haproxy");
    let app = Origin::start("app");
    let lines = format!(
        "stick-table type ip size 1k store http_req_rate(1h)\nhttp-request track-sc0 src
         http-request deny deny_status 429 if {{ sc_http_req_rate(0) gt 3 }}
         use_backend api if {{ path /api }}\nserver a {app}\nbackend api\nserver a {app}"
    );
    through_both(&lines, |web| {
        let statuses = ["/", "/api", "/", "/api", "/"].map(|path| request(web, path, "").status);
        assert_eq!(statuses, [200, 200, 200, 429, 429]);
    });
}

#[test]
#[ignore = "needs haproxy"]
fn clients_wait_at_the_limit_of_a_frontend() {
    need!("haproxy");
    let active = AtomicUsize::new(0);
    let app = server(move |_| {
        let others = active.fetch_add(1, SeqCst);
        std::thread::sleep(Duration::from_millis(30));
        active.fetch_sub(1, SeqCst);
        if others < 4 { "200 OK" } else { "429 Too Many Requests" }.to_owned()
    });
    through_both(&format!("maxconn 4\nbacklog 64\nserver a {app}"), |web| {
        let mut clients = [(); 12].map(|()| Client::connect(web));
        for client in &mut clients {
            client.send("GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n");
        }
        std::thread::scope(|scope| {
            for mut client in clients {
                scope.spawn(move || assert_eq!(client.response("GET").status, 200));
            }
        });
    });
}

#[test]
#[ignore = "needs haproxy"]
fn a_probe_may_take_longer_than_its_interval() {
    need!("haproxy");
    let probes = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&probes);
    let app = server(move |head| {
        if head.word(1) == "/slow" {
            counter.fetch_add(1, SeqCst);
            std::thread::sleep(Duration::from_millis(400));
        }
        "200 OK".to_owned()
    });
    through_both(
        &format!(
            "option httpchk GET /slow\ntimeout check 1h\nserver a {app} check inter 200ms fall 1 rise 1"
        ),
        |web| {
            probes.store(0, SeqCst);
            wait_until("a finished probe", WAIT_TIMEOUT, || probes.load(SeqCst) >= 2);
            wait_until("a response", WAIT_TIMEOUT, || request(web, "/", "").status == 200);
        },
    );
}

/// Waits until a run of new clients gets exactly these servers.
#[track_caller]
fn wait_for_servers(web: SocketAddr, expected: &[&str]) {
    wait_until(&format!("the servers {expected:?}"), WAIT_TIMEOUT, || {
        let seen: BTreeSet<_> = (0..6).map(|_| request(web, "/", "").origin().to_owned()).collect();
        seen.iter().eq(expected)
    });
}

#[test]
#[ignore = "needs haproxy"]
fn a_server_whose_probe_gets_404_keeps_only_its_clients() {
    need!("haproxy");
    let [a, b] = ["a", "b"].map(Origin::start);
    let lines = format!("option httpchk GET /healthz\nhttp-check disable-on-404\ntimeout check 1h\ncookie SRV insert
         default-server check inter 50ms\nserver a {a} cookie a\nserver b {b} cookie b");
    through_both(&lines, |web| {
        wait_for_servers(web, &["a", "b"]);
        let first = request(web, "/", "");
        let (own, other) = if first.origin() == "a" { (&a, &b) } else { (&b, &a) };

        own.set(|behaviour| behaviour.health = 404);
        wait_for_servers(web, &[other.name()]);
        let cookie = format!("cookie: {}\r\n", new_cookie(&first).unwrap());
        assert_eq!(request(web, "/", &cookie).origin(), own.name());
        own.reset_behaviour();
    });
}

#[test]
#[ignore = "needs haproxy"]
fn an_agent_takes_its_server_out_of_use_and_back() {
    need!("haproxy");
    let app = Origin::start("app");
    let state = Arc::new(Mutex::new("ready"));
    let reported = Arc::clone(&state);
    let agent = ScriptedServer::start(move |call| {
        let mut wire = call.into_reader();
        let mut question = [0; 4];
        if wire.stream().read_exact(&mut question).is_ok() && question == *b"app\n" {
            let reply = format!("{}\n", reported.lock().unwrap());
            let _ = wire.stream().write_all(reply.as_bytes());
        }
    });
    let port = agent.to_string().parse::<SocketAddr>().unwrap().port();

    let options = format!("agent-check agent-port {port} agent-inter 50ms agent-send app\\n");
    through_both(&format!("server a {app} check inter 50ms {options}"), |web| {
        for (reply, status) in [("drain", 503), ("ready", 200), ("0%", 503), ("100%", 200)] {
            *state.lock().unwrap() = reply;
            wait_until(reply, WAIT_TIMEOUT, || request(web, "/", "").status == status);
        }
    });
}

#[test]
#[ignore = "needs haproxy"]
fn a_client_has_a_limited_number_of_connections() {
    need!("haproxy");
    let app = Origin::start("app");
    let track = "tcp-request connection track-sc1 src";
    let reject = "tcp-request connection reject if";
    for rules in [
        format!("{track}\n{reject} {{ sc_conn_cur(1) gt 2 }}"),
        format!("{reject} {{ src_conn_cur ge 2 }}\n{track}"),
    ] {
        through_both(
            &format!("stick-table type ip size 1k store conn_cur\n{rules}\nserver a {app}"),
            |web| {
                let _open = [(); 2].map(|()| Client::idle(web));

                let mut response = [0; 12];
                let third = TcpStream::connect(web).and_then(|mut stream| {
                    stream.set_read_timeout(Some(WAIT_TIMEOUT))?;
                    stream.write_all(get("/").as_bytes())?;
                    stream.read_exact(&mut response)
                });
                assert!(third.is_err() || response.ends_with(b"429"), "{response:?}");
                Client::connect_from([127, 0, 0, 2].into(), web).assert_usable();
            },
        );
    }
}

#[test]
#[ignore = "needs haproxy"]
fn a_range_of_ports_leads_to_the_same_ports_of_a_server() {
    need!("haproxy");
    // No other test uses these addresses, and the kernel assigns no such ports.
    let [_, _, high, low] = std::process::id().to_be_bytes();
    let [front, back] = [40, 41].map(|net| Ipv4Addr::new(127, net, high, low));
    let ports = [19_001, 19_002];
    let _servers = ports.map(|port| Origin::start_on(&port.to_string(), (back, port).into(), 16));

    through_both(
        &format!("listen range\nmode tcp\nbind {front}:19001-19002\nserver a {back}"),
        |_| {
            for port in ports {
                assert_eq!(request((front, port).into(), "/", "").origin(), port.to_string());
            }
        },
    );
}

#[test]
#[ignore = "needs haproxy"]
fn a_specific_address_wins_over_the_wildcard_on_its_port() {
    need!("haproxy");
    let [a, b] = ["a", "b"].map(Origin::start);
    through_both(&format!("server a {a}\nlisten any\nbind *:PORT\nserver b {b}"), |web| {
        assert_eq!(request(web, "/", "").origin(), "a");
        assert_eq!(request(([127, 0, 0, 2], web.port()).into(), "/", "").origin(), "b");
    });
}

#[test]
#[ignore = "needs haproxy"]
fn errors_take_a_server_out_of_use_only_with_observe() {
    need!("haproxy");
    let [a, b] = ["a", "b"].map(Origin::start);
    a.set(|behaviour| behaviour.status = 500);
    let servers = format!("server a {a}\nserver b {b}");
    through_both(&servers, |web| {
        assert_eq!((0..100).filter(|_| request(web, "/", "").status == 500).count(), 50);
    });

    let observe = "default-server check inter 1h observe layer7 error-limit 5 on-error mark-down";
    through_both(&format!("{observe}\n{servers}"), |web| wait_for_servers(web, &["b"]));
}
