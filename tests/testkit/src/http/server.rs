//! A server scripted by a test, byte by byte.

use std::fmt;
use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crate::http::reader::MessageReader;
use crate::net::listener::Listener;
use crate::net::ports::any_port;
use crate::net::stream::{Addr, Stream};

/// The longest wait of a server for its peer, so that a hang becomes a failure instead of blocking
/// the run.
const IO_TIMEOUT: Duration = Duration::from_secs(20);
/// Enough for a rush of a thousand clients.
const BACKLOG: i32 = 4096;

/// A connection accepted by a server.
#[derive(Debug)]
pub struct ServerConnection {
    /// The connection itself.
    pub stream: Stream,
    /// The client's address, for TCP.
    pub from: Option<SocketAddr>,
    /// Counted from 0.
    pub number: u64,
}

impl ServerConnection {
    /// The connection, to be read message by message.
    pub fn into_reader(self) -> MessageReader<Stream> {
        MessageReader::new(self.stream)
    }
}

/// A server with one thread per connection. If a thread panics, the test fails at its end.
/// Displayed as a target for a configuration.
#[derive(Debug)]
pub struct ScriptedServer {
    addr: Addr,
    listener: Arc<Listener>,
    shared: Arc<ServerStats>,
    thread: Option<JoinHandle<()>>,
}

type Handler = Arc<dyn Fn(ServerConnection) + Send + Sync>;

#[derive(Debug, Default)]
struct ServerStats {
    accepted: AtomicU64,
    open: AtomicU64,
    failures: Mutex<Vec<String>>,
}

impl ScriptedServer {
    /// Listens on a port of 127.0.0.1 that the kernel chooses. `serve` is called for each
    /// connection.
    pub fn start(serve: impl Fn(ServerConnection) + Send + Sync + 'static) -> Self {
        Self::start_on(&any_port().into(), serve)
    }

    /// Listens on this address.
    pub fn start_on(addr: &Addr, serve: impl Fn(ServerConnection) + Send + Sync + 'static) -> Self {
        Self::listen(addr, Arc::new(serve))
    }

    /// Not generic, because each test would otherwise compile the code that starts threads.
    fn listen(addr: &Addr, serve: Handler) -> Self {
        let listener =
            Listener::bind(addr, BACKLOG).unwrap_or_else(|error| panic!("{addr}: {error}"));
        let addr = listener.addr(addr);
        let listener = Arc::new(listener);
        let shared = Arc::new(ServerStats::default());
        let its = Arc::clone(&listener);
        let counts = Arc::clone(&shared);
        let thread = thread::spawn(move || accept_all(&its, &counts, &serve));
        Self { addr, listener, shared, thread: Some(thread) }
    }

    /// Responds to every request on every connection with these bytes.
    pub fn responding_with(bytes: impl Into<Vec<u8>>) -> Self {
        let bytes = bytes.into();
        Self::start(move |call| {
            let mut wire = call.into_reader();
            while wire.head().is_ok() && wire.stream().write_all(&bytes).is_ok() {}
        })
    }

    /// Sends a line with its name, then echoes everything until the client ends.
    pub fn echo(name: &'static str) -> Self {
        Self::echo_on(&any_port().into(), name)
    }

    /// [`ScriptedServer::echo`] on this address.
    pub fn echo_on(addr: &Addr, name: &'static str) -> Self {
        Self::start_on(addr, move |call| drop(echo(name, call.stream)))
    }

    /// Where it listens.
    pub fn addr(&self) -> &Addr {
        &self.addr
    }

    /// How many connections there have been.
    pub fn accepted(&self) -> u64 {
        self.shared.accepted.load(Ordering::SeqCst)
    }

    /// How many connections are open now.
    pub fn open(&self) -> u64 {
        self.shared.open.load(Ordering::SeqCst)
    }
}

impl fmt::Display for ScriptedServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.addr.fmt(f)
    }
}

impl Drop for ScriptedServer {
    fn drop(&mut self) {
        self.listener.close();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
        if !thread::panicking() {
            let failures = self.shared.failures.lock().unwrap();
            assert!(failures.is_empty(), "the server at {} failed: {failures:?}", self.addr);
        }
    }
}

fn accept_all(listener: &Listener, shared: &Arc<ServerStats>, serve: &Handler) {
    for number in 0.. {
        let Ok((stream, from)) = listener.accept() else { return };
        stream.set_read_timeout(Some(IO_TIMEOUT));
        stream.set_write_timeout(Some(IO_TIMEOUT));
        shared.accepted.fetch_add(1, Ordering::SeqCst);
        shared.open.fetch_add(1, Ordering::SeqCst);
        let serve = Arc::clone(serve);
        let shared = Arc::clone(shared);
        thread::spawn(move || {
            let served =
                catch_unwind(AssertUnwindSafe(|| serve(ServerConnection { stream, from, number })));
            if let Err(panic) = served {
                let text = panic.downcast_ref::<String>().cloned();
                shared.failures.lock().unwrap().push(text.unwrap_or_else(|| "panicked".to_owned()));
            }
            shared.open.fetch_sub(1, Ordering::SeqCst);
        });
    }
}

fn echo(name: &str, mut stream: Stream) -> io::Result<()> {
    // In a single write, so that the reader gets the whole line at once.
    stream.write_all(format!("{name}\n").as_bytes())?;
    let mut piece = [0; 16 * 1024];
    loop {
        match stream.read(&mut piece)? {
            0 => return Ok(()),
            n => stream.write_all(&piece[..n])?,
        }
    }
}
