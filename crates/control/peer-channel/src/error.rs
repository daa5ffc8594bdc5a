//! Why a connection has ended.

use std::io;

/// Why a connection that was in use has broken.
#[derive(Debug, thiserror::Error)]
pub enum ChannelError {
    /// The socket or TLS has failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// Not even a heartbeat has arrived.
    #[error("timed out")]
    TimedOut,
    /// The peer has announced a message of this many bytes.
    #[error("its message of {0} bytes is too long")]
    MessageTooLong(usize),
    /// The keys have changed since the handshake.
    #[error("its key is no longer accepted")]
    KeyRejected,
    /// A subscriber has not taken its earlier streams.
    #[error("too many new connections are waiting")]
    SubscriberBusy,
}

impl From<ChannelError> for io::Error {
    fn from(error: ChannelError) -> Self {
        match error {
            ChannelError::Io(error) => error,
            error => Self::other(error),
        }
    }
}
