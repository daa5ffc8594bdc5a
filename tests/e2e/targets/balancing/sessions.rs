//! Sessions stay at the server that has issued them.

use evenkeel_testkit::{
    Client, Config, Evenkeel, HangPoint, NewProcess, Origin, Response, Truncation, WAIT_TIMEOUT,
    wait_until,
};

use crate::process::helpers::run_cli_on;
use crate::support::start;

fn send(proxy: &Evenkeel, header: &str) -> Client {
    let mut client = Client::connect(proxy.web());
    client.send(format!("GET / HTTP/1.1\r\nhost: a\r\n{header}\r\n\r\n"));
    client
}

fn get(proxy: &Evenkeel, header: &str) -> Response {
    send(proxy, header).response("GET")
}

fn issue(origins: &[Origin], headers: &[(&str, &str)]) {
    let headers: Vec<_> =
        headers.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
    for origin in origins {
        origin.set(|it| it.headers.clone_from(&headers));
    }
}

#[test]
fn an_issued_session_keeps_its_server_across_a_reload_and_an_upgrade() {
    for (by, name, value, sent) in [
        ("header:mcp-session-id", "Mcp-Session-Id", "#", "mcp-session-id: #"),
        ("cookie:JSESSIONID", "Set-Cookie", "JSESSIONID=#; Path=/", "cookie: a=1; JSESSIONID=#"),
    ] {
        let origins = ["a", "b", "c"].map(Origin::start);
        let config = || Config::http().targets(&origins).pool(format!("affinity.by = '{by}'"));
        let proxy = start(config());

        let mut sessions = Vec::new();
        for id in (0..21).map(|number| number.to_string()) {
            issue(&origins, &[("set-cookie", "other=1"), (name, &value.replace('#', &id))]);
            sessions.push((sent.replace('#', &id), get(&proxy, "x: 1").origin().to_owned()));
        }

        // All servers go on sending the last ID, which must not move its session.
        let assert_kept = || {
            for (header, origin) in &sessions {
                assert_eq!(get(&proxy, header).origin(), origin, "{header}");
            }
        };
        assert_kept();

        proxy.reload(config().pool("connect_timeout = '9s'"));
        assert_kept();

        let before = proxy.admin.status().pid;
        assert_eq!(run_cli_on(&proxy, &["upgrade"]).code, Some(0));
        let _new = NewProcess::wait(&proxy.admin, before);
        assert_kept();
    }
}

#[test]
fn a_bound_client_waits_for_its_full_target_but_not_for_a_dead_one() {
    for by in ["header:x-session", "cookie"] {
        let mut origins = ["a", "b"].map(Origin::start);
        let config = Config::http()
            .target_with(&origins[0], "max_connections = 1")
            .target_with(&origins[1], "max_connections = 1")
            .pool(format!("affinity = {{ by = '{by}', wait = true }}"))
            .pool("limits.queue_timeout = '60s'");
        let proxy = start(config);

        let first = get(&proxy, "x-session: 1");
        let cookie = first.header("set-cookie").and_then(|value| value.split(';').next());
        let session = cookie.map_or("x-session: 1".to_owned(), |pair| format!("cookie: {pair}"));
        let own = origins.iter_mut().find(|origin| origin.name() == first.origin()).unwrap();

        own.set(|it| it.hang = Some(HangPoint::Respond));
        let clients = [(); 3].map(|()| send(&proxy, &session));
        own.wait_requests(2);
        wait_until("two requests to wait", WAIT_TIMEOUT, || proxy.admin.pool("app").waiting == 2);
        assert_ne!(get(&proxy, "x: new client").origin(), own.name());

        own.reset_behaviour();
        for mut client in clients {
            assert_eq!(client.response("GET").origin(), own.name());
        }

        own.kill();
        assert_ne!(get(&proxy, &session).origin(), own.name());
    }
}

#[test]
fn a_value_in_a_response_is_bound_only_with_learn() {
    for (name, keys, learns) in [
        ("x-tenant", "", false),
        ("X-Session", "", true),
        ("x-tenant", "affinity.learn = true", true),
        ("x-session", "affinity.learn = false", false),
    ] {
        let origins = ["a", "b", "c"].map(Origin::start);
        let config =
            Config::http().targets(&origins).pool(format!("affinity.by = 'header:{name}'"));
        let proxy = start(config.pool(keys));

        let follows_issuer = (0..30).all(|value| {
            issue(&origins, &[(name, &value.to_string())]);
            let first = get(&proxy, "x: 1");
            get(&proxy, &format!("{name}: {value}")).origin() == first.origin()
        });
        assert_eq!(follows_issuer, learns, "{name} {keys}");
    }
}

#[test]
fn both_processes_of_an_upgrade_know_each_others_new_sessions() {
    let origins = ["a", "b", "c"].map(Origin::start);
    let proxy = start(Config::http().targets(&origins).pool("affinity.by = 'header:session'"));

    // A connection with half a head stays in the old process.
    let mut old: Vec<_> = (0..21).map(|_| Client::idle(proxy.web())).collect();
    for client in &mut old {
        client.send("GET / HTTP/1.1\r\nhost: a\r\n");
    }
    let mut get_from_old = |header: &str| {
        let mut client = old.pop().unwrap();
        client.send(format!("{header}\r\n\r\n"));
        client.response("GET")
    };

    let before = proxy.admin.status().pid;
    assert_eq!(run_cli_on(&proxy, &["upgrade"]).code, Some(0));
    let _new = NewProcess::wait(&proxy.admin, before);

    for number in 0..10 {
        issue(&origins, &[("session", &format!("old{number}"))]);
        let issued = get_from_old("x: 1");
        assert_eq!(get(&proxy, &format!("session: old{number}")).origin(), issued.origin());

        issue(&origins, &[("session", &format!("new{number}"))]);
        let issued = get(&proxy, "x: 1");
        assert_eq!(get_from_old(&format!("session: new{number}")).origin(), issued.origin());
    }
}

#[test]
fn the_clients_of_a_stuck_target_do_not_block_the_others() {
    let origins = ["a", "b"].map(Origin::start);
    let config = Config::http().target_with(&origins[0], "max_connections = 1").target(&origins[1]);
    let config = config.pool("algorithm = 'first'\nlimits = { pending = 4, queue_timeout = '1h' }");
    let proxy = start(config.pool("affinity = { by = 'header:session', wait = true }"));

    issue(&origins, &[("session", "stuck")]);
    assert_eq!(get(&proxy, "x: 1").origin(), "a");
    proxy.admin.assert_idle();
    origins[0].set(|it| it.hang = Some(HangPoint::Respond));
    let mut stuck = vec![send(&proxy, "session: stuck")];
    origins[0].wait_requests(2);
    stuck.extend((0..4).map(|_| send(&proxy, "session: stuck")));
    wait_until("a full queue", WAIT_TIMEOUT, || proxy.admin.pool("app").waiting == 4);

    issue(&origins, &[("session", "other")]);
    assert_eq!(get(&proxy, "x: 1").origin(), "b");
    assert_eq!(get(&proxy, "session: other").origin(), "b");
    assert_eq!(get(&proxy, "session: stuck").status, 503);
    stuck.into_iter().for_each(Client::reset);
}

#[test]
fn a_cookie_session_that_a_substitute_has_served_returns_only_with_fail_back() {
    for fail_back in [false, true] {
        let mut origins = ["a", "b"].map(Origin::start);
        let keys = format!("affinity = {{ by = 'cookie:PHPSESSID', fail_back = {fail_back} }}");
        let config = Config::http().targets(&origins).pool("passive = false");
        let proxy = start(
            config.pool(keys).pool("health = { check = 'http', path = '/', interval = '100ms' }"),
        );
        let wait_available = |count| {
            wait_until("the probes", WAIT_TIMEOUT, || proxy.admin.pool("app").available == count);
        };
        wait_available(2);

        issue(&origins, &[("set-cookie", "PHPSESSID=1")]);
        let first = get(&proxy, "x: 1");
        issue(&origins, &[]);
        let issuer = origins.iter_mut().find(|origin| origin.name() == first.origin()).unwrap();

        issuer.kill();
        wait_available(1);
        assert_eq!(get(&proxy, "cookie: PHPSESSID=1").status, 200);

        issuer.restart();
        wait_available(2);
        assert_eq!(get(&proxy, "cookie: PHPSESSID=1").origin() == first.origin(), fail_back);
    }
}

#[test]
fn the_last_attempt_leaves_an_issuer_that_closes_every_connection() {
    for waits in [false, true] {
        let origins = ["a", "b"].map(Origin::start);
        let config = Config::http().targets(&origins).pool("algorithm = 'first'");
        let proxy =
            start(config.pool(format!("affinity = {{ by = 'header:session', wait = {waits} }}")));
        issue(&origins[..1], &[("session", "1")]);
        assert_eq!(get(&proxy, "x: 1").origin(), "a");

        origins[0].set(|it| it.cut = Some(Truncation { after_bytes: 0, reset: false }));
        for _ in 0..8 {
            assert_eq!(get(&proxy, "session: 1").origin(), "b", "{waits}");
        }
    }
}
