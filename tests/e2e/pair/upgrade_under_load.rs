//! F22: upgrade after upgrade, with clients of every kind. `EVENKEEL_UPGRADES=50` makes it 50 under
//! 5,000 connections.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use evenkeel_testkit::{
    Client, Config, Evenkeel, Load, LoadPlan, Origin, Stream, TempDir, TestCa, TlsClient,
    WAIT_TIMEOUT, WebSocket, reconcile, wait_until,
};

use crate::pair::helpers::{LONG_TIMEOUT, UdpClient, status, udp_target, upgrade};
use crate::support::start;

/// A client with its connection. Each call is an exchange, and panics if that fails.
type ActiveClient = Box<dyn FnMut() + Send>;

#[test]
#[ignore = "takes long"]
fn f22_upgrades_under_mixed_connections_fail_no_client() {
    let upgrades: usize =
        std::env::var("EVENKEEL_UPGRADES").map_or(3, |count| count.parse().unwrap());
    let authority = TestCa::new("Test");
    let files = TempDir::new();
    let origin = Origin::start("a");
    authority.issue(&["a.test"]).write(&files.path().join("a.pem"));
    let proxy = start(
        (Config::http().target(&origin).top_level("grace = '1h'").listener("http.h2c = true"))
            .add_listener("tcp", "tcp", "app", "")
            .add_listener(
                "tls",
                "tcp",
                "app",
                &files.expand("tls = { certificates = '{dir}/a.pem' }"),
            )
            .add_listener("udp", "udp", "udp", "")
            .add_listener("tunnelled", "http", "shop", "")
            .append(format!("[pool.udp]\ntargets = ['{}', '{}']", udp_target(), udp_target()))
            .append(
                "[pool.shop]\ndiscover = { agents = 'shop' }\nlimits = { queue_timeout = '10s' }",
            )
            .append("[listener.agents]\nbind = '127.0.0.1:0'\nprotocol = 'tunnel'"),
    );
    let _agent = start(format!(
        "[listener.shop]\nprotocol = 'tcp'\npool = 'app'\nagent = {{ connect = 'http://{}' }}\n[pool.app]\ntargets = ['{origin}']",
        proxy.listener_addr("agents")
    ));
    wait_until("the agent", WAIT_TIMEOUT, || !proxy.admin.targets("shop").is_empty());
    let mut clients = clients(&proxy, &TlsClient::trusting(&authority), 100 * upgrades);
    let plan = LoadPlan {
        connections: 2,
        methods: vec!["GET", "POST"],
        body_bytes: 500,
        rate: 200,
        ..LoadPlan::default()
    };
    let loads = [("web", false), ("tunnelled", true)].map(|(name, keep_alive)| {
        Load::start(proxy.listener_addr(name), LoadPlan { keep_alive, ..plan.clone() })
    });

    let exchanges = std::sync::Arc::new(AtomicU64::new(0));
    let is_over = std::sync::Arc::new(AtomicBool::new(false));
    let counted = exchanges.clone();
    let ends = is_over.clone();
    let talking = std::thread::spawn(move || {
        let mut is_last = false;
        while !is_last {
            is_last = ends.load(Relaxed);
            for exchange in &mut clients {
                exchange();
                counted.fetch_add(1, Relaxed);
            }
        }
    });
    let memory_kb = |pid| status(pid, "RssAnon").trim_end_matches(" kB").parse::<u64>().unwrap();
    let mut processes = Vec::new();
    let mut kilobytes = Vec::new();
    while processes.len() < upgrades && !talking.is_finished() {
        let next = upgrade(&proxy);
        let before = exchanges.load(Relaxed);
        wait_until("clients to be served", LONG_TIMEOUT, || {
            exchanges.load(Relaxed) > before + 400 || talking.is_finished()
        });
        loads.iter().for_each(|load| load.wait_responses(20));
        kilobytes.push(memory_kb(next.pid));
        processes.push(next);
    }
    // Clients that had to wait arrive all at once, and their memory is returned seconds later. An
    // inherited leak would stay.
    wait_until(
        "the last process to need less than twice the memory of the first",
        LONG_TIMEOUT,
        || talking.is_finished() || memory_kb(processes[upgrades - 1].pid) < 2 * kilobytes[0],
    );
    is_over.store(true, Relaxed);
    assert!(talking.join().is_ok(), "{}", proxy.stderr());
    for load in loads {
        reconcile(&load.stop(), &[origin.journal()]).assert_all_succeeded("upgrades");
    }
    println!("{exchanges:?} exchanges; memory of each process in kB: {kilobytes:?}");
    assert_eq!(proxy.wait_exit(LONG_TIMEOUT).code(), Some(0));
    wait_until("one process to be left", LONG_TIMEOUT, || {
        processes.iter().filter(|one| one.is_running()).count() == 1
    });
}

fn clients(proxy: &Evenkeel, tls: &TlsClient, count: usize) -> Vec<ActiveClient> {
    let [web, tcp, secure, udp] =
        ["web", "tcp", "tls", "udp"].map(|name| proxy.listener_addr(name));
    let client = |number| {
        let mut exchange = match number % 10 {
            0 => http1(tcp),
            1 => over_tls(secure, tls),
            2 => websocket(web),
            3 | 4 => http2(web),
            5 | 6 => flow(udp),
            _ => http1(web),
        };
        exchange();
        exchange
    };
    (0..count).map(client).collect()
}

/// Reconnects only if a response announces a close.
fn http1(at: SocketAddr) -> ActiveClient {
    let mut client = None;
    Box::new(move || {
        let response = client.get_or_insert_with(|| Client::connect(at)).get("/");
        assert_eq!(response.status, 200);
        client.take_if(|_| response.closes());
    })
}

fn over_tls(at: SocketAddr, tls: &TlsClient) -> ActiveClient {
    let mut stream =
        tls.connect(Stream::connect(&at.into(), WAIT_TIMEOUT).unwrap(), "a.test").unwrap();
    Box::new(move || {
        stream.write_all(b"HEAD / HTTP/1.1\r\nhost: a.test\r\n\r\n").unwrap();
        let mut head = Vec::new();
        let mut space = [0; 1024];
        while !head.ends_with(b"\r\n\r\n") {
            let len = stream.read(&mut space).unwrap();
            assert_ne!(len, 0);
            head.extend(&space[..len]);
        }
    })
}

fn websocket(at: SocketAddr) -> ActiveClient {
    // The time is for its whole life.
    let mut socket = WebSocket::connect(at, "/", 10 * LONG_TIMEOUT).unwrap();
    Box::new(move || {
        socket.send("hello").unwrap();
        assert!(socket.receive().unwrap().ends_with("hello"));
    })
}

/// Its target must stay the same, and see the same port.
fn flow(at: SocketAddr) -> ActiveClient {
    let client = UdpClient::new(1);
    let first = client.send(at).receive();
    Box::new(move || assert_eq!(client.send(at).receive(), first))
}

/// Reconnects only after a GOAWAY, and retries only a request that it excludes (RFC 9113 §6.8).
fn http2(at: SocketAddr) -> ActiveClient {
    const HEADERS: u8 = 1;
    const SETTINGS: u8 = 4;
    const GOAWAY: u8 = 7;
    /// `HEAD http://a/`; and the status 200.
    const HEAD_REQUEST: &[u8] = b"\x02\x04HEAD\x86\x84\x01\x01a";
    const OK: u8 = 0x88;
    let frame = |kind, flags, id: u32, body: &[u8]| {
        [&[0, 0, body.len() as u8, kind, flags][..], &id.to_be_bytes(), body].concat()
    };
    let connect = move || {
        let mut stream = TcpStream::connect(at).unwrap();
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).and(stream.set_nodelay(true)).unwrap();
        stream
            .write_all(
                &[&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(SETTINGS, 0, 0, &[])].concat(),
            )
            .unwrap();
        (stream, 1)
    };
    let mut open = None;
    Box::new(move || {
        let mut is_responded = false;
        while !is_responded {
            let (mut stream, id) = open.take().unwrap_or_else(connect);
            let mut last = u32::MAX;
            let mut is_requested = false;
            while !is_responded && id <= last && (is_requested || last == u32::MAX) {
                // What has come meanwhile is read first: no request may follow a GOAWAY.
                if !is_requested && is_quiet(&stream) {
                    stream.write_all(&frame(HEADERS, 5, id, HEAD_REQUEST)).unwrap();
                    is_requested = true;
                }
                let mut head = [0; 9];
                stream.read_exact(&mut head).unwrap();
                let mut body = vec![0; u16::from_be_bytes([head[1], head[2]]).into()];
                stream.read_exact(&mut body).unwrap();
                match head[3] {
                    HEADERS => assert_eq!(body[0], OK),
                    SETTINGS if head[4] == 0 => drop(stream.write_all(&frame(SETTINGS, 1, 0, &[]))),
                    GOAWAY => last = u32::from_be_bytes(*body.first_chunk().unwrap()),
                    _ => {}
                }
                is_responded = head[3] == HEADERS;
            }
            open = (last == u32::MAX).then_some((stream, id + 2));
        }
    })
}

fn is_quiet(stream: &TcpStream) -> bool {
    stream.set_nonblocking(true).unwrap();
    let peeked = stream.peek(&mut [0]);
    stream.set_nonblocking(false).unwrap();
    peeked.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
}
