//! Replies from another port of the target's address. A TFTP server serves each transfer from a new
//! port (RFC 1350), and some other servers send from a second socket.

use evenkeel_config::ReplyPort;

/// What a flow knows about the ports of its target.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct TargetPorts {
    phase: Phase,
    /// The other port that replied last, or 0. As bytes, so that a flow's state needs no padding.
    other: [u8; 2],
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    /// The target's own port has not replied.
    #[default]
    Open,
    /// It has.
    Settled,
    /// The client has requested a TFTP transfer, whose port is not known yet.
    Requested,
    /// The client's datagrams go to the other port.
    Following,
}

impl TargetPorts {
    /// Records a datagram from the client.
    pub(crate) fn handle_request(&mut self, is_tftp_request: bool) {
        if is_tftp_request {
            // A client may use its port for several transfers.
            self.phase = Phase::Requested;
        } else if self.phase == Phase::Requested && self.other != [0; 2] {
            // The request was a retransmission, and the transfer goes on.
            self.phase = Phase::Following;
        }
    }

    /// Records a reply from the target's own port.
    pub(crate) fn handle_own_reply(&mut self) {
        if self.phase != Phase::Following {
            self.phase = Phase::Settled;
        }
    }

    /// Whether a reply from another port belongs to the flow. `is_waiting`: the client has sent
    /// something since the last reply.
    pub(crate) fn accept(&mut self, port: u16, mode: Option<ReplyPort>, is_waiting: bool) -> bool {
        let port = port.to_be_bytes();
        if mode == Some(ReplyPort::Same) || port == [0; 2] {
            return false;
        }
        match (self.phase, mode) {
            _ if port == self.other => {}
            (Phase::Requested, _) | (Phase::Open, Some(ReplyPort::Follow)) => {
                *self = Self { phase: Phase::Following, other: port };
            }
            (Phase::Open | Phase::Settled, Some(ReplyPort::Any)) => self.other = port,
            (Phase::Open, None) if is_waiting => self.other = port,
            _ => return false,
        }
        true
    }

    /// The port that gets the client's datagrams, if it is not the target's own.
    pub(crate) fn followed(self) -> Option<u16> {
        (self.phase == Phase::Following).then_some(u16::from_be_bytes(self.other))
    }

    /// Forgets the other port, because it has closed or the flow has moved.
    pub(crate) fn reset(&mut self) {
        let phase = if self.phase == Phase::Requested { Phase::Requested } else { Phase::Open };
        *self = Self { phase, other: [0; 2] };
    }

    /// As a number, for another process.
    pub(crate) fn encode(self) -> u32 {
        u32::from_be_bytes([0, self.phase as u8, self.other[0], self.other[1]])
    }

    pub(crate) fn decode(number: u32) -> Self {
        let [_, phase, other @ ..] = number.to_be_bytes();
        let phases = [Phase::Open, Phase::Settled, Phase::Requested, Phase::Following];
        Self { phase: phases.get(usize::from(phase)).copied().unwrap_or_default(), other }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mode_decides_which_ports_may_reply() {
        for (mode, first, second, after_own, followed) in [
            (None, true, false, false, None),
            (Some(ReplyPort::Same), false, false, false, None),
            (Some(ReplyPort::Any), true, true, true, None),
            (Some(ReplyPort::Follow), true, false, false, Some(7)),
        ] {
            let mut ports = TargetPorts::default();
            assert_eq!(ports.accept(7, mode, true), first, "{mode:?}");
            assert_eq!(ports.accept(7, mode, false), first, "{mode:?}");
            assert_eq!(ports.accept(8, mode, false), second, "{mode:?}");
            ports.handle_own_reply();
            assert_eq!(ports.accept(9, mode, true), after_own, "{mode:?}");
            assert_eq!(ports.followed(), followed, "{mode:?}");
            assert_eq!(TargetPorts::decode(ports.encode()), ports);
        }
    }

    #[test]
    fn each_tftp_request_may_start_one_transfer() {
        let mut ports = TargetPorts::default();
        for port in [7, 8] {
            ports.handle_request(true);
            assert_eq!(ports.followed(), None);
            assert!(ports.accept(port, None, true) && !ports.accept(9, None, true));
            assert_eq!(ports.followed(), Some(port));
        }
        // A retransmitted request crosses the first block, which the client then acknowledges.
        ports.handle_request(true);
        ports.handle_request(false);
        assert!(!ports.accept(9, None, true));
        assert_eq!(ports.followed(), Some(8));
    }
}
