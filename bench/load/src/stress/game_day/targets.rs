//! The servers behind the nodes.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use evenkeel_testkit::{Origin, ScriptedServer};

use super::clients::{ECHO_PORT, HTTP_PORT};

pub(super) const ADDRESSES: [Ipv4Addr; 2] =
    [Ipv4Addr::new(10, 94, 1, 1), Ipv4Addr::new(10, 94, 1, 2)];
/// Longer than the clients' interval, so that a request is running at every moment.
const RESPONSE_TIME: Duration = Duration::from_millis(150);

/// Serves HTTP and WebSockets, and echoes TCP and UDP, until it is dropped.
pub(super) struct Target {
    pub(super) http: Origin,
    _tcp: ScriptedServer,
    _udp: Arc<UdpSocket>,
}

impl Target {
    pub(super) fn start(ip: Ipv4Addr) -> Result<Self> {
        let http = Origin::start_on("shop", (ip, HTTP_PORT).into(), 128);
        http.set(|behaviour| {
            behaviour.upgrade = true;
            behaviour.delay_head = RESPONSE_TIME;
        });

        let echo = SocketAddr::from((ip, ECHO_PORT));
        let tcp = ScriptedServer::start_on(&echo.into(), |mut connection| {
            if let Ok(mut reader) = connection.stream.try_clone() {
                let _ = std::io::copy(&mut reader, &mut connection.stream);
            }
        });

        let udp = Arc::new(UdpSocket::bind(echo)?);
        udp.set_read_timeout(Some(RESPONSE_TIME))?;
        let socket = Arc::downgrade(&udp);
        std::thread::spawn(move || {
            let mut byte = [0];
            while let Some(socket) = socket.upgrade() {
                let _ =
                    socket.recv_from(&mut byte).and_then(|(_, from)| socket.send_to(&byte, from));
            }
        });

        Ok(Self { http, _tcp: tcp, _udp: udp })
    }
}
