//! The handshake between two machines that know the same secret. The connection then continues as the
//! peer channel.
//!
//! ```text
//! both:      MAGIC · 16 random bytes        these and the secret yield a key for each direction
//! both:      [identity]                     [ ]: length (2) · encrypted message
//! ```

use std::io::{self, ErrorKind};
use std::time::Duration;

use evenkeel_config::AffinitySyncConfig;
use evenkeel_peer_channel::PeerId;
use evenkeel_tls::{MessageCipher, TokenKey};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The protocol with its version.
const MAGIC: &[u8; 16] = b"evenkeel sync 1\n";
/// How long any step may take. A peer that works sends something four times a second.
const IO_TIMEOUT: Duration = Duration::from_secs(5);
/// Follows the ID in an identity.
const HAS_CHANNEL: u8 = 1;

/// Which end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Sender,
    Receiver,
}

/// Returns the connection with the ID of the other end, once that has proved to know one of the
/// secrets. Each end encrypts with its own `secret`.
pub(crate) async fn handshake(
    mut stream: TcpStream,
    side: Side,
    config: &AffinitySyncConfig,
    own_id: PeerId,
) -> io::Result<(TcpStream, PeerId)> {
    stream.set_nodelay(true)?;
    let random = evenkeel_net::random_bytes::<16>()
        .ok_or_else(|| io::Error::other("the system's random number generator failed"))?;
    let sent = [*MAGIC, random].concat();
    let mut received = [0; 32];
    with_timeout(stream.write_all(&sent)).await?;
    with_timeout(stream.read_exact(&mut received)).await?;
    if !received.starts_with(MAGIC) {
        return Err(io::Error::other("the peer does not speak the sync protocol"));
    }
    // The side is part of the key derivation, so our own messages cannot be reflected back to
    // us.
    let seal = |key: &TokenKey, is_sender: bool, from: &[u8], to: &[u8]| {
        MessageCipher::new(key, &[&[u8::from(is_sender)], from, to].concat())
            .ok_or(ErrorKind::OutOfMemory)
    };
    let mut ours = seal(&config.key, side == Side::Sender, &sent, &received)?;
    let identity = [&own_id.to_be_bytes()[..], &[HAS_CHANNEL]].concat();
    write_message(&mut stream, &mut ours, identity).await?;

    let sealed = read_sealed(&mut stream).await?;
    for key in std::iter::once(&config.key).chain(&config.other_key) {
        let mut theirs = seal(key, side != Side::Sender, &received, &sent)?;
        if let Some(other) = theirs.decrypt(sealed.clone()) {
            return Ok((stream, read_identity(&other)?));
        }
    }
    Err(io::Error::other("the peer has a different `secret`"))
}

pub(crate) async fn with_timeout<T>(step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(IO_TIMEOUT, step).await.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into()))
}

async fn write_message(
    stream: &mut TcpStream,
    cipher: &mut MessageCipher,
    message: Vec<u8>,
) -> io::Result<()> {
    let sealed = cipher.encrypt(message).ok_or(ErrorKind::InvalidInput)?;
    let len = u16::try_from(sealed.len()).map_err(io::Error::other)?;
    with_timeout(stream.write_all(&[&len.to_be_bytes()[..], &sealed].concat())).await
}

async fn read_sealed(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut sealed = vec![0; with_timeout(stream.read_u16()).await?.into()];
    with_timeout(stream.read_exact(&mut sealed)).await?;
    Ok(sealed)
}

fn read_identity(identity: &[u8]) -> io::Result<PeerId> {
    match identity.split_first_chunk() {
        Some((id, [HAS_CHANNEL, ..])) => Ok(PeerId::from_be_bytes(*id)),
        _ => Err(io::Error::other("the peer is older than 0.9.0; upgrade it")),
    }
}
