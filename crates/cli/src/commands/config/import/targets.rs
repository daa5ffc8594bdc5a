//! Addresses and stub targets for `--prove`. Each stub responds with its name and the request that
//! it received.

use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::ops::Range;
use std::sync::Arc;
use std::thread::Builder;

use evenkeel_import::LoopbackProvider;
use evenkeel_telemetry::humanize::cause;
use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::activity::{Activity, Condition};
use super::message::{ECHO_HEADER, IO_TIMEOUT, MAX_BYTES, Message, TARGET_HEADER};
use super::visits::{RecordingReader, SharedVisit, VisitLog};

/// Below the ephemeral range, so that the ports stay free between the runs of the two balancers.
const PORTS: Range<u16> = 20_000..22_000;

/// All runs share `::1`. Each reserves its ports there by listening on them at this address.
const RESERVATIONS: Ipv4Addr = Ipv4Addr::new(127, 64, 0, 0);

pub(super) struct StubTargets {
    /// Derived from the PID, so that concurrent runs use different addresses.
    address: Ipv4Addr,
    ports: Range<u16>,
    sockets: Vec<(String, TcpListener, UdpSocket)>,
    reservations: Vec<TcpListener>,
    /// Whether IPv4 had to stand in for IPv6.
    pub(super) lacks_ipv6: bool,
    pub(super) activity: Arc<Activity>,
}

impl StubTargets {
    pub(super) fn new() -> Self {
        let address =
            Ipv4Addr::new(127, 64, 0, 0) | Ipv4Addr::from_bits(std::process::id() % (1 << 22));
        Self {
            address: or_localhost(address),
            ports: PORTS,
            sockets: Vec::new(),
            reservations: Vec::new(),
            lacks_ipv6: false,
            activity: Arc::default(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sockets.is_empty()
    }

    /// Serves until the process ends, adding these headers to every response.
    pub(super) fn serve(&mut self, headers: &[String]) -> io::Result<VisitLog> {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()])
            .map_err(io::Error::other)?;
        let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
        let builder = ServerConfig::builder_with_provider(Arc::new(
            rustls::crypto::aws_lc_rs::default_provider(),
        ));
        let builder = builder.with_safe_default_protocol_versions().map_err(io::Error::other)?;
        let tls =
            builder.with_no_client_auth().with_single_cert(vec![made.cert.der().clone()], key);
        let tls = Arc::new(tls.map_err(io::Error::other)?);
        let headers: String =
            headers.iter().map(|name| format!("{name}: from-target\r\n")).collect();
        let log = VisitLog::default();
        for (name, tcp, udp) in self.sockets.drain(..) {
            let target = StubTarget {
                name,
                headers: headers.clone(),
                tls: Arc::clone(&tls),
                log: log.clone(),
                port: tcp.local_addr()?.port(),
                activity: Arc::clone(&self.activity),
            };
            let same = target.clone();
            Builder::new().spawn(move || same.datagrams(&udp))?;
            Builder::new().spawn(move || {
                for stream in tcp.incoming().map_while(Result::ok) {
                    let target = target.clone();
                    let visit = target.log.begin(&target.name);
                    let _ = Builder::new().spawn(move || {
                        target.connection(stream, &visit);
                        visit.update(|visit| visit.is_finished = true);
                    });
                }
            })?;
        }
        Ok(log)
    }

    fn bind(&mut self, ip: Ipv4Addr) -> Result<(SocketAddr, TcpListener, UdpSocket), String> {
        for port in &mut self.ports {
            let address = SocketAddr::from((ip, port));
            match TcpListener::bind(address)
                .and_then(|tcp| Ok((address, tcp, UdpSocket::bind(address)?)))
            {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                bound => {
                    return bound
                        .map_err(|error| format!("cannot listen on {address}: {}", cause(&error)));
                }
            }
        }
        Err(format!("a proof has at most {} listeners and servers", PORTS.len()))
    }
}

impl LoopbackProvider for StubTargets {
    fn listener(&mut self) -> Result<SocketAddr, Box<dyn std::error::Error>> {
        Ok(self.bind(self.address)?.0)
    }

    fn ipv6_listener(&mut self) -> Result<SocketAddr, Box<dyn std::error::Error>> {
        loop {
            let (reserved, reservation, _) = self.bind(or_localhost(RESERVATIONS))?;
            let address = SocketAddr::from((Ipv6Addr::LOCALHOST, reserved.port()));
            match TcpListener::bind(address).and_then(|_| UdpSocket::bind(address)) {
                Ok(_) => {
                    self.reservations.push(reservation);
                    return Ok(address);
                }
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                Err(_) => {
                    self.lacks_ipv6 = true;
                    return self.listener();
                }
            }
        }
    }

    fn target(&mut self, name: &str) -> Result<SocketAddr, Box<dyn std::error::Error>> {
        let (address, tcp, udp) = self.bind(self.address)?;
        self.sockets.push((name.to_owned(), tcp, udp));
        Ok(address)
    }
}

/// Linux has all of 127.0.0.0/8, but macOS and FreeBSD only 127.0.0.1 and its aliases.
pub(super) fn is_missing(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0))
        .is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable)
}

fn or_localhost(address: Ipv4Addr) -> Ipv4Addr {
    if is_missing(address.into()) { Ipv4Addr::LOCALHOST } else { address }
}

#[derive(Clone)]
struct StubTarget {
    name: String,
    headers: String,
    tls: Arc<ServerConfig>,
    log: VisitLog,
    port: u16,
    activity: Arc<Activity>,
}

impl StubTarget {
    fn datagrams(&self, socket: &UdpSocket) {
        let mut buffer = vec![0; MAX_BYTES];
        while let Ok((length, from)) = socket.recv_from(&mut buffer) {
            let _ = self
                .respond(&mut &buffer[..length], &self.log.begin(&self.name))
                .map(|response| socket.send_to(response.as_bytes(), from));
        }
    }

    fn connection(&self, mut stream: TcpStream, visit: &SharedVisit) -> Option<()> {
        stream.set_read_timeout(Some(IO_TIMEOUT)).ok()?;
        stream.set_nodelay(true).ok()?;
        let header = skip_proxy_header(&mut stream).ok()?;
        visit.update(|visit| visit.transport.push_str(header));
        let mut first = [0];
        stream.peek(&mut first).ok()?;
        // The type of a TLS record with a handshake.
        if first != [22] {
            let response = self.respond(&mut stream, visit)?;
            return stream.write_all(response.as_bytes()).ok();
        }
        visit.update(|visit| visit.transport.push_str(" over TLS"));
        let mut stream =
            StreamOwned::new(ServerConnection::new(Arc::clone(&self.tls)).ok()?, stream);
        let response = self.respond(&mut stream, visit)?;
        stream.write_all(response.as_bytes()).ok()?;
        stream.conn.send_close_notify();
        stream.flush().ok()
    }

    fn respond(&self, stream: &mut dyn Read, visit: &SharedVisit) -> Option<String> {
        let request = Message::read(&mut RecordingReader { stream, visit }, true)?;
        if self.activity.condition() == Condition::Failing {
            return None;
        }

        let transport = visit.update(|visit| visit.transport.clone());
        let Self { name, headers: own, .. } = self;
        let request_line = request.start.get(..2)?.join(" ");
        let status = self.activity.status(&request);
        let asked = self.activity.handle(&request, name, self.port).unwrap_or_default();
        let echo: String = request
            .headers
            .iter()
            .map(|(name, value)| format!("{ECHO_HEADER}: {name}: {value}\r\n"))
            .collect();
        Some(format!(
            "HTTP/1.1 {status} OK\r\nconnection: close\r\ncontent-length: 0\r\n{own}{asked}{TARGET_HEADER}: {name}{transport}\r\n{ECHO_HEADER}: request: {request_line}\r\n{echo}\r\n"
        ))
    }
}

/// Skips a PROXY header, and returns its version, if any. Balancers write it in one piece.
fn skip_proxy_header(stream: &mut TcpStream) -> io::Result<&'static str> {
    let mut start = [0; 108];
    stream.peek(&mut start)?;
    let (length, which) = if start.starts_with(b"PROXY ") {
        (start.iter().position(|byte| *byte == b'\n').unwrap_or(0) + 1, " with PROXY v1")
    } else if start.starts_with(b"\r\n\r\n\0") {
        (16 + usize::from(u16::from_be_bytes([start[14], start[15]])), " with PROXY v2")
    } else {
        (0, "")
    };
    stream.read_exact(&mut vec![0; length]).map(|()| which)
}
