//! Sends one request, and records the parts of the outcome that should be the same with any
//! balancer.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_import::{ComparedPool, SampleRequest};
use evenkeel_tls::{ClientTlsConfig, TlsClient};
use evenkeel_types::Reason;
use rustls::{ClientConnection, StreamOwned};
use socket2::{Domain, Socket, Type};

use super::message::{ECHO_HEADER, IO_TIMEOUT, MAX_BYTES, Message, TARGET_HEADER};

/// A datagram that gets no reply after this many attempts, a second apart, counts as rejected.
const DATAGRAM_ATTEMPTS: usize = 5;
const MAX_BODY_BYTES: usize = 16 << 20;

const REASON_HEADER: &str = "x-evenkeel-reason";
/// Headers that differ between balancers, or from one request to the next.
pub(super) const IGNORED_HEADERS: [&str; 9] = [
    "connection",
    "keep-alive",
    "content-length",
    "transfer-encoding",
    "date",
    "server",
    "via",
    "x-request-id",
    REASON_HEADER,
];
/// Headers that we send by default; compared only if the original sends them too.
const DEFAULT_HEADERS: [&str; 4] =
    ["forwarded", "x-forwarded-for", "x-forwarded-proto", "x-forwarded-host"];

const FORWARDED: &str = "passes it to ";
const SENT: &str = "sends the target ";

/// What became of a request.
pub(super) struct Observation {
    outcome: String,
    details: BTreeMap<String, Vec<String>>,
    /// Evenkeel has rejected the path, since it differs from a guarded one only in its letter case or
    /// a final slash.
    pub(super) is_rejected_spelling: bool,
}

/// # Errors
/// If the balancer cannot be reached at all.
pub(super) fn observe(sample: &SampleRequest) -> io::Result<Observation> {
    Ok(Observation::new(sample, send(sample)?))
}

/// Returns `None` if the balancer sends no response. A sample with a `content-length` gets a body.
pub(super) fn send(sample: &SampleRequest) -> io::Result<Option<Message>> {
    let SampleRequest { method, path, query, host, .. } = sample;
    let mut request =
        format!("{method} {path}{query} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n");
    request.extend(sample.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")));

    let length = sample.headers.iter().find(|(name, _)| name == "content-length");
    let length =
        length.and_then(|(_, value)| value.parse().ok()).filter(|bytes| *bytes <= MAX_BODY_BYTES);
    request.push_str(if length.is_some() || matches!(&**method, "GET" | "HEAD") {
        "\r\n"
    } else {
        "content-length: 0\r\n\r\n"
    });
    request.extend(length.map(|bytes| "x".repeat(bytes)));

    if sample.is_udp { by_datagram(sample, &request) } else { by_connection(sample, &request) }
}

fn by_datagram(sample: &SampleRequest, request: &str) -> io::Result<Option<Message>> {
    let socket = UdpSocket::bind((sample.from, 0))?;
    socket.connect(sample.address)?;
    socket.set_read_timeout(Some(Duration::from_secs(1)))?;
    let mut buffer = vec![0; MAX_BYTES];
    let length = (0..DATAGRAM_ATTEMPTS)
        .find_map(|_| socket.send(request.as_bytes()).and_then(|_| socket.recv(&mut buffer)).ok());
    Ok(length.and_then(|length| Message::read(&mut &buffer[..length], false)))
}

fn by_connection(sample: &SampleRequest, request: &str) -> io::Result<Option<Message>> {
    fn exchange(mut stream: impl Read + Write, request: &str) -> Option<Message> {
        stream.write_all(request.as_bytes()).ok()?;
        Message::read(&mut stream, !request.starts_with("HEAD "))
    }
    let socket = Socket::new(Domain::for_address(sample.address), Type::STREAM, None)?;
    socket.set_read_timeout(Some(IO_TIMEOUT))?;
    socket.set_write_timeout(Some(IO_TIMEOUT))?;
    socket.set_tcp_nodelay(true)?;
    socket.bind(&SocketAddr::from((sample.from, 0)).into())?;
    match socket.connect(&sample.address.into()) {
        // A rejection can be so quick that it is reported here.
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe
            ) =>
        {
            return Ok(None);
        }
        connected => connected?,
    }
    let mut stream = TcpStream::from(socket);
    let header = format!(
        "PROXY TCP{} {} {} 1024 {}\r\n",
        if sample.address.is_ipv4() { 4 } else { 6 },
        sample.from,
        sample.address.ip(),
        sample.address.port()
    );
    if sample.is_proxied && stream.write_all(header.as_bytes()).is_err() {
        return Ok(None);
    }
    if !sample.is_tls {
        return Ok(exchange(stream, request));
    }
    let client = TlsClient::new(ClientTlsConfig {
        authorities: None,
        certificate: None,
        allow_tls12: true,
        protocols: Vec::new(),
    });
    let peer =
        client.map_err(|message| io::Error::other(message.to_string()))?.connector(&sample.host);
    let session = ClientConnection::new(Arc::clone(peer.config(true)), peer.name().clone())
        .map_err(io::Error::other)?;
    Ok(exchange(StreamOwned::new(session, stream), request))
}

impl Observation {
    fn new(sample: &SampleRequest, response: Option<Message>) -> Self {
        let mut observation = Self {
            outcome: "rejects it".to_owned(),
            details: BTreeMap::new(),
            is_rejected_spelling: false,
        };
        let Some(Message { start, headers, body }) = response else { return observation };

        let has_other_spelling =
            sample.path.ends_with('/') || sample.path.contains(|c: char| c.is_ascii_uppercase());
        let is_bad_target = |(name, value): &(String, String)| {
            name == REASON_HEADER && value == Reason::BadTarget.as_str()
        };
        observation.is_rejected_spelling = has_other_spelling && headers.iter().any(is_bad_target);

        let status = start.get(1).map_or("", String::as_str);
        let target =
            headers.iter().find(|(name, _)| name == TARGET_HEADER).map(|(_, target)| target);
        match (target, status) {
            (Some(target), _) => observation.outcome = format!("{FORWARDED}{target}"),
            (None, "400" | "403") => {}
            // Where it would serve files, nginx looks at the method first.
            (None, "404" | "405") => observation.outcome = "responds 404 or 405".to_owned(),
            (None, _) => observation.outcome = format!("responds {status}"),
        }
        // Error pages are each balancer's own.
        if target.is_none() && !status.starts_with(['2', '3']) {
            return observation;
        }
        let mut add = |what: String, value: &str| {
            observation.details.entry(what).or_default().push(value.to_owned());
        };
        add("responds with the status".to_owned(), status);
        if status.starts_with('2') {
            add("responds with the body".to_owned(), &body);
        }
        // nginx makes redirects absolute.
        let origin = format!("{}://{}", if sample.is_tls { "https" } else { "http" }, sample.host);
        let own = [format!("{origin}:{}", sample.address.port()), origin];
        for (name, value) in &headers {
            match (&**name, value.split_once(':')) {
                (ECHO_HEADER, Some((name, value))) if !IGNORED_HEADERS.contains(&name) => {
                    add(format!("{SENT}{name}"), value.trim());
                }
                ("content-type" | "cache-control", _) if target.is_none() => {}
                // Every cache tells hosts apart anyway.
                ("vary", _) if target.is_none() && value == "host" => {}
                (name, _) if name == ECHO_HEADER || IGNORED_HEADERS.contains(&name) => {}
                _ => {
                    let path = own.iter().find_map(|own| value.strip_prefix(own));
                    add(format!("responds with {name}"), path.unwrap_or(value));
                }
            }
        }
        observation
    }

    /// Removes differences from Caddy that the manual lists.
    pub(super) fn normalize_for_caddy(&mut self) {
        // We send no empty values.
        self.details.values_mut().for_each(|values| values.retain(|value| !value.is_empty()));
        self.details.retain(|_, values| !values.is_empty());

        // Caddy puts its own value of a header before the target's, and we put ours after it.
        let of_response = self.details.iter_mut().filter(|(what, _)| !what.starts_with(SENT));
        of_response.for_each(|(_, values)| values.sort());

        // Without the prefix `/a`, it sends `/ab` as `b`, which is no valid path.
        for request in self.details.get_mut(&format!("{SENT}request")).into_iter().flatten() {
            if !request.contains(" /") {
                *request = request.replacen(' ', " /", 1);
            }
        }
    }

    /// Several lines of a field mean the same as a list.
    fn detail(&self, what: &str) -> Option<String> {
        self.details.get(what).map(|values| values.join(", "))
    }

    pub(super) fn is_forwarded(&self) -> bool {
        self.outcome.starts_with(FORWARDED)
    }

    pub(super) fn reached(&self, target: &str) -> bool {
        let rest = self.outcome.strip_prefix(FORWARDED).and_then(|name| name.strip_prefix(target));
        rest.is_some_and(|transport| transport.is_empty() || transport.starts_with(' '))
    }

    /// The first difference between this observation of the original and ours, as a description of
    /// each.
    pub(super) fn difference(&self, ours: &Self) -> Option<(String, String)> {
        if self.outcome != ours.outcome {
            return Some((self.outcome.clone(), ours.outcome.clone()));
        }
        let unexpected = ours.details.keys().filter(|what| {
            !what.strip_prefix(SENT).is_some_and(|name| DEFAULT_HEADERS.contains(&name))
        });
        let what = self
            .details
            .keys()
            .chain(unexpected)
            .find(|what| self.detail(what) != ours.detail(what))?;
        let describe =
            |of: &Self| format!("{what}: {}", of.detail(what).unwrap_or("(none)".to_owned()));
        Some((describe(self), describe(ours)))
    }
}

/// A request that is known to reach a pool.
#[derive(Clone, Copy)]
pub(super) struct PoolRequest<'c> {
    pub(super) sample: &'c SampleRequest,
    pub(super) pool: &'c ComparedPool,
    /// The name of the targets that get the request. Backups have another one.
    pub(super) target: &'c str,
}

/// One `GET` for each pool. `theirs` is what the original has done with each of the `samples`.
pub(super) fn pool_requests<'c>(
    pools: &'c [ComparedPool],
    samples: &'c [SampleRequest],
    theirs: &[Observation],
) -> Vec<PoolRequest<'c>> {
    let mut used = BTreeSet::new();
    let mut requests = Vec::new();
    for (sample, seen) in samples.iter().zip(theirs) {
        if sample.method != "GET" || sample.is_udp {
            continue;
        }
        for pool in pools {
            if let Some(target) = pool.targets.iter().find(|own| seen.reached(own))
                && pool.targets.iter().all(|target| !used.contains(target))
            {
                used.extend(&pool.targets);
                requests.push(PoolRequest { sample, pool, target });
            }
        }
    }
    requests
}
