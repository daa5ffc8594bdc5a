//! Tests of the tables and their layout.

use evenkeel_admin_api::{Answers, Latency, Traffic};

use super::*;

/// Wide enough for every column.
const WIDE: TableStyle = TableStyle { width: 200, is_colored: false, is_terminal: false };

#[test]
fn agent_pool_does_not_wait_for_a_response() {
    let line = |source: &str| {
        discovery_line(
            "app",
            &evenkeel_admin_api::Discovery {
                source: source.into(),
                targets: 1,
                adopted: None,
                fault: None,
            },
            WIDE,
        )
    };
    assert_eq!(line("agents shop"), "app: 1 target from agents shop: up to date\n");
    assert_eq!(line("dns a:80"), "app: 1 target from dns a:80: no response yet\n");
}

fn target(address: &str, state: TargetState) -> Target {
    Target {
        pool: "app".into(),
        address: address.into(),
        id: 1,
        state,
        reason: None,
        weight: 1,
        name: None,
        labels: [].into(),
        priority: 0,
        max_connections: None,
        emergency: false,
        pending: false,
        standby: false,
        resolved: vec![address.into()],
        stale_since: None,
        stale_reason: None,
        fault: None,
        in_flight: 0,
        finite_requests: 0,
        requests: 0,
        connects: 0,
        connect_errors: 0,
        reused: 0,
        answers: Answers::default(),
        failures: 0,
        retries: 0,
        failures_in_a_row: 0,
        bytes_to: 0,
        bytes_from: 0,
        latency: Latency::default(),
        recent: Traffic::default(),
    }
}

#[test]
fn targets_are_aligned_in_columns() {
    let busy = Target {
        weight: 1000,
        in_flight: 37,
        requests: 1_234_567,
        answers: Answers { server_error: 4_200, ..Answers::default() },
        latency: Latency { count: 9, mean_us: 900, p50_us: 850, p99_us: 12_300 },
        bytes_to: 3_565_158,
        bytes_from: 12,
        ..target("10.0.0.1:8080", TargetState::Up)
    };
    let down = Target {
        reason: Some("probe-refused".into()),
        failures: 5,
        emergency: true,
        ..target("unix:/run/b.sock", TargetState::Down)
    };
    let expected = "\
POOL  TARGET                        STATE  REASON         WEIGHT  IN-FLIGHT  REQUESTS    5XX  ERRORS     P50      P99       IN   OUT
app   10.0.0.1:8080                 up     -                1000         37     1.2 M  4.2 k       0  850 µs  12.3 ms  3.4 MiB  12 B
app   unix:/run/b.sock (emergency)  down   probe-refused       1          0         0      0       5       -        -      0 B   0 B
";
    assert_eq!(targets(&[busy, down], WIDE), expected);
}

#[test]
fn stale_addresses_are_shown_unless_there_is_a_reason() {
    let stale = Target {
        stale_since: Some("2026-01-31T23:59:59.999Z".into()),
        stale_reason: Some("name-gone".into()),
        ..target("db:80", TargetState::Up)
    };
    assert_eq!(why(&stale), "stale since 2026-01-31T23:59:59Z");
    let down = Target { reason: Some("probe-refused".into()), state: TargetState::Down, ..stale };
    assert_eq!(why(&down), "probe-refused");
    assert_eq!(why(&target("db:80", TargetState::Up)), "-");
}

#[test]
fn target_error_has_its_own_line() {
    let error = Some("its certificate expired on 2026-01-31\n\u{1b}[2J".into());
    let bad = Target { fault: error, ..target("10.0.0.1:443", TargetState::Down) };
    let with_errors = target_errors(&[target("10.0.0.2:443", TargetState::Up), bad], WIDE);
    assert!(
        with_errors.starts_with("10.0.0.1:443 in app: its certificate expired on 2026-01-31"),
        "{with_errors}"
    );
    assert_eq!((with_errors.matches('\n').count(), with_errors.contains('\u{1b}')), (1, false));
}

#[test]
fn target_error_fits_80_columns() {
    let error =
        Some("its certificate is for other.example.com and www.example.com, not for shop".into());
    let bad = Target { fault: error, ..target("10.0.0.1:443", TargetState::Down) };
    let expected = "\
10.0.0.1:443 in app: its certificate is for other.example.com and
  www.example.com, not for shop
";
    assert_eq!(target_errors(&[bad], TableStyle { width: 80, ..WIDE }), expected);
}

#[test]
fn what_does_not_fit_is_left_out_and_what_is_down_is_coloured() {
    let busy = Target {
        requests: 999_999,
        bytes_to: 1 << 40,
        ..target("192.168.100.100:65535", TargetState::Up)
    };
    let down =
        Target { reason: Some("probe-refused".into()), ..target("10.0.0.2:80", TargetState::Down) };
    let all = [busy, down];
    let narrow = targets(&all, TableStyle { width: 80, ..WIDE });
    let expected = "\
POOL  TARGET                 STATE  REASON         REQUESTS  5XX  ERRORS
app   192.168.100.100:65535  up     -                 1.0 M    0       0
app   10.0.0.2:80            down   probe-refused         0    0       0
";
    assert_eq!(narrow, expected);
    let least = targets(&all, TableStyle { width: 1, is_colored: true, is_terminal: false });
    let expected = "\
POOL  TARGET                 STATE  REASON         5XX  ERRORS
app   192.168.100.100:65535  up     -                0       0
\u{1b}[31mapp   10.0.0.2:80            down   probe-refused    0       0\u{1b}[0m
";
    assert_eq!(least, expected);
}

#[test]
fn long_texts_are_truncated_only_on_a_terminal() {
    let long = Target {
        pool: "a-pool-with-a-name-that-tells-everything".into(),
        reason: Some("probe-refused".into()),
        ..target("a-server-with-a-long-name.internal.example:8080", TargetState::Down)
    };
    let piped = targets(std::slice::from_ref(&long), TableStyle { width: 80, ..WIDE });
    assert!(piped.contains(&long.pool) && piped.contains(&long.address), "{piped}");
    for width in [50, 80, 100] {
        let shown =
            targets(std::slice::from_ref(&long), TableStyle { width, is_terminal: true, ..WIDE });
        let widest = shown.lines().map(|line| line.chars().count()).max().unwrap();
        assert!(widest <= usize::from(width) && shown.contains("… "), "{width}:\n{shown}");
    }
    let least = targets(&[long], TableStyle { width: 1, is_terminal: true, ..WIDE });
    assert_eq!(least, "POOL      TARGET    STATE  REASON\na-pool-…  a-serve…  down   probe-r…\n");
}

#[test]
fn an_empty_table_is_its_headings() {
    assert_eq!(clients(&[], WIDE), "CLIENT  POOL  TARGET  USES  LAST-SEEN\n");
}

#[test]
fn pools_and_listeners_show_what_is_not_there_as_a_dash() {
    let pool = Pool {
        paused: false,
        sleep: None,
        deployed: false,
        name: "app".into(),
        algorithm: "round-robin".into(),
        draining: false,
        maintenance: false,
        targets: 3,
        staged: 0,
        available: 2,
        standby: 0,
        last_resort: 0,
        stale: 0,
        emergency: None,
        in_flight: 1_500,
        waiting: 0,
        clients: Some(12_345),
        check: Some("http".into()),
        several_primaries: Vec::new(),
        affinity: false,
        recent: Traffic::default(),
        discovery: None,
    };
    let expected = "\
POOL  ALGORITHM    AVAILABLE  TARGETS  IN-FLIGHT  WAITING  CLIENTS  CHECK  EMERGENCY
app   round-robin          2        3      1.5 k        0   12.3 k  http   -
";
    assert_eq!(pools(&[pool], WIDE), expected);
    let listener = Listener {
        agent: None,
        name: "web".into(),
        protocol: "http".into(),
        bound: vec!["0.0.0.0:80".into(), "[::]:80".into()],
        pool: None,
        routes: 2,
        open: 1,
        max_connections: 10,
        accepted: 5,
        http2: 2,
        http3: 0,
        streams: 0,
        sockets: 0,
        requests: 7,
        bytes_in: 100,
        bytes_out: 2048,
        connections_ended: std::collections::BTreeMap::new(),
        requests_ended: std::collections::BTreeMap::new(),
        server_errors: 0,
        errors: std::collections::BTreeMap::new(),
        recent: Traffic::default(),
        tls: None,
        keys: Vec::new(),
    };
    let tls = ListenerTls {
        min_version: "1.2".into(),
        certificates: 1,
        client_certificate: None,
        handshakes: [("1.2".to_owned(), 1), ("1.3".to_owned(), 1_299)].into(),
        ciphers: std::collections::BTreeMap::new(),
        handshakes_per_s: 0.0,
        work_percent: 0.0,
        resumed: 700,
        worked_ms: 120,
        failures: [("tls-failed".to_owned(), 4)].into(),
    };
    let secure = Listener { name: "secure".into(), tls: Some(tls), ..listener.clone() };
    let expected = "\
LISTENER  PROTOCOL  ADDRESS             POOL  HANDSHAKES          ROUTES  OPEN  ACCEPTED  HTTP/2  REQUESTS     IN      OUT
web       http      0.0.0.0:80 [::]:80  -     -                        2     1         5       2         7  100 B  2.0 KiB
secure    http      0.0.0.0:80 [::]:80  -     1.3 k ok, 4 failed       2     1         5       2         7  100 B  2.0 KiB
";
    assert_eq!(listeners(&[listener, secure], WIDE), expected);
}

#[test]
fn certificates_show_expiry_and_errors() {
    let good = Certificate {
        file: "a.pem".into(),
        names: ["a.test", "b.test", "c.test", "d.test"].map(str::to_owned).to_vec(),
        issuer: "R11".into(),
        kind: "ecdsa".into(),
        begins: None,
        ends: None,
        days_left: Some(60),
        expiring: false,
        stapled: true,
        listeners: vec!["web".into()],
        pools: vec!["app".into()],
        fault: None,
        automatic: None,
    };
    let broken = Certificate { days_left: None, fault: Some("b.key: no".into()), ..good.clone() };
    let soon = Certificate {
        days_left: Some(20),
        expiring: true,
        names: vec!["*.x".into()],
        ..good.clone()
    };
    let expected = "\
FILE   NAMES                    DAYS-LEFT  ISSUER  KEY    USED-BY  FAULT
\u{1b}[31ma.pem  a.test b.test c.test +1          -  R11     ecdsa  web app  b.key: no\u{1b}[0m
\u{1b}[33ma.pem  *.x                             20  R11     ecdsa  web app  -\u{1b}[0m
a.pem  a.test b.test c.test +1         60  R11     ecdsa  web app  -
";
    let all = [broken, soon, good];
    assert_eq!(certificates(&all, TableStyle { is_colored: true, ..WIDE }), expected);
    assert_eq!(all.map(|one| needs_attention(&one)), [true, true, false]);
}

#[test]
fn long_error_does_not_drop_other_columns() {
    let broken = Certificate {
        automatic: None,
        file: "a.pem".into(),
        names: vec!["a.test".into()],
        issuer: "R11".into(),
        kind: "ecdsa".into(),
        begins: None,
        ends: None,
        days_left: Some(60),
        expiring: false,
        stapled: false,
        listeners: vec!["web".into()],
        pools: Vec::new(),
        fault: Some(
            "b.key: the key does not match the certificate, so the last valid one is used".into(),
        ),
    };
    let all = [broken];
    let whole = certificates(&all, TableStyle { width: 80, ..WIDE });
    assert!(whole.contains(all[0].fault.as_deref().unwrap()), "{whole}");
    let shown = certificates(&all, TableStyle { width: 80, is_terminal: true, ..WIDE });
    for page in [&whole, &shown] {
        let headings: Vec<_> = page.lines().next().unwrap().split_whitespace().collect();
        assert_eq!(headings, ["FILE", "NAMES", "DAYS-LEFT", "ISSUER", "KEY", "USED-BY", "FAULT"]);
    }
    assert!(
        shown.lines().all(|line| line.chars().count() <= 80) && shown.contains("b.key: the key"),
        "{shown}"
    );
}

#[test]
fn connections_and_clients_have_ages_and_no_escapes() {
    let connection = Connection {
        id: "0-42".into(),
        client: "10.1.2.3:5\x1b[2J".into(),
        listener: "web".into(),
        target: None,
        pool: None,
        age_s: 200,
        requests: 3,
        bytes_in: 1,
        bytes_out: 2,
        fetch: None,
    };
    let expected = "\
ID    CLIENT          LISTENER  TARGET     AGE  REQUESTS   IN  OUT
0-42  10.1.2.3:5 [2J  web       -       3m 20s         3  1 B  2 B
";
    assert_eq!(connections(&[connection], WIDE), expected);
    let client = Client {
        address: "10.1.2.3".into(),
        target: "a:1".into(),
        pool: "app".into(),
        last_seen_s: 5,
        uses: 9,
    };
    let expected =
        "CLIENT    POOL  TARGET  USES  LAST-SEEN\n10.1.2.3  app   a:1        9     5s ago\n";
    assert_eq!(clients(&[client], WIDE), expected);
}
