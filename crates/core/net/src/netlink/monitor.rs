//! Notifications about changes of interfaces and their addresses (rtnetlink(7)).

use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::netlink::SocketAddrNetlink;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::time::{Instant, sleep_until};

use crate::netlink::interface::{message, open_socket, parse_address};
use crate::sys;

/// The shortest time between two reports. It bounds the work during a burst of changes, and if
/// another program keeps undoing the caller's changes.
const MIN_REPORT_INTERVAL: Duration = Duration::from_millis(50);
/// How many notifications are read before other tasks get their turn.
const MAX_BATCH: usize = 256;
/// Enough for an address. Longer notifications are truncated, and always reported.
const NOTIFICATION_BYTES: usize = 4096;

/// The subject of a notification.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InterfaceChange {
    /// The index of the interface.
    pub index: u32,
    /// The address that was added, renewed or removed; `None` for a change of the link.
    pub address: Option<IpAddr>,
}

/// Reports that interfaces have changed. The kernel drops notifications when they are not read in
/// time, so callers read the current state after each report. Open it before the first read.
#[derive(Debug)]
pub struct InterfaceMonitor {
    socket: AsyncFd<OwnedFd>,
    next_report: Instant,
}

impl InterfaceMonitor {
    /// Subscribes to the links and addresses of this network namespace.
    pub fn open() -> io::Result<Self> {
        let socket = open_socket()?;
        socket.set_nonblocking(true)?;
        let groups = libc::RTMGRP_LINK | libc::RTMGRP_IPV4_IFADDR | libc::RTMGRP_IPV6_IFADDR;
        rustix::net::bind(&socket, &SocketAddrNetlink::new(0, groups.cast_unsigned()))?;
        let socket = sys::register_fd(socket.into(), Interest::READABLE)?;
        Ok(Self { socket, next_report: Instant::now() + MIN_REPORT_INTERVAL })
    }

    /// Waits until a relevant change has happened, or notifications were lost. Cancel safe.
    pub async fn changed(
        &mut self,
        is_relevant: impl Fn(InterfaceChange) -> bool,
    ) -> io::Result<()> {
        sleep_until(self.next_report).await;
        while !self.read_batch(&is_relevant).await? {
            tokio::task::yield_now().await;
        }
        self.next_report = Instant::now() + MIN_REPORT_INTERVAL;
        Ok(())
    }

    /// Reads queued notifications, and returns whether to report them.
    async fn read_batch(&self, is_relevant: impl Fn(InterfaceChange) -> bool) -> io::Result<bool> {
        let mut ready = self.socket.readable().await?;
        let mut buffer = [0; NOTIFICATION_BYTES];
        let mut has_changed = false;
        for _ in 0..MAX_BATCH {
            match rustix::io::read(self.socket.get_ref(), &mut buffer[..]) {
                Ok(len) => has_changed |= parse(&buffer[..len]).is_none_or(&is_relevant),
                Err(Errno::NOBUFS) => has_changed = true,
                Err(Errno::AGAIN) => {
                    ready.clear_ready();
                    break;
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(has_changed)
    }
}

/// The kernel sends each notification in its own datagram.
fn parse(datagram: &[u8]) -> Option<InterfaceChange> {
    let (kind, body, _) = message(datagram)?;
    // `ifinfomsg` and `ifaddrmsg` have the index at the same offset.
    let index = u32::from_ne_bytes(*body.get(4..)?.first_chunk()?);
    let address = match kind {
        libc::RTM_NEWADDR | libc::RTM_DELADDR => Some(parse_address(body)?.ip),
        _ => None,
    };
    Some(InterfaceChange { index, address })
}
