//! The sockets of one QUIC address, in banks with one socket per worker.
//!
//! A process serves one bank. In an upgrade, the new process takes a free one and steers new clients
//! there, while the old one finishes its connections. All banks are bound at once and closed
//! together, because closing one socket would renumber another.
//!
//! Where the kernel cannot steer, there is one socket. One worker serves it, and a new process waits
//! until the old one is done with it.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::sync::Arc;

use evenkeel_types::SplitMix64;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::steering::Steering;
use crate::datagram::RecvMeta;
use crate::socket::listen::QUIC_BANKS;
use crate::{BoundSocket, bind_named, sys};

/// How many datagrams that have reached the wrong worker may wait for each one.
const MAX_MISDIRECTED: usize = 256;

pub(super) type Datagram = (RecvMeta, Box<[u8]>);

/// All sockets of an address.
#[derive(Debug)]
pub struct QuicSockets {
    sockets: Vec<UdpSocket>,
    /// The bank of this process. Its lock is a named socket, which ends with the process.
    claim: Mutex<Option<(Steering, UnixListener)>>,
    /// For each worker.
    pub(super) queues: Vec<mpsc::Sender<Datagram>>,
}

/// A worker's part of [`QuicSockets`].
#[derive(Debug)]
pub struct QuicShare {
    pub(super) group: Arc<QuicSockets>,
    pub(super) worker: u32,
    pub(super) misdirected: mpsc::Receiver<Datagram>,
}

impl QuicSockets {
    /// Divides sockets that were bound with [`Transport::Quic`](crate::Transport::Quic), in that
    /// order, among the first workers.
    pub fn divide(bound: Vec<BoundSocket>) -> (Arc<Self>, Vec<QuicShare>) {
        let sockets: Vec<_> = bound
            .into_iter()
            .filter_map(|one| if let BoundSocket::Udp(socket) = one { Some(socket) } else { None })
            .collect();
        let (queues, receivers): (_, Vec<_>) =
            (0..sockets.len().div_ceil(QUIC_BANKS)).map(|_| mpsc::channel(MAX_MISDIRECTED)).unzip();
        let group = Arc::new(Self { sockets, claim: Mutex::default(), queues });
        let shares = (0..).zip(receivers).map(|(worker, misdirected)| QuicShare {
            group: Arc::clone(&group),
            worker,
            misdirected,
        });
        let shares = shares.collect();
        (group, shares)
    }

    /// A copy of each socket, for another process.
    pub fn try_clone(&self) -> io::Result<Vec<OwnedFd>> {
        self.sockets.iter().map(|socket| socket.try_clone().map(Into::into)).collect()
    }

    /// Takes a free bank, unless this process has one, and steers new clients to it. `None` if old
    /// processes have all banks.
    pub(super) fn claim(&self) -> io::Result<Option<Steering>> {
        let mut claim = self.claim.lock();
        let first = self.sockets.first().ok_or(io::ErrorKind::NotFound)?;
        #[allow(clippy::unnecessary_cast, reason = "its type depends on the system")]
        let group = group_id(rustix::fs::fstat(first)?.st_ino as u64, first.local_addr()?);
        let (total, workers) = (self.sockets.len() as u32, self.queues.len() as u32);
        let mut banks = 0..total / workers;
        while claim.is_none()
            && let Some(bank) = banks.next()
        {
            match bind_named(&format!("evenkeel-quic-{group:x}-{bank}")) {
                Ok(lock) => {
                    let steering =
                        Steering::new(group, total, bank * workers..(bank + 1) * workers);
                    if total > 1 {
                        sys::udp::set_steering(first.as_fd(), &steering.program())?;
                    }
                    *claim = Some((steering, lock));
                }
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                Err(error) => return Err(error),
            }
        }
        Ok(claim.as_ref().map(|(steering, _)| steering.clone()))
    }

    pub(super) fn socket(&self, index: u32) -> io::Result<UdpSocket> {
        self.sockets.get(index as usize).ok_or(io::ErrorKind::NotFound)?.try_clone()
    }
}

impl QuicShare {
    /// Whether this process has a bank; it takes one if any is free.
    ///
    /// # Errors
    /// The system refuses the lock or the steering.
    pub fn try_claim(&self) -> io::Result<bool> {
        self.group.claim().map(|steering| steering.is_some())
    }

    /// Whether a new process can serve while this one still does.
    pub fn has_banks(&self) -> bool {
        self.group.sockets.len() > 1
    }
}

/// Identifies the sockets of an address in all processes that share them.
fn group_id(inode: u64, address: SocketAddr) -> u64 {
    if inode != 0 {
        return inode << 16 | u64::from(address.port());
    }

    // On macOS and FreeBSD, UDP sockets have no inode. The lock is a file there, which another user
    // could not remove.
    let user = u64::from(rustix::process::geteuid().as_raw());
    let mix = |hash: u64, byte: u8| SplitMix64::new(hash ^ u64::from(byte)).next_u64();
    address.to_string().bytes().fold(user, mix)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_inodes_addresses_with_one_port_have_different_locks() {
        let id = |inode, address: &str| group_id(inode, address.parse().unwrap());
        assert_ne!(id(0, "192.0.2.1:443"), id(0, "192.0.2.2:443"));
        assert_eq!(id(7, "192.0.2.1:443"), 0x7_01bb, "as in earlier releases");
    }
}
