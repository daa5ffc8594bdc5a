//! A client that keeps cookies and follows redirects.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use evenkeel_testkit::{Client, Response, Stream, TlsClient, WAIT_TIMEOUT, read_response};

const NAVIGATION: &str = "accept: text/html\r\nsec-fetch-mode: navigate\r\n";

#[derive(Clone)]
pub struct Browser {
    pub proxy: SocketAddr,
    pub origin: &'static str,
    /// Without it, the browser acts as if a proxy had ended TLS.
    pub tls: Option<TlsClient>,
    pub cookies: BTreeMap<String, String>,
    /// The cookies that are limited to the path of the logout.
    pub logout_cookies: BTreeMap<String, String>,
    /// The URLs of the last visit.
    pub trail: Vec<String>,
}

/// A WebSocket to a target that echoes.
pub struct OpenSocket(TcpStream);

impl Browser {
    pub fn new(proxy: SocketAddr) -> Self {
        Self {
            proxy,
            origin: "https://wiki.test",
            tls: None,
            cookies: BTreeMap::new(),
            logout_cookies: BTreeMap::new(),
            trail: Vec::new(),
        }
    }

    /// Opens a path or a URL, and follows all redirects.
    #[track_caller]
    pub fn visit(&mut self, url: &str) -> Response {
        self.trail = vec![url.to_owned()];
        loop {
            let response = self.open(&self.trail.last().unwrap().clone());
            let Some(location) = response.header("location") else { return response };

            self.trail.push(location.to_owned());
            assert!(self.trail.len() < 10, "a loop: {:?}", self.trail);
        }
    }

    /// Opens a path or a URL, and returns where it redirects to.
    #[track_caller]
    pub fn step(&mut self, url: &str) -> String {
        self.open(url).header("location").unwrap().to_owned()
    }

    #[track_caller]
    pub fn open(&mut self, url: &str) -> Response {
        let own = url.strip_prefix(self.origin).unwrap_or(url);
        if own.starts_with('/') {
            return self.send(&format!("GET {own}"), NAVIGATION);
        }

        // Anything but the provider's loopback address fails to parse.
        let rest = url.strip_prefix("http://").unwrap();
        let (address, path) = rest.split_at(rest.find('/').unwrap());
        Client::connect(address.parse::<SocketAddr>().unwrap()).get(path)
    }

    /// As a script would.
    pub fn fetch(&mut self, path: &str) -> Response {
        self.send(&format!("GET {path}"), "sec-fetch-mode: cors\r\n")
    }

    /// `line` has the method and the target.
    pub fn send(&mut self, line: &str, fields: &str) -> Response {
        self.send_with_body(line, fields, "")
    }

    /// Sends a form.
    pub fn post(&mut self, path: &str, fields: &str, body: &str) -> Response {
        let fields = format!("accept: text/html\r\ncontent-length: {}\r\n{fields}", body.len());
        self.send_with_body(&format!("POST {path}"), &fields, body)
    }

    /// Only without `tls`.
    #[track_caller]
    pub fn open_websocket(&self) -> OpenSocket {
        self.open_websocket_with("")
    }

    /// With further fields in the handshake.
    #[track_caller]
    pub fn open_websocket_with(&self, fields: &str) -> OpenSocket {
        let upgrade = "connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\n\
                      sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
        let mut stream = self.begin_request(&format!("{upgrade}{fields}"));
        assert_eq!(read_response(&mut stream, "GET").unwrap().status, 101);
        OpenSocket(stream)
    }

    /// Sends a request for `/`, and leaves the response unread. Only without `tls`.
    #[track_caller]
    pub fn begin_request(&self, fields: &str) -> TcpStream {
        let mut stream = TcpStream::connect(self.proxy).unwrap();
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        stream.write_all(self.head("GET /", fields).as_bytes()).unwrap();
        stream
    }

    fn head(&self, line: &str, fields: &str) -> String {
        let (scheme, host) = self.origin.split_once("://").unwrap();
        let mut cookies = self.cookies.clone();
        if line.contains("/logout") {
            cookies.extend(self.logout_cookies.clone());
        }
        let pairs: Vec<_> = cookies.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let cookie = if pairs.is_empty() {
            String::new()
        } else {
            format!("cookie: {}\r\n", pairs.join("; "))
        };

        format!(
            "{line} HTTP/1.1\r\nhost: {host}\r\nx-forwarded-proto: {scheme}\r\n{cookie}{fields}\r\n"
        )
    }

    fn send_with_body(&mut self, line: &str, fields: &str, body: &str) -> Response {
        let (_, host) = self.origin.split_once("://").unwrap();
        let response = self.exchange(host, &(self.head(line, fields) + body));

        for (_, set) in response.headers.iter().filter(|(name, _)| name == "set-cookie") {
            let (name, value) = set.split(';').next().unwrap().split_once('=').unwrap();
            assert!(name.len() + value.len() <= 4_096, "browsers drop this: {set}");

            let jar =
                if set.contains("/logout;") { &mut self.logout_cookies } else { &mut self.cookies };
            jar.insert(name.to_owned(), value.to_owned());
            jar.retain(|_, value| !value.is_empty());
        }
        response
    }

    fn exchange(&self, host: &str, request: &str) -> Response {
        let method = request.split(' ').next().unwrap();
        let Some(tls) = &self.tls else {
            let mut client = Client::connect(self.proxy);
            client.send(request);
            return client.response(method);
        };

        let stream = Stream::connect(&self.proxy.into(), WAIT_TIMEOUT).unwrap();
        stream.set_read_timeout(Some(WAIT_TIMEOUT));
        let mut stream = tls.connect(stream, host).unwrap();
        stream.write_all(request.as_bytes()).unwrap();
        read_response(&mut stream, method).unwrap()
    }
}

impl OpenSocket {
    /// Returns false if a close frame arrives instead of the echo.
    pub fn echoes(&mut self) -> bool {
        let mut echo = [0; 3];
        self.0.write_all(b"\x81\x81\0\0\0\0a").unwrap();
        self.0.read_exact(&mut echo).unwrap();
        echo == *b"\x81\x01a"
    }

    #[track_caller]
    pub fn wait_for_close(&mut self) {
        let mut frame = [0];
        self.0.read_exact(&mut frame).unwrap();
        assert_eq!(frame, [0x88]);
    }
}
