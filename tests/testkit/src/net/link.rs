//! A TCP relay that injects delay, throttling, corruption, stalls and disconnects, without needing
//! netem in the kernel.

use std::collections::HashMap;
use std::fmt;
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Shutdown, SocketAddr, TcpListener};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use evenkeel_types::SplitMix64;
use socket2::SockRef;

use crate::net::corruption::Corruption;
use crate::net::stream::{Addr, Stream};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
const CHUNK_BYTES: usize = 16 * 1024;
/// How many chunks may be in transit per direction before a delay slows the sender down.
const MAX_QUEUED_CHUNKS: usize = 256;

/// The faults that a link injects. By default, it forwards everything at once.
#[derive(Debug, Clone, Default)]
pub struct LinkPlan {
    /// Determines everything random, together with the connection's number and the direction.
    pub seed: u64,
    /// The local address of new connections to a TCP server, which sees it as the other side's.
    pub source: Option<IpAddr>,
    /// From the connecting side to the listening side.
    pub up: LinkFaults,
    /// From the listening side to the connecting side.
    pub down: LinkFaults,
}

/// The faults in one direction. All byte counts are per connection.
#[derive(Debug, Clone, Default)]
pub struct LinkFaults {
    /// The delay of every byte.
    pub delay: Duration,
    /// A random further delay of up to this; the order is kept.
    pub jitter: Duration,
    /// Cut both directions of the connection after exactly this many bytes.
    pub cut_after_bytes: Option<u64>,
    /// Cut with an RST to both ends instead of a FIN.
    pub rst_instead_of_fin: bool,
    /// Stop after exactly this many bytes, without closing.
    pub stall_after_bytes: Option<u64>,
    /// On average, flip one bit in one of this many bytes.
    pub corrupt_one_in: Option<u64>,
    /// Bytes per second.
    pub bandwidth: Option<u64>,
}

/// A running link, which resets its connections when dropped. Displayed as a target for a
/// configuration.
#[derive(Debug)]
pub struct Link {
    addr: SocketAddr,
    listener: Arc<TcpListener>,
    shared: Arc<LinkShared>,
    thread: Option<JoinHandle<()>>,
}

impl Link {
    /// Listens on a port of 127.0.0.1 that the kernel chooses, and passes each connection on to
    /// `to`.
    pub fn start(to: impl Into<Addr>, plan: LinkPlan) -> Self {
        let listener = Arc::new(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap());
        let addr = listener.local_addr().unwrap();
        let shared = Arc::new(LinkShared {
            to: to.into(),
            state: Mutex::new(LinkState { plan, pairs: HashMap::new(), accepted: 0 }),
            changed: Condvar::new(),
            closing: AtomicBool::new(false),
        });
        let mine = Arc::clone(&listener);
        let its = Arc::clone(&shared);
        let thread = thread::spawn(move || {
            while !its.closing.load(Ordering::SeqCst) {
                match mine.accept() {
                    Ok((stream, _)) => its.accept(stream.into()),
                    Err(_) => thread::sleep(Duration::from_millis(1)),
                }
            }
        });
        Self { addr, listener, shared, thread: Some(thread) }
    }

    /// The address to connect to.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Changes the plan for all data not yet forwarded, on all connections.
    pub fn set(&self, change: impl FnOnce(&mut LinkPlan)) {
        change(&mut self.shared.lock().plan);
        self.shared.changed.notify_all();
    }

    /// Cuts all connections now, by RST or FIN.
    pub fn cut(&self, reset: bool) {
        let pairs: Vec<_> = self.shared.lock().pairs.values().cloned().collect();
        pairs.iter().for_each(|pair| self.shared.end(pair, reset));
    }

    /// Number of connections carried now.
    pub fn connections(&self) -> usize {
        self.shared.lock().pairs.len()
    }

    /// Number of connections ever accepted.
    pub fn accepted(&self) -> u64 {
        self.shared.lock().accepted
    }
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.addr.fmt(f)
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.shared.closing.store(true, Ordering::SeqCst);
        let _ = SockRef::from(&*self.listener).shutdown(Shutdown::Both);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
        self.cut(true);
        let some_left = |state: &mut LinkState| !state.pairs.is_empty();
        let all = self.shared.changed.wait_timeout_while(
            self.shared.lock(),
            Duration::from_secs(5),
            some_left,
        );
        drop(all);
    }
}

#[derive(Debug)]
struct LinkShared {
    to: Addr,
    state: Mutex<LinkState>,
    changed: Condvar,
    closing: AtomicBool,
}

#[derive(Debug)]
struct LinkState {
    plan: LinkPlan,
    pairs: HashMap<u64, Arc<ConnectionPair>>,
    accepted: u64,
}

#[derive(Debug)]
struct ConnectionPair {
    number: u64,
    near: Stream,
    far: Stream,
    ended: AtomicBool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Direction {
    Up,
    Down,
}

enum ReadEvent {
    Bytes(Vec<u8>),
    Fin,
    Reset,
}

/// The connections were cut, or one end has gone.
struct LinkClosed;

impl LinkShared {
    fn lock(&self) -> MutexGuard<'_, LinkState> {
        self.state.lock().unwrap()
    }

    fn accept(self: &Arc<Self>, near: Stream) {
        let mut state = self.lock();
        state.accepted += 1;
        let number = state.accepted;
        let source = state.plan.source;
        drop(state);
        let shared = Arc::clone(self);
        thread::spawn(move || {
            let timeout = Duration::from_secs(5);
            let far = match (source, &shared.to) {
                (Some(source), Addr::Tcp(to)) => Stream::connect_from(source, *to, timeout),
                _ => Stream::connect(&shared.to, timeout),
            };
            let Ok(far) = far else {
                near.reset_on_close();
                return;
            };
            let pair =
                Arc::new(ConnectionPair { number, near, far, ended: AtomicBool::new(false) });
            shared.lock().pairs.insert(number, Arc::clone(&pair));
            if shared.closing.load(Ordering::SeqCst) {
                shared.end(&pair, true);
            }
            let _ = shared.relay(&pair);
            drop(pair);
            shared.lock().pairs.remove(&number);
            shared.changed.notify_all();
        });
    }

    fn relay(&self, pair: &ConnectionPair) -> io::Result<()> {
        let near = pair.near.try_clone()?;
        let far = pair.far.try_clone()?;
        let up = pair.far.try_clone()?;
        let down = pair.near.try_clone()?;
        let (send_up, at_far) = sync_channel(MAX_QUEUED_CHUNKS);
        let (send_down, at_near) = sync_channel(MAX_QUEUED_CHUNKS);
        thread::scope(|scope| {
            scope.spawn(move || read_events(near, &send_up));
            scope.spawn(move || read_events(far, &send_down));
            scope.spawn(|| self.forward_all(pair, Direction::Up, up, at_far));
            self.forward_all(pair, Direction::Down, down, at_near);
        });
        Ok(())
    }

    fn forward_all(
        &self,
        pair: &ConnectionPair,
        direction: Direction,
        to: Stream,
        events: Receiver<(Instant, ReadEvent)>,
    ) {
        to.set_write_timeout(Some(POLL_INTERVAL));
        let seed = self.lock().plan.seed ^ pair.number.rotate_left(32) ^ (direction as u64) << 63;
        let mut flow = Forwarder {
            shared: self,
            pair,
            direction,
            to,
            passed: 0,
            jitter: SplitMix64::new(seed.wrapping_add(1)),
            corruption: Corruption::new(SplitMix64::new(seed)),
        };
        for (read_at, event) in events {
            if flow.handle_event(read_at, event).is_err() {
                // One direction failed, so the other must not continue alone.
                self.end(pair, true);
                return;
            }
        }
    }

    /// Ends both connections; the first call decides how.
    fn end(&self, pair: &ConnectionPair, reset: bool) {
        let state = self.lock();
        if pair.ended.swap(true, Ordering::SeqCst) {
            return;
        }
        drop(state);
        for stream in [&pair.near, &pair.far] {
            if reset {
                stream.reset_on_close();
                stream.shutdown(Shutdown::Read);
            } else {
                stream.shutdown(Shutdown::Both);
            }
        }
        self.changed.notify_all();
    }
}

fn read_events(mut from: Stream, events: &SyncSender<(Instant, ReadEvent)>) {
    loop {
        let mut bytes = vec![0; CHUNK_BYTES];
        let event = match from.read(&mut bytes) {
            Ok(0) => ReadEvent::Fin,
            Ok(n) => {
                bytes.truncate(n);
                ReadEvent::Bytes(bytes)
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(_) => ReadEvent::Reset,
        };
        let last = !matches!(event, ReadEvent::Bytes(_));
        if events.send((Instant::now(), event)).is_err() || last {
            return;
        }
    }
}

/// One direction of one connection, at the link's output.
struct Forwarder<'a> {
    shared: &'a LinkShared,
    pair: &'a ConnectionPair,
    direction: Direction,
    to: Stream,
    passed: u64,
    jitter: SplitMix64,
    corruption: Corruption,
}

impl Forwarder<'_> {
    fn faults(&self) -> LinkFaults {
        self.faults_of(&self.shared.lock().plan).clone()
    }

    fn faults_of<'p>(&self, plan: &'p LinkPlan) -> &'p LinkFaults {
        if self.direction == Direction::Up { &plan.up } else { &plan.down }
    }

    fn handle_event(&mut self, read_at: Instant, event: ReadEvent) -> Result<(), LinkClosed> {
        let faults = self.faults();
        let extra = Duration::from_micros(self.jitter.below(faults.jitter.as_micros() as u64 + 1));
        self.sleep_until(read_at + faults.delay + extra)?;
        match event {
            ReadEvent::Bytes(bytes) => self.forward(bytes),
            ReadEvent::Fin => {
                self.to.shutdown(Shutdown::Write);
                Ok(())
            }
            ReadEvent::Reset => Err(LinkClosed),
        }
    }

    fn forward(&mut self, mut bytes: Vec<u8>) -> Result<(), LinkClosed> {
        let one_in = self.faults().corrupt_one_in;
        self.corruption.apply(one_in, self.passed, &mut bytes);
        let mut rest = bytes.as_slice();
        loop {
            let faults = self.faults();
            let until = |limit: Option<u64>| {
                limit.map_or(u64::MAX, |limit| limit.saturating_sub(self.passed))
            };
            if until(faults.cut_after_bytes) == 0 {
                self.shared.end(self.pair, faults.rst_instead_of_fin);
                return Err(LinkClosed);
            }
            if rest.is_empty() {
                return Ok(());
            }
            if until(faults.stall_after_bytes) == 0 {
                self.stall()?;
                continue;
            }
            // To keep a slow link smooth, send a fiftieth of a second's worth at a time.
            let pace = faults.bandwidth.map_or(u64::MAX, |bandwidth| (bandwidth / 50).max(1));
            let n = pace.min(until(faults.cut_after_bytes)).min(until(faults.stall_after_bytes));
            let (now, later) =
                rest.split_at(rest.len().min(usize::try_from(n).unwrap_or(usize::MAX)));
            self.write(now)?;
            rest = later;
            if let Some(bandwidth) = faults.bandwidth {
                let time = Duration::from_secs_f64(now.len() as f64 / bandwidth.max(1) as f64);
                self.sleep_until(Instant::now() + time)?;
            }
        }
    }

    fn write(&mut self, mut bytes: &[u8]) -> Result<(), LinkClosed> {
        while !bytes.is_empty() {
            match self.to.write(bytes) {
                Ok(n) => {
                    bytes = &bytes[n..];
                    self.passed += n as u64;
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock && !self.ended() => {}
                Err(_) => return Err(LinkClosed),
            }
        }
        Ok(())
    }

    fn stall(&self) -> Result<(), LinkClosed> {
        let stalled = |state: &mut LinkState| {
            let limit = self.faults_of(&state.plan).stall_after_bytes;
            limit.is_some_and(|limit| limit <= self.passed) && !self.ended()
        };
        drop(self.shared.changed.wait_while(self.shared.lock(), stalled).unwrap());
        if self.ended() { Err(LinkClosed) } else { Ok(()) }
    }

    fn sleep_until(&self, due: Instant) -> Result<(), LinkClosed> {
        let left = due.saturating_duration_since(Instant::now());
        if !left.is_zero() {
            let waits = |_: &mut LinkState| !self.ended();
            drop(self.shared.changed.wait_timeout_while(self.shared.lock(), left, waits).unwrap());
        }
        if self.ended() { Err(LinkClosed) } else { Ok(()) }
    }

    fn ended(&self) -> bool {
        self.pair.ended.load(Ordering::SeqCst)
    }
}
