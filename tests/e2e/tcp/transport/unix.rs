//! Unix sockets, IPv4 and IPv6 in any combination, and what happens to a socket's file.

use std::fmt::Display;
use std::fs;
use std::io::Write;
use std::net::{Shutdown, SocketAddr};
use std::os::unix::fs::FileTypeExt;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::time::Duration;

use evenkeel_testkit::{Addr, Config, Evenkeel, ReadErrorKind, ScriptedServer, TempDir, signal};

use crate::support::{launch, start};
use crate::tcp::helpers::{
    IO_TIMEOUT, connect, exchange_line, line, read_to_end, receive_all, send,
};

/// The listener `web` on `bind` with one target.
fn bound_to(bind: impl Display, target: &ScriptedServer) -> Config {
    Config::tcp().bind([bind]).target(target)
}

/// The addresses of the listener `web`, as shown by the API.
fn bound(proxy: &Evenkeel) -> Vec<String> {
    proxy.admin.listener("web").bound
}

fn address(text: &str) -> Addr {
    match text.strip_prefix("unix:") {
        Some(path) => Addr::Unix(path.into()),
        None => Addr::Tcp(text.parse().unwrap()),
    }
}

#[test]
fn every_kind_of_listener_reaches_every_kind_of_target() {
    let dir = TempDir::new();
    let tcp = |text: &str| Addr::Tcp(text.parse::<SocketAddr>().unwrap());
    let targets = [tcp("127.0.0.1:0"), tcp("[::1]:0"), Addr::Unix(dir.path().join("target.sock"))];
    for target in &targets {
        // Both directions end normally at the same time, at any size: 3 MiB are spliced where that
        // is possible.
        let server = ScriptedServer::start_on(target, |mut call| {
            let (request, end) = read_to_end(&mut call.stream);
            assert_eq!(end, ReadErrorKind::Closed);
            send(&mut call.stream, request.len() as u64, 3 << 20).unwrap();
        });
        for bind in ["127.0.0.1:0", "[::1]:0", "unix:{dir}/web.sock"] {
            let proxy = start(bound_to(bind, &server));
            for request in [0, 10, 2 << 20] {
                let mut client = connect(address(&bound(&proxy)[0]));
                send(&mut client, 1, request).unwrap();
                client.shutdown(Shutdown::Write);
                let response = receive_all(&mut client, request, 3 << 20);
                assert_eq!(response, Ok(()), "{bind} to {server}, {request} bytes");
            }
        }
    }
}

#[test]
fn one_listener_has_addresses_of_every_kind() {
    let server = ScriptedServer::echo("a");
    let all = ["127.0.0.1:0", "[::1]:0", "unix:{dir}/web.sock", "127.0.0.2:0"];
    let proxy = start(Config::tcp().bind(all).target(&server));
    let bound = bound(&proxy);
    assert_eq!(bound.len(), 4, "{bound:?}");
    for addr in &bound {
        assert_eq!(line(&mut connect(address(addr))), "a", "{addr}");
    }
}

#[test]
fn one_pool_has_targets_of_every_kind() {
    let dir = TempDir::new();
    let six: SocketAddr = "[::1]:0".parse().unwrap();
    let servers = [
        ScriptedServer::echo("four"),
        ScriptedServer::echo_on(&six.into(), "six"),
        ScriptedServer::echo_on(&Addr::Unix(dir.path().join("target.sock")), "unix"),
    ];
    let proxy = start(Config::tcp().targets(&servers));
    let names: Vec<_> = (0..6).map(|_| line(&mut connect(proxy.web()))).collect();
    assert_eq!(names, ["four", "six", "unix", "four", "six", "unix"]);
}

#[test]
fn a_port_alone_is_every_address_of_both_families() {
    let server = ScriptedServer::echo("a");
    let proxy = start(bound_to(":0", &server));
    let bound = bound(&proxy);
    let port = bound[0].strip_prefix(':').unwrap_or_else(|| panic!("{bound:?}"));
    for host in ["127.0.0.1", "127.0.0.5", "[::1]"] {
        let addr = address(&format!("{host}:{port}"));
        assert_eq!(line(&mut connect(addr)), "a", "{host}");
    }
    // An IPv4 client is shown as one, though the socket is IPv6.
    let mut client = connect(address(&format!("127.0.0.1:{port}")));
    assert_eq!(line(&mut client), "a");
    let all = proxy.admin.connections();
    assert!(all.iter().any(|one| one.client.starts_with("127.0.0.1:")), "{all:?}");
}

#[test]
fn a_client_of_a_unix_socket_can_half_close() {
    let server = ScriptedServer::start(|mut call| {
        let words = read_to_end(&mut call.stream).0;
        call.stream.write_all(&words).unwrap();
    });
    let proxy = start(bound_to("unix:{dir}/web.sock", &server));
    let mut client = connect(Addr::Unix(proxy.dir().join("web.sock")));
    client.write_all(b"hello").unwrap();
    client.shutdown(Shutdown::Write);
    assert_eq!(read_to_end(&mut client), (b"hello".to_vec(), ReadErrorKind::Closed));
}

#[test]
fn f30_the_socket_of_a_crashed_process_is_taken_over() {
    let dir = TempDir::new();
    let server = ScriptedServer::echo("a");
    let path = dir.path().join("web.sock");
    let config = bound_to(format_args!("unix:{}", path.display()), &server);
    let crashed = start(&config);
    assert_eq!(line(&mut connect(Addr::Unix(path.clone()))), "a");
    crashed.signal(signal::SIGKILL);
    crashed.wait_exit(IO_TIMEOUT);
    assert!(is_socket(&path), "a killed process cannot clean up");
    let _next = start(&config);
    let mut client = connect(Addr::Unix(path));
    assert_eq!(line(&mut client), "a");
    assert_eq!(exchange_line(&mut client, "x"), "x");
}

#[test]
fn the_socket_of_a_living_process_is_left_alone() {
    let dir = TempDir::new();
    let server = ScriptedServer::echo("a");
    let path = dir.path().join("web.sock");
    let config = bound_to(format_args!("unix:{}", path.display()), &server);
    let _first = start(&config);
    let failed = launch(&config).try_start().err().unwrap();
    assert_eq!(failed.status.and_then(|status| status.code()), Some(1), "{failed}");
    let wanted = format!("cannot listen on unix:{}: ", path.display());
    assert!(failed.stderr.contains(&wanted), "{failed}");
    assert!(failed.stderr.contains("another process is listening on it"), "{failed}");
    // The running process is not affected.
    assert_eq!(line(&mut connect(Addr::Unix(path))), "a");
}

#[test]
fn a_socket_of_some_other_server_is_left_alone() {
    let dir = TempDir::new();
    let server = ScriptedServer::echo("a");
    let path = dir.path().join("other.sock");
    let _other = UnixListener::bind(&path).unwrap();
    let config = bound_to(format_args!("unix:{}", path.display()), &server);
    let failed = launch(&config).try_start().err().unwrap();
    assert!(failed.stderr.contains("another process is listening on it"), "{failed}");
    assert!(is_socket(&path));
}

#[test]
fn a_file_that_is_no_socket_is_not_removed() {
    let dir = TempDir::new();
    let server = ScriptedServer::echo("a");
    let path = dir.write("precious", "do not delete");
    let failed = launch(bound_to(format_args!("unix:{}", path.display()), &server)).try_start();
    let failed = failed.err().unwrap();
    assert!(failed.stderr.contains("not a socket"), "{failed}");
    assert_eq!(fs::read_to_string(path).unwrap(), "do not delete");
}

#[test]
fn socket_file_is_removed_at_exit() {
    let server = ScriptedServer::echo("a");
    let proxy = start(bound_to("unix:{dir}/web.sock", &server));
    let path = proxy.dir().join("web.sock");
    assert!(is_socket(&path));
    proxy.signal(signal::SIGTERM);
    assert!(proxy.wait_exit(Duration::from_secs(10)).success());
    assert!(!path.exists());
    assert!(!proxy.dir().join("admin.sock").exists());
}

#[test]
fn socket_file_is_removed_and_moved_with_its_listener() {
    let server = ScriptedServer::echo("a");
    let proxy = start(bound_to("unix:{dir}/one.sock", &server));
    let one = proxy.dir().join("one.sock");
    let two = proxy.dir().join("two.sock");
    let mut flow = connect(Addr::Unix(one.clone()));
    assert_eq!(line(&mut flow), "a");
    proxy.reload(bound_to("unix:{dir}/two.sock", &server));
    assert!(!one.exists() && is_socket(&two));
    assert_eq!(line(&mut connect(Addr::Unix(two))), "a");
    assert_eq!(exchange_line(&mut flow, "I came by the first one"), "I came by the first one");
}

fn is_socket(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|meta| meta.file_type().is_socket())
}
