//! Flows between two processes: their text form, and those that wait for their agents.

use std::collections::HashSet;
use std::fmt::Write;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use evenkeel_flow::FlowKey;
use evenkeel_net::datagram::Batch;

use crate::reply_port::TargetPorts;

/// Begins a line with a part of the next flow's PROXY header, in hexadecimal.
const HEADER_LINE: &str = "header ";
const HEADER_BYTES_PER_LINE: usize = 120;
/// How much is held for flows that wait for their agents; as much as a listener's receive buffer.
const MAX_HELD_BYTES: usize = 4 << 20;

/// A flow between two processes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HandoverFlow {
    pub(crate) key: FlowKey,
    pub(crate) target: SocketAddr,
    pub(crate) is_proven: bool,
    pub(crate) replies_due: u32,
    pub(crate) has_sent_header: bool,
    pub(crate) lane: u16,
    pub(crate) ports: TargetPorts,
    /// Its session with its agent.
    pub(crate) session: Option<u64>,
    /// The PROXY header that names its client; empty without one.
    pub(crate) header: Vec<u8>,
}

impl HandoverFlow {
    pub(crate) fn write(&self, lines: &mut Vec<String>) {
        for part in self.header.chunks(HEADER_BYTES_PER_LINE) {
            lines.push(part.iter().fold(HEADER_LINE.to_owned(), |mut line, byte| {
                let _ = write!(line, "{byte:02x}");
                line
            }));
        }
        let Self { key, target, is_proven, replies_due, has_sent_header, lane, .. } = self;
        let session = self.session.map_or("-".to_owned(), |id| id.to_string());
        lines.push(format!(
            "{} {} {target} {is_proven} {replies_due} {has_sent_header} {lane} {} {session}",
            key.client(),
            key.local(),
            self.ports.encode(),
        ));
    }

    /// The flows in these lines. Their keys have no subflow, whose number is only valid in one
    /// process.
    pub(crate) fn read_all(lines: &[String]) -> Vec<Self> {
        let mut all = Vec::new();
        let mut header = Vec::new();
        for line in lines {
            if let Some(digits) = line.strip_prefix(HEADER_LINE) {
                let byte = |at: usize| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok();
                header.extend((0..digits.len()).step_by(2).filter_map(byte));
            } else {
                all.extend(Self::read(line, std::mem::take(&mut header)));
            }
        }
        all
    }

    fn read(line: &str, header: Vec<u8>) -> Option<Self> {
        // 0.9.0 begins some lines with `+`.
        let mut words = line.trim_start_matches('+').split(' ');
        Some(Self {
            key: FlowKey::new(words.next()?.parse().ok()?, words.next()?.parse().ok()?),
            target: words.next()?.parse().ok()?,
            is_proven: words.next()?.parse().ok()?,
            replies_due: words.next()?.parse().ok()?,
            has_sent_header: words.next()?.parse().ok()?,
            lane: words.next()?.parse().ok()?,
            ports: TargetPorts::decode(words.next()?.parse().ok()?),
            session: words.next().and_then(|id| id.parse().ok()),
            header,
        })
    }
}

/// Flows of the old process whose agents have yet to connect to this one.
#[derive(Debug)]
pub(crate) struct AwaitedFlows {
    pub(crate) flows: Vec<HandoverFlow>,
    /// Their keys.
    senders: HashSet<FlowKey>,
    held: Vec<HeldDatagram>,
    held_bytes: usize,
    /// When the remaining flows are given up.
    pub(crate) until: Duration,
    /// The snapshot in which their agents were last looked for.
    pub(crate) checked_generation: Option<u16>,
}

/// A datagram that waits for an agent, or for the addresses of its pool.
#[derive(Debug)]
pub(crate) struct HeldDatagram {
    pub(crate) from: SocketAddr,
    pub(crate) to: IpAddr,
    pub(crate) bytes: Vec<u8>,
}

impl HeldDatagram {
    /// Copies the datagrams of a slot.
    pub(crate) fn all_in(batch: &Batch, slot: usize) -> Vec<Self> {
        let meta = batch.meta(slot);
        let copy = |bytes: &[u8]| Self { from: meta.from, to: meta.to, bytes: bytes.to_vec() };
        match usize::from(meta.segment) {
            0 => vec![copy(batch.bytes(slot))],
            segment => batch.bytes(slot).chunks(segment).map(copy).collect(),
        }
    }
}

impl AwaitedFlows {
    /// `None` if there are no flows.
    pub(crate) fn new(flows: Vec<HandoverFlow>, until: Duration) -> Option<Self> {
        let senders = flows.iter().map(|flow| flow.key).collect();
        (!flows.is_empty()).then(|| Self {
            flows,
            senders,
            held: Vec::new(),
            held_bytes: 0,
            until,
            checked_generation: None,
        })
    }

    /// Keeps the datagrams of a slot, if they belong to one of the flows or `is_pool_empty`, and
    /// there is room.
    #[cold]
    pub(crate) fn hold(&mut self, batch: &Batch, slot: usize, is_pool_empty: bool) -> bool {
        let meta = batch.meta(slot);
        let is_awaited = is_pool_empty || self.senders.contains(&FlowKey::new(meta.from, meta.to));
        let size = meta.len + meta.datagrams() as usize * size_of::<HeldDatagram>();
        if !is_awaited || meta.is_truncated || self.held_bytes + size > MAX_HELD_BYTES {
            return false;
        }
        self.held_bytes += size;
        self.held.extend(HeldDatagram::all_in(batch, slot));
        true
    }

    /// The flows, and the datagrams in the order of their arrival.
    pub(crate) fn into_parts(self) -> (Vec<HandoverFlow>, Vec<HeldDatagram>) {
        (self.flows, self.held)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flows_round_trip_and_those_of_the_last_release_are_read() {
        let released = ["+192.0.2.1:9 10.0.0.1 10.0.1.5:53 true 2 false 0 0 -".to_owned()];
        let plain = HandoverFlow::read_all(&released).remove(0);
        assert_eq!((plain.is_proven, plain.replies_due, plain.lane), (true, 2, 0));
        let full = HandoverFlow {
            has_sent_header: true,
            lane: 3,
            ports: TargetPorts::decode(0x3_1234),
            session: Some(u64::MAX),
            header: (0..=255).collect(),
            ..plain.clone()
        };
        let mut lines = Vec::new();
        plain.write(&mut lines);
        full.write(&mut lines);
        assert_eq!(lines[0], released[0][1..]);
        assert!(lines.iter().all(|line| line.len() < 250));
        assert_eq!(HandoverFlow::read_all(&lines), [plain, full]);
    }
}
