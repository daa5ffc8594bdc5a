//! The keys of listeners for DNS and UDP.

use std::net::UdpSocket;

use evenkeel_testkit::WAIT_TIMEOUT;

use super::{Backends, Fixture, KeyCase, ReloadEffect, SETTLE_TIME, from};

/// Types of records.
const A: u8 = 1;
const NS: u8 = 2;
const SOA: u8 = 6;
const HTTPS: u8 = 65;

fn socket() -> UdpSocket {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(SETTLE_TIME)).unwrap();
    socket
}

/// The next datagram, if one comes in time.
fn next(socket: &UdpSocket) -> Option<Vec<u8>> {
    let mut space = [0; 512];
    let len = socket.recv(&mut space).ok()?;
    Some(space[..len].to_vec())
}

impl Fixture {
    /// A new client that has sent this to the listener `datagrams`, so many times.
    fn sends(&self, datagram: &[u8], times: usize) -> UdpSocket {
        // One for DNS has a port for TCP first.
        let client = socket();
        let listener = self.proxy.listener_addrs("datagrams").pop().unwrap();
        for _ in 0..times {
            client.send_to(datagram, listener).unwrap();
        }
        client
    }
}

impl Backends {
    pub(super) fn zones(&self, key: &str) -> Option<KeyCase> {
        let of = |value: Option<&str>| {
            let mut lines =
                vec!["dns.zones = 'a'", "dns.nameservers = 'b'", "dns.names = { a = 'two' }"];
            lines.extend((key == "dns.alpn").then_some("dns.https = 'a'"));
            let changed = value.map(|value| format!("{key} = {value}"));
            lines.retain(|line| value.is_none() || line.split(' ').next() != Some(key));
            lines.extend(changed.as_deref());
            let head = "[listener.datagrams]\nbind = '127.0.0.1:0'\nprotocol = 'dns'";
            let config = self.base().append(format!("{head}\n{}", lines.join("\n")));
            config.add_pool("two", ["192.0.2.1:80", "192.0.2.2:80"], "").add_pool(
                "one",
                ["192.0.2.9:80"],
                "",
            )
        };
        // The response to a query for a one-letter name contains these bytes.
        let responds = |value: &str, name: u8, record: u8, bytes: &'static [u8]| {
            from(of(None), of(Some(value)), move |world| {
                let client = world
                    .sends(&[0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 1, name, 0, 0, record, 0, 1], 1);
                client.set_read_timeout(Some(WAIT_TIMEOUT / 5)).unwrap();
                next(&client)
                    .is_some_and(|response| response.windows(bytes.len()).any(|part| part == bytes))
            })
        };
        let case = |value: &str| KeyCase {
            before: of(None),
            after: of(Some(value)),
            effect: ReloadEffect::Reported,
        };
        Some(match key {
            "dns.zones" => responds("['a', 'c']", b'c', SOA, b"hostmaster"),
            "dns.names" => responds("{ a = 'one' }", b'a', A, &[192, 0, 2, 9]),
            // The time comes before the length of the address.
            "dns.ttl" => responds("'7s'", b'a', A, &[0, 0, 0, 7, 0, 4]),
            // One datagram and two replies.
            "dns.max_answers" => responds("2", b'a', A, &[0, 1, 0, 2]),
            "dns.nameservers" => responds("'elsewhere'", b'a', NS, b"elsewhere"),
            "dns.https" => responds("'a'", b'a', HTTPS, b"ip-192-0-2-"),
            "dns.alpn" => responds("'h3'", b'a', HTTPS, b"h3"),
            "dns.on_all_down" => case("'servfail'"),
            "dns.responses_per_second" => case("7"),
            _ => return None,
        })
    }

    pub(super) fn flows(&self, key: &str) -> Option<KeyCase> {
        let targets = [socket(), socket()];
        let addresses = targets.each_ref().map(|target| target.local_addr().unwrap());
        let of = |count: usize, pool: &str, line: &str| {
            let config = self.base().add_listener("datagrams", "udp", "flows", line);
            config.add_pool("flows", &addresses[..count], &format!("passive = false\n{pool}"))
        };
        let case = |value: &str| KeyCase {
            before: of(1, "", ""),
            after: of(1, "", &format!("{key} = {value}")),
            effect: ReloadEffect::Reported,
        };
        let heard = |target: &UdpSocket| std::iter::from_fn(|| next(target)).collect::<Vec<_>>();
        Some(match key {
            "udp.flow" => {
                let pool = "algorithm = 'round-robin'";
                from(of(2, pool, ""), of(2, pool, "udp.flow = 'none'"), move |world| {
                    let _client = world.sends(b"hi", 4);
                    targets.each_ref().map(heard).iter().all(|datagrams| !datagrams.is_empty())
                })
            }
            "udp.proxy_header" => {
                let pool = "send_proxy_protocol = 'v2'";
                from(of(1, pool, ""), of(1, pool, "udp.proxy_header = 'every'"), move |world| {
                    let _client = world.sends(b"hi", 2);
                    heard(&targets[0])
                        .iter()
                        .filter(|datagram| datagram.starts_with(b"\r\n"))
                        .count()
                        > 1
                })
            }
            "udp.answers" => {
                from(of(1, "", "udp.answers = 0"), of(1, "", "udp.answers = 1"), move |world| {
                    let client = world.sends(b"hi", 1);
                    while let Ok((_, flow)) = targets[0].recv_from(&mut [0; 512]) {
                        targets[0].send_to(b"ho", flow).unwrap();
                    }
                    next(&client).is_some()
                })
            }
            "udp.reply_port" => case("'same'"),
            "udp.on_down" => case("'keep'"),
            "udp.trusted_header" => case("'every'"),
            "udp.max_sockets" => case("7"),
            _ => return None,
        })
    }
}
