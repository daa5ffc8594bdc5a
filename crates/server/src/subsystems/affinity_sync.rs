//! Starts, restarts and stops affinity table sync (`[sync]`) as the configuration changes. The
//! socket stays open as long as its address is unchanged.

// This runs on the control plane, which uses the tokio runtime directly.
#![allow(clippy::disallowed_types)]

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;

use evenkeel_config::{AffinitySyncConfig, Config};
use evenkeel_net::{AcceptQueue, BindError, Transport};
use evenkeel_state::Registry;
use evenkeel_types::BindAddr;
use tokio::net::TcpListener;
use tokio::task::AbortHandle;

use crate::listen_addr::ListenAddr;

const QUEUE: AcceptQueue = AcceptQueue { backlog: 128, defer: false };

#[derive(Debug, Default)]
pub(crate) struct AffinitySync {
    /// With the configured address.
    socket: Option<(BindAddr, OwnedFd)>,
    running: Option<(Arc<AffinitySyncConfig>, AbortHandle)>,
}

/// The settings and two handles to their socket, which is released if the change is abandoned.
pub(crate) type PreparedSync = Option<(Arc<AffinitySyncConfig>, OwnedFd, TcpListener)>;

impl AffinitySync {
    /// `socket` is the one inherited from the old process, if any.
    pub(crate) fn new(socket: Option<(BindAddr, OwnedFd)>) -> Self {
        Self { socket, running: None }
    }

    /// Performs the fallible steps of a change without committing it.
    pub(crate) fn prepare(&self, config: &Config) -> Result<PreparedSync, BindError> {
        let prepare = |sync: &Arc<AffinitySyncConfig>| {
            let opened = self.open(&sync.bind).and_then(|socket| {
                let listener = TcpListener::from_std(socket.try_clone()?.into())?;
                Ok((Arc::clone(sync), socket, listener))
            });
            opened.map_err(|source| BindError { address: sync.bind.clone(), source })
        };
        config.sync.as_ref().map(prepare).transpose()
    }

    /// Binds a new port for a moment, without listening. As with listeners, a port of ours is not
    /// tried.
    pub(crate) fn can_bind(&self, config: &Config) -> Result<(), BindError> {
        let Some(sync) = &config.sync else { return Ok(()) };
        let wanted = port(&sync.bind);
        if wanted.is_none() || self.socket.as_ref().is_some_and(|(at, _)| port(at) == wanted) {
            return Ok(());
        }
        evenkeel_net::bind(Transport::Stream, &sync.bind, 1, false, false).map(drop)
    }

    pub(crate) fn commit(&mut self, prepared: PreparedSync, registry: &Arc<Registry>) {
        if self.running.as_ref().zip(prepared.as_ref()).is_some_and(|(old, new)| old.0 == new.0) {
            return;
        }
        self.stop();
        registry.process_stats().peers.send_modify(std::collections::BTreeMap::clear);
        let Some((sync, socket, listener)) = prepared else { return };
        let task = tokio::spawn(evenkeel_affinity_sync::run(
            Arc::clone(registry),
            Arc::clone(&sync),
            listener,
        ));
        *self = Self {
            socket: Some((sync.bind.clone(), socket)),
            running: Some((sync, task.abort_handle())),
        };
    }

    pub(crate) fn stop(&mut self) {
        std::mem::take(self).running.iter().for_each(|(_, task)| task.abort());
    }

    /// A copy of the socket, for a process that takes over.
    pub(crate) fn socket(&self) -> io::Result<Option<(BindAddr, OwnedFd)>> {
        self.socket.as_ref().map(|(at, socket)| Ok((at.clone(), socket.try_clone()?))).transpose()
    }

    fn open(&self, address: &BindAddr) -> io::Result<OwnedFd> {
        let overlaps = match &self.socket {
            Some((at, socket)) if at == address => return socket.try_clone(),
            other => other.as_ref().is_some_and(|(at, _)| port(at) == port(address)),
        };
        let (sockets, _) = evenkeel_net::bind(Transport::Stream, address, 1, overlaps, false)
            .map_err(|error| error.source)?;
        let socket = sockets.first().ok_or(io::ErrorKind::NotFound)?;
        socket.listen(QUEUE)?;
        socket.as_fd().try_clone_to_owned()
    }
}

fn port(address: &BindAddr) -> Option<u16> {
    ListenAddr { transport: Transport::Stream, address: address.clone() }.port()
}
