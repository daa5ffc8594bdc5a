//! Upstream connections that are pinned to one client, and requests that loop back.

use evenkeel_testkit::{Client, Config, Origin, WAIT_TIMEOUT, reserve_port, wait_until};

use crate::support::start;

#[test]
fn connection_auth_pins_the_upstream_connection_to_its_client() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().workers(1).target(&origin));
    for scheme in ["NTLM", "Negotiate", "ntlm", "NTLM\t", "Kerberos"] {
        let send = |client: &mut Client, field: &str| {
            client.send(format!("GET / HTTP/1.1\r\nhost: a\r\n{field}\r\n"));
            assert_eq!(client.response("GET").status, 200);
            origin.journal().last().unwrap().connection
        };
        let mut first = Client::connect(proxy.web());
        let mut second = Client::connect(proxy.web());
        let bound = send(&mut first, &format!("authorization: {scheme} TlRMTVNTUAAB\r\n"));
        for _ in 0..3 {
            assert_ne!(send(&mut second, ""), bound, "{scheme}: answered as somebody else");
            assert_eq!(
                send(&mut first, ""),
                bound,
                "{scheme}: the first client has to say who it is again"
            );
        }
        let before = origin.open_connections();
        drop(first);
        wait_until("its end", WAIT_TIMEOUT, || origin.open_connections() == before - 1);
        assert_ne!(send(&mut second, ""), bound);
    }
}

#[test]
fn credentials_set_by_a_header_rule_pin_the_upstream_connection() {
    let origin = Origin::start("a");
    let rule = "headers.request.set.authorization = '{header:x-ticket}'";
    let proxy = start(Config::http().workers(1).target(&origin).listener(rule));
    let send = |client: &mut Client, field: &str| {
        client.send(format!("GET / HTTP/1.1\r\nhost: a\r\n{field}\r\n"));
        assert_eq!(client.response("GET").status, 200);
        origin.journal().last().unwrap().connection
    };
    let mut first = Client::connect(proxy.web());
    let mut second = Client::connect(proxy.web());
    let bound = send(&mut first, "x-ticket: Negotiate YIIB\r\n");
    assert_ne!(send(&mut second, ""), bound, "answered as somebody else");
    assert_eq!(send(&mut first, ""), bound);
}

#[test]
fn direct_request_loop_is_rejected() {
    let proxy = start(Config::http());
    proxy.admin.add_target("app", &proxy.web());
    let response = Client::connect(proxy.web()).get("/");
    assert_eq!(response.status_and_reason(), (508, "loop"));
    assert!(proxy.admin.listener("web").accepted <= 2, "it went round more than once");
}

#[test]
fn indirect_request_loop_is_rejected() {
    let ports: [_; 3] = std::array::from_fn(|_| reserve_port());
    // Each listener leads to the next one, and the last to the first; none of them trusts the
    // forwarding headers.
    let proxy = start(Config::http().bind([&ports[0]]).target(&ports[1]).append(format!(
        "[listener.b]\nbind = '{}'\nprotocol = 'http'\npool = 'b'\n[pool.b]\ntargets = ['{}']\n\
         [listener.c]\nbind = '{}'\nprotocol = 'http'\npool = 'c'\n[pool.c]\ntargets = ['{}']",
        ports[1], ports[2], ports[2], ports[0]
    )));
    let response = Client::connect(ports[0].addr()).get("/");
    assert_eq!(response.status_and_reason(), (508, "loop"));
    assert!(proxy.admin.listener("web").accepted <= 2, "it went round more than once");
}

#[test]
fn an_auth_service_may_be_behind_the_same_listener() {
    let origin = Origin::start("a");
    let port = reserve_port();
    let route = |path: &str, asked: &str| {
        format!(
            "[[listener.web.route]]\nwhen.path = '{path}'\npool = 'app'\n\
             forward_auth = {{ pool = 'own', path = '{asked}' }}\n"
        )
    };
    let routes = route("/private", "/check") + &route("/circle", "/circle");
    let config = Config::http().bind([&port]).target(&origin);
    let _proxy = start(config.append(format!("{routes}[pool.own]\ntargets = ['{port}']")));
    let get = |path| Client::connect(port.addr()).get(path);

    assert_eq!(get("/private").status, 200);
    origin.once(|origin| origin.status = 403);
    assert_eq!(get("/private").status, 403);
    assert_eq!(origin.journal().last().unwrap().path, "/check");
    assert_eq!(get("/circle").status, 508);
}
