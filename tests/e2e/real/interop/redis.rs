//! Redis through the TCP proxy.

use std::net::SocketAddr;

use evenkeel_testkit::{
    Addr, Client, Config, Evenkeel, ExternalProcess, ReadyCheck, ReservedPort, TempDir,
    WAIT_TIMEOUT, need, reserve_port, signal, wait_until,
};

use crate::process::helpers::run_cli_on;
use crate::process::observability::problems::{assert_alerts, wait_problems};
use crate::real::helpers::run_ok;
use crate::real::interop::probes::{assert_probes, write_certificates};
use crate::support::{launch, start};

/// A redis with its own directory.
struct Redis {
    peer: ExternalProcess,
    addr: Addr,
    _dir: TempDir,
}

impl Redis {
    fn on(port: &ReservedPort) -> Self {
        let number = port.addr().port().to_string();
        Self::with(&["--bind", "127.0.0.1", "--port", &number], port.addr().into())
    }

    fn with(args: &[&str], addr: Addr) -> Self {
        let dir = TempDir::new();
        let path = dir.path().to_str().unwrap();
        let common = ["--dir", path, "--save", "", "--appendonly", "no", "--daemonize", "no"];
        let peer = ExternalProcess::start(
            "redis-server",
            &[args, &common].concat(),
            &ReadyCheck::Accepts(addr.clone()),
        );
        Self { peer, addr, _dir: dir }
    }
}

/// A Redis reply (RESP 2).
#[derive(Debug, Clone, PartialEq, Eq)]
enum Reply {
    Text(String),
    Failed(String),
    Number(i64),
    Bytes(Option<Vec<u8>>),
    List(Option<Vec<Self>>),
}

fn bytes(text: &str) -> Reply {
    Reply::Bytes(Some(text.as_bytes().to_vec()))
}

fn text(text: &str) -> Reply {
    Reply::Text(text.to_owned())
}

/// Speaks the protocol itself, so that it can pipeline freely.
struct Session(Client);

impl Session {
    fn connect(addr: SocketAddr) -> Self {
        Self(Client::connect(addr))
    }

    fn send(&mut self, words: &[&[u8]]) {
        assert!(self.0.send(call(words)));
    }

    fn line(&mut self) -> String {
        let mut line = Vec::new();
        while !line.ends_with(b"\r\n") {
            line.extend(self.0.reader().bytes(1).unwrap());
        }
        line.truncate(line.len() - 2);
        String::from_utf8(line).unwrap()
    }

    fn reply(&mut self) -> Reply {
        let line = self.line();
        let (kind, rest) = line.split_at(1);
        match kind {
            "+" => text(rest),
            "-" => Reply::Failed(rest.to_owned()),
            ":" => Reply::Number(rest.parse().unwrap()),
            "$" => Reply::Bytes(rest.parse().ok().map(|n| {
                let mut bytes = self.0.reader().bytes(n).unwrap();
                assert_eq!(self.0.reader().bytes(2).unwrap(), b"\r\n");
                bytes.truncate(n);
                bytes
            })),
            "*" => Reply::List(
                rest.parse::<usize>().ok().map(|n| (0..n).map(|_| self.reply()).collect()),
            ),
            _ => panic!("not a reply: {line:?}"),
        }
    }

    fn command(&mut self, words: &[&str]) -> Reply {
        self.send(&words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>());
        self.reply()
    }
}

fn call(words: &[&[u8]]) -> Vec<u8> {
    let mut out = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        out.extend(format!("${}\r\n", word.len()).bytes());
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
    out
}

fn proxied(redis: &Redis) -> (Evenkeel, SocketAddr) {
    let proxy = start(Config::tcp().target(&redis.addr));
    let addr = proxy.web();
    (proxy, addr)
}

#[test]
#[ignore = "needs redis-server"]
fn redis_sets_gets_and_runs_transactions() {
    need!("redis-server");
    let port = reserve_port();
    let redis = Redis::on(&port);
    let (_proxy, addr) = proxied(&redis);
    let mut client = Session::connect(addr);
    assert_eq!(client.command(&["PING"]), text("PONG"));
    assert_eq!(client.command(&["SET", "greeting", "hello"]), text("OK"));
    assert_eq!(client.command(&["GET", "greeting"]), bytes("hello"));
    assert_eq!(client.command(&["GET", "nothing"]), Reply::Bytes(None));
    assert!(matches!(client.command(&["INCR", "greeting"]), Reply::Failed(_)));
    assert_eq!(client.command(&["MULTI"]), text("OK"));
    assert_eq!(client.command(&["INCR", "n"]), text("QUEUED"));
    assert_eq!(client.command(&["INCRBY", "n", "41"]), text("QUEUED"));
    assert_eq!(
        client.command(&["EXEC"]),
        Reply::List(Some(vec![Reply::Number(1), Reply::Number(42)]))
    );
    // Optimistic locking works across two connections.
    let mut other = Session::connect(addr);
    assert_eq!(client.command(&["WATCH", "n"]), text("OK"));
    assert_eq!(other.command(&["INCR", "n"]), Reply::Number(43));
    assert_eq!(client.command(&["MULTI"]), text("OK"));
    assert_eq!(client.command(&["SET", "n", "0"]), text("QUEUED"));
    assert_eq!(client.command(&["EXEC"]), Reply::List(None));
    assert_eq!(client.command(&["QUIT"]), text("OK"));
}

#[test]
#[ignore = "needs redis-server"]
fn redis_runs_ten_thousand_pipelined_commands_in_order() {
    need!("redis-server");
    let port = reserve_port();
    let redis = Redis::on(&port);
    let (_proxy, addr) = proxied(&redis);
    let mut client = Session::connect(addr);
    let value = |n: u32| format!("value {n} {}", "x".repeat(n as usize % 100));
    let mut pipeline = Vec::new();
    for n in 0..10_000 {
        pipeline.extend(call(&[b"SET", format!("key {n}").as_bytes(), value(n).as_bytes()]));
        pipeline.extend(call(&[b"GET", format!("key {}", n / 2).as_bytes()]));
    }
    // Written and read at the same time: the data exceeds the buffers of both sides.
    let writing = client.0.send_in_background(vec![pipeline]);
    for n in 0..10_000 {
        assert_eq!(client.reply(), text("OK"), "SET {n}");
        assert_eq!(client.reply(), bytes(&value(n / 2)), "GET {}", n / 2);
    }
    assert!(writing.join().unwrap());
    println!("redis: 20000 pipelined commands, 0 wrong");
}

#[test]
#[ignore = "needs redis-server"]
fn redis_publishes_to_its_subscribers_in_order() {
    need!("redis-server");
    let port = reserve_port();
    let redis = Redis::on(&port);
    let (_proxy, addr) = proxied(&redis);
    let mut subscribers: Vec<Session> = (0..3).map(|_| Session::connect(addr)).collect();
    for subscriber in &mut subscribers {
        let wanted = vec![bytes("subscribe"), bytes("news"), Reply::Number(1)];
        assert_eq!(subscriber.command(&["SUBSCRIBE", "news"]), Reply::List(Some(wanted)));
    }
    let mut publisher = Session::connect(addr);
    for n in 0..500 {
        assert_eq!(publisher.command(&["PUBLISH", "news", &n.to_string()]), Reply::Number(3));
    }
    for subscriber in &mut subscribers {
        for n in 0..500 {
            let wanted = vec![bytes("message"), bytes("news"), bytes(&n.to_string())];
            assert_eq!(subscriber.reply(), Reply::List(Some(wanted)));
        }
    }
}

#[test]
#[ignore = "needs redis-server"]
fn redis_stores_and_returns_twenty_megabytes() {
    need!("redis-server");
    let dir = TempDir::new();
    // With a unix socket as the target.
    let path = dir.path().join("redis.sock");
    let redis = Redis::with(
        &["--port", "0", "--unixsocket", path.to_str().unwrap()],
        Addr::Unix(path.clone()),
    );
    let (_proxy, addr) = proxied(&redis);
    let mut client = Session::connect(addr);
    let big: Vec<u8> =
        (0..20_000_000_u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    client.send(&[b"SET", b"big", &big]);
    assert_eq!(client.reply(), text("OK"));
    client.send(&[b"GET", b"big"]);
    assert!(client.reply() == Reply::Bytes(Some(big)), "what came back differs");
}

#[test]
#[ignore = "needs redis-benchmark"]
fn redis_cli_and_benchmark_work_through_the_proxy() {
    need!("redis-server", "redis-cli", "redis-benchmark");
    let port = reserve_port();
    let redis = Redis::on(&port);
    let (proxy, addr) = proxied(&redis);
    let at = addr.port().to_string();
    let cli =
        |words: &[&str]| run_ok("redis-cli", &[&["-h", "127.0.0.1", "-p", &at], words].concat());
    assert_eq!(cli(&["SET", "greeting", "hello"]), "OK");
    assert_eq!(cli(&["GET", "greeting"]), "hello");
    let args = [
        "-h",
        "127.0.0.1",
        "-p",
        &at,
        "-n",
        "10000",
        "-c",
        "20",
        "-P",
        "8",
        "-t",
        "set,get,lpush,lrange_100",
    ];
    let output = run_ok("redis-benchmark", &[&args[..], &["-q"]].concat());
    println!(
        "redis-benchmark: {}",
        output.replace('\r', "\n").lines().filter(|line| line.contains("p50")).count()
    );
    assert!(output.contains("LRANGE_100"), "{output}");
    assert!(!output.to_lowercase().contains("error"), "{output}");
    wait_until("all to have left", WAIT_TIMEOUT, || proxy.admin.listener("web").open == 0);
}

#[test]
#[ignore = "needs redis-server"]
fn redis_clients_find_the_other_server_when_one_dies_and_returns() {
    need!("redis-server");
    let ports = [reserve_port(), reserve_port()];
    let first = Redis::on(&ports[0]);
    let second = Redis::on(&ports[1]);
    // As in examples/redis.toml: one serves, the other is the backup.
    let proxy = start(
        Config::tcp()
            .target(&first.addr)
            .target(&second.addr)
            .pool("algorithm = 'first'")
            .pool("health = { check = 'tcp', interval = '1s', timeout = '1s', fall = 2 }")
            .pool("passive = { eject_for = '100ms', max_eject_for = '100ms' }"),
    );
    let addr = proxy.web();
    let who = || {
        let Reply::Bytes(Some(info)) = Session::connect(addr).command(&["INFO", "server"]) else {
            panic!("no info")
        };
        let info = String::from_utf8(info).unwrap();
        info.lines()
            .find_map(|line| line.strip_prefix("tcp_port:"))
            .unwrap()
            .parse::<u16>()
            .unwrap()
    };
    let [one, two] = ports.each_ref().map(|port| port.addr().port());
    assert_eq!((0..10).map(|_| who()).collect::<Vec<_>>(), [one; 10]);
    first.peer.signal(signal::SIGKILL);
    first.peer.wait_exit(WAIT_TIMEOUT);
    // None of them fails, from the first moment on.
    assert_eq!((0..100).map(|_| who()).collect::<Vec<_>>(), [two; 100]);
    println!("redis: 100 connections after the death of a server, 0 failed");
    let _first = Redis::on(&ports[0]);
    wait_until("the first to serve again", WAIT_TIMEOUT, || who() == one);
}

#[test]
#[ignore = "needs redis-server"]
fn redis_check_verifies_role_and_password() {
    need!("redis-server");
    let ports = [reserve_port(), reserve_port()];
    let numbers = ports.each_ref().map(|port| port.addr().port().to_string());
    let secret = ["--requirepass", "open-sesame", "--masterauth", "open-sesame"];
    let primary = ["--bind", "127.0.0.1", "--port", &numbers[0]];
    let replica =
        ["--bind", "127.0.0.1", "--port", &numbers[1], "--replicaof", "127.0.0.1", &numbers[0]];
    let first = Redis::with(&[&primary[..], &secret].concat(), ports[0].addr().into());
    let second = Redis::with(&[&replica[..], &secret].concat(), ports[1].addr().into());
    let pool = |role: &str, login: &str| {
        let health = format!(
            "health = {{ check = 'redis', role = '{role}', interval = '1s', timeout = '1s', fall = 2, {login} }}"
        );
        Config::tcp().target(&first.addr).target(&second.addr).pool("passive = false").pool(health)
    };
    let login = "password = { env = 'REDIS_PASSWORD' }";
    let proxy = launch(pool("primary", login)).env("REDIS_PASSWORD", "open-sesame").start();
    let state = |addr: &Addr| {
        (proxy.admin.target("app", addr).state.to_string(), proxy.admin.target("app", addr).reason)
    };
    let wrong = ("down".to_owned(), Some("probe-wrong-role".to_owned()));
    let is = |good: &Addr, bad: &Addr| state(good).0 == "up" && state(bad) == wrong;
    wait_until("only the primary to be up", WAIT_TIMEOUT, || is(&first.addr, &second.addr));
    proxy.reload(pool("replica", login));
    wait_until("only the replica to be up", WAIT_TIMEOUT, || is(&second.addr, &first.addr));
    proxy.reload(pool("any", ""));
    let rejected = ("down".to_owned(), Some("probe-login".to_owned()));
    wait_until("the missing password to be noticed", WAIT_TIMEOUT, || {
        state(&second.addr) == rejected
    });
    let error = proxy.admin.target("app", &second.addr).fault.unwrap();
    assert!(error.contains("NOAUTH"), "{error}");
}

#[test]
#[ignore = "needs promtool"]
fn a_healthy_replica_is_no_problem_until_it_dies() {
    need!("redis-server");
    let ports = [reserve_port(), reserve_port()];
    let numbers = ports.each_ref().map(|port| port.addr().port().to_string());
    let primary = Redis::on(&ports[0]);
    let replica = Redis::with(
        &["--bind", "127.0.0.1", "--port", &numbers[1], "--replicaof", "127.0.0.1", &numbers[0]],
        ports[1].addr().into(),
    );
    let proxy = start(Config::tcp().target(&primary.addr).target(&replica.addr).pool(
        "health = { check = 'redis', role = 'primary', interval = '1s', timeout = '1s', fall = 2 }",
    ));
    wait_until("a primary and a standby", WAIT_TIMEOUT, || {
        proxy.admin.target("app", &replica.addr).standby && proxy.admin.status().targets_up == 1
    });
    wait_problems(&proxy, &[]);
    assert_alerts(&proxy, &[]);
    let status = run_cli_on(&proxy, &["status"]).expect_success();
    assert!(status.contains("1 of 2 targets up, 1 standby\n"), "{status}");
    assert!(!status.contains("Not up"), "{status}");
    replica.peer.signal(signal::SIGKILL);
    wait_problems(&proxy, &["warning targets-down app"]);
    assert_alerts(&proxy, &["EvenkeelTargetsDown"]);
}

#[test]
#[ignore = "needs redis-server"]
fn redis_clients_stay_with_one_master_and_leave_it_when_it_is_demoted() {
    need!("redis-server");
    let ports = [reserve_port(), reserve_port()];
    let servers = ports.each_ref().map(Redis::on);
    let health = "health = { check = 'redis', role = 'primary', interval = '1s', rise = 1, \
                  fall = 2 }";
    let config = Config::tcp().targets(servers.iter().map(|server| &server.addr)).pool(health);
    let proxy = start(config);
    let write = || Session::connect(proxy.web()).command(&["INCR", "n"]);
    assert_eq!([(); 4].map(|()| write()), [1, 2, 3, 4].map(Reply::Number));
    let event = proxy.admin.wait_event("the warning", |event| event.reason == "several-primaries");
    let mut addrs = ports.each_ref().map(ReservedPort::addr);
    addrs.sort_by_key(|addr| event.target != Some(addr.to_string()));
    let [used, other] = addrs;
    wait_problems(&proxy, &["critical several-primaries app"]);

    let mut open = Session::connect(proxy.web());
    assert_eq!(open.command(&["PING"]), text("PONG"));
    let demote = ["REPLICAOF", "127.0.0.1", &other.port().to_string()];
    assert_eq!(Session::connect(used).command(&demote), text("OK"));
    open.0.assert_closed();
    assert_eq!(write(), Reply::Number(1));
    wait_until("its reason", WAIT_TIMEOUT, || proxy.admin.connections_ended("target-down") == 1);
    proxy.admin.wait_event("the end of the warning", |event| event.reason == "primaries-resolved");
}

#[test]
#[ignore = "needs redis-server"]
fn redis_probes_use_their_own_tls_and_never_show_the_password() {
    need!("redis-server");
    let dir = TempDir::new();
    write_certificates(&dir);
    let [secure, plain] = [reserve_port(), reserve_port()];
    let options = dir.expand(&format!(
        "--bind 127.0.0.1 --port 0 --tls-port {} --tls-cert-file {{dir}}/server.pem \
         --tls-key-file {{dir}}/server.key --tls-ca-cert-file {{dir}}/ca.pem \
         --user default off --user probe on nopass +@all",
        secure.addr().port()
    ));
    let _secure = Redis::with(&options.split(' ').collect::<Vec<_>>(), secure.addr().into());
    let keys = "user = 'probe', role = 'primary', ca = '{dir}/ca.pem', host = 'db.test', \
                certificate = '{dir}/client.pem', key = '{dir}/client.key'";
    assert_probes("redis", secure.addr(), &dir, &[(keys, "", "")]);
    let number = plain.addr().port().to_string();
    let options = ["--bind", "127.0.0.1", "--port", &number, "--rename-command", "AUTH", "OTHER"];
    let _plain = Redis::with(&options, plain.addr().into());
    assert_probes("redis", plain.addr(), &dir, &[("RIGHT", "probe-login", "unknown command")]);
}
