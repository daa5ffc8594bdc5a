//! FastCGI targets are targets like any other.

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::signal::SIGTERM;
use evenkeel_testkit::{Config, ScriptedServer, WAIT_TIMEOUT, need};

use super::*;
use crate::agents::helpers::{listener, start_agent, wait_target};
use crate::udp::helpers::non_ephemeral_address;

fn pool_for(php: &PhpFpm) -> Config {
    let keys = format!("files.root = '{}'\nphp = 'app'", php.root().display());
    Config::http().pool("protocol = 'fastcgi'").route("path = '/**'", keys)
}

#[test]
#[ignore = "needs php-fpm"]
fn probes_ping_and_a_stopped_server_loses_no_request() {
    need!("php-fpm");
    let first = PhpFpm::start_at(
        non_ephemeral_address().parse::<std::net::SocketAddr>().unwrap().into(),
        TempDir::new(),
    );
    let second = PhpFpm::start();
    let config =
        pool_for(&second).targets([&first.address, &second.address]).pool("algorithm = 'first'");
    let proxy = start(&config);
    assert_eq!(get(&proxy, "/").status, 200);

    first.process.signal(SIGTERM);
    first.process.wait_exit(WAIT_TIMEOUT);
    assert_eq!(printed(&put_chunked(&proxy, &pattern(300_000)))["read"], 300_000);

    for (path, state) in [("/ping", TargetState::Up), ("/missing.php", TargetState::Down)] {
        let health = format!(
            "health = {{ check = 'http', path = '{path}', interval = '1s', timeout = '1s', rise = 1, fall = 1 }}"
        );
        wait_target(&start(pool_for(&second).target(&second.address).pool(health)), "app", state);
    }
}

#[test]
#[ignore = "needs php-fpm"]
fn a_crash_repeats_no_post_and_completes_no_response() {
    need!("php-fpm");
    let (php, other) = (PhpFpm::start(), PhpFpm::start());
    php.write(
        "early.php",
        "<?php file_put_contents('runs', 'x', FILE_APPEND); exec('kill -9 ' . getmypid());",
    );
    php.write("late.php", "<?php echo 'half'; flush(); exec('kill -9 ' . getmypid());");
    let proxy = start(pool_for(&php).targets([&php.address, &other.address]));

    assert_eq!(send(&proxy, "POST /early.php", "", b"").response("POST").status, 502);
    assert_eq!(fs::read_to_string(php.root().join("runs")).unwrap(), "x");

    for proxy in [proxy, php.serve("buffer = true")] {
        let response = send(&proxy, "GET /late.php", "", b"").try_response("GET");
        assert!(!response.is_ok_and(|response| response.status == 200));
    }
}

#[test]
#[ignore = "needs php-fpm"]
fn output_streams_and_errors_are_logged() {
    need!("php-fpm");
    let php = PhpFpm::start();
    php.write("slow.php", r#"<?php echo 'first'; flush(); while (!@unlink('go')) usleep(1000); error_log("a\x1bproblem");"#);

    for lines in ["", "buffer = true"] {
        let proxy = php.serve(lines);
        let mut client = send(&proxy, "GET /slow.php", "", b"");
        let mut received = Vec::new();
        while !String::from_utf8_lossy(&received).contains("first") {
            received.extend(client.reader().read_some().unwrap());
        }

        php.write("go", "");
        assert!(proxy.wait_stderr("a problem", WAIT_TIMEOUT).is_some());
    }
}

#[test]
#[ignore = "needs php-fpm"]
fn idle_clients_occupy_no_worker_whatever_the_response() {
    need!("php-fpm");
    let php = PhpFpm::start();
    php.write("long.php", "<?php header('Content-Length: 2'); echo 'ok and more';");
    php.write("empty.php", "<?php http_response_code(304); echo 'more';");
    let proxy = php.serve("");

    let mut clients = Vec::new();
    for (method, path, status, body) in
        [("GET", "/long.php", 200, "ok"), ("GET", "/empty.php", 304, ""), ("HEAD", "/", 200, "")]
    {
        let mut client = send(&proxy, &format!("{method} {path}"), "", b"");
        let response = client.response(method);
        assert_eq!((response.status, &*response.text()), (status, body));
        clients.push(client);
    }
    for client in &mut clients {
        client.send(
            "POST / HTTP/1.1\r\nHost: a.test\r\nContent-Length: 1\r\nExpect: 100-continue\r\n\r\n",
        );
        assert_eq!(client.reader().head().unwrap().word(1), "100");
        client.send("x");
        assert_eq!(printed(&client.response("POST"))["read"], 1);
    }
}

#[test]
#[ignore = "needs php-fpm"]
fn a_server_behind_an_agent_runs_scripts() {
    need!("php-fpm");
    let php = PhpFpm::start();
    let proxy = start(pool_for(&php).pool("discover.agents = 'shop'").append(listener("")));
    let _agent = start_agent(&proxy, "tcp", "app", &php.address);

    for length in [0, 500_000, 10] {
        assert_eq!(printed(&put_chunked(&proxy, &pattern(length)))["read"], length);
    }
}

#[test]
fn a_target_that_speaks_http_is_named_as_such() {
    let server = ScriptedServer::start(|connection| {
        let mut reader = connection.into_reader();
        std::io::Write::write_all(reader.stream(), b"HTTP/1.1 400 Bad Request\r\n\r\n").unwrap();
        while reader.read_some().is_ok_and(|bytes| !bytes.is_empty()) {}
    });
    let proxy = start(Config::http().target(&server).pool("protocol = 'fastcgi'"));

    assert_eq!(get(&proxy, "/").status_and_reason(), (502, "bad-response"));
    let target = format!("{:?}", proxy.admin.target("app", &server));
    assert!(target.contains("does not speak FastCGI"), "{target}");
}
