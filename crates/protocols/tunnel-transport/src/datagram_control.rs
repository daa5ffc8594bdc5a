//! Messages that let the flows in a stream of datagrams continue on another stream. The flows of
//! such a series of streams are a session.
//!
//! ```text
//! balancer                          agent
//! Offer                     ──────▶ finds or creates the session
//!                           ◀────── Accepted
//! Moving, in its upgrade    ──────▶ keeps the flows for the new process's Offer
//!                           ◀────── Moving, in its upgrade
//! ends the stream           ──────▶ hands the flows to the new process
//! Offer, on another stream  ──────▶
//! ```
//!
//! Each is a datagram from `0.0.0.0:0`, which agents of release 0.1.0 drop as `bad-source`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use crate::datagram::{Datagram, FlowAddrs};

const NO_IP: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
const CONTROL_ADDRS: FlowAddrs = FlowAddrs { client: SocketAddr::new(NO_IP, 0), local: NO_IP };

/// A message about the stream itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DatagramControl {
    /// The first frame from a balancer. It is repeated when the idle timeout changes.
    Offer(SessionOffer),
    /// The agent serves the session on this stream.
    Accepted,
    /// The sender is being replaced, and the session continues on another stream.
    Moving,
    /// The agent's server has refused a datagram of this flow, with ICMP's port unreachable.
    Refused(FlowAddrs),
    /// From a later version.
    Unknown,
}

/// The session that a stream belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionOffer {
    /// Unguessable, since it gives access to the replies of the session's flows.
    pub id: u64,
    /// An earlier stream had this session. No datagrams follow until the offer is accepted.
    pub is_resumed: bool,
    /// The balancer's `idle_timeout`; 0 if it is not set, and `u64::MAX` for never.
    pub idle_timeout_ms: u64,
}

impl DatagramControl {
    /// `None` if the frame is a real datagram. Later versions may append fields.
    pub fn read(frame: &Datagram<'_>) -> Option<Self> {
        (frame.addrs == CONTROL_ADDRS).then(|| match frame.payload {
            [b'O', fields @ ..] => SessionOffer::read(fields).map_or(Self::Unknown, Self::Offer),
            [b'A', ..] => Self::Accepted,
            [b'M', ..] => Self::Moving,
            [b'R', flow @ ..] if let Ok(Some(flow)) = Datagram::read(flow) => {
                Self::Refused(flow.addrs)
            }
            _ => Self::Unknown,
        })
    }

    /// Appends the frame.
    pub fn write(&self, out: &mut Vec<u8>) {
        let payload = match self {
            Self::Offer(offer) => [
                &[b'O', offer.is_resumed.into()][..],
                &offer.id.to_be_bytes(),
                &offer.idle_timeout_ms.to_be_bytes(),
            ]
            .concat(),
            Self::Accepted => vec![b'A'],
            Self::Moving => vec![b'M'],
            Self::Refused(addrs) => {
                let mut payload = vec![b'R'];
                let _ = Datagram { addrs: *addrs, payload: &[] }.write(&mut payload);
                payload
            }
            Self::Unknown => Vec::new(),
        };
        // It fails only for long payloads.
        let _ = Datagram { addrs: CONTROL_ADDRS, payload: &payload }.write(out);
    }
}

impl SessionOffer {
    fn read(fields: &[u8]) -> Option<Self> {
        let (is_resumed, fields) = fields.split_first()?;
        let (id, fields) = fields.split_first_chunk()?;
        Some(Self {
            id: u64::from_be_bytes(*id),
            is_resumed: *is_resumed != 0,
            idle_timeout_ms: u64::from_be_bytes(*fields.first_chunk()?),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_messages_round_trip_and_differ_from_datagrams() {
        use DatagramControl::{Accepted, Moving, Offer, Refused, Unknown};
        let offer = SessionOffer { id: 7, is_resumed: true, idle_timeout_ms: u64::MAX };
        let flow = FlowAddrs { client: "192.0.2.1:7".parse().unwrap(), local: NO_IP };
        for control in [Offer(offer), Accepted, Moving, Refused(flow), Unknown] {
            let mut out = Vec::new();
            control.write(&mut out);
            let mut frame = Datagram::read(&out).unwrap().unwrap();
            assert_eq!(DatagramControl::read(&frame), Some(control));
            frame.addrs.client.set_port(1);
            assert_eq!(DatagramControl::read(&frame), None);
        }
    }
}
