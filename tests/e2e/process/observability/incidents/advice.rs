//! The fix of a problem cures it when it is applied as printed.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use evenkeel_admin_api::Problem;
use evenkeel_testkit::{
    Client, Config, TempDir, TestCa, TlsTerminator, WAIT_TIMEOUT, reserve_port, wait_until,
};

use super::harness::{Incident, Server, ok, quoted, request, response};

/// The table headers and assignments that a fix quotes.
fn lines_of(problem: &Problem) -> String {
    quoted(problem)
        .filter(|text| text.starts_with('[') || text.contains(" = "))
        .collect::<Vec<_>>()
        .join("\n")
}

#[test]
fn a_key_of_a_listener_comes_with_the_lines_that_a_site_lacks() {
    let server = Server::working(ok);
    let port = reserve_port();
    let address = port.addr();
    let site = format!("[site.'http://shop.test:{}']\npool = 'app'", address.port());
    let get = move || {
        let mut client = Client::connect(address);
        client.send(request("/", &format!("cookie: {}\r\n", "x".repeat(40_000))));
        client.response("GET").status
    };

    let incident = Incident::start(server.config().append(&site), &[]);
    assert_eq!([(); 12].map(|()| get()), [431; 12]);
    let lines = lines_of(&incident.expect(&["`http.max_head_bytes`"]));

    incident
        .proxy
        .reload(server.config().append(&site).append(lines + "\nhttp.max_head_bytes = 65536"));
    assert_eq!(get(), 200);
}

#[test]
#[ignore = "takes long"]
fn a_target_with_a_short_keep_alive_gets_a_shorter_one() {
    const KEEP_ALIVE: Duration = Duration::from_secs(2);

    // It closes a connection that was idle for too long just when the next request arrives.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    spawn(move || {
        for mut client in listener.incoming().flatten() {
            let mut used = Instant::now();
            while client.read(&mut [0; 4096]).unwrap_or(0) > 0 && used.elapsed() < KEEP_ALIVE {
                client.write_all(b"HTTP/1.1 204 X\r\n\r\n").unwrap();
                used = Instant::now();
            }
        }
    });

    let config = || Config::http().workers(1).target(address);
    let incident = Incident::start(config(), &[]);
    let post_twice = || {
        [Duration::ZERO, KEEP_ALIVE * 3 / 2].map(|pause| {
            sleep(pause);
            let mut client = Client::connect(incident.proxy.web());
            client.send("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 0\r\n\r\n");
            client.response("POST").status
        })
    };
    assert_eq!([(); 7].map(|()| post_twice()), [[204, 502]; 7]);

    let lines = lines_of(&incident.expect(&["keep_alive_timeout"]));
    incident.proxy.reload(config().pool(lines));
    assert_eq!(post_twice(), [204, 204]);
}

#[test]
fn a_pool_that_serves_most_requests_is_not_called_unavailable() {
    let server =
        Server::broken(
            |head| if head.contains("/crash") { String::new() } else { response(200, "") },
        );
    let incident = Incident::start(server.config(), &[]);
    let get = |path| Client::connect(incident.proxy.web()).get(path).status;

    for round in 0..6 {
        assert_eq!(["/"; 30].map(get), [200; 30]);
        assert_eq!(["/crash"; 10].map(get), [502; 10]);
        sleep(Duration::from_secs(1));

        let problems = incident.proxy.admin.status().problems;
        assert!(
            round < 2 || problems.iter().all(|one| one.kind != "pool-unavailable"),
            "{problems:?}"
        );
    }
}

#[test]
fn the_short_form_of_health_comes_with_its_long_form() {
    let server =
        Server::broken(|head| response(if head.contains("shop.test") { 200 } else { 400 }, ""));
    let incident = Incident::start(server.config().pool("health = '/path'"), &[]);

    let lines = lines_of(&incident.expect(&["`health.host`"]));
    let (_short, long) = lines.split_once('\n').unwrap();
    incident.proxy.reload(server.config().pool(long).pool("health.host = 'shop.test'"));
    wait_until("the probes", WAIT_TIMEOUT, || incident.proxy.admin.pool("app").available == 1);
}

#[test]
fn a_changed_password_file_is_restored_and_not_rolled_back() {
    // The password is `password`.
    const USERS: &str = "anna:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=\n";

    let server = Server::working(ok);
    let dir = TempDir::new();
    let keys = format!("pool = 'app'\nbasic_auth.users = {:?}", dir.write("users", USERS));
    let config = server.config().route("path = '/**'", keys);
    let login = request("/", "authorization: Basic YW5uYTpwYXNzd29yZA==\r\n");
    let incident = Incident::start(config.clone(), &[login]).warm_up();

    dir.write("users", &USERS.replace("anna", "bert"));
    incident.proxy.reload(&config);
    let problem = incident.expect(&["basic_auth.users changed", "Restore that file"]);
    assert!(!problem.fix.as_ref().unwrap().contains("rollback"), "{problem:?}");

    dir.write("users", USERS);
    incident.cure_by_command(&problem, "reload", &[]);
}

#[test]
fn a_certificate_without_alternative_names_is_not_cured_by_a_ca() {
    let server = Server::working(ok);
    let authority = TestCa::new("targets");
    let tls = TlsTerminator::start(server.addr, &authority.issue(&[]));
    let dir = TempDir::new();
    let config = |ca: &TestCa| {
        let file = dir.write("ca.pem", &ca.pem());
        Config::http().target(tls.addr()).pool(format!("tls.ca = {file:?}"))
    };

    for trusted in [&TestCa::new("other"), &authority] {
        let incident = Incident::simple(config(trusted));
        let problem = incident.expect(&["has no host name", "subject alternative name"]);
        assert!(quoted(&problem).all(|text| text != "tls.ca"), "{problem:?}");

        incident.proxy.reload(Config::http().target(tls.addr()).pool(lines_of(&problem)));
        wait_until("a response", 3 * WAIT_TIMEOUT, || incident.is_served(&request("/", "")));
    }
}
