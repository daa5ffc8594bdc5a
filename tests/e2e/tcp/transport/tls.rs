//! TLS on either side of a TCP connection, in every combination.

use std::io::{Read, Write};
use std::net::Shutdown;

use evenkeel_testkit::{
    Config, Evenkeel, ReadErrorKind, ScriptedServer, TempDir, TestCa, TlsClient, TlsTerminator,
    wait_until,
};

use super::resets::{assert_rejections_arrive, rejecting_server};
use crate::support::start;
use crate::tcp::helpers::{IO_TIMEOUT, connect, read_to_end, receive_all, send};

const LOCAL_HOSTS: &[&str] = &["127.0.0.1"];

/// Three balancers in a row cover every combination: plain → TLS, TLS → TLS, TLS → plain.
fn chain(dir: &TempDir, server: &ScriptedServer) -> [Evenkeel; 3] {
    let known = TestCa::new("Known");
    dir.write("ca.pem", &known.pem());
    known.issue(LOCAL_HOSTS).write(&dir.path().join("own.pem"));
    let ours = |config: Config| {
        config.listener(format!("tls.certificates = '{}/own.pem'", dir.path().display()))
    };
    let theirs =
        |config: Config| config.pool(format!("tls.ca = '{}/ca.pem'", dir.path().display()));
    let last = start(ours(Config::tcp().target(server)));
    let middle = start(theirs(ours(Config::tcp().target(last.web()))));
    let first = start(theirs(Config::tcp().target(middle.web())));
    [first, middle, last]
}

fn wait_closed(chain: &[Evenkeel]) {
    let open = || chain.iter().map(|proxy| proxy.admin.listener("web").open).sum::<u64>();
    wait_until("all connections to end", IO_TIMEOUT, || open() == 0);
}

#[test]
fn data_and_half_closes_pass_through_every_tls_combination() {
    let server = ScriptedServer::start(|mut call| {
        // The response begins when the request has ended: that half-close must be forwarded, and
        // leave the other direction open.
        let (request, end) = read_to_end(&mut call.stream);
        assert_eq!(end, ReadErrorKind::Closed);
        send(&mut call.stream, request.len() as u64, 2 << 20).unwrap();
    });
    let dir = TempDir::new();
    let chain = chain(&dir, &server);
    for request in [0, 1, 16_384, 16_385, 3_000_000] {
        let mut client = connect(chain[0].web());
        send(&mut client, 9, request).unwrap();
        client.shutdown(Shutdown::Write);
        assert_eq!(
            receive_all(&mut client, request, 2 << 20),
            Ok(()),
            "a request of {request} bytes"
        );
    }
    wait_closed(&chain);
    for proxy in &chain {
        assert_eq!(proxy.admin.connections_ended("client-closed"), 5);
    }
}

#[test]
fn reset_stays_a_reset_through_every_tls_combination() {
    let server = ScriptedServer::start(|mut call| {
        send(&mut call.stream, 1, 100_000).unwrap();
        call.stream.reset_on_close();
    });
    let dir = TempDir::new();
    let chain = chain(&dir, &server);
    let mut client = connect(chain[0].web());
    assert_eq!(read_to_end(&mut client).1, ReadErrorKind::Reset);
    wait_closed(&chain);
}

#[test]
fn data_before_a_reset_passes_through_every_tls_combination() {
    let server = rejecting_server();
    let dir = TempDir::new();
    let chain = chain(&dir, &server);
    assert_rejections_arrive(&chain[0]);
    wait_closed(&chain);
}

#[test]
fn client_is_served_by_the_target_with_a_valid_certificate() {
    let known = TestCa::new("Known");
    let dir = TempDir::new();
    dir.write("ca.pem", &known.pem());
    let servers = ["bad", "good"].map(ScriptedServer::echo);
    let bad = TlsTerminator::start(servers[0].addr(), &known.issue(&["other.test"]));
    let good = TlsTerminator::start(servers[1].addr(), &known.issue(LOCAL_HOSTS));
    let tls = format!(
        "algorithm = 'first'\ntls = {{ ca = '{}/ca.pem', alpn = ['echo'] }}",
        dir.path().display()
    );
    let proxy = start(Config::tcp().target(&bad).target(&good).pool(tls).access_log());
    let mut client = connect(proxy.web());
    assert_eq!(crate::tcp::helpers::line(&mut client), "good");
    assert_eq!(good.handshakes()[0].protocol.as_deref(), Some("echo"));
    drop(client);
    let status = proxy.admin.target("app", &bad);
    assert_eq!(
        (status.connect_errors, status.fault.unwrap().contains("not for 127.0.0.1")),
        (1, true)
    );
}

/// Listeners that pass TLS through, and one that terminates it: all of them route clients by the
/// requested host name (SNI).
#[test]
fn sni_selects_the_pool() {
    let known = TestCa::new("Known");
    let dir = TempDir::new();
    dir.write("ca.pem", &known.pem());
    known.issue(&["one.test", "a.two.test", "other.test"]).write(&dir.path().join("own.pem"));
    let servers = ["one", "two", "else"].map(ScriptedServer::echo);
    let routes = |config: Config, targets: [String; 2]| {
        let [one, two] = targets;
        let config = config
            .route("host = 'One.test'", "pool = 'one'")
            .route("host = '*.two.test'", "pool = 'two'");
        config.add_pool("one", [one], "").add_pool("two", [two], "")
    };
    let fronts = [(0, "one.test"), (1, "a.two.test"), (2, "other.test")];
    let fronts = fronts.map(|(index, host): (usize, _)| {
        TlsTerminator::start(servers[index].addr(), &known.issue(&[host]))
    });
    let passing = start(routes(
        Config::tcp().target(&fronts[2]).access_log(),
        [fronts[0].to_string(), fronts[1].to_string()],
    ));
    let ours = format!("tls.certificates = '{}/own.pem'", dir.path().display());
    let ending = routes(
        Config::tcp().target(&servers[2]).listener(ours),
        [servers[0].to_string(), servers[1].to_string()],
    );
    let ending = start(ending);
    for router in [&passing, &ending] {
        for (host, expected) in [("one.test", "one"), ("a.two.test", "two"), ("other.test", "else")]
        {
            let tls = format!(
                "tls = {{ ca = '{}/ca.pem', server_name = '{host}' }}",
                dir.path().display()
            );
            let client = start(Config::tcp().target(router.web()).pool(tls));
            let mut client = connect(client.web());
            assert_eq!(crate::tcp::helpers::line(&mut client), expected, "{host}");
            send(&mut client, 3, 100_000).unwrap();
            client.shutdown(Shutdown::Write);
            assert_eq!(receive_all(&mut client, 3, 100_000), Ok(()), "{host}");
        }
    }
    evenkeel_testkit::wait_until("the host in the log", crate::tcp::helpers::IO_TIMEOUT, || {
        passing.access_log().iter().any(|line| line["sni"] == "a.two.test" && line["pool"] == "two")
    });
    // Without TLS there is no requested host.
    let plain =
        routes(Config::tcp().target(&servers[2]), [servers[0].to_string(), servers[1].to_string()]);
    let plain = start(plain);
    let mut client = connect(plain.web());
    std::io::Write::write_all(&mut client, b"hello\n").unwrap();
    assert_eq!([(); 2].map(|()| crate::tcp::helpers::line(&mut client)), ["else", "hello"]);
}

/// Without TLS, with other protocols and without any, clients get the default pool.
#[test]
fn alpn_selects_the_pool() {
    let known = TestCa::new("Known");
    let servers = ["two", "else"].map(ScriptedServer::echo);
    let fronts = servers
        .each_ref()
        .map(|server| TlsTerminator::start(server.addr(), &known.issue(&["a.test"])));
    let config = Config::tcp().target(&fronts[1]).route("alpn = ['h2', 'echo']", "pool = 'two'");
    let proxy = start(config.add_pool("two", [&fronts[0]], ""));
    let client = TlsClient::trusting(&known);
    for (client, expected) in [
        (client.clone().with_alpn("echo"), "two\n"),
        (client.clone().with_alpn("http/1.1"), "else\n"),
        (client, "else\n"),
    ] {
        let mut secured = client.connect(connect(proxy.web()), "a.test").unwrap();
        let mut line = vec![0; expected.len()];
        std::io::Read::read_exact(&mut secured, &mut line).unwrap();
        assert_eq!(String::from_utf8_lossy(&line), expected);
    }
}

#[test]
fn a_revoked_client_reaches_no_target() {
    let known = TestCa::new("Known");
    let dir = TempDir::new();
    let server = ScriptedServer::echo("a");
    let (ca, crl, own) = (
        dir.write("ca.pem", &known.pem()),
        dir.write("ca.crl", &known.revoke(&[66])),
        dir.path().join("own.pem"),
    );
    known.issue(&["a.test"]).write(&own);
    let tls =
        format!("tls = {{ certificates = {own:?}, client_ca = {ca:?}, client_crl = {crl:?} }}");
    let proxy = start(Config::tcp().target(&server).listener(tls));
    for (serial, is_served) in [(65_u64, true), (66, false)] {
        let own =
            known.issue_with(&["anna.test"], |params| params.serial_number = Some(serial.into()));
        let mut tls = TlsClient::trusting(&known)
            .with_certificate(&own)
            .connect(connect(proxy.web()), "a.test")
            .unwrap();
        assert_eq!(std::io::Read::read_exact(&mut tls, &mut [0]).is_ok(), is_served, "{serial}");
    }
}

#[test]
fn http_response_before_a_reset_passes_through_tls() {
    let body = "x".repeat(20_000);
    let response = format!("HTTP/1.0 503 Busy\r\n\r\n{body}");
    let server = ScriptedServer::start(move |mut call| {
        let _ = call.stream.read(&mut [0; 1]);
        call.stream.reset_on_close();
        let _ = call.stream.write_all(response.as_bytes());
    });
    let authority = TestCa::new("Known");
    let dir = TempDir::new();
    let ca = dir.write("ca.pem", &authority.pem());
    let own = dir.path().join("own.pem");
    authority.issue(&["127.0.0.1"]).write(&own);
    let keys = format!("tls.certificates = '{}'", own.display());
    let proxy = start(Config::http().target(&server).listener(keys).pool("passive = false"));
    let front =
        start(Config::tcp().target(proxy.web()).pool(format!("tls.ca = '{}'", ca.display())));
    for round in 0..200 {
        let mut client = connect(front.web());
        client.write_all(b"GET / HTTP/1.0\r\nhost: 127.0.0.1\r\n\r\n").unwrap();
        let (received, end) = read_to_end(&mut client);
        assert!(received.ends_with(body.as_bytes()), "{round}: {} bytes", received.len());
        assert_eq!(end, ReadErrorKind::Reset);
    }
}
