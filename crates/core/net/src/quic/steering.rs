//! Connection IDs that name a socket, and the BPF program that reads them.
//!
//! An ID has four random bytes, then the socket's index masked by a hash of those, then four more
//! random bytes. The mask only keeps IDs from looking alike; it is no encryption. An ID that a client
//! has chosen almost never gives a valid index, and is spread over the present bank.

use std::ops::Range;
use std::time::Duration;

use evenkeel_types::SplitMix64;
use quinn_proto::{ConnectionId, ConnectionIdGenerator, InvalidCid};

const ID_BYTES: usize = 12;
/// Where the destination ID begins in a short and in a long header (RFC 8999).
const SHORT_OFFSET: u32 = 1;
const LONG_OFFSET: u32 = 6;
const LONG_HEADER: u8 = 0x80;
const SHIFT: u32 = 15;

#[derive(Debug, Clone)]
pub(super) struct Steering {
    keys: [u32; 3],
    sockets: u32,
    /// The sockets of this process.
    pub(super) bank: Range<u32>,
}

impl Steering {
    /// All processes that share the sockets must have the same `seed`.
    pub(super) fn new(seed: u64, sockets: u32, bank: Range<u32>) -> Self {
        let mut random = SplitMix64::new(seed);
        Self { keys: [(); 3].map(|()| random.next_u64() as u32 | 1), sockets, bank }
    }

    /// The index of the socket for a datagram, as [`program`](Self::program) computes it.
    pub(super) fn socket_for(&self, datagram: &[u8]) -> Option<u32> {
        let offset = if datagram.first()? & LONG_HEADER == 0 { SHORT_OFFSET } else { LONG_OFFSET };
        let (random, index) = self.decode(datagram.get(offset as usize..)?)?;
        Some(if index < self.sockets {
            index
        } else {
            self.bank.start + random % self.bank.len() as u32
        })
    }

    fn decode(&self, id: &[u8]) -> Option<(u32, u32)> {
        let (random, rest) = id.split_first_chunk()?;
        let random = u32::from_be_bytes(*random);
        Some((random, u32::from_be_bytes(*rest.first_chunk()?) ^ self.mask(random)))
    }

    fn mask(&self, random: u32) -> u32 {
        let mixed = (random ^ self.keys[0]).wrapping_mul(self.keys[1]);
        (mixed ^ (mixed >> SHIFT)).wrapping_mul(self.keys[2])
    }

    /// Instructions of classic BPF: the operation, the jumps if true and if false, and the constant.
    pub(super) fn program(&self) -> Vec<(u16, u8, u8, u32)> {
        let plain = |operation, constant| (operation, 0, 0, constant);
        vec![
            // X = the offset of the ID, by the form of the header.
            plain(LOAD_BYTE, 0),
            (JUMP_IF_SET, 2, 0, LONG_HEADER.into()),
            plain(SET_X, SHORT_OFFSET),
            plain(JUMP, 1),
            plain(SET_X, LONG_OFFSET),
            // M[0] = the masked index; A = M[1] = the random bytes.
            plain(LOAD_WORD_AT_X, 4),
            plain(STORE, 0),
            plain(LOAD_WORD_AT_X, 0),
            plain(STORE, 1),
            // A = `mask(A)`.
            plain(XOR, self.keys[0]),
            plain(MULTIPLY, self.keys[1]),
            plain(COPY_TO_X, 0),
            plain(SHIFT_RIGHT, SHIFT),
            plain(XOR_X, 0),
            plain(MULTIPLY, self.keys[2]),
            // A = the index, which is the result if it is valid.
            plain(LOAD_STORED_X, 0),
            plain(XOR_X, 0),
            (JUMP_IF_AT_LEAST, 0, 3, self.sockets),
            // Otherwise the client has chosen the ID, and its bytes select a socket of our bank.
            plain(LOAD_STORED, 1),
            plain(MODULO, self.bank.len() as u32),
            plain(ADD, self.bank.start),
            plain(RETURN, 0),
        ]
    }
}

const LOAD_BYTE: u16 = 0x30;
const LOAD_WORD_AT_X: u16 = 0x40;
const LOAD_STORED: u16 = 0x60;
const LOAD_STORED_X: u16 = 0x61;
const SET_X: u16 = 0x01;
const STORE: u16 = 0x02;
const COPY_TO_X: u16 = 0x07;
const ADD: u16 = 0x04;
const MULTIPLY: u16 = 0x24;
const SHIFT_RIGHT: u16 = 0x74;
const MODULO: u16 = 0x94;
const XOR: u16 = 0xa4;
const XOR_X: u16 = 0xac;
const JUMP: u16 = 0x05;
const JUMP_IF_AT_LEAST: u16 = 0x35;
const JUMP_IF_SET: u16 = 0x45;
const RETURN: u16 = 0x16;

/// Makes the IDs of one socket.
pub(super) struct IdGenerator {
    pub(super) steering: Steering,
    pub(super) socket: u32,
}

impl ConnectionIdGenerator for IdGenerator {
    fn generate_cid(&mut self) -> ConnectionId {
        // An endpoint is only created if the system provides random numbers.
        let mut id: [u8; ID_BYTES] = crate::random_bytes().unwrap_or_default();
        let mask = self.steering.mask(u32::from_be_bytes([id[0], id[1], id[2], id[3]]));
        id[4..8].copy_from_slice(&(self.socket ^ mask).to_be_bytes());
        ConnectionId::new(&id)
    }

    fn validate(&self, id: &ConnectionId) -> Result<(), InvalidCid> {
        self.steering
            .decode(id)
            .filter(|(_, index)| *index == self.socket)
            .map(drop)
            .ok_or(InvalidCid)
    }

    fn cid_len(&self) -> usize {
        ID_BYTES
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

#[cfg(test)]
#[cfg(not(portable))]
mod tests {
    use std::net::UdpSocket;
    use std::os::fd::AsFd;

    use super::*;
    use crate::{BoundSocket, Transport, bind, sys};

    #[test]
    fn the_kernel_steers_as_we_do() {
        let (bound, _) =
            bind(Transport::Quic, &"127.0.0.1:0".parse().unwrap(), 3, false, false).unwrap();
        let sockets: Vec<_> = bound
            .into_iter()
            .filter_map(|one| if let BoundSocket::Udp(socket) = one { Some(socket) } else { None })
            .collect();
        let mut random = SplitMix64::new(58);
        for bank in [0..3, 6..9] {
            let steering = Steering::new(7, 12, bank.clone());
            sys::udp::set_steering(sockets[0].as_fd(), &steering.program()).unwrap();
            for round in 0..400 {
                let own = (round % 2 == 0).then_some(round / 2 % 12);
                let id = own.map_or_else(
                    || random.next_u64().to_be_bytes().to_vec(),
                    |socket| {
                        IdGenerator { steering: steering.clone(), socket }.generate_cid().to_vec()
                    },
                );
                let header: &[u8] = if round % 5 < 2 { &[0xc0, 0, 0, 0, 1, 12] } else { &[0x40] };
                let datagram = [header, &id].concat();
                let index = steering.socket_for(&datagram).unwrap();
                assert!(own.map_or(bank.contains(&index), |own| own == index));
                UdpSocket::bind("127.0.0.1:0")
                    .unwrap()
                    .send_to(&datagram, sockets[0].local_addr().unwrap())
                    .unwrap();
                let socket = &sockets[index as usize];
                socket.set_nonblocking(false).unwrap();
                socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
                assert_eq!(socket.recv(&mut [0; 32]).unwrap(), datagram.len());
            }
        }
    }
}
