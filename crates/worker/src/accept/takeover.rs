//! Takes over clients from the old process after an upgrade, or from a stalled worker.

use std::os::fd::OwnedFd;
use std::rc::Rc;

use evenkeel_config::Protocol;
use evenkeel_net::{BoundSocket, Listener, PausedRelay, Stream, Transport, rt};
use evenkeel_types::{BindAddr, ClientAddr};
use tokio::sync::watch;

use super::WorkerContext;
use crate::listener::WorkerListener;

impl WorkerContext {
    /// Resumes an idle plaintext HTTP/1 connection. It is closed if the listener would no longer
    /// admit it.
    pub(crate) fn resume(
        self: &Rc<Self>,
        listener: &WorkerListener,
        socket: OwnedFd,
    ) -> Option<()> {
        let config = &self.worker.view(&listener.name)?.config;
        if config.protocol() != Protocol::Http || config.tls.is_some() || config.proxies.is_some() {
            return None;
        }
        let stream = Stream::inherited(socket).ok()?;
        let client = match stream.local_addr() {
            Some(_) => ClientAddr::from_socket(stream.peer_addr()?),
            None => ClientAddr::Unix,
        };
        let admitted = self.worker.accept(&listener.name).ok()?.identify(client).ok()?;
        admitted.set_local_addr(&|| stream.local_addr());
        let cell = admitted.live.state();
        let abort = self.track(self.http.resume(admitted, stream, listener.connections.signal()));
        cell.on_close(move || abort.abort());
        Some(())
    }

    /// Continues relaying a TCP connection, or an HTTP connection that has switched protocols.
    pub(crate) fn resume_relay(
        self: &Rc<Self>,
        listener: &WorkerListener,
        paused: PausedRelay,
    ) -> Option<()> {
        let resumed = paused.resume().ok()?;
        let admitted = self.worker.resume(&listener.name, &resumed.record)?;
        admitted.set_local_addr(&|| resumed.client.local_addr());
        let cell = admitted.live.state();
        let drain = listener.connections.signal();
        let abort = match resumed.record.text("protocol") {
            Some("http") => self.track(self.http.resume_relay(admitted, resumed, drain)),
            _ => self.track(self.tcp.resume(admitted, resumed, drain)),
        };
        cell.on_close(move || abort.abort());
        Some(())
    }

    /// Accepts from another worker's socket as if it were this worker's socket for the same
    /// address, until the channel closes.
    pub(crate) fn accept_for_stalled_worker(
        self: &Rc<Self>,
        at: &BindAddr,
        socket: OwnedFd,
        mut until: watch::Receiver<()>,
    ) {
        let socket = Listener::serve(BoundSocket::inherited(Transport::Stream, at, socket));
        let (Ok(socket), Some(own)) = (socket, self.sockets.get(at)) else { return };
        let shared = Rc::clone(self);
        self.track(async move {
            let accepting = async {
                loop {
                    let (stream, client) = socket.accept(|_| {}).await;
                    shared.admit(&own.listener.borrow(), stream, client);
                }
            };
            rt::either(rt::either(until.changed(), own.stop.signal().started()), accepting).await;
        });
    }
}
