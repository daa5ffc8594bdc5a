//! Reads and sends the PROXY header at the start of a connection.

use std::io;
use std::net::SocketAddr;

use evenkeel_proxy_protocol::{
    MAX_PROXY_HEADER_BYTES, ProxyHeader, ProxyHeaderParse, read_proxy_header,
    write_local_proxy_header, write_proxy_header,
};
use evenkeel_types::{Destination, Reason};

use crate::buffer::io_buffer::BufferPool;
use crate::socket::connected::Socket;
use crate::stream::byte_stream::Stream;

/// Most headers are shorter than this.
const TYPICAL_HEADER_BYTES: usize = 128;

/// Reads the PROXY header at the start of a connection and passes it to `take`, leaving the
/// following bytes unread. Returns `None`, and consumes nothing, if the connection starts with
/// other data. There is no timeout; the caller must set one.
///
/// # Errors
/// [`Reason::ProxyHeaderBad`], or that the connection has ended.
pub async fn receive_proxy_header<T>(
    stream: &Stream,
    buffers: &BufferPool,
    take: impl FnOnce(&ProxyHeader<'_>) -> T,
) -> Result<Option<T>, Reason> {
    // Clients come through sockets and tunnels; any other stream is internal.
    if stream.socket().is_none() && !stream.is_tunnelled() {
        return Ok(None);
    }
    let mut first = buffers.buffer();
    let mut peeked = 0;
    loop {
        match stream.peek_beyond(peeked, &mut first).await {
            Ok(true) => {}
            Ok(false) if peeked == 0 => return Err(Reason::ClientClosed),
            Ok(false) => return Err(Reason::ProxyHeaderBad),
            Err(_) => return Err(Reason::ClientReset),
        }
        peeked = first.len();
        match read_proxy_header(first.filled())? {
            ProxyHeaderParse::NotProxy => return Ok(None),
            ProxyHeaderParse::Partial if peeked >= MAX_PROXY_HEADER_BYTES => {
                return Err(Reason::ProxyHeaderBad);
            }
            ProxyHeaderParse::Partial => first.consume(peeked),
            ProxyHeaderParse::Header(header, len) => {
                let taken = take(&header);
                first.consume(peeked);
                stream.skip_header(len, &mut first).map_err(|_| Reason::ClientReset)?;
                return Ok(Some(taken));
            }
        }
    }
}

/// Sends a PROXY header on a new connection, if its destination requires one.
pub(crate) fn send_proxy_header(socket: &Socket, to: &Destination) -> io::Result<()> {
    // Each address takes a system call, and only a header without a client has them.
    let needs_ends = to.proxy_header().is_some() && to.original_client().is_none();
    let ends = if needs_ends { socket.local_addr().zip(socket.peer_addr()) } else { None };

    match encode_proxy_header(to, ends) {
        Some(bytes) => socket.send_prefix(&bytes),
        None => Ok(()),
    }
}

/// Encodes the PROXY header that the destination requires, if any. `ends` holds our address and the
/// target's, if they have any.
pub fn encode_proxy_header(
    to: &Destination,
    ends: Option<(SocketAddr, SocketAddr)>,
) -> Option<Vec<u8>> {
    let version = to.proxy_header()?;
    let mut bytes = Vec::with_capacity(TYPICAL_HEADER_BYTES);
    match to.original_client() {
        Some(client) => {
            let header = ProxyHeader {
                addresses: client.addrs,
                authority: client.authority.as_deref(),
                unique_id: Some(&client.unique_id),
                tlvs: &client.tlvs,
                ..ProxyHeader::default()
            };
            write_proxy_header(&mut bytes, version, &header);
        }
        None => write_local_proxy_header(&mut bytes, version, ends),
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::sync::Arc;
    use std::time::Duration;

    use evenkeel_types::{DialAddr, OriginalClient, ProxyVersion};

    use crate::rt;

    /// What a server reads from a connection that begins with `pieces`, each sent once the one
    /// before it was seen.
    fn received(pieces: &[&[u8]]) -> (Result<Option<Option<SocketAddr>>, Reason>, Vec<u8>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let at = listener.local_addr().unwrap();
        let pieces: Vec<Vec<u8>> = pieces.iter().map(|piece| piece.to_vec()).collect();
        let client = std::thread::spawn(move || {
            let mut client = TcpStream::connect(at).unwrap();
            client.set_nodelay(true).unwrap();
            for piece in pieces {
                client.write_all(&piece).unwrap();
                // No event signals that the other side has peeked. Without the pause, the test is
                // weaker but not flaky.
                std::thread::sleep(Duration::from_millis(5));
            }
        });
        let (server, _) = listener.accept().unwrap();
        server.set_nonblocking(true).unwrap();
        let read = rt::run_worker(async move {
            let stream = Stream::from(Socket::new(server.into()).unwrap());
            let buffers = BufferPool::default();
            let heard = receive_proxy_header(&stream, &buffers, |header| {
                header.addresses.map(|ends| ends.0)
            })
            .await;
            let mut rest = Vec::new();
            let mut buffer = buffers.buffer();
            while heard.is_ok() {
                match std::future::poll_fn(|cx| stream.poll_read(cx, &mut buffer)).await {
                    Ok(1..) => rest.extend_from_slice(buffer.filled()),
                    _ => break,
                }
                buffer.consume(usize::MAX);
            }
            assert_eq!(stream.received(), rest.len() as u64);
            (heard, rest)
        });
        client.join().unwrap();
        read.unwrap()
    }

    #[test]
    fn consumes_only_the_header() {
        let line = "PROXY TCP4 192.0.2.1 10.0.0.1 9 80\r\n";
        let client: SocketAddr = "192.0.2.1:9".parse().unwrap();
        let whole = [line.as_bytes(), b"hello"].concat();
        assert_eq!(received(&[&whole]), (Ok(Some(Some(client))), b"hello".to_vec()));
        let pieces: Vec<&[u8]> = whole.chunks(7).collect();
        assert_eq!(received(&pieces), (Ok(Some(Some(client))), b"hello".to_vec()));
        assert_eq!(received(&[b"PROXY UNKNOWN\r\n"]), (Ok(Some(None)), vec![]));
        assert_eq!(received(&[b"GET /", b" HTTP/1.1"]), (Ok(None), b"GET / HTTP/1.1".to_vec()));
        assert_eq!(received(&[b"PRO", b"T"]).0, Ok(None));
        assert_eq!(received(&[b"PROXY TCP4\r\n"]).0, Err(Reason::ProxyHeaderBad));
        assert_eq!(
            received(&[b"PROXY TCP4 192"]).0,
            Err(Reason::ProxyHeaderBad),
            "it ends within the header"
        );
        assert_eq!(received(&[]).0, Err(Reason::ClientClosed));
    }

    #[test]
    fn sends_the_header_that_the_destination_requires() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let at = listener.local_addr().unwrap();
        let plain =
            Destination::new(DialAddr::Addresses(Arc::new([at])), None, Duration::from_secs(5));
        let addrs = Some(("192.0.2.1:9".parse().unwrap(), "10.0.0.1:80".parse().unwrap()));
        let client = OriginalClient { addrs, authority: None, unique_id: vec![], tlvs: vec![] };
        let shown = plain.clone().with_client_forwarding(false, Some(ProxyVersion::V1));
        for (to, expected) in [
            (shown.for_client(client), "PROXY TCP4 192.0.2.1 10.0.0.1 9 80\r\n".to_owned()),
            (shown, String::new()),
            (plain, String::new()),
        ] {
            let has_header = to.proxy_header().is_some();
            let from =
                rt::run_worker(async { crate::connect(&to).await.unwrap().local_addr().unwrap() });
            let mut sent = String::new();
            listener.accept().unwrap().0.read_to_string(&mut sent).unwrap();
            let own = format!(
                "PROXY TCP4 127.0.0.1 127.0.0.1 {} {}\r\n",
                from.unwrap().port(),
                at.port()
            );
            let expected = if has_header && expected.is_empty() { own } else { expected };
            assert_eq!(sent, expected);
        }
    }
}
