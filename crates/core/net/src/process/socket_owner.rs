//! Finds out who has opened a local TCP connection. This reads `/proc`, because the systemd unit
//! allows no netlink sockets. It blocks, for longer the more sockets there are.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};

/// The owner of a socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SocketOwner {
    /// The user that has created it.
    pub user: u32,
    /// Identifies the socket.
    pub inode: u64,
}

/// The owner of the socket that is connected from `from` to `to`. `None` if it is closed or not on
/// this machine, or if the system has no `/proc/net`.
pub fn tcp_socket_owner(from: SocketAddr, to: SocketAddr) -> Option<SocketOwner> {
    let wanted = [from, to].map(|address| Some((address.ip().to_canonical(), address.port())));
    let local_port = format!(":{:04X}", from.port());
    let owner = |line: String| {
        // A busy machine has many thousands of lines, and parsing all would take seconds.
        if !line.split_ascii_whitespace().nth(1)?.ends_with(&local_port) {
            return None;
        }

        let fields: Vec<&str> = line.split_ascii_whitespace().collect();
        let [_, local, remote, _, _, _, _, user, _, inode, ..] = fields[..] else { return None };
        let owner = SocketOwner { user: user.parse().ok()?, inode: inode.parse().ok()? };
        // A closed socket has no inode, and is listed as root's.
        ([local, remote].map(parse_address) == wanted && owner.inode != 0).then_some(owner)
    };

    // An IPv6 socket can connect to an IPv4 address. The kernel may skip a line while other sockets
    // come and go, so the tables are read twice.
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].repeat(2);
    let files = tables.into_iter().filter_map(|table| File::open(table).ok());
    files.flat_map(|file| BufReader::new(file).lines().map_while(Result::ok)).find_map(owner)
}

/// Whether a process has a descriptor for this socket.
///
/// # Errors
/// If its descriptors may not be read.
pub fn has_socket(pid: u32, inode: u64) -> io::Result<bool> {
    let process = if pid == std::process::id() { "self".to_owned() } else { pid.to_string() };
    let descriptors = match fs::read_dir(format!("/proc/{process}/fd")) {
        // It has exited.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        descriptors => descriptors?,
    };

    let wanted = format!("socket:[{inode}]");
    for descriptor in descriptors {
        match descriptor.and_then(|descriptor| fs::read_link(descriptor.path())) {
            Ok(link) if link.as_os_str() == wanted.as_str() => return Ok(true),
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(false)
}

/// Reads `0100007F:26AC`: hexadecimal words in the byte order of the machine, and a port.
fn parse_address(text: &str) -> Option<(IpAddr, u16)> {
    let (words, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for at in (0..words.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(words.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    }

    let ip = match <[u8; 4]>::try_from(bytes) {
        Ok(v4) => IpAddr::from(v4),
        Err(v6) => IpAddr::from(<[u8; 16]>::try_from(v6).ok()?),
    };
    Some((ip.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_socket_has_an_owner_until_it_is_closed() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let to = listener.local_addr().unwrap();
        let client = TcpStream::connect(to).unwrap();
        let from = client.local_addr().unwrap();

        let owner = tcp_socket_owner(from, to).unwrap();
        assert_eq!(owner.user, crate::process::own_user());
        assert!(has_socket(std::process::id(), owner.inode).unwrap());

        drop(client);
        // A child of another test may hold a copy until it has started its program.
        assert!((0..1_000).any(|_| tcp_socket_owner(from, to).is_none()));
    }
}
