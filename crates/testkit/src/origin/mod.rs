//! An HTTP/1.1 origin that records every request it executes, and misbehaves on demand.

mod behaviour;
mod journal;
mod listening;
mod out;
mod serve;
mod state;

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex};

use socket2::Socket;

use crate::ports::{addr_of, any_port, bound};
use crate::stream::Addr;
use crate::wait::{PATIENCE, wait_until};
use listening::Listening;
use state::{End, Shared, State};

pub use behaviour::{AfterScript, AnswerStyle, Behaviour, Cut, Early, Hang, OnExpect};
pub use journal::{JournalEntry, OriginJournal};

/// A running origin with one thread per connection. Stops completely on drop. Displayed as a target for a
/// configuration.
#[derive(Debug)]
pub struct Origin {
    addr: Addr,
    backlog: i32,
    shared: Arc<Shared>,
    listening: Option<Listening>,
    /// Bound, but never listening: reserves the port while the origin is stopped.
    _port: Option<Socket>,
}

impl Origin {
    /// Starts on a port of 127.0.0.1 that the kernel chooses. Every answer includes `name`.
    pub fn start(name: &str) -> Self {
        Self::start_on(name, any_port(), 1024)
    }

    /// Starts on this address with this accept backlog.
    pub fn start_on(name: &str, addr: SocketAddr, backlog: i32) -> Self {
        let port = bound(addr).unwrap_or_else(|e| panic!("origin {name} on {addr}: {e}"));
        let addr = addr_of(&port);
        Self::assemble(name, Addr::Tcp(addr), backlog, Some(port))
    }

    /// Starts on a unix socket, which is removed when it stops.
    pub fn start_unix(name: &str, path: impl Into<PathBuf>) -> Self {
        Self::assemble(name, Addr::Unix(path.into()), 1024, None)
    }

    fn assemble(name: &str, addr: Addr, backlog: i32, port: Option<Socket>) -> Self {
        let shared = Arc::new(Shared {
            name: name.to_owned(),
            journal: OriginJournal::default(),
            state: Mutex::new(State::default()),
            changed: Condvar::new(),
        });
        let mut origin = Self { addr, backlog, shared, listening: None, _port: port };
        origin.restart();
        origin
    }

    /// Its address, which restarts do not change.
    pub fn addr(&self) -> &Addr {
        &self.addr
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.shared.name
    }

    /// What it executed so far.
    pub fn journal(&self) -> &OriginJournal {
        &self.shared.journal
    }

    /// Changes the behaviour from the next request on (a hang: at once).
    pub fn set(&self, change: impl FnOnce(&mut Behaviour)) {
        change(&mut self.shared.lock().behaviour);
        self.shared.changed.notify_all();
    }

    /// Changes the behaviour for a single request; several calls queue up. Probes do not count.
    pub fn once(&self, change: impl FnOnce(&mut Behaviour)) {
        let mut state = self.shared.lock();
        let mut behaviour = state.behaviour.clone();
        change(&mut behaviour);
        state.once.push_back(behaviour);
    }

    /// Answers the next probes with these statuses, one each, however late the test's own thread is. After
    /// them, [`Behaviour::health`] applies again. Replaces what is left of an earlier call.
    pub fn answer_probes(&self, statuses: &[u16]) {
        self.shared.lock().probes = statuses.iter().copied().collect();
    }

    /// Restores the correct behaviour.
    pub fn behave(&self) {
        let mut state = self.shared.lock();
        state.behaviour = Behaviour::default();
        state.once.clear();
        state.probes.clear();
        drop(state);
        self.shared.changed.notify_all();
    }

    /// Closes the listening socket: new connections are refused, but existing ones continue.
    pub fn refuse(&mut self) {
        self.listening = None;
        if let Addr::Unix(path) = &self.addr {
            let _ = std::fs::remove_file(path);
        }
    }

    /// Stops listening and closes all connections (FIN). Waits until that is done.
    pub fn stop(&mut self) {
        self.refuse();
        self.shared.end_all(End::Fin);
    }

    /// Stops listening and resets all connections. Waits until that is done.
    pub fn kill(&mut self) {
        self.refuse();
        self.shared.end_all(End::Reset);
    }

    /// Resets all connections, but keeps listening.
    pub fn reset_connections(&self) {
        self.shared.end_all(End::Reset);
    }

    /// Closes all connections (FIN), but keeps listening.
    pub fn close_connections(&self) {
        self.shared.end_all(End::Fin);
    }

    /// Listens again on the same address.
    pub fn restart(&mut self) {
        self.refuse();
        let listening = Listening::start(&self.addr, self.backlog, Arc::clone(&self.shared));
        self.listening = Some(listening.unwrap_or_else(|e| panic!("origin on {}: {e}", self.addr)));
    }

    /// Number of connections open now.
    pub fn open_connections(&self) -> usize {
        self.shared.lock().connections.len()
    }

    /// Waits until there are `n` requests in the journal.
    pub fn wait_requests(&self, n: usize) {
        let what = format!("{n} requests at origin {}", self.name());
        wait_until(&what, PATIENCE, || self.journal().len() >= n);
    }
}

impl Drop for Origin {
    fn drop(&mut self) {
        self.stop();
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.addr.fmt(f)
    }
}
