//! The wire format. Numbers are big-endian, and lengths in bytes.
//!
//! ```text
//! hello  = version (1) · topics (1, as bits) · process ID (8) · length of name (1) · name
//! frame  = topic (1) · length (4) · message
//! ```
//!
//! Each side first sends a hello, and the topics of both are used. Later versions keep this format
//! for the topics that they share with version 1. An empty message ends its topic; topic 255 is a
//! heartbeat. The bits end at topic 7, so a node offers topic 8 by sending version 2 or later.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt};

use crate::channel::Peer;
use crate::error::ChannelError;

/// Precedes the peer channel's TLS on the cluster's port.
pub const PEER_PREFACE: [u8; 8] = *b"EVKL1 P\n";
/// The longest message.
pub const MAX_MESSAGE_BYTES: usize = 1 << 20;
const VERSION: u8 = 1;
const VERSION_WITH_TOPIC_8: u8 = 2;

pub(crate) struct Hello {
    pub(crate) sender: Peer,
    /// One bit for each topic that it has a subscriber for.
    pub(crate) topics: u16,
}

pub(crate) struct Frame {
    /// A number, since a newer peer may know further topics.
    pub(crate) topic: u8,
    pub(crate) message: Vec<u8>,
}

impl Hello {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let name = self.sender.name.as_bytes();
        let length = u8::try_from(name.len()).unwrap_or(u8::MAX);

        let [topics, later_topics] = self.topics.to_le_bytes();
        let version = if later_topics == 0 { VERSION } else { VERSION_WITH_TOPIC_8 };

        let mut bytes = vec![version, topics];
        bytes.extend(self.sender.id.to_be_bytes());
        bytes.push(length);
        bytes.extend(&name[..length.into()]);
        bytes
    }

    pub(crate) async fn read(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        // Every version is accepted, because the newer side adapts.
        let has_topic_8 = reader.read_u8().await? >= VERSION_WITH_TOPIC_8;
        let topics = u16::from_le_bytes([reader.read_u8().await?, has_topic_8.into()]);
        let id = reader.read_u64().await?;
        let mut name = vec![0; reader.read_u8().await?.into()];
        reader.read_exact(&mut name).await?;

        // The name appears in logs.
        let name = String::from_utf8_lossy(&name).replace(char::is_control, "");
        Ok(Self { sender: Peer { id, name }, topics })
    }
}

impl Frame {
    pub(crate) const HEARTBEAT: Self = Self::end_of(u8::MAX);

    pub(crate) const fn end_of(topic: u8) -> Self {
        Self { topic, message: Vec::new() }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![self.topic];
        bytes.extend((self.message.len() as u32).to_be_bytes());
        bytes.extend(&self.message);
        bytes
    }

    pub(crate) async fn read(reader: &mut (impl AsyncRead + Unpin)) -> Result<Self, ChannelError> {
        let topic = reader.read_u8().await?;
        let length = reader.read_u32().await? as usize;
        if length > MAX_MESSAGE_BYTES {
            return Err(ChannelError::MessageTooLong(length));
        }

        let mut message = vec![0; length];
        reader.read_exact(&mut message).await?;
        Ok(Self { topic, message })
    }
}
