//! ICMP errors on systems without an error queue. They report them only to a connected socket, and
//! without the datagram, so we keep a copy of the last one.

use std::cell::RefCell;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::BorrowedFd;

use evenkeel_types::Reason;
use rustix::io::retry_on_intr;
use rustix::net::{SendFlags, connect, send, sockopt::socket_error};

use super::batch::{Batch, IcmpError, Transmit};
use crate::sys::NO_SIGNAL;

/// As much of a datagram as an ICMP message of 576 bytes returns.
const MAX_COPY_BYTES: usize = 520;

/// The state of an upstream socket that is connected to its only target.
#[derive(Debug)]
pub(super) struct Connection {
    peer: SocketAddr,
    /// The address that the socket was bound to; unspecified if the kernel chose one.
    source: IpAddr,
    last_sent: RefCell<Vec<u8>>,
}

impl Connection {
    pub(super) fn new(peer: SocketAddr, source: IpAddr) -> Self {
        Self { peer, source, last_sent: RefCell::default() }
    }

    /// Sends without an address, which BSD rejects on a connected socket. An unread error for an
    /// earlier datagram fails the next one, which is for the same target.
    pub(super) fn send(
        &self,
        socket: BorrowedFd<'_>,
        batch: &Batch,
        transmits: &[Transmit],
        mut failed: impl FnMut(&Transmit, Reason),
    ) {
        for transmit in transmits {
            let bytes = batch.bytes(transmit.slot);
            match retry_on_intr(|| send(socket, bytes, SendFlags::DONTWAIT | NO_SIGNAL)) {
                Ok(_) => {
                    bytes[..bytes.len().min(MAX_COPY_BYTES)]
                        .clone_into(&mut self.last_sent.borrow_mut());
                }
                Err(error) => {
                    let reason = super::reason(&error.into());
                    if matches!(reason, Reason::Unreachable | Reason::ConnectFailed)
                        && self.source.is_unspecified()
                    {
                        // This machine's address may have changed. BSD then chooses a new source.
                        let _ = connect(socket, &self.peer);
                    }
                    failed(transmit, reason);
                }
            }
        }
    }

    /// Takes the socket's pending error, and puts the start of the last datagram into `slot`.
    pub(super) fn next_icmp_error(
        &self,
        socket: BorrowedFd<'_>,
        batch: &mut Batch,
        slot: usize,
    ) -> Option<IcmpError> {
        let error = socket_error(socket).ok()?.err()?;
        let last_sent = self.last_sent.borrow();
        batch.put(slot, self.peer, self.source, &last_sent);
        let reason = super::reason(&error.into());
        Some(IcmpError { peer: self.peer, reason, len: last_sent.len() })
    }
}
