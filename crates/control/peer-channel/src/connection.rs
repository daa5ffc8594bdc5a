//! The handshake and the frames of one connection.

use std::collections::HashMap;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use evenkeel_mux::Role;
use evenkeel_tls::ClusterKeys;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use crate::channel::{Peer, PeerChannel, PeerId, Route};

/// Precedes the peer channel's TLS on the cluster's port.
pub const PEER_PREFACE: [u8; 8] = *b"EVKL1 P\n";
/// The longest message.
pub const MAX_MESSAGE_BYTES: usize = 1 << 20;
const VERSION: u8 = 1;
const HEARTBEAT: u8 = u8::MAX;
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// For the handshake, and for each frame.
const IO_TIMEOUT: Duration = Duration::from_secs(5);

/// An authenticated connection that is not in use yet.
#[derive(Debug)]
pub struct PeerConnection {
    stream: TlsStream<TcpStream>,
    keys: ClusterKeys,
    route: Route,
    peer: Peer,
    dialer: PeerId,
    topics: u8,
}

impl PeerConnection {
    /// Performs the TLS handshake, and exchanges hellos.
    ///
    /// # Errors
    /// The connection breaks or times out, or the peer has another key.
    pub async fn open(
        channel: &PeerChannel,
        socket: TcpStream,
        role: Role,
        route: Route,
        keys: ClusterKeys,
    ) -> io::Result<Self> {
        let opening = async {
            socket.set_nodelay(true)?;
            let mut stream: TlsStream<_> = match role {
                // The keys verify the peer without a name.
                Role::Client => {
                    let name = std::net::IpAddr::from(Ipv4Addr::UNSPECIFIED).into();
                    TlsConnector::from(Arc::clone(&keys.client)).connect(name, socket).await?.into()
                }
                Role::Server => {
                    TlsAcceptor::from(Arc::clone(&keys.server)).accept(socket).await?.into()
                }
            };
            let (own, offered) = (&channel.own, channel.topics(route));
            let name = &own.name.as_bytes()[..own.name.len().min(u8::MAX.into())];
            stream
                .write_all(
                    &[&[VERSION, offered][..], &own.id.to_be_bytes(), &[name.len() as u8], name]
                        .concat(),
                )
                .await?;
            stream.flush().await?;
            let _version = stream.read_u8().await?;
            let (topics, id) = (stream.read_u8().await? & offered, stream.read_u64().await?);
            let mut name = vec![0; stream.read_u8().await?.into()];
            stream.read_exact(&mut name).await?;
            let peer =
                Peer { id, name: String::from_utf8_lossy(&name).replace(char::is_control, "") };
            let dialer = if role == Role::Client { own.id } else { id };
            Ok(Self { stream, keys, route, peer, dialer, topics })
        };
        timeout(IO_TIMEOUT, opening).await?
    }

    /// The other side.
    pub fn peer(&self) -> &Peer {
        &self.peer
    }

    /// Carries messages until the connection ends, another one replaces it, or `current_keys` no
    /// longer accept the peer.
    ///
    /// # Errors
    /// Why it has broken.
    pub async fn run(
        self,
        channel: &PeerChannel,
        current_keys: impl Fn() -> Option<ClusterKeys>,
    ) -> io::Result<()> {
        let Some((mut registration, ends)) =
            channel.register(self.route, &self.peer, self.dialer, self.topics)
        else {
            return Ok(());
        };
        let presented = self.stream.get_ref().1.peer_certificates().and_then(<[_]>::first).cloned();
        let is_member = || {
            current_keys()
                .zip(presented.as_ref())
                .is_some_and(|(now, key)| now.still_accepts(key, &self.keys))
        };
        let (incoming, outgoing) =
            ends.into_iter().map(|(topic, (to, from))| ((topic, to), (topic, from))).unzip();
        let (reader, writer) = tokio::io::split(self.stream);
        tokio::select! {
            ended = read_frames(reader, incoming, is_member) => ended,
            ended = write_frames(writer, outgoing) => ended,
            _ = &mut registration.closed => Ok(()),
        }
    }
}

async fn read_frames(
    mut reader: impl AsyncRead + Unpin,
    mut streams: HashMap<u8, mpsc::Sender<Vec<u8>>>,
    is_member: impl Fn() -> bool,
) -> io::Result<()> {
    loop {
        let frame = async {
            let (topic, length) = (reader.read_u8().await?, reader.read_u32().await? as usize);
            let mut message = (length <= MAX_MESSAGE_BYTES)
                .then(|| vec![0; length])
                .ok_or(ErrorKind::InvalidData)?;
            reader.read_exact(&mut message).await.map(|_| (topic, message))
        };
        let (topic, message) = timeout(IO_TIMEOUT, frame).await??;
        if !is_member() {
            return Err(io::Error::other("its key is no longer accepted"));
        }
        if message.is_empty() {
            streams.remove(&topic);
        } else if let Some(stream) = streams.get(&topic) {
            // A subscriber that has left has also told the peer.
            let _ = stream.send(message).await;
        }
    }
}

async fn write_frames(
    mut writer: impl AsyncWrite + Unpin,
    mut streams: Vec<(u8, mpsc::Receiver<Vec<u8>>)>,
) -> io::Result<()> {
    loop {
        let next = poll_fn(|cx| {
            let ready = streams.iter_mut().enumerate().find_map(|(at, (_, stream))| {
                match stream.poll_recv(cx) {
                    Poll::Ready(message) => Some((at, message)),
                    Poll::Pending => None,
                }
            });
            ready.map_or(Poll::Pending, Poll::Ready)
        });
        let (topic, message) = match timeout(HEARTBEAT_INTERVAL, next).await {
            Ok((at, message)) => {
                // Topics take turns.
                let (topic, stream) = streams.remove(at);
                streams.extend(message.is_some().then_some((topic, stream)));
                (topic, message.unwrap_or_default())
            }
            Err(_) => (HEARTBEAT, Vec::new()),
        };
        writer
            .write_all(&[&[topic][..], &(message.len() as u32).to_be_bytes(), &message].concat())
            .await?;
        writer.flush().await?;
    }
}
