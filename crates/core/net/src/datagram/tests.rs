use std::net::{Ipv4Addr, UdpSocket};
use std::time::Duration;

use evenkeel_types::BindAddr;

use super::*;
use crate::{BoundSocket, Transport, rt};

fn listener(address: &str) -> (DatagramListener, SocketAddr) {
    let address: BindAddr = address.parse().unwrap();
    let (mut sockets, at) = crate::bind(Transport::Datagram, &address, 1, false, false).unwrap();
    let port = match at {
        BindAddr::Ip(at) => at.port(),
        BindAddr::Any(port) => port,
        BindAddr::Unix(_) => unreachable!(),
    };
    let BoundSocket::Udp(socket) = sockets.remove(0) else { unreachable!() };
    (DatagramListener::serve(socket).unwrap(), (Ipv4Addr::LOCALHOST, port).into())
}

async fn receive(listener: &DatagramListener, batch: &mut Batch) -> usize {
    std::future::poll_fn(|cx| listener.poll_receive(cx, batch)).await.unwrap()
}

#[test]
fn batch_reports_both_addresses_and_replies_from_the_local_one() {
    rt::run_worker(async {
        for (bind, ips) in [
            (":0", &["127.0.0.1", "127.0.0.9", "::1"][..]),
            ("0.0.0.0:0", &["127.0.0.1", "127.0.0.9"]),
        ] {
            let (listener, at) = listener(bind);
            let mut batch = Batch::new();
            for ip in ips {
                let to = SocketAddr::new(ip.parse().unwrap(), at.port());
                let client =
                    UdpSocket::bind((if to.is_ipv4() { "127.0.0.1" } else { "::1" }, 0)).unwrap();
                client.connect(to).unwrap();
                client.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
                client.send(b"question").unwrap();
                assert_eq!(receive(&listener, &mut batch).await, 1);
                let arrived = batch.meta(0);
                assert_eq!((arrived.from, arrived.to), (client.local_addr().unwrap(), to.ip()));
                assert_eq!(
                    (batch.bytes(0), arrived.datagrams(), arrived.is_truncated),
                    (&b"question"[..], 1, false)
                );
                let parcel = Transmit { slot: 0, to: arrived.from, from: arrived.to };
                listener.send(&mut batch, &[parcel], |_, reason| panic!("{reason}"));
                // A connected socket only accepts replies from its peer address.
                assert_eq!(client.recv(&mut [0; 99]).unwrap(), 8);
            }
        }
    })
    .unwrap();
}

#[test]
#[cfg(not(portable))]
fn icmp_error_returns_the_datagram_and_its_destination() {
    rt::run_worker(async {
        // Connected to itself, so it rejects all other senders and keeps its port reserved.
        let held = UdpSocket::bind("127.0.0.1:0").unwrap();
        let closed = held.local_addr().unwrap();
        held.connect(closed).unwrap();
        let open = UdpSocket::bind("127.0.0.1:0").unwrap();
        let (listener, at) = listener("127.0.0.1:0");
        let mut batch = Batch::new();
        let mut sockets = TargetSockets::new().unwrap();
        let socket = sockets.open(Ipv4Addr::UNSPECIFIED.into(), None, 7).unwrap();
        UdpSocket::bind("127.0.0.1:0").unwrap().send_to(b"question", at).unwrap();
        receive(&listener, &mut batch).await;
        let from = Ipv4Addr::UNSPECIFIED.into();
        let parcel = |to| Transmit { slot: 0, to, from };
        socket.send(&mut batch, &[parcel(closed)], |_, reason| panic!("{reason}"));
        let mut ready = Vec::new();
        std::future::poll_fn(|cx| sockets.poll_ready(cx, &mut ready)).await.unwrap();
        assert!(ready[0].token == 7 && ready[0].has_errors);
        // The first datagram's error must not affect the second.
        socket.send(&mut batch, &[parcel(open.local_addr().unwrap())], |_, reason| {
            panic!("{reason}")
        });
        assert_eq!(open.recv(&mut [0; 99]).unwrap(), 8);
        let rejection = socket.next_icmp_error(&mut batch, 5).unwrap();
        assert_eq!(
            (rejection.peer, rejection.reason, rejection.len),
            (closed, Reason::ConnectRefused, 8)
        );
        assert_eq!(batch.bytes(5), b"question");
        assert!(socket.next_icmp_error(&mut batch, 5).is_none());
        assert!(!is_own_socket(open.local_addr().unwrap()));
    })
    .unwrap();
}

#[test]
#[cfg(not(portable))]
fn several_datagrams_in_one_slot_are_sent_as_several() {
    rt::run_worker(async {
        let receiver = UdpSocket::bind("127.0.0.1:0").unwrap();
        receiver.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        let (listener, at) = listener("127.0.0.1:0");
        let mut batch = Batch::new();
        UdpSocket::bind("127.0.0.1:0").unwrap().send_to(b"aabbc", at).unwrap();
        receive(&listener, &mut batch).await;
        let parcel = Transmit {
            slot: 0,
            to: receiver.local_addr().unwrap(),
            from: Ipv4Addr::UNSPECIFIED.into(),
        };
        batch.set_segment_size(0, 2);
        assert_eq!(batch.meta(0).datagrams(), 3);
        let heard = || {
            let mut space = [0; 9];
            let len = receiver.recv(&mut space).unwrap();
            String::from_utf8(space[..len].to_vec()).unwrap()
        };
        listener.send(&mut batch, &[parcel], |_, reason| panic!("{reason}"));
        assert_eq!([heard(), heard(), heard()], ["aa", "bb", "c"]);
        batch.for_each_segment(0, |batch| {
            listener.send(batch, &[parcel], |_, reason| panic!("{reason}"));
        });
        assert_eq!([heard(), heard(), heard()], ["aa", "bb", "c"]);
    })
    .unwrap();
}

#[test]
fn reports_oversized_and_unroutable_datagrams() {
    rt::run_worker(async {
        let (listener, at) = listener("127.0.0.1:0");
        let mut batch = Batch::new();
        UdpSocket::bind("127.0.0.1:0").unwrap().send_to(b"x", at).unwrap();
        receive(&listener, &mut batch).await;
        let to_closed_port = Transmit {
            slot: 0,
            to: "[2001:db8::1]:9".parse().unwrap(),
            from: Ipv4Addr::UNSPECIFIED.into(),
        };
        let mut failed = Vec::new();
        listener.send(&mut batch, &[to_closed_port], |_, reason| failed.push(reason));
        assert_eq!(failed.len(), 1);
        assert_eq!(reason(&io::Error::from_raw_os_error(libc::EMSGSIZE)), Reason::DatagramTooLarge);
        assert_eq!(reason(&io::ErrorKind::WouldBlock.into()), Reason::Overloaded);
    })
    .unwrap();
}
