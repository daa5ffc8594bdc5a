//! socat as client and server: half-close, and unix sockets.

use evenkeel_testkit::{Addr, Config, ExternalProcess, ReadyCheck, TempDir, need, reserve_port};

use crate::real::helpers::{run_with, stderr_of};
use crate::support::start;

/// How many seconds socat waits for the other direction once one has ended. The default of half a
/// second is too short on a busy machine.
const HALF_CLOSE_TIMEOUT_S: &str = "60";

#[test]
#[ignore = "needs socat"]
fn f10_socat_half_closes_and_gets_the_whole_response() {
    need!("socat", "sh", "sort");
    // `sort` prints nothing before its input has ended: without the half-close both would wait
    // forever.
    let port = reserve_port();
    let listen = format!("TCP-LISTEN:{},bind=127.0.0.1,reuseaddr,fork", port.addr().port());
    let _server = ExternalProcess::start(
        "socat",
        &["-t", HALF_CLOSE_TIMEOUT_S, &listen, "EXEC:sort -n"],
        &ReadyCheck::Accepts(port.addr().into()),
    );
    let proxy = start(Config::tcp().target(&port));
    let to = format!("TCP:{}", proxy.web());
    let numbers: String = (0..100_000_u32)
        .map(|n| format!("{}\n", n.wrapping_mul(2_654_435_761) % 1_000_003))
        .collect();
    let mut sorted: Vec<u32> = numbers.lines().map(|line| line.parse().unwrap()).collect();
    sorted.sort_unstable();
    let sorted: String = sorted.iter().map(|n| format!("{n}\n")).collect();
    for _ in 0..3 {
        let output = run_with("socat", &["-t", HALF_CLOSE_TIMEOUT_S, "-", &to], numbers.as_bytes());
        assert!(output.status.success(), "{}", stderr_of(&output));
        assert!(
            output.stdout == sorted.as_bytes(),
            "{} bytes of {}",
            output.stdout.len(),
            sorted.len()
        );
    }
}

#[test]
#[ignore = "needs socat"]
fn socat_connects_over_a_unix_socket() {
    need!("socat", "cat");
    let dir = TempDir::new();
    let path = dir.path().join("cat.sock");
    let target = Addr::Unix(path.clone());
    let listen = format!("UNIX-LISTEN:{},fork", path.display());
    let _server = ExternalProcess::start(
        "socat",
        &["-t", HALF_CLOSE_TIMEOUT_S, &listen, "EXEC:cat"],
        &ReadyCheck::Accepts(target.clone()),
    );
    let proxy = start(Config::tcp().target(&target).bind(["unix:{dir}/web.sock"]));
    let to = format!("UNIX-CONNECT:{}", proxy.dir().join("web.sock").display());
    let words: Vec<u8> =
        (0..3_000_000_u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    let output = run_with("socat", &["-t", HALF_CLOSE_TIMEOUT_S, "-", &to], &words);
    assert!(output.status.success(), "{}", stderr_of(&output));
    assert!(
        output.stdout == words,
        "{} bytes of {} came back, or other ones",
        output.stdout.len(),
        words.len()
    );
}
