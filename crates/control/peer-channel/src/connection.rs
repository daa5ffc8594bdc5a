//! One connection to a peer.
//!
//! | State | Ends when |
//! |---|---|
//! | Opening | TLS and both hellos are done |
//! | Open | [`PeerConnection::run`] registers it, or finds that another connection is preferred |
//! | In use | it breaks or falls silent, the peer's key is withdrawn, or the channel drops its link |
//!
//! Reading and writing run concurrently, so two nodes that both send much cannot block each other.
//! Heartbeats reveal a dead peer within seconds, where TCP would take minutes.

use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use evenkeel_mux::Role;
use evenkeel_tls::ClusterKeys;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use crate::channel::{Activity, Incoming, Outgoing, Peer, PeerChannel, PeerId, Route};
use crate::error::ChannelError;
use crate::wire::{Frame, Hello};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// For the handshake, and for each frame.
const IO_TIMEOUT: Duration = Duration::from_secs(5);
/// These two apply instead while the cluster is quiet.
const QUIET_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
const QUIET_TIMEOUT: Duration = Duration::from_secs(30);

/// An authenticated connection that is not in use yet.
#[derive(Debug)]
pub struct PeerConnection {
    stream: TlsStream<TcpStream>,
    keys: ClusterKeys,
    route: Route,
    peer: Peer,
    dialer: PeerId,
    /// The topics of both sides, as bits.
    topics: u16,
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
            let mut stream = tls_handshake(socket, role, &keys).await?;

            let ours = Hello { sender: channel.own().clone(), topics: channel.topics(route) };
            stream.write_all(&ours.encode()).await?;
            stream.flush().await?;
            let theirs = Hello::read(&mut stream).await?;

            let dialer = if role == Role::Client { ours.sender.id } else { theirs.sender.id };
            let topics = ours.topics & theirs.topics;
            Ok(Self { stream, keys, route, peer: theirs.sender, dialer, topics })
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
    ) -> Result<(), ChannelError> {
        let Some(mut registration) = channel.register(self.route, self.peer.id, self.dialer) else {
            return Ok(());
        };
        let streams = channel.open_streams(&self.peer, self.topics)?;

        // A reload may change the keys, so the peer's is checked again for each frame.
        let (_, session) = self.stream.get_ref();
        let presented = session.peer_certificates().and_then(<[_]>::first).cloned();
        let is_member = || match (current_keys(), &presented) {
            (Some(current), Some(presented)) => current.still_accepts(presented, &self.keys),
            _ => false,
        };

        let never_quiet = Activity::default();
        let activity = match self.route {
            Route::Cluster => channel.cluster_activity(),
            Route::Sync => &never_quiet,
        };

        let (reader, writer) = tokio::io::split(self.stream);
        tokio::select! {
            ended = read_frames(reader, streams.incoming, activity, is_member) => ended,
            ended = write_frames(writer, streams.outgoing, activity) => ended,
            _ = &mut registration.closed => Ok(()),
        }
    }
}

async fn tls_handshake(
    socket: TcpStream,
    role: Role,
    keys: &ClusterKeys,
) -> io::Result<TlsStream<TcpStream>> {
    match role {
        Role::Client => {
            // A placeholder: the keys verify the peer without a name.
            let name = IpAddr::from(Ipv4Addr::UNSPECIFIED).into();
            let connector = TlsConnector::from(Arc::clone(&keys.client));
            Ok(connector.connect(name, socket).await?.into())
        }
        Role::Server => {
            let acceptor = TlsAcceptor::from(Arc::clone(&keys.server));
            Ok(acceptor.accept(socket).await?.into())
        }
    }
}

async fn read_frames(
    mut reader: impl AsyncRead + Unpin,
    mut streams: Incoming,
    activity: &Activity,
    is_member: impl Fn() -> bool,
) -> Result<(), ChannelError> {
    loop {
        let Frame { topic, message } = read_in_time(&mut reader, activity).await?;
        if !is_member() {
            return Err(ChannelError::KeyRejected);
        }

        // Heartbeats and unknown topics have no stream, and so no effect.
        if message.is_empty() {
            streams.remove(&topic);
        } else if let Some(stream) = streams.get(&topic) {
            // A subscriber that has left has also told the peer.
            let _ = stream.send(message).await;
        }
    }
}

async fn read_in_time(
    reader: &mut (impl AsyncRead + Unpin),
    activity: &Activity,
) -> Result<Frame, ChannelError> {
    let mut reading = pin!(Frame::read(reader));
    let begun = Instant::now();
    let mut deadline = begun + IO_TIMEOUT;
    while Instant::now() < deadline {
        if let Ok(frame) = timeout(HEARTBEAT_INTERVAL, reading.as_mut()).await {
            return frame;
        }
        if activity.is_quiet() {
            deadline = (Instant::now() + IO_TIMEOUT).min(begun + QUIET_TIMEOUT);
        }
    }
    Err(ChannelError::TimedOut)
}

async fn write_frames(
    mut writer: impl AsyncWrite + Unpin,
    mut streams: Outgoing,
    activity: &Activity,
) -> Result<(), ChannelError> {
    let mut last_sent = Instant::now();
    loop {
        let next = poll_fn(|cx| poll_next_frame(cx, &mut streams));
        let frame = match timeout(HEARTBEAT_INTERVAL, next).await {
            Ok(frame) => {
                activity.mark_sent();
                frame
            }
            Err(_) if activity.is_quiet() && last_sent.elapsed() < QUIET_HEARTBEAT_INTERVAL => {
                continue;
            }
            Err(_) => Frame::HEARTBEAT,
        };
        last_sent = Instant::now();

        writer.write_all(&frame.encode()).await?;
        writer.flush().await?;
    }
}

fn poll_next_frame(cx: &mut Context<'_>, streams: &mut Outgoing) -> Poll<Frame> {
    for index in 0..streams.len() {
        let (topic, ref mut stream) = streams[index];
        match stream.poll_recv(cx) {
            Poll::Pending => {}
            Poll::Ready(Some(message)) => {
                // This topic goes last, so that a busy one cannot delay the others.
                streams[index..].rotate_left(1);
                return Poll::Ready(Frame { topic, message });
            }
            Poll::Ready(None) => {
                streams.remove(index);
                return Poll::Ready(Frame::end_of(topic));
            }
        }
    }
    Poll::Pending
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn heartbeats_are_rare_and_awaited_longer_only_while_the_cluster_is_quiet() {
        for (quiet_ms, heartbeats, timeout_s) in [(0, 60, 5), (12_500, 49, 17), (99_000, 6, 30)] {
            let activity = Activity::default();
            activity.set_quiet(true);
            let waking = async {
                sleep(Duration::from_millis(quiet_ms)).await;
                activity.set_quiet(false);
            };

            let mut sent = Vec::new();
            let writing = write_frames(&mut sent, Vec::new(), &activity);
            let reading = async {
                let (mut silent, _peer) = tokio::io::duplex(1);
                let begun = Instant::now();
                assert!(read_in_time(&mut silent, &activity).await.is_err());
                assert_eq!(begun.elapsed().as_secs(), timeout_s);
            };

            let _ = tokio::join!(waking, timeout(Duration::from_millis(60_500), writing), reading);
            assert_eq!(sent.len(), heartbeats * Frame::HEARTBEAT.encode().len());
        }
    }
}
