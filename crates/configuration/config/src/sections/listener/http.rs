//! `[listener.NAME.http]` and `[listener.NAME.timeouts]`.

use std::time::Duration;

use evenkeel_policy::addresses::group::{AddressGroup, PROXIES, read_proxies};

use super::forwarded::ForwardedTrust;
use evenkeel_schema::prelude::*;

/// The default of `timeouts.body` and `timeouts.write`.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const DEFAULT_RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
const DEFAULT_EVENT_IDLE_TIMEOUT: Duration = Duration::from_secs(3_600);
const DEFAULT_DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(60);

section! {
    /// Limits and options for HTTP requests. Only with `protocol = "http"`.
    HTTP: HttpKeys = "listener.NAME.http";
    pub struct HttpSettings, read(reader, timeouts: &Reader<'_, TimeoutKeys>, trusts: bool), validate;

    /// The maximum size of the request line and header fields together. Larger requests are
    /// rejected with `head-too-large` (431).
    /// Why this default: It fits large single sign-on cookies and tokens, and is the limit of nginx.
    pub max_head_bytes: u32 = size(MIN_HEAD_BYTES, MAX_HEAD_BYTES).or(32 << 10);
    /// The maximum number of header fields. Requests with more are rejected with `too-many-headers`
    /// (431). In HTTP/2, all cookies count as one field.
    /// Why this default: Browsers send 15 to 30. Apache and HAProxy allow about 100, too.
    pub max_headers: u16 = count(1, MAX_HEADER_FIELDS).or(100);
    /// The maximum length of the request target. Longer ones are rejected with `target-too-long`
    /// (414).
    /// Why this default: RFC 9112 §3 recommends at least 8,000 bytes.
    pub max_target_bytes: u32 = size(MIN_TARGET_BYTES, MAX_TARGET_BYTES).or(8 << 10);
    /// The maximum size of a request body. Larger ones are rejected with `body-too-large` (413).
    /// Bodies are streamed, not stored.
    /// Why this default: A streamed body takes no memory here, and only the application knows how
    /// large it may be.
    pub max_body_bytes: Option<u64> = size_or("unlimited", 0, MAX_BODY_BYTES);
    /// Without TLS: also accept HTTP/2 with prior knowledge, as proxies and gRPC clients use it.
    /// With TLS, see `alpn`.
    /// Why this default: Browsers never use HTTP/2 without TLS.
    pub h2c: bool = flag(false);
    /// The maximum number of concurrent requests on one HTTP/2 connection. Clients queue further
    /// ones, or open another connection. Flood limits grow with it. A change applies to new
    /// connections.
    /// Why this default: It is the minimum that RFC 9113 recommends, and the default of HAProxy.
    pub max_streams: u16 = count(1, MAX_HTTP2_STREAMS).or(100);
    /// After this many requests, the client is asked to [continue on a new
    /// connection](../guides/timeouts.md#long-client-connections). Without this key, there is no limit.
    pub max_connection_requests: Option<u32> = count(1, u32::MAX as u64);
    /// The same for the first request after this time, less a random part of up to a tenth.
    pub max_connection_age: Option<Duration> = inherited_wait();
    /// The path that targets get. `as-received`: unchanged, as signed URLs need it; a path is
    /// rejected (`bad-target`) only if a target might read it in a way that bypasses a rule.
    /// `canonical`: as routes see it (`/c` for `/%7Eb/../c`). `auto`: unchanged, but canonical
    /// where its spelling could bypass a rule.
    /// Why this default: Signed URLs work, and no spelling gets past a rule.
    pub path: PathForm = word().or_text("auto");
    /// The proxies in front whose X-Forwarded-* and Forwarded headers are kept and appended to;
    /// those of other peers are replaced. The client is then the last address in X-Forwarded-For
    /// that is not in these networks, and its scheme is that of X-Forwarded-Proto. `true` trusts
    /// every peer, and takes the last address; with `trusted` and without `proxy_protocol`, it
    /// stands for those networks. A listener with `agent` and without `bind` has `true` by default,
    /// as its clients come through the balancer that it connects to.
    /// Why this default: Clients can forge these headers.
    trust_forwarded: Vec<AddressGroup> = flag_or(&ValueKind::List { of: &PROXIES, max: MAX_NETWORKS, alone: true }),
        print |settings, out| match &settings.trust_forwarded {
            ForwardedTrust::Networks(networks) => out.put(HTTP.trust_forwarded, networks),
            flag => {
                let is_on = Value::Plain((*flag == ForwardedTrust::AnyPeer).to_string());
                out.put_value(HTTP.trust_forwarded.definition, is_on);
            }
        };
    /// Give each request an id, which targets, the client and the access log get in `X-Request-Id`.
    /// An id that the client has sent is kept, unless it is longer than 128 characters.
    /// Why this default: It adds a header to every request and response.
    pub request_id: bool = flag(false);

    let response = timeouts.get(TIMEOUTS.response);
    let write = timeouts.get(TIMEOUTS.write);

    /// The peers whose X-Forwarded-* and Forwarded headers are appended to instead of replaced.
    pub trust_forwarded: ForwardedTrust => trust_forwarded(reader, trusts);
    /// From the first byte of a head to its last; also from accept to the first byte.
    pub header_timeout: Duration => timeouts.get(TIMEOUTS.header);
    /// The longest pause within a request body.
    pub body_timeout: Duration => timeouts.get(TIMEOUTS.body);
    /// From the request's last byte to the response head. On timeout, the client gets a `504`.
    pub response_timeout: Duration => response;
    /// The longest pause within a response; zero: no limit; `None`: the response timeout.
    pub stream_idle_timeout: Option<Duration> => timeouts.get(TIMEOUTS.stream_idle);
    /// The longest pause within an event stream; `None`: as in other responses.
    pub event_idle_timeout: Option<Duration> => timeouts.get(TIMEOUTS.event_idle).or_else(|| {
        let response = timeouts.has(TIMEOUTS.response).then_some(response);
        implied_timeout(response, DEFAULT_RESPONSE_TIMEOUT, DEFAULT_EVENT_IDLE_TIMEOUT)
            .filter(|_| !timeouts.has(TIMEOUTS.stream_idle))
    });
    /// Until the response head, over all attempts and without the upload; zero: no limit; `None`:
    /// the attempts wait for two response timeouts.
    pub total_timeout: Option<Duration> => timeouts.get(TIMEOUTS.total);
    /// Up to which time the deadline of a gRPC call extends the response timeout.
    pub max_grpc_timeout: Duration => timeouts.get(TIMEOUTS.max_grpc);
    /// How long a receiver may accept no bytes.
    pub write_timeout: Duration => write;
    /// How long a client may accept no bytes of a response; `None`: the write timeout.
    pub download_timeout: Option<Duration> => timeouts.get(TIMEOUTS.download).or_else(|| {
        let write = timeouts.has(TIMEOUTS.write).then_some(write);
        implied_timeout(write, DEFAULT_TIMEOUT, DEFAULT_DOWNLOAD_TIMEOUT)
    });
    /// How long a target may accept no bytes of a request; `None`: the write timeout.
    pub send_timeout: Option<Duration> => timeouts.get(TIMEOUTS.send);
    /// How long a keep-alive connection may be idle between requests.
    pub keep_alive_timeout: Duration => timeouts.get(TIMEOUTS.keep_alive);
    /// How long the client of a request may acknowledge nothing; zero: as long as the system allows.
    pub client_ack_timeout: Duration => timeouts.get(TIMEOUTS.client_ack);
}

table! {
    /// Timeouts for each phase. Only with `protocol = "http"`.
    TIMEOUTS: TimeoutKeys = "listener.NAME.timeouts";

    /// From accepting a connection to the first byte of a request, and from there to the end of its
    /// head (`header-timeout`, 408).
    /// Why this default: It is enough on a bad mobile network, and limits how long a slow client
    /// occupies a connection.
    header: Duration = wait(seconds(10));
    /// Between two reads of a request body (`body-timeout`, 408).
    /// Why this default: An upload may take hours, but must not stall.
    body: Duration = wait(DEFAULT_TIMEOUT);
    /// From the end of the request to the response head, for each attempt (`request-timeout`, 504).
    /// Why this default: Applications are written for nginx, which waits as long.
    response: Duration = wait(DEFAULT_RESPONSE_TIMEOUT);
    /// The longest pause after a response has begun, such as between two server-sent events
    /// (`idle-timeout`). Without this key, `response` limits the pauses (`request-timeout`).
    stream_idle: Option<Duration> = inherited_wait().zero_is("no limit");
    /// The longest pause in an event stream or a gRPC stream. Without this key, `stream_idle` or
    /// `response` if one is set, and otherwise an hour.
    event_idle: Option<Duration> = inherited_wait();
    /// From the request head to the response head, over all attempts and including queueing and
    /// connecting, but without the upload (`request-timeout`, 504). Without this key, the attempts
    /// together wait for responses at most twice as long as `response`.
    total: Option<Duration> = inherited_wait().zero_is("no limit");
    /// The `grpc-timeout` of a call extends `response` up to this time.
    /// Why this default: A client knows how long its call may take, but must not occupy a target
    /// without limit.
    max_grpc: Duration = wait(seconds(3_600)).zero_is("it extends nothing");
    /// While the receiver accepts no data (`write-timeout`).
    /// Why this default: It equals the timeouts for reading.
    write: Duration = wait(DEFAULT_TIMEOUT);
    /// While a client accepts no data of a response (`write-timeout`), as when a video is paused.
    /// Without this key, `write` if that is set, and otherwise 60 s, as in nginx.
    download: Option<Duration> = inherited_wait();
    /// While a target accepts no data of a request (`request-timeout`). Without this key, `write`.
    send: Option<Duration> = inherited_wait();
    /// While a client's connection is idle between two requests.
    /// Why this default: As in nginx, it exceeds the 60 s of common clients and load balancers.
    /// They close first, and so do not send a request on a closing connection.
    keep_alive: Duration = keep(seconds(75));
    /// While the client of a request or a WebSocket acknowledges neither data nor TCP keep-alive
    /// probes (`client-vanished`). A client that only stops reading still acknowledges.
    /// Why this default: It outlasts a tunnel or a change of network, and is about what Go uses.
    client_ack: Duration = wait(seconds(120)).zero_is("the system's settings apply");
}

keyword_enum! {
    /// In which form a path is forwarded. Routes always match the canonical form.
    pub enum PathForm {
        /// As the client sent it, or in canonical form if it could bypass a rule.
        Auto = "auto",
        /// In canonical form.
        Canonical = "canonical",
        /// As the client sent it; rejected if it could bypass a rule.
        AsReceived = "as-received",
    }
}

impl HttpSettings {
    /// How long a client may accept no bytes of a response.
    #[inline]
    pub fn client_write_timeout(&self) -> Duration {
        self.download_timeout.unwrap_or(self.write_timeout)
    }

    /// Whether the wait for a request body has its default length.
    pub(crate) fn has_default_body_timeout(&self) -> bool {
        self.body_timeout == DEFAULT_TIMEOUT
    }

    /// Whether the wait for a client that accepts nothing has its default length.
    pub(crate) fn has_default_download_timeout(&self) -> bool {
        self.download_timeout == Some(DEFAULT_DOWNLOAD_TIMEOUT)
    }

    fn validate(&self, reader: &Reader<'_, HttpKeys>) {
        // A default that exceeds a lowered `max_head_bytes` is harmless, as the limit on the head
        // applies first.
        if reader.has(HTTP.max_target_bytes) && self.max_target_bytes >= self.max_head_bytes {
            let message = "`max_target_bytes` is not smaller than `max_head_bytes`";
            let advice = "make `max_target_bytes` smaller than `max_head_bytes`: the target is part of the head";
            reader.conflict(HTTP.max_target_bytes, message, advice);
        }
    }

    /// Adds the keys of `[listener.NAME.http]`. `trusts` is the default of `trust_forwarded`.
    pub(super) fn print_limits(&self, trusts: bool, out: &mut TableEntries) {
        self.print(out);
        if let Some(entry) = out.entry_mut(HTTP.trust_forwarded) {
            entry.is_default = self.trust_forwarded == ForwardedTrust::from(trusts);
        }
    }

    /// Adds the keys of `[listener.NAME.timeouts]`.
    pub(super) fn print_timeouts(&self, out: &mut TableEntries) {
        out.put(TIMEOUTS.header, &self.header_timeout);
        out.put(TIMEOUTS.body, &self.body_timeout);
        out.put(TIMEOUTS.response, &self.response_timeout);
        out.put(TIMEOUTS.stream_idle, &self.stream_idle_timeout);
        out.put(TIMEOUTS.event_idle, &self.event_idle_timeout);
        if let Some(entry) = out.entry_mut(TIMEOUTS.event_idle) {
            entry.is_default = self.event_idle_timeout == Some(DEFAULT_EVENT_IDLE_TIMEOUT)
                && self.response_timeout == DEFAULT_RESPONSE_TIMEOUT
                && self.stream_idle_timeout.is_none();
        }
        out.put(TIMEOUTS.total, &self.total_timeout);
        out.put(TIMEOUTS.max_grpc, &self.max_grpc_timeout);
        out.put(TIMEOUTS.write, &self.write_timeout);
        out.put(TIMEOUTS.download, &self.download_timeout);
        if let Some(entry) = out.entry_mut(TIMEOUTS.download) {
            entry.is_default = self.download_timeout == Some(DEFAULT_DOWNLOAD_TIMEOUT)
                && self.write_timeout == DEFAULT_TIMEOUT;
        }
        out.put(TIMEOUTS.send, &self.send_timeout);
        out.put(TIMEOUTS.keep_alive, &self.keep_alive_timeout);
        out.put(TIMEOUTS.client_ack, &self.client_ack_timeout);
    }
}

impl Default for HttpSettings {
    fn default() -> Self {
        with_defaults(|reader| Self::read(reader, &Reader::absent(reader.cx), false))
    }
}

/// The value of an absent key that has `default` only while `general` is absent, too. A `general`
/// key that is set to its own default is not saved, so its value is copied.
fn implied_timeout(
    general: Option<Duration>,
    general_default: Duration,
    default: Duration,
) -> Option<Duration> {
    general.map_or(Some(default), |value| (value == general_default).then_some(value))
}

/// `trusts` is the default.
fn trust_forwarded(reader: &Reader<'_, HttpKeys>, trusts: bool) -> ForwardedTrust {
    let flag = reader.item(HTTP.trust_forwarded).map_or(Some(trusts), |item| item.value.as_bool());
    flag.map_or_else(|| read_proxies(reader, HTTP.trust_forwarded).into(), ForwardedTrust::from)
}
