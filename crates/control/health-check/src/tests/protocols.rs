//! Protocol-specific probes, combined checks, and external programs. Tests against real servers are
//! in `tests/e2e/real`.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel_types::Reason;
use tokio::time::timeout;

use super::harness::{Harness, wait_for};
use super::origin::Origin;

/// The first state of a target with these health checks, its reason, and the error detail.
async fn first_state(addr: SocketAddr, health: &str) -> (&'static str, Reason, String) {
    let times = "interval = \"20s\", timeout = \"20s\"";
    let pool = format!("targets = [\"{addr}\"]\nhealth = {}", health.replace("TIMES", times));
    let mut harness = Harness::new(&[("p", pool)]);
    let (state, reason) = harness.first_state().await;
    let output_bytes = harness.target("p", 0).live.error().map(|error| error.what.clone());
    (state, reason, output_bytes.unwrap_or_default())
}

fn up() -> (&'static str, Reason, String) {
    ("up", Reason::ProbeSucceeded, String::new())
}

/// Sends the greeting, then responds to each line with the next of the given responses.
fn lines(
    greeting: &'static str,
    responses: &'static [&'static str],
) -> (Origin, Arc<Mutex<Vec<String>>>) {
    let received = Arc::new(Mutex::new(Vec::new()));
    let its = Arc::clone(&received);
    let origin = Origin::new(move |mut stream| {
        let _ = stream.write_all(greeting.as_bytes());
        let mut lines = BufReader::new(stream.try_clone().unwrap()).lines();
        let mut responses = responses.iter();
        while let Some(Ok(line)) = lines.next() {
            // Redis: only the words count, not their lengths.
            if line.starts_with(['*', '$']) {
                continue;
            }
            its.lock().unwrap().push(line);
            if let Some(response) = responses.next() {
                let _ = stream.write_all(response.as_bytes());
            }
        }
    });
    (origin, received)
}

#[tokio::test]
async fn close_on_down_spares_a_full_server_until_it_fails_otherwise() {
    let response = Arc::new(Mutex::new("+PONG\r\n"));
    let current = Arc::clone(&response);
    let origin = Origin::new(move |mut stream| {
        let _ = stream.read(&mut [0; 64]);
        let _ = stream.write_all(current.lock().unwrap().as_bytes());
    });

    let health = "{ check = 'redis', interval = '50ms', timeout = '20s', close_on_down = true }";
    let pool = format!("targets = ['{}']\nhealth = {health}", origin.addr);
    let mut harness = Harness::new(&[("p", pool)]);
    harness.until("p", "up").await;
    let in_use = harness.target("p", 0);

    *response.lock().unwrap() = "-ERR max number of clients reached\r\n";
    assert_eq!(harness.until("p", "down").await.1, Reason::ProbeNotReady);
    assert!(timeout(Duration::from_millis(300), in_use.went_down()).await.is_err());

    *response.lock().unwrap() = "-LOADING Redis is loading the dataset in memory\r\n";
    let closed = timeout(Duration::from_secs(30), in_use.went_down()).await;
    assert_eq!(closed, Ok(Reason::TargetDown));
}

#[tokio::test]
async fn redis_must_have_loaded_its_data() {
    let check = "{ check = \"redis\", TIMES }";
    assert_eq!(first_state(lines("", &["+PONG\r\n"]).0.addr, check).await, up());
    let loading = lines("", &["-LOADING Redis is loading the dataset in memory\r\n"]).0;
    let output_bytes = "it responded: LOADING Redis is loading the dataset in memory".to_owned();
    assert_eq!(
        first_state(loading.addr, check).await,
        ("down", Reason::ProbeNotReady, output_bytes)
    );
}

#[tokio::test]
async fn a_redis_replica_must_have_reached_its_primary_once() {
    const LINKED: &str = "*5\r\n$5\r\nslave\r\n$1\r\na\r\n:1\r\n$9\r\nconnected\r\n:7\r\n";
    const UNLINKED: &str = "*5\r\n$5\r\nslave\r\n$1\r\na\r\n:1\r\n$7\r\nconnect\r\n:-1\r\n";
    let cases: [(&'static [&'static str], _); 4] = [
        (&["+PONG\r\n", LINKED], "up"),
        (&["+PONG\r\n", UNLINKED, "$34\r\nmaster_link_down_since_seconds:9\r\n\r\n"], "up"),
        (&["+PONG\r\n", UNLINKED, "-NOPERM\r\n"], "up"),
        (&["+PONG\r\n", UNLINKED, "$35\r\nmaster_link_down_since_seconds:-1\r\n\r\n"], "down"),
    ];
    for (responses, expected) in cases {
        let origin = lines("", responses).0;
        let check = "{ check = 'redis', role = 'replica', TIMES }";
        assert_eq!(first_state(origin.addr, check).await.0, expected, "{responses:?}");
    }
}

#[tokio::test]
async fn smtp_probe_sends_quit() {
    let (origin, received) = lines("220-mail.test\r\n220 ready\r\n", &["221 bye\r\n"]);
    assert_eq!(first_state(origin.addr, "{ check = \"smtp\", TIMES }").await, up());
    // The probe waits only briefly for the response to `QUIT`.
    wait_for("the server to hear it", || !received.lock().unwrap().is_empty()).await;
    assert_eq!(*received.lock().unwrap(), ["QUIT"]);
    let busy = lines("421 too busy\r\n", &[]).0;
    let output_bytes = "its greeting is: 421 too busy".to_owned();
    assert_eq!(
        first_state(busy.addr, "{ check = \"smtp\", TIMES }").await,
        ("down", Reason::ProbeNotReady, output_bytes)
    );
}

fn packet(number: u8, payload: &[u8]) -> Vec<u8> {
    [&[u8::try_from(payload.len()).unwrap(), 0, 0, number], payload].concat()
}

fn read_packet(stream: &mut TcpStream) -> (u8, Vec<u8>) {
    let mut head = [0; 4];
    stream.read_exact(&mut head).unwrap();
    let mut payload = vec![0; usize::from(head[0])];
    stream.read_exact(&mut payload).unwrap();
    (head[3], payload)
}

#[tokio::test]
async fn mysql_passes_despite_rejected_login() {
    let origin = Origin::new(|mut stream| {
        let greeting = b"\x0a8.4.3\0\x09\0\0\0abcdefgh\0\xff\xff\xff\x02\0\xff\xdf\x15";
        stream.write_all(&packet(0, greeting)).unwrap();
        let (number, login) = read_packet(&mut stream);
        assert_eq!((number, &login[32..41]), (1, &b"evenkeel\0"[..]));
        // The server requests another authentication method, and then rejects the login.
        stream.write_all(&packet(2, b"\xfecaching_sha2_password\0abcdefgh\0")).unwrap();
        assert_eq!(read_packet(&mut stream), (3, Vec::new()));
        let denied = b"\xff\x15\x04#28000Access denied for user 'evenkeel'@'localhost'";
        stream.write_all(&packet(4, denied)).unwrap();
    });
    assert_eq!(first_state(origin.addr, "{ check = \"mysql\", TIMES }").await, up());
    let full = Origin::new(|mut stream| {
        let _ = stream.write_all(&packet(0, b"\xff\x10\x04Too many connections"));
    });
    let output_bytes = "its greeting is: Too many connections".to_owned();
    assert_eq!(
        first_state(full.addr, "{ check = \"mysql\", TIMES }").await,
        ("down", Reason::ProbeNotReady, output_bytes)
    );
}

#[tokio::test]
async fn exec_check_reports_the_result_and_output_of_the_program() {
    let origin = Origin::tcp();
    let check = |script: &str| {
        format!(
            "{{ check = \"exec\", command = [\"sh\", \"-c\", \"{script}\", \"{{port}}\"], TIMES }}"
        )
    };
    assert_eq!(
        first_state(origin.addr, &check(&format!("test $0 = {}", origin.addr.port()))).await,
        up()
    );
    let output_bytes = "\"sh\" ended with exit status: 2: disk full".to_owned();
    assert_eq!(
        first_state(origin.addr, &check("echo disk full; exit 2")).await,
        ("down", Reason::ProbeCommand, output_bytes)
    );
}

#[tokio::test]
async fn of_several_checks_all_must_pass() {
    let origin = Origin::http("HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n");
    let other = Origin::tcp();
    let port = other.addr.port();
    let checks = format!("[{{ check = \"http\", TIMES }}, {{ port = {port} }}]");
    assert_eq!(first_state(origin.addr, &checks).await, up());
    drop(other);
    assert_eq!(
        first_state(origin.addr, &checks).await,
        ("down", Reason::ProbeRefused, String::new())
    );
}

#[tokio::test]
async fn the_probes_of_a_stalled_mysql_server_wait_on_one_connection() {
    let stalled = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let pool = format!(
        "targets = ['{}']\nhealth = {{ check = 'mysql', interval = '50ms', timeout = '50ms' }}",
        stalled.local_addr().unwrap()
    );
    let _harness = Harness::new(&[("p", pool)]);

    let first_kept = tokio::task::spawn_blocking(move || {
        stalled.incoming().take(20).position(|stream| {
            let mut stream = stream.unwrap();
            stream.set_read_timeout(Some(Duration::from_secs(2))).unwrap();
            stream.read(&mut [0]).is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
        })
    });
    assert!(first_kept.await.unwrap().is_some(), "every probe has closed its connection");
}
