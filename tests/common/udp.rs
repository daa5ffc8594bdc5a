//! Both ends of a flow.

use std::cell::OnceCell;
use std::fmt;
use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::thread::JoinHandle;
use std::time::Duration;

use evenkeel_testkit::{Evenkeel, WAIT_TIMEOUT, wait_until};

/// What a client sends to learn which server it talks to; anything else comes back unchanged.
const NAME_QUERY: &[u8] = b"who?";

/// An address whose port is below the ephemeral range, so that the kernel never assigns it to
/// another socket.
pub fn non_ephemeral_address() -> String {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    let first = std::process::id() as usize * 31;
    let free = |n: usize| {
        let address = format!("127.0.0.1:{}", 12_000 + (first + n) % 18_000);
        let is_free =
            UdpSocket::bind(&address).is_ok() && std::net::TcpListener::bind(&address).is_ok();
        is_free.then_some(address)
    };
    (0..100).find_map(|_| free(NEXT.fetch_add(1, SeqCst))).unwrap()
}

/// Waits until exactly so many datagrams have ended for this reason.
#[track_caller]
pub fn wait_ended(proxy: &Evenkeel, reason: &str, count: u64) {
    wait_until(&format!("{count} times {reason}"), WAIT_TIMEOUT, || {
        proxy.admin.requests_ended(reason) == count
    });
}

/// A socket with this IP address, for a test that plays the server itself.
pub fn socket_at(ip: &str) -> UdpSocket {
    let socket = UdpSocket::bind((ip, 0)).unwrap();
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    socket
}

/// The next datagram at such a socket, and its sender.
#[track_caller]
pub fn receive_from(socket: &UdpSocket) -> (Vec<u8>, SocketAddr) {
    let mut space = vec![0; 1 << 16];
    let (len, from) = socket.recv_from(&mut space).expect("a datagram");
    (space[..len].to_vec(), from)
}

/// A server that echoes datagrams. Its port closes when it is dropped.
pub struct EchoServer {
    pub addr: SocketAddr,
    socket: Option<UdpSocket>,
    stop: Arc<AtomicBool>,
    received: Arc<AtomicUsize>,
    thread: Option<JoinHandle<()>>,
}

impl fmt::Display for EchoServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.addr.fmt(f)
    }
}

impl EchoServer {
    pub fn start(name: &'static str) -> Self {
        Self::at("127.0.0.1:0".parse().unwrap(), name)
    }

    pub fn at(addr: SocketAddr, name: &'static str) -> Self {
        let bound = OnceCell::new();
        // A server that was there before may not be gone yet; see `drop`.
        wait_until("the port to be free", WAIT_TIMEOUT, || match UdpSocket::bind(addr) {
            Err(error) if error.kind() == ErrorKind::AddrInUse => false,
            socket => bound.set(socket.unwrap()).is_ok(),
        });
        let socket = bound.into_inner().unwrap();
        socket.set_read_timeout(Some(Duration::from_millis(20))).unwrap();
        let stop = Arc::new(AtomicBool::new(false));
        let received = Arc::new(AtomicUsize::new(0));
        let addr = socket.local_addr().unwrap();
        let kept = socket.try_clone().unwrap();
        let stopped = Arc::clone(&stop);
        let count = Arc::clone(&received);
        let thread = std::thread::spawn(move || {
            let mut space = vec![0; 1 << 16];
            while !stopped.load(SeqCst) {
                let Ok((len, from)) = socket.recv_from(&mut space) else { continue };
                count.fetch_add(1, SeqCst);
                let response =
                    if &space[..len] == NAME_QUERY { name.as_bytes() } else { &space[..len] };
                let _ = socket.send_to(response, from);
            }
        });
        Self { addr, socket: Some(kept), stop, received, thread: Some(thread) }
    }

    /// Stops replying, but keeps the port open.
    pub fn fall_silent(mut self) -> UdpSocket {
        self.socket.take().unwrap()
    }

    /// How many datagrams it has received.
    pub fn received(&self) -> usize {
        self.received.load(SeqCst)
    }
}

impl Drop for EchoServer {
    fn drop(&mut self) {
        self.stop.store(true, SeqCst);
        self.thread.take().unwrap().join().unwrap();
        // A process that another test is starting has a copy of the socket until it runs its
        // program. Once connected to itself, the socket makes all other senders get "connection
        // refused" at once. That fails only if its address is gone.
        let _ = self.socket.as_ref().map(|socket| socket.connect(self.addr));
    }
}

/// A client. Since it is connected, it accepts replies only from the address that it writes to.
pub struct UdpClient(UdpSocket);

impl UdpClient {
    pub fn new(to: SocketAddr) -> Self {
        let any = if to.is_ipv4() { "127.0.0.1:0" } else { "[::1]:0" };
        Self::from(any, to)
    }

    pub fn from(from: &str, to: SocketAddr) -> Self {
        let socket = UdpSocket::bind(from).unwrap();
        socket.connect(to).unwrap();
        socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        Self(socket)
    }

    pub fn addr(&self) -> SocketAddr {
        self.0.local_addr().unwrap()
    }

    pub fn send(&self, bytes: &[u8]) {
        self.0.send(bytes).unwrap();
    }

    #[track_caller]
    pub fn receive(&self) -> Vec<u8> {
        let mut space = vec![0; 1 << 16];
        let len = self.0.recv(&mut space).expect("an answer");
        space.truncate(len);
        space
    }

    /// The next reply, if it comes within this time.
    pub fn receive_within(&self, time: Duration) -> Option<Vec<u8>> {
        self.0.set_read_timeout(Some(time)).unwrap();
        let mut space = vec![0; 1 << 16];
        let len = self.0.recv(&mut space);
        self.0.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        len.ok().map(|len| space[..len].to_vec())
    }

    /// The name of the server that replies.
    #[track_caller]
    pub fn server_name(&self) -> String {
        self.send(NAME_QUERY);
        String::from_utf8(self.receive()).unwrap()
    }

    /// The name of the server that replies; resends the query until one does.
    #[track_caller]
    pub fn server_name_with_retries(&self) -> String {
        let found = (0..40).find_map(|_| {
            self.send(NAME_QUERY);
            self.receive_within(WAIT_TIMEOUT / 40)
        });
        String::from_utf8(found.expect("an answer")).unwrap()
    }
}

#[test]
fn dropped_echo_server_closes_its_port_even_if_a_child_inherited_the_socket() {
    let server = EchoServer::start("a");
    let client = UdpClient::new(server.addr);
    let _inherited = server.socket.as_ref().unwrap().try_clone().unwrap();
    drop(server);
    client.send(NAME_QUERY);
    assert_eq!(client.0.recv(&mut [0; 8]).unwrap_err().kind(), ErrorKind::ConnectionRefused);
}
