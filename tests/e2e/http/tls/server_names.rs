//! Server names (SNI): those that clients request, and those that targets get.

use evenkeel_testkit::{
    Client, Config, Origin, TempDir, TestCa, TlsTerminator, WAIT_TIMEOUT, wait_until,
};

use super::TicketClient;
use crate::support::start;

#[test]
fn unknown_names_are_rejected_even_with_a_ticket() {
    let authority = TestCa::new("Test Authority");
    let files = TempDir::new();
    let origin = Origin::start("a");
    authority.issue(&["a.test", "*.b.test", "127.0.0.1"]).write(&files.path().join("own.pem"));
    let config =
        Config::http().target(&origin).listener(files.expand("tls.certificates = '{dir}/own.pem'"));
    let proxy = start(&config);
    let client = TicketClient::new(&authority, None);
    client.visit(proxy.web(), "127.0.0.1").unwrap();
    proxy.reload(config.listener("tls.reject_unknown_names = true"));
    for (name, is_known) in
        [("127.0.0.1", false), ("c.test", false), ("A.test", true), ("x.b.test", true)]
    {
        assert_eq!(client.visit(proxy.web(), name).is_ok(), is_known, "{name}");
    }
    wait_until("both are counted", WAIT_TIMEOUT, || {
        proxy.admin.connections_ended("unknown-server-name") == 2
    });
}

#[test]
fn targets_get_the_host_on_one_connection_per_name() {
    let authority = TestCa::new("Test Authority");
    let files = TempDir::new();
    files.write("ca.pem", &authority.pem());
    let issued = authority.issue(&["a.test", "b.test", "c.test", "own.test"]);
    let origin = Origin::start("a");
    // It serves both HTTP versions.
    let behind = start(Config::http().target(&origin).listener("http.h2c = true"));
    for (protocol, alpn) in [("http1", "http/1.1"), ("http2", "h2"), ("auto", "http/1.1")] {
        let target = TlsTerminator::with_alpn(behind.web(), &issued, &[alpn]);
        let proxy = start(
            Config::http()
                .workers(1)
                .target(&target)
                .pool(format!("protocol = '{protocol}'\nkeep_alive_timeout = '1h'"))
                .pool(files.expand("tls.ca = '{dir}/ca.pem'"))
                .pool("tls.server_name = 'own.test'\ntls.server_name_from_host = true")
                .route("host = 'old.test'", "pool = 'app'\nrewrite.host = 'c.test'"),
        );
        let get = |host: &str| {
            let mut client = Client::connect(proxy.web());
            client.send(format!("GET / HTTP/1.1\r\nhost: {host}\r\n\r\n"));
            client.response("GET")
        };
        for host in ["a.test", "b.test", "A.test.:80", "old.test", "127.0.0.1", "[::1]", "b.test"] {
            assert_eq!(get(host).status, 200, "{protocol} {host}");
        }
        let names: Vec<_> =
            target.handshakes().into_iter().map(|one| one.server_name.unwrap()).collect();
        assert_eq!(names, ["a.test", "b.test", "c.test", "own.test"], "{protocol}");
        // A name without a certificate is not the target's fault.
        for _ in 0..10 {
            assert_eq!(get("other.test").status_and_reason(), (502, "tls-verify-failed"));
        }
        let reported = proxy.admin.target("app", &target);
        assert_eq!((reported.state, reported.fault), (evenkeel_admin_api::TargetState::Up, None));
    }
}
