//! An HTTP/1 client that uses one connection, and neither corrects nor retries anything.

use std::io::Write;
use std::net::{IpAddr, Shutdown, SocketAddr};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::http::message::{ReadError, ReadErrorKind, Response};
use crate::http::reader::MessageReader;
use crate::net::stream::{Addr, Stream};
use crate::wait::WAIT_TIMEOUT;

/// A minimal request for this path.
pub fn get(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nhost: test.example\r\n\r\n")
}

/// One connection, used either request by request (`get`, `send_request`) or byte by byte (`send`,
/// `reader`). Each wait times out after [`WAIT_TIMEOUT`], however long the test takes.
#[derive(Debug)]
pub struct Client {
    reader: MessageReader<Stream>,
    timeout: Duration,
}

impl Client {
    /// Connects; panics if that fails.
    #[track_caller]
    pub fn connect(addr: impl Into<Addr>) -> Self {
        let addr = addr.into();
        let stream = match addr {
            Addr::Tcp(to) => Stream::connect_despite_reset(None, to, WAIT_TIMEOUT),
            Addr::Unix(_) => Stream::connect(&addr, WAIT_TIMEOUT),
        };
        stream.unwrap_or_else(|error| panic!("{addr}: {error}")).into()
    }

    /// Connects from one of this machine's addresses, which include all of 127.0.0.0/8.
    #[track_caller]
    pub fn connect_from(source: IpAddr, addr: SocketAddr) -> Self {
        let stream = Stream::connect_despite_reset(Some(source), addr, WAIT_TIMEOUT);
        stream.unwrap_or_else(|error| panic!("{source} to {addr}: {error}")).into()
    }

    /// Connects, sends one request, and then stays idle, as most connections are at any time.
    #[track_caller]
    pub fn idle(addr: impl Into<Addr>) -> Self {
        let mut client = Self::connect(addr);
        client.assert_usable();
        client
    }

    /// Changes how long each wait may take.
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// The reader for incoming data, with a fresh deadline.
    pub fn reader(&mut self) -> &mut MessageReader<Stream> {
        self.reader.stream().set_deadline(Some(Instant::now() + self.timeout));
        &mut self.reader
    }

    /// Sends all bytes, and returns whether that succeeded. A peer that stops reading midway may
    /// still send a response.
    pub fn send(&mut self, bytes: impl AsRef<[u8]>) -> bool {
        self.reader().stream().write_all(bytes.as_ref()).is_ok()
    }

    /// Sends byte by byte, each in its own segment.
    pub fn send_bytewise(&mut self, bytes: impl AsRef<[u8]>) -> bool {
        bytes.as_ref().iter().all(|byte| self.send([*byte]))
    }

    /// Sends these pieces from another thread, so that the two sides cannot block each other
    /// forever. The result is whether all were sent.
    pub fn send_in_background(&mut self, pieces: Vec<Vec<u8>>) -> JoinHandle<bool> {
        let mut stream = self.reader().stream().try_clone().unwrap();
        thread::spawn(move || pieces.iter().all(|piece| stream.write_all(piece).is_ok()))
    }

    /// Sends a request for `/` with this id and body, without waiting for the response.
    pub fn send_request(&mut self, method: &str, id: &str, body: &[u8]) -> bool {
        let length = body.len();
        let head = format!(
            "{method} / HTTP/1.1\r\nhost: test.example\r\nx-request-id: {id}\r\ncontent-length: {length}\r\n\r\n"
        );
        self.send([head.as_bytes(), body].concat())
    }

    /// The next response, to a request with this `method`; panics unless it is complete.
    #[track_caller]
    pub fn response(&mut self, method: &str) -> Response {
        self.try_response(method).unwrap_or_else(|error| {
            let ReadError { cause, status, raw, .. } = error;
            panic!(
                "no answer: {cause:?}, status {status:?} after {:?}",
                String::from_utf8_lossy(&raw)
            )
        })
    }

    /// The next response, or the error.
    pub fn try_response(&mut self, method: &str) -> Result<Response, ReadError> {
        self.reader().response(method)
    }

    /// Sends a GET for this path, and returns the response.
    #[track_caller]
    pub fn get(&mut self, path: &str) -> Response {
        self.send(get(path));
        self.response("GET")
    }

    /// Whether data or EOF is ready to be read.
    pub fn is_readable(&self) -> bool {
        self.reader.is_readable_within(Duration::ZERO)
    }

    /// Waits for the connection to close, and returns how it did; panics on a timeout, or if data
    /// arrives first.
    #[track_caller]
    pub fn wait_closed(&mut self) -> ReadErrorKind {
        match self.reader().read_some() {
            Err(cause) if cause != ReadErrorKind::TimedOut => cause,
            Err(_) => panic!("the connection is open still"),
            Ok(bytes) => panic!("instead of the end came {:?}", String::from_utf8_lossy(&bytes)),
        }
    }

    /// Reads until the connection closes; returns the data and the close reason.
    pub fn read_to_end(&mut self) -> (Vec<u8>, ReadErrorKind) {
        let mut bytes = Vec::new();
        loop {
            match self.reader().read_some() {
                Ok(more) => bytes.extend(more),
                Err(cause) => return (bytes, cause),
            }
        }
    }

    /// Asserts that the connection is closed or reset without further data.
    #[track_caller]
    pub fn assert_closed(&mut self) {
        let end = self.wait_closed();
        assert!(matches!(end, ReadErrorKind::Closed | ReadErrorKind::Reset), "{end:?}");
    }

    /// Asserts that nothing more arrives and the connection is properly closed.
    #[track_caller]
    pub fn assert_closed_cleanly(&mut self) {
        assert_eq!(self.wait_closed(), ReadErrorKind::Closed);
    }

    /// Asserts that the connection serves another request and stays open after it.
    #[track_caller]
    pub fn assert_usable(&mut self) {
        let response = self.get("/again");
        assert!(response.status == 200 && !response.closes(), "{response:?}");
    }

    /// Asserts that neither data nor EOF arrives for this time.
    #[track_caller]
    pub fn assert_silent(&mut self, time: Duration) {
        assert!(!self.reader.is_readable_within(time), "came {:?}", self.reader().read_some());
    }

    /// Half-closes.
    pub fn half_close(&mut self) {
        self.reader.stream().shutdown(Shutdown::Write);
    }

    /// Disconnects with a reset.
    pub fn reset(mut self) {
        self.reader.stream().reset_on_close();
    }
}

impl From<Stream> for Client {
    fn from(stream: Stream) -> Self {
        Self { reader: MessageReader::new(stream), timeout: WAIT_TIMEOUT }
    }
}
