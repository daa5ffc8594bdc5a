//! Optional WebSocket framing around the bytes of a tunnel.

use evenkeel_tunnel_transport::websocket::{
    FrameEvent, FrameReader, Mask, Opcode, apply_mask, frame_header,
};
use evenkeel_types::{Reason, SplitMix64};

/// Wraps a tunnel's bytes in binary WebSocket messages, or passes them through.
#[derive(Debug)]
pub struct Framing {
    /// `None`: the bytes pass as they are.
    reader: Option<FrameReader>,
    /// Generates a client's masking keys. Third parties do not choose what we send, so the keys
    /// need not be secret.
    masks: Option<SplitMix64>,
    /// Queued pong and close frames.
    control_frames: Vec<u8>,
    /// An empty message ends its sender's direction.
    has_half_close: bool,
}

impl Framing {
    /// No framing, for a connection that no HTTP proxy has to parse.
    pub fn none() -> Self {
        Self { reader: None, masks: None, control_frames: Vec::new(), has_half_close: false }
    }

    /// For the side that accepted the connection.
    pub fn server() -> Self {
        Self {
            reader: Some(FrameReader::for_client_frames()),
            masks: None,
            control_frames: Vec::new(),
            has_half_close: false,
        }
    }

    /// For the side that opened the connection; `random` seeds the masking keys.
    pub fn client(random: u64) -> Self {
        Self {
            reader: Some(FrameReader::for_server_frames()),
            masks: Some(SplitMix64::new(random)),
            control_frames: Vec::new(),
            has_half_close: false,
        }
    }

    /// Lets an empty message stand for a half-close, if both ends have agreed on that. Without
    /// WebSocket framing, it has no effect.
    pub fn with_half_close(self, is_agreed: bool) -> Self {
        Self { has_half_close: is_agreed && self.reader.is_some(), ..self }
    }

    /// See [`Framing::with_half_close`].
    pub(crate) fn has_half_close(&self) -> bool {
        self.has_half_close
    }

    /// Whether the peer has half-closed with a message.
    pub(crate) fn is_peer_finished(&self) -> bool {
        self.has_half_close && self.reader.as_ref().is_some_and(FrameReader::has_read_empty_message)
    }

    /// Appends the message that half-closes.
    pub(crate) fn encode_half_close(&mut self, out: &mut Vec<u8>) {
        out.append(&mut self.control_frames);
        out.extend_from_slice(&frame_header(Opcode::Binary, 0, self.mask()));
    }

    /// Whether bytes pass as they are.
    pub(crate) fn is_none(&self) -> bool {
        self.reader.is_none()
    }

    /// Calls `each` with every piece of payload in the received bytes.
    ///
    /// # Errors
    /// Errors of `each`, or the reason if the peer closes the WebSocket or violates its protocol.
    /// The next [`Framing::encode`] then sends a close frame.
    pub(crate) fn decode(
        &mut self,
        mut received: &mut [u8],
        mut each: impl FnMut(&[u8]) -> Result<(), Reason>,
    ) -> Result<(), Reason> {
        while !received.is_empty() {
            let Some(reader) = &mut self.reader else { return each(received) };
            let read = match reader.advance(received) {
                Ok(read) => read,
                Err(reason) => {
                    self.queue_control_frame(Opcode::Close, &FrameReader::close_code(Some(reason)));
                    return Err(reason);
                }
            };
            let consumed = read.consumed;
            match read.event {
                FrameEvent::Nothing => {}
                FrameEvent::Payload(payload) => each(&received[payload])?,
                FrameEvent::Ping(ping_payload) => {
                    let ping_payload = ping_payload.to_vec();
                    // A peer that pings faster than it reads only gets the latest pong.
                    self.control_frames.clear();
                    self.queue_control_frame(Opcode::Pong, &ping_payload);
                }
                FrameEvent::Close(_) => {
                    self.queue_control_frame(Opcode::Close, &FrameReader::close_code(None));
                    return Err(Reason::ClientClosed);
                }
            }
            received = &mut received[consumed..];
        }
        Ok(())
    }

    /// Appends queued control frames, then the output of `write` as one message.
    pub(crate) fn encode(&mut self, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
        if self.is_none() {
            return write(out);
        }
        out.append(&mut self.control_frames);
        // The header depends on the length: leave room for the longest one.
        let begin = out.len();
        out.resize(begin + MAX_HEADER_BYTES, 0);
        write(out);
        let length = out.len() - begin - MAX_HEADER_BYTES;
        if length == 0 {
            return out.truncate(begin);
        }
        let mask = self.mask();
        if let Some(mask) = mask {
            apply_mask(&mut out[begin + MAX_HEADER_BYTES..], mask);
        }
        let header = frame_header(Opcode::Binary, length, mask);
        let unused = MAX_HEADER_BYTES - header.len();
        out[begin + unused..begin + MAX_HEADER_BYTES].copy_from_slice(&header);
        out.drain(begin..begin + unused);
    }

    fn queue_control_frame(&mut self, opcode: Opcode, payload: &[u8]) {
        let mask = self.mask();
        self.control_frames.extend_from_slice(&frame_header(opcode, payload.len(), mask));
        let begin = self.control_frames.len();
        self.control_frames.extend_from_slice(payload);
        if let Some(mask) = mask {
            apply_mask(&mut self.control_frames[begin..], mask);
        }
    }

    fn mask(&mut self) -> Option<Mask> {
        self.masks.as_mut().map(|masks| (masks.next_u64() as u32).to_ne_bytes())
    }
}

/// Two bytes, a length of eight, and a mask.
const MAX_HEADER_BYTES: usize = 14;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_and_server_round_trip() {
        let mut client = Framing::client(7);
        let mut server = Framing::server();
        let text = vec![b'x'; 70_000];
        for length in [0, 1, 125, 126, 65_535, 65_536, 70_000] {
            let mut sent = Vec::new();
            client.encode(&mut sent, |out| out.extend_from_slice(&text[..length]));
            assert_eq!(sent.is_empty(), length == 0);
            let mut read = Vec::new();
            for piece in sent.chunks_mut(1000) {
                let each = |piece: &[u8]| {
                    read.extend_from_slice(piece);
                    Ok(())
                };
                server.decode(piece, each).unwrap();
            }
            assert!(read == text[..length], "{length}");
        }
    }

    #[test]
    fn an_empty_message_half_closes_only_by_agreement() {
        let mut sent = Vec::new();
        Framing::client(1).encode_half_close(&mut sent);
        // Empty frames that are part of a longer message do not count.
        let fragmented = b"\x02\x80    \x00\x81    x\x80\x80    ".to_vec();
        for (mut bytes, is_agreed, is_finished) in
            [(sent.clone(), true, true), (sent, false, false), (fragmented, true, false)]
        {
            let mut server = Framing::server().with_half_close(is_agreed);
            server.decode(&mut bytes, |_| Ok(())).unwrap();
            assert_eq!(server.is_peer_finished(), is_finished);
        }
        assert!(!Framing::none().with_half_close(true).has_half_close());
    }

    #[test]
    fn responds_to_ping_and_reports_close() {
        let mut server = Framing::server();
        let mut client = Framing::client(1);
        client.queue_control_frame(Opcode::Ping, b"you?");
        client.queue_control_frame(Opcode::Close, &1000_u16.to_be_bytes());
        let mut sent = Vec::new();
        client.encode(&mut sent, |_| {});
        assert_eq!(server.decode(&mut sent, |_| Ok(())), Err(Reason::ClientClosed));
        let mut control_frames = Vec::new();
        server.encode(&mut control_frames, |_| {});
        assert_eq!(control_frames, b"\x8a\x04you?\x88\x02\x03\xe8");
    }
}
