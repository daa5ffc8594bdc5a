//! Tunnels and links over slow and distant lines. Exact shares and rates are tested in virtual time,
//! in `evenkeel-mux`.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use evenkeel_testkit::{
    Addr, Client, Config, EmulatedLine, Evenkeel, LinePlan, Link, LinkPlan, ScriptedServer,
    ServerConnection, TempDir, WAIT_TIMEOUT, skip, wait_until,
};

use crate::agents::helpers::{agent, agent_count, listener};
use crate::support::{launch, need_linux, start};
use crate::udp::helpers::{EchoServer, UdpClient};

const LONG_TIMEOUT: Duration = Duration::from_secs(90);
const SLOW: LinePlan = LinePlan { loss: 0.005, ..LinePlan::new(1, Duration::from_millis(20)) };
const DISTANT: LinePlan = LinePlan::new(60, Duration::from_millis(200));
/// Twice what a window of 256 KiB allows in a second on the distant line.
const FAST_BYTES_PER_SECOND: u64 = 3 << 20;

/// What crosses the line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Path {
    Tunnel,
    /// A link between two nodes, with TLS and resumable streams.
    Link,
}

#[derive(Debug, Clone, Copy)]
enum Direction {
    Download,
    Upload,
}

/// The bytes that have arrived, for each transfer that has begun to arrive.
#[derive(Debug, Clone, Default)]
struct Progress(Arc<Mutex<Vec<Arc<AtomicU64>>>>);

impl Progress {
    /// Counts what arrives until the stream ends.
    fn count(&self, mut stream: impl Read) {
        let counter = Arc::<AtomicU64>::default();
        self.0.lock().unwrap().push(Arc::clone(&counter));
        let mut space = vec![0; 64 * 1024];
        while let Ok(count @ 1..) = stream.read(&mut space) {
            counter.fetch_add(count as u64, Relaxed);
        }
    }

    fn each(&self) -> Vec<u64> {
        self.0.lock().unwrap().iter().map(|counter| counter.load(Relaxed)).collect()
    }

    fn total(&self) -> u64 {
        self.each().iter().sum()
    }
}

/// A balancer with its clients at the near end of a line, and an agent with its server at the far
/// end.
struct Site {
    clients: Vec<TcpStream>,
    balancer: Evenkeel,
    _far_processes: Vec<Evenkeel>,
    _server: ScriptedServer,
    _dir: TempDir,
    progress: Progress,
    line: EmulatedLine,
}

impl Site {
    fn new(plan: LinePlan, path: Path) -> Result<Self, String> {
        let line = EmulatedLine::new(plan)?;
        let near = EmulatedLine::NEAR;
        let far = EmulatedLine::FAR;
        let dir = TempDir::new();
        let progress = Progress::default();
        let uploads = progress.clone();
        // A Unix socket buffers little, so paused downloads take little memory.
        let socket = Addr::Unix(dir.path().join("server.sock"));
        let server = ScriptedServer::start_on(&socket, move |call| serve(call, &uploads));
        let node = |address, cluster: &str| {
            let config =
                Config::http().workers(1).pool("discover = { agents = 'shop' }").append(format!(
                    "[listener.agents]\nbind = '{address}:7000'\nprotocol = 'tunnel'\n\
                     allow = ['{far}']\n{cluster}"
                ));
            launch(config)
                .env("KEY", "the key of a cluster on an emulated line")
                .timeout(LONG_TIMEOUT)
                .start()
        };
        let cluster = |name: &str, address| {
            format!(
                "[cluster]\nnode = '{name}'\nbind = '{address}:7001'\nkey.env = 'KEY'\n\
                 overload = '100%'\n"
            )
        };
        let mut far_processes = Vec::new();
        let (balancer, connect) = match path {
            Path::Tunnel => (line.near.enter(|| node(near, "")), near),
            Path::Link => {
                let balancer = line.near.enter(|| node(near, &cluster("near", near)));
                let joining = format!("{}join = '{near}:7001'\n", cluster("far", far));
                far_processes.push(line.far.enter(|| node(far, &joining)));
                (balancer, far)
            }
        };
        let agent = format!(
            "[workers]\ncount = 1\n[listener.shop]\nprotocol = 'http'\npool = 'app'\n\
             agent = {{ connect = 'http://{connect}:7000', connections = 1 }}\n\
             [pool.app]\ntargets = ['{server}']\n"
        );
        far_processes.push(line.far.enter(|| start(agent)));
        wait_until("the agent is a target", LONG_TIMEOUT, || agent_count(&balancer, "app") == 1);
        Ok(Self {
            clients: Vec::new(),
            balancer,
            _far_processes: far_processes,
            _server: server,
            _dir: dir,
            progress,
            line,
        })
    }

    /// Sends the head of an endless transfer.
    fn request(&mut self, direction: Direction) -> TcpStream {
        let web = self.balancer.web();
        let mut client = self.line.near.enter(|| TcpStream::connect(web)).unwrap();
        let head = match direction {
            Direction::Download => "GET /endless HTTP/1.1\r\nHost: shop\r\n\r\n",
            Direction::Upload => {
                "POST /endless HTTP/1.1\r\nHost: shop\r\nContent-Length: 1000000000\r\n\r\n"
            }
        };
        client.write_all(head.as_bytes()).unwrap();
        self.clients.push(client.try_clone().unwrap());
        client
    }

    /// Starts an endless transfer that runs as fast as it can.
    fn transfer(&mut self, direction: Direction) {
        let client = self.request(direction);
        let progress = self.progress.clone();
        thread::spawn(move || match direction {
            Direction::Download => progress.count(client),
            Direction::Upload => write_endlessly(client),
        });
    }

    /// Waits for one fast second. A busy machine only delays that.
    #[track_caller]
    fn wait_until_fast(&self) {
        wait_until("a fast second", 3 * WAIT_TIMEOUT, || {
            let begun = Instant::now();
            let before = self.progress.total();
            thread::sleep(Duration::from_millis(950));
            let bytes = self.progress.total() - before;
            bytes as f64 > FAST_BYTES_PER_SECOND as f64 * begun.elapsed().as_secs_f64()
        });
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.clients.iter().for_each(|client| drop(client.shutdown(Shutdown::Both)));
    }
}

fn serve(call: ServerConnection, uploads: &Progress) {
    call.stream.set_write_timeout(None);
    let mut reader = call.into_reader();
    while let Ok(head) = reader.head() {
        let stream = reader.stream();
        if head.first_line.starts_with("POST /endless") {
            return uploads.count(stream);
        }
        if head.first_line.starts_with("GET /endless") {
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 1000000000\r\n\r\n");
            return write_endlessly(stream);
        }
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok");
    }
}

fn write_endlessly(mut stream: impl Write) {
    while stream.write_all(&[0; 32 * 1024]).is_ok() {}
}

/// Counts bytes instead of time, so that the machine's speed does not matter.
fn assert_line_is_shared(mut site: Site, direction: Direction) {
    const TRANSFERS: u64 = 16;
    const SHARE_BYTES: u64 = 32 * 1024;
    (0..TRANSFERS).for_each(|_| site.transfer(direction));
    wait_until("some progress", LONG_TIMEOUT, || site.progress.total() > TRANSFERS * SHARE_BYTES);
    let each = site.progress.each();
    let served = each.iter().filter(|bytes| **bytes > SHARE_BYTES / 4).count();
    assert_eq!(served as u64, TRANSFERS, "{each:?}");

    let web = site.balancer.web();
    let mut client = site.line.near.enter(|| Client::connect(web)).with_timeout(LONG_TIMEOUT);
    let overtaking: Vec<u64> = (0..3)
        .map(|_| {
            let before = site.progress.total();
            assert_eq!(client.get("/small").status, 200);
            site.progress.total() - before
        })
        .collect();
    // The line's own queue holds 48 KiB.
    assert!(overtaking.iter().any(|bytes| *bytes < 128 * 1024), "{overtaking:?}");
}

/// Creates a site, or skips the test.
macro_rules! site {
    ($plan:expr, $path:expr) => {
        match Site::new($plan, $path) {
            Ok(site) => site,
            Err(why) => skip!("{why}"),
        }
    };
}

#[test]
#[ignore = "needs python3"]
fn downloads_share_a_slow_tunnel_and_a_small_request_overtakes_them() {
    need_linux!("TCP_NOTSENT_LOWAT");
    assert_line_is_shared(site!(SLOW, Path::Tunnel), Direction::Download);
}

#[test]
#[ignore = "needs python3"]
fn uploads_share_a_slow_tunnel_and_a_small_request_overtakes_them() {
    need_linux!("TCP_NOTSENT_LOWAT");
    assert_line_is_shared(site!(SLOW, Path::Tunnel), Direction::Upload);
}

#[test]
#[ignore = "needs python3"]
fn downloads_share_a_slow_link_and_a_small_request_overtakes_them() {
    need_linux!("TCP_NOTSENT_LOWAT");
    assert_line_is_shared(site!(SLOW, Path::Link), Direction::Download);
}

#[test]
#[ignore = "needs python3"]
fn the_window_of_a_download_grows_in_a_distant_tunnel() {
    let mut site = site!(DISTANT, Path::Tunnel);
    site.transfer(Direction::Download);
    site.wait_until_fast();
}

#[test]
#[ignore = "needs python3"]
fn the_windows_of_a_resumable_upload_grow_on_a_distant_link() {
    let mut site = site!(DISTANT, Path::Link);
    site.transfer(Direction::Upload);
    site.wait_until_fast();
}

#[test]
#[ignore = "needs python3"]
fn paused_downloads_do_not_shrink_the_window_of_another() {
    let plan = LinePlan::new(200, Duration::from_millis(40));
    let mut site = site!(plan, Path::Tunnel);
    // In groups, so that the first ones have filled their whole windows.
    let mut paused = 0;
    for group in [30, 30, 40] {
        (0..group).for_each(|_| drop(site.request(Direction::Download)));
        paused += group;
        site.line.wait_until_quiet(paused * 256 * 1024);
    }
    site.transfer(Direction::Download);
    site.wait_until_fast();
}

#[test]
fn without_bbr_each_distant_tunnel_gets_an_equal_share_of_the_transfers() {
    need_linux!("TCP_CONGESTION");
    const BYTES: usize = 100_000;
    // The responses stay incomplete, so their streams stay open.
    let server = ScriptedServer::start(|ServerConnection { mut stream, .. }| {
        let _ = stream.read(&mut [0; 4096]);
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 999999\r\n\r\n");
        let _ = stream.write_all(&[0; BYTES]);
        let _ = stream.read(&mut [0]);
    });

    for config in [Config::http(), Config::tcp()] {
        let balancer =
            start(config.workers(2).pool("discover.agents = 'shop'").append(listener("")));
        let line = Link::start(balancer.listener_addr("agents"), LinkPlan::default());
        line.set(|plan| plan.down.delay = Duration::from_millis(25));
        let keys = "agent = { connections = 3, congestion_control = 'reno',";
        let _agent = start(agent(line.addr().port(), "tcp", &server).replace("agent = {", keys));
        let received = || -> Vec<u64> {
            let all = balancer.admin.connections().into_iter();
            all.filter(|one| one.listener == "agents").map(|one| one.bytes_in).collect()
        };
        // Bytes are first counted half a second after the ping that measures the round trip.
        wait_until("three tunnels", WAIT_TIMEOUT, || {
            received().iter().filter(|bytes| **bytes > 0).count() == 3
        });

        let _clients = [(); 9].map(|()| {
            let mut client = TcpStream::connect(balancer.web()).unwrap();
            client.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
            client.write_all(b"GET / HTTP/1.1\r\nhost: shop\r\n\r\n").unwrap();
            client.read_exact(&mut [0; BYTES]).unwrap();
            client
        });
        wait_until("three transfers in each tunnel", WAIT_TIMEOUT, || {
            received().iter().map(|bytes| bytes / BYTES as u64).eq([3, 3, 3])
        });
    }
}

/// Counts bytes instead of time, so that the machine's speed does not matter.
#[test]
#[ignore = "needs python3"]
fn a_datagram_does_not_wait_behind_the_download_of_another_agent_at_its_home() {
    const QUEUE_BYTES: u64 = 500_000;
    need_linux!("TCP_WINDOW_CLAMP");
    let queue = Some(Duration::from_millis(400));
    let line = match EmulatedLine::new(LinePlan {
        queue,
        ..LinePlan::new(10, Duration::from_millis(4))
    }) {
        Ok(line) => line,
        Err(why) => skip!("{why}"),
    };
    let (near, far) = (EmulatedLine::NEAR, EmulatedLine::FAR);
    let config = Config::http().workers(1).pool("discover.agents = 'files'");
    let config = config.add_listener("game", "udp", "game", "").append(format!(
        "[pool.game]\ndiscover.agents = 'game'\n\
         [listener.agents]\nbind = '{near}:7000'\nprotocol = 'tunnel'\nallow = ['{far}']\n"
    ));
    let balancer = line.near.enter(|| start(config));
    let dir = TempDir::new();
    let socket = Addr::Unix(dir.path().join("server.sock"));
    let files = ScriptedServer::start_on(&socket, |call| serve(call, &Progress::default()));
    let game = line.far.enter(|| EchoServer::start("a"));
    let services = [("files", "http", files.to_string()), ("game", "udp", game.to_string())];
    let _agents = services.map(|(endpoint, protocol, server)| {
        let config = format!(
            "[workers]\ncount = 1\n[listener.{endpoint}]\nprotocol = '{protocol}'\npool = 'app'\n\
             agent = {{ connect = 'http://{near}:7000', congestion_control = 'reno' }}\n\
             [pool.app]\ntargets = ['{server}']\n"
        );
        line.far.enter(|| start(config))
    });
    for pool in ["app", "game"] {
        wait_until("the agents", LONG_TIMEOUT, || agent_count(&balancer, pool) == 1);
    }

    let (web, game_port) = (balancer.web(), balancer.listener_addr("game"));
    let player = line.near.enter(|| UdpClient::new(game_port));
    let mut download = line.near.enter(|| TcpStream::connect(web)).unwrap();
    download.write_all(b"GET /endless HTTP/1.1\r\nHost: a\r\n\r\n").unwrap();
    let progress = Progress::default();
    let counting = progress.clone();
    thread::spawn(move || counting.count(download));
    let overtaking = || {
        let before = progress.total();
        assert_eq!(player.server_name(), "a");
        progress.total() - before
    };

    // Without the limit, Reno keeps the queue at least half full once it has filled it.
    wait_until("some progress", LONG_TIMEOUT, || {
        overtaking();
        progress.total() > 12 * QUEUE_BYTES
    });
    let mut samples: Vec<u64> = (0..21).map(|_| overtaking()).collect();
    samples.sort_unstable();
    assert!(samples[10] < QUEUE_BYTES / 5, "{samples:?}");
}
