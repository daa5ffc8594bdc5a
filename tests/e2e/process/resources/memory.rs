//! F36: bodies far larger than the memory pass through, and none of it is kept.

use std::fs;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::thread;
use std::time::{Duration, Instant};

use evenkeel_testkit::{Config, Evenkeel, SmallDisk, WAIT_TIMEOUT, skip, wait_until};
use socket2::{Domain, Socket, Type};

use crate::support::{launch, start};

const GIB: u64 = 1 << 30;
const MIB: u64 = 1 << 20;

/// An origin that reads a body of any length, and responds to `GET /N` with N bytes. The test kit's
/// origin is too slow for a gigabyte in a debug build, since each of its bytes identifies the
/// request.
pub(crate) fn start_origin() -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let addr = listener.local_addr().unwrap();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            thread::spawn(move || serve(client));
        }
    });
    addr
}

fn serve(mut client: TcpStream) -> std::io::Result<()> {
    loop {
        let head = read_head(&mut client)?;
        let received = verify_body(&mut client, length(&head))?;
        let size = head.split(' ').nth(1).and_then(|path| path[1..].parse().ok()).unwrap_or(0);
        let head =
            format!("HTTP/1.1 200 OK\r\nx-received: {received}\r\ncontent-length: {size}\r\n\r\n");
        client.write_all(head.as_bytes())?;
        write_body(&mut client, size)?;
    }
}

/// Byte by byte, so as not to read beyond the head.
fn read_head(stream: &mut impl Read) -> std::io::Result<String> {
    let mut head = Vec::new();
    let mut byte = [0];
    while !head.ends_with(b"\r\n\r\n") {
        stream.read_exact(&mut byte)?;
        head.push(byte[0]);
    }
    Ok(String::from_utf8_lossy(&head).to_ascii_lowercase())
}

fn length(head: &str) -> u64 {
    let value = head.lines().find_map(|line| line.strip_prefix("content-length:"));
    value.and_then(|value| value.trim().parse().ok()).unwrap_or(0)
}

/// Every 64 KiB begin with their number, which reveals lost, repeated or moved parts.
fn write_body(out: &mut impl Write, bytes: u64) -> std::io::Result<()> {
    let mut piece = vec![b'x'; 64 << 10];
    for number in 0..bytes.div_ceil(piece.len() as u64) {
        let left = bytes - number * piece.len() as u64;
        piece[..8].copy_from_slice(&number.to_be_bytes());
        out.write_all(&piece[..left.min(piece.len() as u64) as usize])?;
    }
    Ok(())
}

/// Reads what `write_body` wrote; returns how many bytes were right.
fn verify_body(from: &mut impl Read, bytes: u64) -> std::io::Result<u64> {
    let mut piece = vec![0; 64 << 10];
    let mut wanted = vec![b'x'; 64 << 10];
    let mut right = 0;
    for number in 0..bytes.div_ceil(piece.len() as u64) {
        let left = (bytes - number * piece.len() as u64).min(piece.len() as u64) as usize;
        from.read_exact(&mut piece[..left])?;
        wanted[..8].copy_from_slice(&number.to_be_bytes());
        right += if piece[..left] == wanted[..left] { left as u64 } else { 0 };
    }
    Ok(right)
}

fn client(addr: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(addr).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    stream.set_write_timeout(Some(Duration::from_secs(20))).unwrap();
    stream
}

/// More than a connection's buffers hold, ours and the kernel's.
const STALLED_BODY_BYTES: u64 = 640 << 10;

/// A client that requests a body, and reads only the head. It uses as little kernel memory as
/// possible, since all sockets of the machine share that: a thousand of these clients with some
/// megabytes each would stall all other sockets.
pub(crate) fn stalled_reader(addr: SocketAddr) -> std::io::Result<(TcpStream, String)> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.set_recv_buffer_size(4096)?;
    // Loopback segments have 64 KiB by default, and the sending kernel reserves room for many of
    // them.
    socket.set_tcp_mss(1448)?;
    socket.set_read_timeout(Some(Duration::from_secs(20)))?;
    socket.connect(&addr.into())?;
    let mut stream = TcpStream::from(socket);
    write!(stream, "GET /{STALLED_BODY_BYTES} HTTP/1.1\r\nhost: a\r\n\r\n")?;
    let head = read_head(&mut stream)?;
    Ok((stream, head))
}

fn download(addr: SocketAddr, bytes: u64) {
    let mut stream = client(addr);
    write!(stream, "GET /{bytes} HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
    let head = read_head(&mut stream).unwrap();
    assert_eq!((&head[..12], length(&head)), ("http/1.1 200", bytes));
    assert_eq!(
        verify_body(&mut stream, bytes).unwrap(),
        bytes,
        "bytes that arrived as they were sent"
    );
}

fn upload(addr: SocketAddr, bytes: u64) {
    let mut stream = client(addr);
    write!(stream, "PUT /0 HTTP/1.1\r\nhost: a\r\ncontent-length: {bytes}\r\n\r\n").unwrap();
    write_body(&mut stream, bytes).unwrap();
    let head = read_head(&mut stream).unwrap();
    assert!(
        head.starts_with("http/1.1 200") && head.contains(&format!("x-received: {bytes}\r\n")),
        "{head}"
    );
}

fn both_ways(addr: SocketAddr, bytes: u64) {
    let up = thread::spawn(move || upload(addr, bytes));
    download(addr, bytes);
    up.join().unwrap();
}

#[test]
fn f36_a_gibibyte_each_way_needs_less_than_16_mebibytes() {
    let origin = start_origin();
    let proxy = start(Config::http().target(origin));
    let web = proxy.web();
    both_ways(web, 8 * MIB);
    let small = proxy.memory_bytes();
    let begun = Instant::now();
    both_ways(web, GIB);
    let peak = proxy.peak_memory_bytes();
    println!("F36: 2 GiB in {:?}, at most {} MiB resident", begun.elapsed(), peak / MIB);
    assert!(peak < 16 * MIB, "{} MiB were resident", peak / MIB);
    let after = proxy.memory_bytes();
    assert!(after < small + 8 * MIB, "{} MiB before, {} MiB after", small / MIB, after / MIB);
}

#[test]
fn f36_clients_that_do_not_read_use_bounded_memory() {
    let origin = start_origin();
    let proxy = start(Config::http().target(origin));
    let web = proxy.web();
    both_ways(web, MIB);
    let before = proxy.memory_bytes();
    let asleep: Vec<_> = (0..100).map(|_| stalled_reader(web).unwrap()).collect();
    // Other clients are served while those sleep.
    both_ways(web, 64 * MIB);
    let peak = proxy.peak_memory_bytes();
    println!(
        "F36: {} sleeping readers, {} MiB more at most",
        asleep.len(),
        (peak - before.min(peak)) / MIB
    );
    // Two buffers of 16 KiB and the state of each would be 4 MiB; the bodies would be 62.
    assert!(peak < before + 24 * MIB, "{} MiB before, {} MiB at most", before / MIB, peak / MIB);
}

#[test]
#[ignore = "takes long"]
fn f36_many_short_connections_leave_nothing_behind() {
    let origin = start_origin();
    let proxy = start(Config::http().target(origin));
    let web = proxy.web();
    let round = || {
        for _ in 0..4 {
            let threads: Vec<_> =
                (0..50).map(|_| thread::spawn(move || both_ways_small(web))).collect();
            threads.into_iter().for_each(|thread| thread.join().unwrap());
        }
    };
    round();
    let first = proxy.memory_bytes();
    for _ in 0..4 {
        round();
    }
    let last = proxy.memory_bytes();
    println!("F36: {} MiB after 200 connections, {} MiB after 1,000", first / MIB, last / MIB);
    assert!(last < first + 4 * MIB, "{first} bytes after 200 connections, {last} after 1,000");
}

fn both_ways_small(addr: SocketAddr) {
    download(addr, 300_000);
    upload(addr, 300_000);
}

/// A memory cgroup of 64 MiB; removed on drop, after its process.
pub(super) struct Cgroup(PathBuf);

impl Cgroup {
    /// Works with cgroup v2 and v1; a shell moves the process into it.
    pub(super) fn new() -> Result<Self, String> {
        let (root, limit) = if Path::new("/sys/fs/cgroup/cgroup.controllers").exists() {
            ("/sys/fs/cgroup", "memory.max")
        } else {
            ("/sys/fs/cgroup/memory", "memory.limit_in_bytes")
        };
        static CGROUPS: AtomicU32 = AtomicU32::new(0);
        let number = CGROUPS.fetch_add(1, SeqCst);
        let path = Path::new(root).join(format!("evenkeel-test-{}-{number}", std::process::id()));
        fs::create_dir(&path).map_err(|error| format!("{}: {error}", path.display()))?;
        let cgroup = Self(path);
        let file = cgroup.0.join(limit);
        fs::write(&file, (64 * MIB).to_string())
            .map_err(|error| format!("{}: {error}", file.display()))?;
        Ok(cgroup)
    }

    pub(super) fn start(&self, config: Config) -> Evenkeel {
        launch(config).wrap(&["sh", "-c", &self.enter_script(), "sh"]).start()
    }

    /// Takes memory from the cgroup, until the file is removed from its tmpfs.
    pub(super) fn occupy(&self, file: &Path, bytes: u64) {
        let mut shell = evenkeel_testkit::command("sh");
        shell.args(["-c", &self.enter_script(), "sh", "fallocate", "-l", &bytes.to_string()]);
        assert!(shell.arg(file).status().unwrap().success());
    }

    fn enter_script(&self) -> String {
        format!("echo $$ > {}/cgroup.procs && exec \"$@\"", self.0.display())
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}

#[test]
fn f36_a_cgroup_of_64_mebibytes_is_enough() {
    let cgroup = match Cgroup::new() {
        Ok(cgroup) => cgroup,
        Err(error) => skip!("no memory cgroup can be made: {error}"),
    };
    let origin = start_origin();
    let proxy = cgroup.start(Config::http().target(origin));
    let procs = fs::read_to_string(cgroup.0.join("cgroup.procs")).unwrap();
    assert!(procs.lines().any(|pid| pid == proxy.pid().to_string()), "it is not in there: {procs}");
    let web = proxy.web();
    let threads: Vec<_> =
        (0..20).map(|_| thread::spawn(move || both_ways(web, 16 * MIB))).collect();
    threads.into_iter().for_each(|thread| thread.join().unwrap());
    assert!(proxy.exited().is_none(), "the kernel ended it");
    println!(
        "F36: 640 MiB over 40 connections within 64 MiB, at most {} MiB resident",
        proxy.peak_memory_bytes() / MIB
    );
}

#[test]
#[ignore = "takes long"]
fn f36_clients_beyond_the_memory_limit_are_rejected_before_an_oom_kill() {
    let cgroup = match Cgroup::new() {
        Ok(cgroup) => cgroup,
        Err(error) => skip!("no memory cgroup can be made: {error}"),
    };
    // The test needs two descriptors per client.
    evenkeel_net::raise_descriptor_limit().unwrap();
    let origin = start_origin();
    let proxy = cgroup.start(Config::http().target(origin));
    let web = proxy.web();
    let before = proxy.memory_bytes();
    let mut held = Vec::new();
    let mut rejected = 0;
    // What a client costs depends on how its response arrives, and so on the load of the machine.
    while rejected < 300 && held.len() < 5_000 {
        let (stream, head) = stalled_reader(web).unwrap_or_else(|error| {
            panic!(
                "{error} with {} clients held and {rejected} refused; ended: {:?}",
                held.len(),
                proxy.exited()
            )
        });
        if head.starts_with("http/1.1 200") {
            held.push(stream);
        } else {
            assert!(
                head.starts_with("http/1.1 503") && head.contains("x-evenkeel-reason: overloaded"),
                "{head}"
            );
            rejected += 1;
        }
    }
    println!("F36: {} clients held in 64 MiB, {rejected} refused", held.len());
    assert!(rejected > 0 && proxy.exited().is_none());
    let line = proxy.wait_stderr("new work is rejected (overloaded)", WAIT_TIMEOUT);
    assert!(line.is_some_and(|line| line.contains("of 64.0 MiB")), "{}", proxy.stderr());
    drop(held);
    assert!(
        proxy.wait_stderr("new work is accepted again", WAIT_TIMEOUT).is_some(),
        "{}",
        proxy.stderr()
    );
    // Their memory must return to the system, not only to an allocator's cache that no other
    // process can use.
    wait_until("the memory to be given back", WAIT_TIMEOUT, || {
        proxy.memory_bytes() < before + 12 * MIB
    });
    println!(
        "F36: {} MiB resident before, {} afterwards",
        before / MIB,
        proxy.memory_bytes() / MIB
    );
    both_ways(web, MIB);
}

#[test]
fn page_cache_is_not_used_memory() {
    let cgroup = match Cgroup::new() {
        Ok(cgroup) => cgroup,
        Err(error) => skip!("no memory cgroup can be made: {error}"),
    };
    let proxy = cgroup.start(Config::http().target(start_origin()));
    // Not in the temporary folder, which may be a tmpfs.
    let file = format!("{}/cached-{}", env!("CARGO_TARGET_TMPDIR"), proxy.pid());
    let script = format!(
        "echo $$ > {}/cgroup.procs && head -c 40M /dev/zero > {file} && sync {file} && \
         for size in 44 48 52 56 60; do truncate -s ${{size}}M {file}; cat {file} {file} {file} > /dev/null; done",
        cgroup.0.display()
    );
    let status = evenkeel_testkit::command("sh").args(["-c", &script]).status().unwrap();
    // Several readings of the usage must pass.
    thread::sleep(Duration::from_secs(1));
    let (_stream, head) = stalled_reader(proxy.web()).unwrap();
    fs::remove_file(file).unwrap();
    assert!(status.success() && head.starts_with("http/1.1 200"), "{head}");
    assert!(!proxy.stderr().contains("overloaded"), "{}", proxy.stderr());
}

#[test]
fn the_cache_evicts_under_a_memory_limit_and_gives_way_to_other_demand() {
    const PAGE_BYTES: u64 = 200_000;

    let (Ok(cgroup), Ok(disk)) = (Cgroup::new(), SmallDisk::mount(64 * MIB)) else {
        skip!("needs a memory cgroup and a tmpfs");
    };
    let config = Config::http().target(start_origin());
    let proxy = cgroup.start(config.route("path = '/**'", "pool = 'app'\ncache.ttl = '1h'"));
    let web = proxy.web();
    let is_hit = |page: u32| {
        let mut stream = client(web);
        write!(stream, "GET /{PAGE_BYTES} HTTP/1.1\r\nhost: a{page}\r\n\r\n").unwrap();
        let head = read_head(&mut stream).unwrap();
        verify_body(&mut stream, length(&head)).unwrap();
        head.contains("; hit")
    };

    assert!(!(0..600).any(is_hit));
    for page in 600..630 {
        wait_until("a new page to be stored", WAIT_TIMEOUT, || is_hit(page));
    }
    super::wait_problem(&proxy, "lower cache.memory");

    let before = proxy.memory_bytes();
    cgroup.occupy(&disk.path().join("other"), 54 * MIB - before);
    wait_until("the cache to give way", WAIT_TIMEOUT, || proxy.memory_bytes() < before - 6 * MIB);
    wait_until("a page to be stored in the rest", WAIT_TIMEOUT, || is_hit(630));
}
