//! Connects to a balancer and performs the HTTP upgrade.

use std::future::poll_fn;
use std::io;
use std::time::Duration;

use data_encoding::BASE64;
use evenkeel_http1::{
    HeaderScratch, Method, ParseProgress, ParseStatus, RequestInfo, ResponseHead, end_head,
    parse_response, write_field, write_request_line,
};
use evenkeel_net::socket::congestion;
use evenkeel_net::stream::preamble::send;
use evenkeel_net::{
    Buffer, BufferPool, Dial, DialError, DialFuture, DirectDialer, Stream, dial_with_tls, rt,
};
use evenkeel_tunnel_io::Framing;
use evenkeel_tunnel_transport::websocket;
use evenkeel_tunnel_transport::{
    CONGESTION_HEADER, EndpointUrl, FEATURES_HEADER, FORWARD_PATH, HALF_CLOSE_FEATURE,
    HANDSHAKE_LIMITS, KIND_HEADER, LockClaim, NODE_HEADER, PORTS_FEATURE, RAW_UPGRADE_PROTOCOL,
    RENEW_FEATURE, TENANT_HEADER, has_feature,
};
use evenkeel_types::{Destination, NodeName, Reason, TargetAddr, is_unsafe_char};

use crate::backoff::random;
use crate::lock::AgentLock;
use crate::remote::{HttpProxy, RemoteEndpoint};
use crate::system::resolve;

/// For connecting, with proxy and TLS if wanted.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// For the handshake response. The server may be busy with many agents.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// How much of a rejection's body is passed on.
const MAX_ERROR_CHARS: usize = 200;

/// A connection after a successful upgrade.
#[derive(Debug)]
pub(crate) struct UpgradedConnection {
    pub(crate) connection: Stream,
    pub(crate) framing: Framing,
    /// The bytes that followed the response head.
    pub(crate) received: Buffer,
    /// The server is a node of a cluster.
    pub(crate) is_clustered: bool,
    /// The node's name, if it is valid and therefore safe to log.
    pub(crate) node: Option<NodeName>,
    /// The server supports token renewal.
    pub(crate) renews: bool,
    /// Where clients reach the endpoint.
    pub(crate) urls: Vec<EndpointUrl>,
}

/// A request for an upgrade.
pub(crate) struct Handshake<'h> {
    pub(crate) remote: &'h RemoteEndpoint,
    /// That of `remote`, or of another node with a certificate for the same name.
    pub(crate) address: &'h TargetAddr,
    /// The path prefix before the endpoint name.
    pub(crate) path: &'h str,
    /// Additional header lines.
    pub(crate) fields: &'h [u8],
    pub(crate) lock: Option<&'h AgentLock>,
    pub(crate) buffers: &'h BufferPool,
}

/// Why a connection to a balancer was not upgraded. The messages are for an operator.
#[derive(Debug, thiserror::Error)]
pub enum UpgradeError {
    /// The server may not support this upgrade protocol.
    #[error("{0}")]
    MaybeUnsupported(String),
    /// A balancer does not know the path.
    #[error("{0}")]
    WrongPath(String),
    /// The balancer cannot be reached, or has rejected the request.
    #[error("{0}")]
    Fatal(String),
}

impl Handshake<'_> {
    /// Upgrades the connection. The path prefix belongs to the configured address, and a node's own
    /// address may or may not be behind the same kind of proxy, so both forms are tried there.
    pub(crate) async fn perform(&self) -> Result<UpgradedConnection, UpgradeError> {
        self.perform_reporting(|| {}).await
    }

    /// Like [`perform`](Self::perform), and calls `on_connect` once the address has accepted a
    /// connection.
    pub(crate) async fn perform_reporting(
        &self,
        on_connect: impl Fn(),
    ) -> Result<UpgradedConnection, UpgradeError> {
        use UpgradeError::{MaybeUnsupported, WrongPath};
        let RemoteEndpoint { address, path_prefix, .. } = self.remote;
        let prefix = path_prefix.as_str();
        let (likely, other) = match self.address {
            own if prefix.is_empty() || own == address => (prefix, None),
            own if port_of(own) == port_of(address) => (prefix, Some("")),
            _ => ("", Some(prefix)),
        };
        match (self.negotiate(likely, &on_connect).await, other) {
            (Err(MaybeUnsupported(_) | WrongPath(_)), Some(other)) => {
                self.negotiate(other, &on_connect).await
            }
            (upgraded, _) => upgraded,
        }
    }

    /// An agent upgrades without framing if possible, and otherwise to a WebSocket, which Piko
    /// servers and all proxies support. A client prefers a WebSocket, in which it can half-close.
    async fn negotiate(
        &self,
        prefix: &str,
        on_connect: impl Fn(),
    ) -> Result<UpgradedConnection, UpgradeError> {
        let key = websocket::key([random(), random()]);
        let key = Some(key.as_bytes());
        let [first, second] = if self.path == FORWARD_PATH { [key, None] } else { [None, key] };
        match self.upgrade(prefix, first, &on_connect).await {
            Err(UpgradeError::MaybeUnsupported(_)) => {
                self.upgrade(prefix, second, &on_connect).await
            }
            upgraded => upgraded,
        }
    }

    /// `key` is the WebSocket key; `None` requests the unframed protocol.
    async fn upgrade(
        &self,
        prefix: &str,
        key: Option<&[u8]>,
        on_connect: impl Fn(),
    ) -> Result<UpgradedConnection, UpgradeError> {
        let connection = self
            .connect()
            .await
            .map_err(|cause| UpgradeError::Fatal(cause + &self.proxy_hint().unwrap_or_default()))?;
        on_connect();
        congestion::apply_to_tunnel(&connection, self.remote.congestion_control.as_ref());
        let mut received = self.buffers.buffer();
        connection.reset_on_drop(true);
        let is_right = |head: &ResponseHead<'_>| match key {
            Some(key) => {
                head.fields.find("sec-websocket-accept") == Some(&websocket::accept_key(key))
            }
            None => head.upgrade == Some(RAW_UPGRADE_PROTOCOL),
        };
        let check_response = |head: &ResponseHead<'_>, body: &[u8]| match head.status {
            101 if is_right(head) && self.lacks_ports(head) => Err(UpgradeError::Fatal(
                "the balancer does not support ranges of ports; upgrade it".to_owned(),
            )),
            101 if is_right(head) => Ok((
                head.fields
                    .find(NODE_HEADER)
                    .map(|name| NodeName::new(&String::from_utf8_lossy(name))),
                has_feature(head.fields.find(FEATURES_HEADER), RENEW_FEATURE.as_bytes()),
                has_feature(head.fields.find(FEATURES_HEADER), HALF_CLOSE_FEATURE),
                endpoint_urls(head),
            )),
            101 => Err(UpgradeError::MaybeUnsupported(
                "the response belongs to another handshake".to_owned(),
            )),
            400 => Err(UpgradeError::MaybeUnsupported(describe_rejection(head, body))),
            404 if head.fields.find("x-evenkeel-reason").is_some() => {
                Err(UpgradeError::WrongPath(describe_rejection(head, body)))
            }
            _ if head.fields.find("x-evenkeel-reason").is_some() => {
                Err(UpgradeError::Fatal(describe_rejection(head, body)))
            }
            _ => Err(UpgradeError::MaybeUnsupported(describe_rejection(head, body))),
        };
        let response = rt::timeout(
            RESPONSE_TIMEOUT,
            send_request(
                &connection,
                &self.request(&connection, prefix, key),
                &mut received,
                check_response,
            ),
        )
        .await;
        let response = response.ok_or_else(|| {
            UpgradeError::Fatal("there was no response to the handshake in time".to_owned())
        })?;
        // In TLS 1.3, a client learns only now that its certificate was rejected.
        let (named, renews, half_closes, urls) = response.map_err(|what| {
            connection.tls_error().map_or(UpgradeError::MaybeUnsupported(what), UpgradeError::Fatal)
        })??;
        let framing = key.map_or_else(Framing::none, |_| Framing::client(random()));
        let framing = framing.with_half_close(half_closes);
        let is_clustered = named.is_some();
        let node = named.and_then(Result::ok);
        Ok(UpgradedConnection { connection, framing, received, is_clustered, node, renews, urls })
    }

    /// Whether an agent with a range of ports has reached a balancer whose streams would name none.
    fn lacks_ports(&self, head: &ResponseHead<'_>) -> bool {
        self.remote.has_ports && !has_feature(head.fields.find(FEATURES_HEADER), PORTS_FEATURE)
    }

    /// Names a proxy variable that is set but unused. Its value may contain a password.
    fn proxy_hint(&self) -> Option<String> {
        if self.remote.proxy.is_some() {
            return None;
        }

        let is_set = |name: &&str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        let name = ["HTTPS_PROXY", "https_proxy"].into_iter().find(is_set)?;
        Some(format!(" ({name} is set, but only --proxy or agent.proxy selects a proxy)"))
    }

    fn request(&self, connection: &Stream, prefix: &str, key: Option<&[u8]>) -> Vec<u8> {
        let remote = self.remote;
        let mut out = Vec::new();
        write_request_line(&mut out, "GET", format!("{prefix}{}{}", self.path, remote.endpoint));
        write_field(&mut out, "host", remote.address.host_header(remote.tls.is_some()).as_bytes());
        write_field(&mut out, "connection", b"Upgrade");
        write_field(
            &mut out,
            "upgrade",
            if key.is_some() { b"websocket" } else { RAW_UPGRADE_PROTOCOL },
        );
        if let Some(key) = key {
            write_field(&mut out, "sec-websocket-version", b"13");
            write_field(&mut out, "sec-websocket-key", key);
        }
        if let Some(token) = remote.token.current() {
            write_field(&mut out, "authorization", format!("Bearer {token}").as_bytes());
        }
        remote
            .tenant
            .iter()
            .for_each(|tenant| write_field(&mut out, TENANT_HEADER, tenant.as_bytes()));
        if let Some(word) = remote.kind.word() {
            write_field(&mut out, KIND_HEADER, word.as_bytes());
        }
        if congestion::uses_bbr(connection) {
            write_field(&mut out, CONGESTION_HEADER, congestion::BBR.as_bytes());
        }
        if let Some(claim) = self.lock.and_then(|lock| lock.claim(connection)) {
            write_field(&mut out, LockClaim::HEADER, claim.to_string().as_bytes());
        }
        out.extend_from_slice(self.fields);
        end_head(&mut out);
        out
    }

    async fn connect(&self) -> Result<Stream, String> {
        let proxy = self.remote.proxy.as_ref();
        let buffers = self.buffers;
        let address = proxy.map_or(self.address, |proxy| &proxy.address);
        let way = resolve(address).await.map_err(|error| error.to_string())?;
        let proxy_dialer =
            proxy.map(|proxy| ProxyDialer { proxy, authority: self.address, buffers });
        let dial =
            proxy_dialer.as_ref().map_or(&DirectDialer as &dyn Dial, |proxy_dialer| proxy_dialer);
        let to = Destination::new(way, None, CONNECT_TIMEOUT);
        dial_with_tls(dial, &to, self.remote.tls.as_ref(), buffers)
            .await
            .map_err(|error| describe_dial_error(&error))
    }
}

fn endpoint_urls(head: &ResponseHead<'_>) -> Vec<EndpointUrl> {
    let values = head.fields.find_all(EndpointUrl::HEADER);
    values.filter_map(EndpointUrl::parse).take(EndpointUrl::MAX_COUNT).collect()
}

fn port_of(address: &TargetAddr) -> Option<u16> {
    match address {
        TargetAddr::Ip(address) => Some(address.port()),
        TargetAddr::Name { port, .. } => Some(*port),
        TargetAddr::Unix(_) | TargetAddr::Agent(_) => None,
    }
}

/// Dials through an HTTP proxy with CONNECT (RFC 9110 §9.3.6).
#[derive(Debug)]
struct ProxyDialer<'p> {
    proxy: &'p HttpProxy,
    authority: &'p TargetAddr,
    buffers: &'p BufferPool,
}

impl Dial for ProxyDialer<'_> {
    fn dial<'d>(&'d self, to: &'d Destination) -> DialFuture<'d> {
        Box::pin(async move {
            let passed = rt::timeout(to.timeout(), self.connect_through(to)).await;
            passed.unwrap_or_else(|| Err("there was no response in time".to_owned())).map_err(
                |what| DialError {
                    reason: Reason::ConnectFailed,
                    source: Some(io::Error::other(format!(
                        "the proxy {}: {what}",
                        self.proxy.address
                    ))),
                },
            )
        })
    }
}

impl ProxyDialer<'_> {
    async fn connect_through(&self, to: &Destination) -> Result<Stream, String> {
        let connection =
            DirectDialer.dial(to).await.map_err(|error| describe_dial_error(&error))?;
        let authority = self.authority.to_string();
        let mut request = Vec::new();
        write_request_line(&mut request, "CONNECT", &authority);
        write_field(&mut request, "host", authority.as_bytes());
        if let Some(credentials) = &self.proxy.credentials {
            let basic = format!("Basic {}", BASE64.encode(credentials.as_bytes()));
            write_field(&mut request, "proxy-authorization", basic.as_bytes());
        }
        end_head(&mut request);
        // Ignore the body: a proxy's error pages are meant for browsers.
        match send_request(&connection, &request, &mut self.buffers.buffer(), |head, _| head.status)
            .await?
        {
            200..300 => Ok(connection),
            407 => Err("it responded with 407: its credentials are missing or wrong".to_owned()),
            status => Err(format!("it responded with {status} to CONNECT {authority}")),
        }
    }
}

/// Sends a request, and calls `check_response` with the response head and the bytes after it, which
/// stay in `received`.
async fn send_request<T>(
    connection: &Stream,
    request: &[u8],
    received: &mut Buffer,
    check_response: impl FnOnce(&ResponseHead<'_>, &[u8]) -> T,
) -> Result<T, String> {
    // If this fails, so does reading.
    send(connection, request).await;
    let mut progress = ParseProgress::default();
    let mut scratch = Box::new(HeaderScratch::new());
    let request_info = RequestInfo { method: Method::Get, upgrade: true };
    while let Ok(1..) = poll_fn(|cx| connection.poll_read(cx, received)).await {
        let parsed = parse_response(
            received.filled(),
            &HANDSHAKE_LIMITS,
            request_info,
            &mut progress,
            &mut scratch,
        );
        if let ParseStatus::Complete(head) =
            parsed.map_err(|reason| format!("the response is invalid: {reason}"))?
        {
            let checked = check_response(&head, &received.filled()[head.head_len..]);
            let length = head.head_len;
            received.consume(length);
            return Ok(checked);
        }
    }
    Err("it closed the connection without responding".to_owned())
}

fn describe_rejection(head: &ResponseHead<'_>, body: &[u8]) -> String {
    let body = String::from_utf8_lossy(body).replace(is_unsafe_char, " ");
    let responded = format!("it responded with {}: {body:.MAX_ERROR_CHARS$}", head.status);
    // The body has Piko's error texts, which our manual does not explain, so add the reason.
    let reason = head
        .fields
        .find("x-evenkeel-reason")
        .and_then(|word| String::from_utf8_lossy(word).parse::<Reason>().ok());
    let reason = reason.map(|reason| format!(" ({reason})")).unwrap_or_default();
    format!("{}{reason}", responded.trim_end())
}

/// Says why a connection has failed, for an operator to read.
pub fn describe_dial_error(error: &DialError) -> String {
    error.detail().unwrap_or_else(|| error.reason.meaning().trim_end_matches('.').to_owned())
}
