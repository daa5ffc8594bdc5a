//! A socket filter that drops the SYN segments for some local addresses.

use std::io;
use std::net::IpAddr;
use std::os::fd::BorrowedFd;

use libc::{BPF_ABS, BPF_ALU, BPF_AND, BPF_B, BPF_JEQ, BPF_JMP, BPF_LD, BPF_RET, BPF_RSH, BPF_W};
use socket2::{SockFilter, SockRef};

/// A filter's offsets count from the TCP header, or with this one added from the IP header.
const IP_HEADER: u32 = libc::SKF_NET_OFF.cast_unsigned();
const IPV4_DESTINATION: u32 = IP_HEADER + 16;
const IPV6_DESTINATION: u32 = IP_HEADER + 24;
const TCP_FLAGS: u32 = 13;
const SYN: u32 = 0x02;
const ACK: u32 = 0x10;
const DROP: u32 = 0;
const KEEP: u32 = u32::MAX;

/// Makes a listening TCP socket ignore new connections to these addresses, in place of those of an
/// earlier call. Clients get no reset, so they repeat their SYN. Begun handshakes complete.
///
/// # Errors
/// If the kernel rejects the filter, as it does for several hundred addresses. Recent kernels also
/// require `CAP_NET_ADMIN`.
pub fn ignore_new_connections(socket: BorrowedFd<'_>, addresses: &[IpAddr]) -> io::Result<()> {
    let socket = SockRef::from(&socket);
    if addresses.is_empty() {
        return match socket.detach_filter() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        };
    }

    let mut program = vec![
        statement(BPF_LD | BPF_B | BPF_ABS, TCP_FLAGS),
        statement(BPF_ALU | BPF_AND, SYN | ACK),
        SockFilter::new((BPF_JMP | BPF_JEQ) as u16, 1, 0, SYN),
        statement(BPF_RET, KEEP),
    ];
    for address in addresses {
        program.extend(match address {
            IpAddr::V4(ip) => drop_if_sent_to(4, IPV4_DESTINATION, &ip.octets()),
            IpAddr::V6(ip) => drop_if_sent_to(6, IPV6_DESTINATION, &ip.octets()),
        });
    }
    program.push(statement(BPF_RET, KEEP));

    socket.attach_filter(&program)
}

/// Each comparison that fails jumps behind the returned instructions.
fn drop_if_sent_to(ip_version: u32, offset: u32, octets: &[u8]) -> Vec<SockFilter> {
    let (words, _) = octets.as_chunks::<4>();
    let mut remaining = 2 * words.len() as u8 + 1;
    let mut block = vec![
        statement(BPF_LD | BPF_B | BPF_ABS, IP_HEADER),
        statement(BPF_ALU | BPF_RSH, 4),
        skip_unless(ip_version, remaining),
    ];

    for (word, offset) in words.iter().zip((offset..).step_by(4)) {
        remaining -= 2;
        block.push(statement(BPF_LD | BPF_W | BPF_ABS, offset));
        block.push(skip_unless(u32::from_be_bytes(*word), remaining));
    }
    block.push(statement(BPF_RET, DROP));
    block
}

fn statement(code: u32, value: u32) -> SockFilter {
    SockFilter::new(code as u16, 0, 0, value)
}

fn skip_unless(value: u32, count: u8) -> SockFilter {
    SockFilter::new((BPF_JMP | BPF_JEQ) as u16, 0, count, value)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsFd;
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_connections_to_the_listed_addresses_are_ignored() {
        if !crate::has_network_capabilities() {
            eprintln!("skipped: a filter on a TCP socket needs CAP_NET_ADMIN");
            return;
        }

        let others: [IpAddr; 2] = ["::2", "127.0.0.2"].map(|ip| ip.parse().unwrap());
        for listener in ["127.0.0.1:0", "[::1]:0"].into_iter().flat_map(TcpListener::bind) {
            let own = listener.local_addr().unwrap();
            let connect = |ignored: &[IpAddr], timeout_ms| {
                ignore_new_connections(listener.as_fd(), ignored).unwrap();
                TcpStream::connect_timeout(&own, Duration::from_millis(timeout_ms))
            };

            connect(&others, 10_000).unwrap();
            let error = connect(&[others[0], others[1], own.ip()], 50).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::TimedOut);
            connect(&[], 10_000).unwrap();
            connect(&[], 10_000).unwrap();
        }
    }
}
