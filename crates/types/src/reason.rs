//! Why something was rejected, closed or changed. Logs, metrics, the API and tests share these
//! reasons.

mod advice;

use std::fmt;

/// The value of an optional column.
macro_rules! optional {
    () => {
        None
    };
    ($value:literal) => {
        Some($value)
    };
}

/// Declares one reason per row: its variant, name, statuses and meaning.
macro_rules! reasons {
    ($(
        $variant:ident $text:literal
        [$status:literal $(, api = $api:literal)? $(, grpc = $grpc:literal)?]
        $meaning:literal;
    )*) => {
        /// A named cause. Its text is the same in logs, metric labels, API bodies, the
        /// `x-evenkeel-reason` header and tests.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub enum Reason {
            $(#[doc = $meaning] $variant,)*
        }

        impl Reason {
            /// Every reason in declaration order, so that `reason as usize` is its index.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// The name shown to users.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $text,)* }
            }

            /// One sentence for the manual.
            pub const fn meaning(self) -> &'static str {
                match self { $(Self::$variant => $meaning,)* }
            }

            /// The HTTP status (RFC 9110 §15) of a request that a listener rejects for this reason.
            /// It is 500 for reasons that clients never see, such as changes of target status.
            pub const fn status(self) -> u16 {
                match self { $(Self::$variant => $status,)* }
            }

            /// The HTTP status in the admin API. `None` is an internal error there.
            pub const fn api_status(self) -> Option<u16> {
                match self { $(Self::$variant => optional!($($api)?),)* }
            }

            /// The gRPC status code, if it is not the one that gRPC derives from the HTTP status.
            pub const fn grpc_code(self) -> Option<u8> {
                match self { $(Self::$variant => optional!($($grpc)?),)* }
            }
        }
    };
}

reasons! {
    // Normal termination of requests and connections.
    Finished "finished" [500] "Both sides finished normally.";
    ClientClosed "client-closed" [500] "The client closed the connection first.";
    ClientReset "client-reset" [500] "The client reset the connection, or disappeared.";
    ClientVanished "client-vanished" [500] "The client acknowledged nothing for `timeouts.client_ack`: it has lost its network or its power.";
    TargetClosed "target-closed" [500] "The target closed the connection first.";
    NoReply "no-reply" [500] "The TCP or UDP target sent nothing within a second, which is normal in a one-way protocol. This appears only among the outcomes of a listener.";
    TargetReset "target-reset" [502] "The target reset the connection.";
    IdleTimeout "idle-timeout" [500] "There was no data for the whole idle timeout.";
    Draining "draining" [503, api = 503] "The listener, target or process is draining.";
    HandedOver "handed-over" [500] "The connection or flow was handed over to the new process during an upgrade.";
    ClosedByAdmin "closed-by-admin" [500] "An operator closed the connection.";
    FlowReplaced "flow-replaced" [500] "The UDP flow was evicted for a newer one: the listener reached max_connections, or ran out of sockets to targets.";

    // Client errors (HTTP 4xx).
    BadRequestLine "bad-request-line" [400] "The request line is not METHOD SP TARGET SP HTTP/1.x.";
    DowngradeRequired "downgrade-required" [505] "NTLM authenticates a connection, so it needs HTTP/1.1 from the client and to the target.";
    StreamRefused "stream-refused" [400] "A stream of HTTP/2 or HTTP/3 was rejected before it became a request: its head was malformed, it exceeded a limit, or it came after a GOAWAY.";
    TlsNotExpected "tls-not-expected" [400] "The client uses TLS on a port for plain HTTP.";
    PlainHttpOnTls "plain-http-on-tls" [400] "The client uses plain HTTP on a port for TLS.";
    ProxyHeaderBad "proxy-header-bad" [400] "The proxy in front began the connection with a malformed PROXY header, or a UDP flow has a second one.";
    ProxyHeaderMissing "proxy-header-missing" [400] "The listener requires a PROXY header, but the connection began with something else.";
    ProxyHeaderTimeout "proxy-header-timeout" [408] "The PROXY header did not arrive in time.";
    ProxyNotTrusted "proxy-not-trusted" [403] "The listener requires a PROXY header, but does not trust the address that connected.";
    ProxyNotExpected "proxy-not-expected" [400] "The connection began with a PROXY header, which the listener does not accept from this address.";
    TlsFailed "tls-failed" [500] "The client does not use TLS, or supports no TLS version or cipher suite of the listener.";
    UnknownServerName "unknown-server-name" [500] "The client requested no host name (SNI), or one without a certificate, and the listener has `tls.reject_unknown_names` or no certificate to use instead.";
    TlsTimeout "tls-timeout" [500] "The TLS handshake did not finish in time.";
    CertificateRejected "certificate-rejected" [500] "The client does not accept the listener's certificate.";
    ClientCertificateMissing "client-certificate-missing" [400] "The client presented no certificate, but the listener or the Ingress requires one.";
    ClientCertificateRefused "client-certificate-refused" [403] "The client's certificate is not accepted: its issuer or subject is not trusted, or it is revoked or out of date.";
    HandshakeFlood "handshake-flood" [500] "Too many TLS handshakes were in progress, and this one had waited longest for its client or, with QUIC, was new.";
    Misdirected "misdirected" [421] "The request's host differs from the server name in the TLS handshake of its connection.";
    BadFrame "bad-frame" [500] "A connection-level protocol error: from a client of HTTP/2 or HTTP/3, from an agent on its tunnel, or in the gossip of a node.";
    PingFlood "ping-flood" [500] "An HTTP/2 client or an agent sent far too many pings.";
    SettingsFlood "settings-flood" [500] "The client changed its HTTP/2 settings far too often.";
    PriorityFlood "priority-flood" [500] "The client sent far more priorities than requests.";
    WindowFlood "window-flood" [500] "The client sent far more HTTP/2 window updates than its data required.";
    HeaderFlood "header-flood" [500] "The compressed head of an HTTP/2 request expands to several times the allowed fields or bytes.";
    ContinuationFlood "continuation-flood" [500] "The client split the head of an HTTP/2 request into too many frames.";
    DataFlood "data-flood" [500] "The client sent too many empty data frames.";
    FrameFlood "frame-flood" [500] "A client or an agent sent too many frames without effect, such as frames of unknown types.";
    ResetFlood "reset-flood" [500] "The client cancelled requests of HTTP/2 or HTTP/3, or caused them to be reset, at an abusive rate.";
    BadMethod "bad-method" [400] "The method is not a token, or is too long.";
    BadTarget "bad-target" [400] "The request target has a form or a character that RFC 9112 forbids, or a path that is invalid or that servers may read in different ways.";
    BadVersion "bad-version" [505] "The protocol version is not HTTP/1.0 or HTTP/1.1.";
    BadHeaderName "bad-header-name" [400] "A field name is empty or has an invalid character.";
    BadHeaderValue "bad-header-value" [400] "A field value has a control character.";
    SpaceBeforeColon "space-before-colon" [400] "There is white space between a field name and its colon.";
    FoldedHeader "folded-header" [400] "A field continues on a second line (obs-fold).";
    BareLineFeed "bare-line-feed" [400] "A line ends in LF without CR.";
    BareCarriageReturn "bare-carriage-return" [400] "A CR is not followed by LF.";
    ConflictingFraming "conflicting-framing" [400] "Content-Length and Transfer-Encoding are both present.";
    BadContentLength "bad-content-length" [400] "Content-Length is repeated, signed, a list, too large or not a number.";
    BadTransferEncoding "bad-transfer-encoding" [400] "Transfer-Encoding does not end in exactly one 'chunked', or is used with HTTP/1.0.";
    UnsupportedCoding "unsupported-coding" [501] "Transfer-Encoding has codings other than 'chunked'.";
    BadChunk "bad-chunk" [400] "A chunk size, extension or end is malformed.";
    BadTrailer "bad-trailer" [400] "A trailer field is malformed, or would change where the message ends.";
    MissingHost "missing-host" [400] "An HTTP/1.1 request has no Host.";
    BadHost "bad-host" [400] "Host is repeated, malformed, or contradicts the request target.";
    BadExpect "bad-expect" [417] "Expect asks for something other than 100-continue.";
    HeadTooLarge "head-too-large" [431, grpc = 8] "The request head exceeds the listener's max_head_bytes.";
    TooManyHeaders "too-many-headers" [431, grpc = 8] "The request has more fields than the listener's max_headers.";
    TargetTooLong "target-too-long" [414] "The request target exceeds its length limit.";
    BodyTooLarge "body-too-large" [413, api = 413] "The body exceeds its size limit.";
    HeaderTimeout "header-timeout" [408] "The request head did not arrive in time.";
    BodyTimeout "body-timeout" [408, api = 408] "The request body stalled for too long.";
    MethodRefused "method-refused" [405] "CONNECT and TRACE are not proxied.";
    AddressDenied "address-denied" [403] "The listener or the route does not allow the client's address.";
    BadSource "bad-source" [500] "The datagram came from a broadcast, multicast or unspecified address, or from port 0.";
    BadQuery "bad-query" [500] "The DNS message is malformed, is not a query, or asks for something that is not supported.";
    ZoneUnknown "zone-unknown" [500] "The DNS query is for a name outside of the listener's zones.";
    NameUnknown "name-unknown" [500] "The DNS query is for a name that its zone does not have.";
    DatagramTooLarge "datagram-too-large" [500] "The datagram is too large for the network path to its receiver.";
    RateLimited "rate-limited" [429] "The client has made more requests than its rate limit allows.";
    TooManyConnections "too-many-connections" [429] "The client has as many open connections as max_connections_per_client allows.";
    ClientBanned "client-banned" [403] "The client's address is banned, by an operator or for too many offences.";
    CredentialsMissing "credentials-missing" [401] "The route requires a password or a token, and the request has none.";
    CredentialsRefused "credentials-refused" [401] "The user name or the password is wrong.";
    AuthRefused "auth-refused" [403] "The route's authentication service denied the request, and its response was sent to the client.";
    AuthFailed "auth-failed" [503] "The route's authentication service gave no valid response in time, so the request is rejected.";
    FilterAnswered "filter-answered" [403] "A filter of the route responded to the request itself.";
    FilterFailed "filter-failed" [503] "A filter of the route gave no valid response in time, so the request is rejected.";
    FirewallDenied "firewall-denied" [403] "The route's application firewall rejected the request.";
    FirewallBodyTooLarge "firewall-body-too-large" [413] "The body is a form, JSON or XML that is too large for the route's application firewall, or the firewall has responded with 413.";
    FirewallFailed "firewall-failed" [503] "The route's application firewall gave no valid response in time, so the request is rejected.";
    ScriptResponded "script-responded" [403] "A script of the route responded to the request itself.";
    ScriptFailed "script-failed" [503] "A script of the route failed, or reached one of its limits; the log has the file and the line.";
    CredentialsRepeated "credentials-repeated" [400] "The request has two Authorization fields, and a target might use the one that was not verified.";
    TokenMalformed "token-malformed" [401] "The token is not a signed JSON Web Token, or is too long.";
    TokenUntrusted "token-untrusted" [401] "The token is not signed by one of the accepted keys, or with an algorithm that is not allowed.";
    TokenKeyUnknown "token-key-unknown" [401] "The token names a key that is not among the accepted ones.";
    TokenExpired "token-expired" [401] "The token has expired, or has no expiry time.";
    TokenEarly "token-early" [401] "The token is not valid yet.";
    TokenMisdirected "token-misdirected" [401] "The token comes from another issuer, or is meant for another service.";
    ClaimsMissing "claims-missing" [403] "The token lacks claims that the route requires.";
    LoginResponded "login-responded" [401] "The login responded itself, with its form, a redirect or a logout.";
    LoginRequired "login-required" [401] "The route requires a login, and the request has no valid session.";
    LoginDenied "login-denied" [403] "The user is logged in, but the route does not admit this user.";
    LoginClaimMissing "login-claim-missing" [403] "The login provider has not sent a claim that the route requires.";
    LoginEmailUnverified "login-email-unverified" [403] "The route requires an e-mail address that the login provider has verified.";
    LoginRefused "login-refused" [403] "The login was cancelled, or its provider has refused it.";
    LoginCrossSite "login-cross-site" [403] "The login form was sent from another site, or the browser blocks cookies.";
    LoginMismatch "login-mismatch" [400] "The response of the login provider belongs to no login that this browser has begun. Cookies may be blocked.";
    TargetRejected "target-rejected" [401] "A target has responded with a status in the route's ban_on. This appears only as the cause of a ban.";
    RouteFull "route-full" [503] "The route has reached max_requests.";
    QueueShed "queue-shed" [503] "The pool is full, and its fair queue serves other clients first, because this one is new or has used much of its time.";
    Challenged "challenged" [503] "The client has no pass. A browser earns one by solving the puzzle on this page.";
    ChallengeSolved "challenge-solved" [500] "The client has solved the puzzle of a challenge, and has got its pass.";
    Asleep "asleep" [200] "The application sleeps until a request needs it.";
    Waking "waking" [503] "The application was asleep, and is starting.";
    AgentRefused "agent-refused" [401] "The agent's token is missing or wrong.";
    TooManyTunnels "too-many-tunnels" [409] "The agent, or its address, has reached the limit on tunnels to this process.";
    EndpointDenied "endpoint-denied" [401] "The token, its tenant or the client certificate does not permit this endpoint.";
    PortDenied "port-denied" [403] "A balancer has asked an agent for a port that is not in `agent.ports`.";
    EndpointUnknown "endpoint-unknown" [503] "No pool discovers agents for the endpoint that the agent wants to serve.";
    EndpointGuarded "endpoint-guarded" [403] "The request names an endpoint through a wildcard pool, but the endpoint has a guard that the request would avoid, or is not meant for HTTP clients.";
    EndpointMissing "endpoint-missing" [400] "The request names no endpoint, either in x-piko-endpoint or in its host.";
    RouteResponse "route-response" [500] "A route responded directly, without a target.";
    FileMissing "file-missing" [404] "There is no such file.";
    FileForbidden "file-forbidden" [403] "The process has no permission to read the file or an .htaccess above it, or it is an index file or fallback whose own URL has stricter access rules.";
    RewriteForbidden "rewrite-forbidden" [403] "After any `rewrite` or script, the request is for a path or a query that another route rejects, or guards more strictly.";
    GuardsConflict "guards-conflict" [403] "Two routes to the same destination match the request, and each has a guard that the other lacks.";
    FileMethodRefused "file-method-refused" [405] "Files can only be read, with GET or HEAD.";
    NoRoute "no-route" [404] "No route matches, and the listener has no default pool.";
    RouteInvalid "route-invalid" [503] "The route was contributed with an error. It rejects its requests, so that no other route serves them without its access rules.";
    BackendInvalid "backend-invalid" [500] "The route refers to a Kubernetes backend that does not exist, or that it may not use.";

    // Proxy and target errors (HTTP 5xx, TCP reset).
    KeysMissing "keys-missing" [503] "The keys for verifying tokens have not been loaded yet.";
    ListenerFull "listener-full" [503] "The listener has reached max_connections.";
    LoginUnavailable "login-unavailable" [503] "The login provider cannot be reached, so nobody can log in at the moment.";
    LoginClientRejected "login-client-rejected" [502] "The login provider rejects the client ID or the client secret.";
    LoginAddressRejected "login-address-rejected" [502] "The login provider rejects the redirect address of this site.";
    LoginClock "login-clock" [502] "The clocks of the balancer and the login provider differ.";
    LoginInvalid "login-invalid" [502] "The login provider has sent an invalid token or response.";
    LoginTooLarge "login-too-large" [500] "The claims that the routes use do not fit into a cookie.";
    NoTarget "no-target" [503] "The pool has no available target.";
    NoMatchingTarget "no-matching-target" [503] "No target of the pool has the labels or the name that the request needs.";
    BreakerOpen "breaker-open" [503] "The circuit breakers of all available targets are open.";
    Maintenance "maintenance" [503] "The site or its pool is closed for maintenance.";
    Paused "paused" [503] "The pool was paused for longer than a request may wait.";
    StartFailed "start-failed" [503] "The application was asleep, and has failed to start.";
    QueueFull "queue-full" [503] "All targets are at their limits, and the queue is full.";
    QueueTimeout "queue-timeout" [503] "No target became free within queue_timeout.";
    ConnectRefused "connect-refused" [503] "The target refused the connection.";
    ConnectTimeout "connect-timeout" [504] "The target did not accept the connection or finish the TLS handshake within the connect timeout.";
    ConnectFailed "connect-failed" [503] "The connection to the target failed with an error that has no more specific reason.";
    Unreachable "unreachable" [503] "There is no route to the target.";
    ConnectForbidden "connect-forbidden" [503] "A firewall rule of this machine, or the permissions of a unix socket, forbid the connection.";
    SourceForbidden "source-forbidden" [503] "The process may not connect from its clients' addresses: it lacks the capability CAP_NET_ADMIN.";
    SourceNotLocal "source-not-local" [503] "The pool's source is not an address of this machine.";
    CertificateMissing "certificate-missing" [500, api = 409] "The automatic certificate for the requested name has not been issued.";
    NotResolved "not-resolved" [503] "The target's name has no address.";
    TlsVerifyFailed "tls-verify-failed" [502] "The target's certificate could not be verified.";
    TlsHandshakeFailed "tls-handshake-failed" [502] "The target does not support TLS as the pool is configured for it, or rejects the pool's certificate.";
    TlsBroken "tls-broken" [502] "The target ended TLS with an alert, for example because it requires a client certificate, or its data was corrupted.";
    ProtocolMismatch "protocol-mismatch" [502] "The target does not support HTTP/2, although its pool is configured for it.";
    TargetVanished "target-vanished" [502] "The connection to the target acknowledged nothing for `retry.ack_timeout`.";
    TargetBusy "target-busy" [503] "The target asked for fewer HTTP/2 requests (ENHANCE_YOUR_CALM).";
    AgentGone "agent-gone" [503] "The agent has lost its connection to the balancer.";
    LinkFailed "link-failed" [503] "This node cannot reach another node, although that one is running. It does not count against the agents there.";
    LocalPortsExhausted "local-ports-exhausted" [503] "No local port was free for a connection to the target.";
    RequestTimeout "request-timeout" [504] "The target did not respond within the response timeout.";
    DeadlineExceeded "deadline-exceeded" [504, grpc = 4] "The deadline of the client's gRPC call has passed.";
    TargetClosedEarly "target-closed-early" [502] "The target closed the connection before its response was complete.";
    BadResponse "bad-response" [502] "The target's response is not valid HTTP, or has contradictory framing.";
    AnswerHeadTooLarge "answer-head-too-large" [502] "The head of the target's response exceeds the pool's max_head_bytes.";
    AnswerTooManyHeaders "answer-too-many-headers" [502] "The target's response has more fields than the pool's max_headers.";
    Loop "loop" [508] "A request returned to the listener that had forwarded it, or a TCP or UDP target leads back to a listener of this process.";
    UnexpectedAnswer "unexpected-answer" [500] "A target sent a datagram that belongs to no flow, such as a late reply.";
    NodeJoined "node-joined" [500] "A node joined the cluster.";
    NodeUnreachable "node-unreachable" [500, api = 502] "A node does not respond, refuses connections, or has a different key.";
    NodeLeft "node-left" [500] "A node shut down and left the cluster.";
    NodeNameTaken "node-name-taken" [500] "An older node of the cluster has the same name.";
    Moved "moved" [500] "A tunnel of an agent was moved to another node.";
    LandingRefused "landing-refused" [500, api = 409] "No destination node accepted the agent.";
    LandingUnreachable "landing-unreachable" [500, api = 409] "The agent could not connect to the destination node.";
    LandingUnhealthy "landing-unhealthy" [500, api = 409] "The destination node did not confirm that it can reach the agent.";
    AgentTooHeavy "agent-too-heavy" [500] "An agent stays at an overloaded node, because it would overload any other one.";
    TunnelLost "tunnel-lost" [502] "The tunnel to an agent broke, or its peer stopped responding.";
    TunnelRetired "tunnel-retired" [503] "The agent accepts no new streams on this tunnel.";
    TunnelFull "tunnel-full" [503] "Each tunnel of the agent has as many streams as it accepts. It does not count against the agent.";
    DatagramDropped "datagram-dropped" [503] "The tunnel peer reads datagrams more slowly than they arrive, and the queue is full.";
    StreamReset "stream-reset" [502] "The tunnel peer reset a stream.";
    BadStream "bad-stream" [500] "The tunnel peer used a stream that it may not open, that already exists, or that it had finished.";
    BadOffset "bad-offset" [500] "The tunnel peer acknowledged data that was never sent, or requested data that it had already acknowledged.";
    BadWebSocket "bad-websocket" [500] "The tunnel peer violated the WebSocket protocol.";
    TextMessage "text-message" [500] "The tunnel peer sent a WebSocket text message, but tunnels use only binary messages.";
    WindowExceeded "window-exceeded" [500] "The tunnel peer sent more data than its flow-control window allows.";
    TargetFailed "target-failed" [502] "The target responded with a server error.";
    TargetDown "target-down" [502] "The target has lost its replication role, or it is down and either acknowledges nothing or its pool has `health.close_on_down`.";
    Failback "failback" [502] "A preferred target has returned, and the pool has `health.close_on_failback`.";
    WriteTimeout "write-timeout" [504] "The receiver accepted no data for too long.";
    BufferFailed "buffer-failed" [507] "The body cannot be buffered: the disk is full or not writable, or `buffers.max_bytes` is used up.";
    BadInternalRedirect "bad-internal-redirect" [502] "The target's X-Accel-Redirect is not a path of an internal route.";
    FileFailed "file-failed" [500] "Reading the file failed or timed out, or it shrank while it was sent.";
    CacheFailed "cache-failed" [502] "A large response from the cache cannot be completed, because the target no longer has that version, or cannot send the missing part.";
    Overloaded "overloaded" [503, api = 503] "The process has run out of memory, descriptors or another shared resource.";
    Internal "internal" [500] "A bug in Evenkeel. It aborted this request, but the process continues.";

    // Changes of target status.
    ProbeSucceeded "probe-succeeded" [500] "Enough consecutive probes succeeded.";
    Awake "awake" [500] "The target's application has started.";
    Served "served" [500] "The target served a client for the first time.";
    ProbeRefused "probe-refused" [500] "Probes found the port closed.";
    ProbeTimeout "probe-timeout" [500] "Probes got no response in time.";
    ProbeStatus "probe-status" [500] "Probes got an unexpected HTTP status.";
    ProbeBody "probe-body" [500] "Probes got a body without the expected text.";
    ProbeNotServing "probe-not-serving" [500] "The target's health service reports that the gRPC service is not serving.";
    ProbeUnknownService "probe-unknown-service" [500] "The target's health service does not know the gRPC service that probes ask for.";
    ProbeUnimplemented "probe-unimplemented" [500] "The target does not implement grpc.health.v1, which probes call.";
    ProbeNotReady "probe-not-ready" [500] "The target responded to probes that it is not ready: it is starting, loading its data, or full.";
    ProbeWrongRole "probe-wrong-role" [500] "The target does not have the replication role that its pool's probes expect.";
    SeveralPrimaries "several-primaries" [500] "Several targets of a pool claim to be the primary; only one of them is used.";
    PrimariesResolved "primaries-resolved" [500] "At most one target of a pool claims to be the primary again.";
    ProbeLogin "probe-login" [500] "The target does not accept the user or the password of probes.";
    ProbeCommand "probe-command" [500] "The program that probes the target reported a failure, or could not be run.";
    ProbeFailed "probe-failed" [500] "Probes failed in another way.";
    ConnectErrors "connect-errors" [500] "Too many consecutive connect errors in real traffic.";
    BrokenAnswers "broken-answers" [500] "Too many consecutive responses in real traffic were incomplete, invalid or missing.";
    ErrorShare "error-share" [500] "The share of server errors among the responses was too high, or too many followed each other.";
    SlowAnswers "slow-answers" [500] "Too many responses of the target were too slow.";
    Trial "trial" [500] "The target's circuit breaker is half-open: a few trial requests test whether it works again.";
    TrialsServed "trials-served" [500] "The target served its trial requests, and its circuit breaker closed.";
    TrialsFailed "trials-failed" [500] "The target failed a trial request, and its circuit breaker is open again.";
    EjectionOver "ejection-over" [500] "The ejection has ended; the target is tried again.";
    Recovered "recovered" [500] "The target works again; it had stayed in use while failing in real traffic.";
    PeerSilent "peer-silent" [500] "The node that held a virtual router's addresses stopped advertising, or left.";
    PeerPreferred "peer-preferred" [500] "A node with a higher priority has a virtual router's addresses.";
    Unfit "unfit" [500] "This node cannot serve the clients of a virtual router: a pool lacks targets, a worker is stalled, the check fails, or the node receives nothing or no clients.";
    InterfaceDown "interface-down" [500] "The network interface of a virtual router is down, or has no carrier.";
    GivenUp "given-up" [500] "An operator made this node give up a virtual router's addresses.";
    NodeDrained "node-drained" [500] "An operator is draining a node: its agents move to other nodes.";
    NodeStopping "node-stopping" [500] "A node is stopping or being upgraded, and asks its agents to reconnect.";
    NodeRefuses "node-refuses" [500] "A node refused a connection to its cluster port: its process has probably ended.";
    NodeSilent "node-silent" [500] "A node does not respond: it hangs, is cut off from the network, or has a different key.";
    CpuShort "cpu-short" [500] "A node is short of CPU.";
    MemoryShort "memory-short" [500] "A node is short of memory.";
    NetworkShort "network-short" [500] "A node uses too much of its bandwidth.";
    NoListener "no-listener" [500] "A node accepts no agents, because it has no listener for them.";
    WarmingUp "warming-up" [500] "A node started recently, and for now accepts only agents that must move.";
    RebalanceOff "rebalance-off" [500] "A node accepts only agents that must move, because rebalancing is off.";
    PolicyChanged "policy-changed" [500] "The pool's health policy has changed, and the earlier health state no longer applies.";
    Added "added" [500] "The target was added.";
    Removed "removed" [500] "The target was removed.";
    Delisted "delisted" [500] "The configuration or the discovery source no longer lists the target: it finishes its work in flight, and gets no new work.";
    Staged "staged" [500] "The target belongs to a deployment in progress: it gets no traffic yet, or only that of a canary.";
    Deployed "deployed" [500] "A deployment has replaced the targets of the pool.";
    DeploymentUnhealthy "deployment-unhealthy" [500] "The new targets of a deployment were not healthy in time, or did not stay so.";
    DeploymentCancelled "deployment-cancelled" [500] "A deployment was ended before it switched.";
    DeploymentEnded "deployment-ended" [500] "The configured targets of the pool have changed, and replace the deployed ones.";
    CanaryErrors "canary-errors" [500] "The new targets of a deployment had more errors than the old ones.";
    CanarySlow "canary-slow" [500] "The new targets of a deployment were slower than the old ones.";
    CanaryTooFewRequests "canary-too-few-requests" [500] "The new targets of a deployment got too few requests for a comparison.";
    Enabled "enabled" [500] "An operator enabled the target.";
    Disabled "disabled" [500] "An operator disabled the target.";
    Drained "drained" [500] "An operator, or the server itself, is draining the target: it gets no new work.";
    BanLifted "ban-lifted" [500] "An operator lifted a ban.";
    WeightChanged "weight-changed" [500] "The target's weight changed.";
    Resolved "resolved" [500] "The target's name has an address again, or a name server confirms its addresses again.";
    CertificateRenewed "certificate-renewed" [500] "A certificate file has a new certificate, which is now in use.";
    CertificateIssued "certificate-issued" [500] "An automatic certificate was issued, and is now in use.";
    CertificateOrderFailed "certificate-order-failed" [500, api = 502] "An automatic certificate could not be obtained; another attempt follows.";
    CertificateBroken "certificate-broken" [500] "A certificate file cannot be used; its last valid content stays in use.";
    CertificateExpires "certificate-expires" [500] "A certificate in use expires soon, or has expired.";
    KeysRenewed "keys-renewed" [500] "The keys for verifying tokens were loaded, and are in use.";
    KeysSkipped "keys-skipped" [500] "Some keys of a key set cannot verify tokens; the others are in use.";
    KeysFailed "keys-failed" [500] "The keys for verifying tokens cannot be read; the last valid keys, if any, stay in use.";
    DiscoveryFailed "discovery-failed" [500] "A pool's discovery source cannot be read; the last known targets stay in use.";
    DiscoveryHeld "discovery-held" [500] "A pool's discovery source lists suspiciously few targets, so none was removed.";
    DiscoveryRecovered "discovery-recovered" [500] "A pool's discovery source works again.";
    CollectorFailed "collector-failed" [500] "The collector does not accept traces or metrics; undelivered data is dropped.";
    CollectorRecovered "collector-recovered" [500] "The collector accepts traces or metrics again.";
    NameGone "name-gone" [500] "Name servers report that the target's name does not exist or has no address; its last addresses stay in use.";
    NameUnanswered "name-unanswered" [500] "No name server gives a valid response for the target's name; its last addresses stay in use.";

    // Rejections by the control plane.
    BadConfig "bad-config" [500, api = 422] "The configuration has problems; nothing was changed.";
    BindFailed "bind-failed" [500, api = 409] "An address could not be bound; nothing was changed.";
    NotFound "not-found" [404, api = 404] "There is nothing with this name.";
    AlreadyExists "already-exists" [409, api = 409] "There is already something with this name.";
    BadInput "bad-input" [400, api = 400] "The request's body or parameters are malformed.";
    Unauthorized "unauthorized" [401, api = 401] "The admin token is missing or wrong.";
    Forbidden "forbidden" [403, api = 403] "The request comes from another web origin, or from a user who may not make this change.";
    Conflict "conflict" [409, api = 412] "The configuration has changed since it was read.";
    DeploymentRunning "deployment-running" [409, api = 409] "Another deployment of the pool is in progress.";
    DeploymentNotStored "deployment-not-stored" [500] "A deployment cannot be written to the state folder, so nothing was changed.";
    NotificationFailed "notification-failed" [503, api = 503] "The receiver of notifications has not accepted a message.";
    StoreUnavailable "store-unavailable" [503, api = 503] "The store of the fleet cannot be reached or used, so nothing can be changed.";
    ChangeRunning "change-running" [409, api = 409] "The first node of the fleet is still trying another change.";
    ChangeWithdrawn "change-withdrawn" [409, api = 409] "The first node of the fleet has rejected a change, or its errors have risen.";
    UpgradeFailed "upgrade-failed" [500] "The new process failed to start serving, so this one keeps serving.";
    SaveFailed "save-failed" [500] "The change is in effect, but could not be written to the file.";
    NotConfirmed "not-confirmed" [500, api = 409] "The configuration was not confirmed in time.";
    BadContentType "bad-content-type" [415, api = 415] "The body has the wrong content type.";
    WrongMethod "wrong-method" [405, api = 405] "The path exists, but does not support this method.";
    Starting "starting" [503, api = 503] "The process is not ready yet.";
    RevocationFailed "revocation-failed" [500, api = 502] "The CA has not confirmed the revocation of a certificate.";
}

impl Reason {
    /// Whether no connection to the target was established, so that nothing was sent.
    pub const fn is_dial_failure(self) -> bool {
        matches!(
            self,
            Self::ConnectRefused
                | Self::ConnectTimeout
                | Self::ConnectFailed
                | Self::Unreachable
                | Self::ConnectForbidden
                | Self::SourceForbidden
                | Self::SourceNotLocal
                | Self::NotResolved
                | Self::LinkFailed
                | Self::TlsVerifyFailed
                | Self::TlsHandshakeFailed
                | Self::ProtocolMismatch
                | Self::Loop
                | Self::LocalPortsExhausted
                | Self::Overloaded
        )
    }

    /// Whether a connection, a request or a tunnel ended as intended.
    pub const fn is_normal(self) -> bool {
        matches!(
            self,
            Self::Finished
                | Self::ClientClosed
                | Self::ClientReset
                | Self::ClientVanished
                | Self::TargetClosed
                | Self::NoReply
                | Self::IdleTimeout
                | Self::Draining
                | Self::HandedOver
                | Self::ClosedByAdmin
                | Self::FlowReplaced
                | Self::FilterAnswered
                | Self::ScriptResponded
                | Self::LoginResponded
                | Self::ChallengeSolved
                | Self::Asleep
                | Self::Waking
                | Self::RouteResponse
                | Self::NodeJoined
                | Self::NodeLeft
                | Self::Moved
        )
    }

    /// Whether this close reason is a failure of the proxy or the target, as opposed to a normal
    /// termination or one caused by the client.
    pub const fn is_failure(self) -> bool {
        let number = self as usize;
        matches!(self, Self::TargetReset)
            || number >= Self::KeysMissing as usize
                && number <= Self::Internal as usize
                && !self.is_normal()
    }

    /// Whether this close reason is a failure, or a client's error.
    pub const fn is_error(self) -> bool {
        let number = self as usize;
        self.is_failure()
            || number >= Self::BadRequestLine as usize
                && number < Self::ListenerFull as usize
                && !self.is_normal()
    }

    /// Whether a fair queue or a challenge has rejected the request in favour of other clients.
    pub const fn is_shed(self) -> bool {
        matches!(self, Self::QueueShed | Self::Challenged)
    }

    /// Whether the proxy temporarily ran out of a resource, which must not count against the
    /// target.
    pub const fn is_local_exhaustion(self) -> bool {
        matches!(
            self,
            Self::Overloaded | Self::LocalPortsExhausted | Self::QueueTimeout | Self::TunnelFull
        )
    }
}

/// The text is not the name of a [`Reason`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("there is no such reason")]
pub struct UnknownReason;

impl std::str::FromStr for Reason {
    type Err = UnknownReason;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::ALL.iter().copied().find(|reason| reason.as_str() == text).ok_or(UnknownReason)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn names_are_unique_kebab_case_and_indexed() {
        let mut seen = HashSet::new();
        for (index, reason) in Reason::ALL.iter().enumerate() {
            assert_eq!(*reason as usize, index);
            assert!(seen.insert(reason.as_str()), "{reason} twice");
            assert!(reason.as_str().bytes().all(|b| b.is_ascii_lowercase() || b == b'-'));
            assert!(reason.meaning().ends_with('.'));
            // A monitor must not take sleep for an outage.
            let statuses = if *reason == Reason::Asleep { 200..201 } else { 400..600 };
            assert!(statuses.contains(&reason.status()), "{reason}");
            assert!(reason.api_status().is_none_or(|status| (400..600).contains(&status)));
        }
    }

    #[test]
    fn failures_exclude_client_and_operator_causes() {
        for failure in
            [Reason::ListenerFull, Reason::NoTarget, Reason::TargetReset, Reason::Internal]
        {
            assert!(failure.is_failure(), "{failure}");
        }
        let others = [
            Reason::Finished,
            Reason::ClientReset,
            Reason::BadHost,
            Reason::RateLimited,
            Reason::NoRoute,
            Reason::Moved,
            Reason::NodeLeft,
        ];
        for other in others.into_iter().chain([Reason::ProbeSucceeded, Reason::BadConfig]) {
            assert!(!other.is_failure(), "{other}");
        }
    }

    #[test]
    fn no_normal_ending_is_an_error() {
        for reason in Reason::ALL.iter().filter(|reason| reason.is_normal()) {
            assert!(!reason.is_error(), "{reason}");
        }
    }
}
