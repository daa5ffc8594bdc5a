//! A connection between two machines that know the same secret. If both identities end with
//! [`HAS_CHANNEL`], it continues as the peer channel. Otherwise, which is the case with version 0.2
//! and older, it carries rounds in one direction.
//!
//! ```text
//! both:      MAGIC · 16 random bytes        these and the secret yield a key for each direction
//! both:      [identity]                     [ ]: length (2) · encrypted message
//! sender:    [batch] … []                   one round
//! receiver:  [WANT_UPDATES] or [WANT_ALL]   acknowledges the round, and requests the next
//! ```

use std::io::{self, ErrorKind};
use std::time::Duration;

use evenkeel_config::AffinitySyncConfig;
use evenkeel_tls::{MessageCipher, TokenKey};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The protocol with its version.
const MAGIC: &[u8; 16] = b"evenkeel sync 1\n";
/// How long any step may take. A peer that works sends something four times a second.
const IO_TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const HAS_CHANNEL: u8 = 1;
pub(crate) const WANT_UPDATES: &[u8] = b"news";
pub(crate) const WANT_ALL: &[u8] = b"all";

/// Which end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Sender,
    Receiver,
}

pub(crate) struct SyncConnection {
    stream: TcpStream,
    ours: MessageCipher,
    theirs: MessageCipher,
}

impl SyncConnection {
    /// Returns it with the identity of the other end, once that has proved to know one of the
    /// secrets. Each end encrypts with its own `secret`.
    pub(crate) async fn open(
        mut stream: TcpStream,
        side: Side,
        config: &AffinitySyncConfig,
        identity: &[u8],
    ) -> io::Result<(Self, Vec<u8>)> {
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
        write_message(&mut stream, &mut ours, identity.to_vec()).await?;

        let sealed = read_sealed(&mut stream).await?;
        for key in std::iter::once(&config.key).chain(&config.other_key) {
            let mut theirs = seal(key, side != Side::Sender, &received, &sent)?;
            if let Some(other) = theirs.decrypt(sealed.clone()) {
                return Ok((Self { stream, ours, theirs }, other));
            }
        }
        Err(different_secret())
    }

    pub(crate) fn into_socket(self) -> TcpStream {
        self.stream
    }

    pub(crate) async fn send(&mut self, message: Vec<u8>) -> io::Result<()> {
        write_message(&mut self.stream, &mut self.ours, message).await
    }

    pub(crate) async fn receive(&mut self) -> io::Result<Vec<u8>> {
        let sealed = read_sealed(&mut self.stream).await?;
        self.theirs.decrypt(sealed).ok_or_else(different_secret)
    }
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

fn different_secret() -> io::Error {
    io::Error::other("the peer has a different `secret`")
}
