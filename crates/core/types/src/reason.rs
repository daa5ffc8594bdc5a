//! Why something was rejected, closed or changed. Logs, metrics, the API and tests share these
//! reasons.

use std::fmt;

macro_rules! reasons {
    ($($variant:ident $text:literal $meaning:literal;)*) => {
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
        }
    };
}

reasons! {
    // Normal termination of requests and connections.
    Finished "finished" "Both sides finished normally.";
    ClientClosed "client-closed" "The client closed the connection first.";
    ClientReset "client-reset" "The client reset the connection, or disappeared.";
    TargetClosed "target-closed" "The target closed the connection first.";
    TargetReset "target-reset" "The target reset the connection.";
    IdleTimeout "idle-timeout" "There was no data for the whole idle timeout.";
    Draining "draining" "The listener, target or process is draining.";
    HandedOver "handed-over" "The connection or flow was handed over to the new process during an upgrade.";
    ClosedByAdmin "closed-by-admin" "An operator closed the connection.";
    FlowReplaced "flow-replaced" "The UDP flow was evicted for a newer one: the listener reached max_connections, or ran out of sockets to targets.";

    // Client errors (HTTP 4xx).
    BadRequestLine "bad-request-line" "The request line is not METHOD SP TARGET SP HTTP/1.x.";
    DowngradeRequired "downgrade-required" "NTLM authenticates a connection, so it needs HTTP/1.1 from the client and to the target.";
    StreamRefused "stream-refused" "An HTTP/2 stream was rejected before it became a request: its head was malformed, it exceeded a limit, or it came after a GOAWAY.";
    TlsNotExpected "tls-not-expected" "The client uses TLS on a port for plain HTTP.";
    PlainHttpOnTls "plain-http-on-tls" "The client uses plain HTTP on a port for TLS.";
    ProxyHeaderBad "proxy-header-bad" "The proxy in front began the connection with a malformed PROXY header, or a UDP flow has a second one.";
    ProxyHeaderMissing "proxy-header-missing" "The listener requires a PROXY header, but the connection began with something else.";
    ProxyHeaderTimeout "proxy-header-timeout" "The PROXY header did not arrive in time.";
    ProxyNotTrusted "proxy-not-trusted" "The listener requires a PROXY header, but does not trust the address that connected.";
    ProxyNotExpected "proxy-not-expected" "The connection began with a PROXY header, which the listener does not accept from this address.";
    TlsFailed "tls-failed" "The client does not use TLS, or supports no TLS version or cipher suite of the listener.";
    TlsTimeout "tls-timeout" "The TLS handshake did not finish in time.";
    CertificateRejected "certificate-rejected" "The client does not accept the listener's certificate.";
    ClientCertificateMissing "client-certificate-missing" "The client presented no certificate, but the listener requires one.";
    ClientCertificateRefused "client-certificate-refused" "The client's certificate is not accepted: its issuer is not trusted, or it is revoked or out of date.";
    HandshakeFlood "handshake-flood" "Too many TLS handshakes were in progress, and this one had waited longest for its client.";
    Misdirected "misdirected" "The request's host differs from the server name in the TLS handshake of its connection.";
    BadFrame "bad-frame" "A connection-level protocol error: from an HTTP/2 client, from an agent on its tunnel, or in the gossip of a node.";
    PingFlood "ping-flood" "An HTTP/2 client or an agent sent far too many pings.";
    SettingsFlood "settings-flood" "The client changed its HTTP/2 settings far too often.";
    PriorityFlood "priority-flood" "The client sent far more HTTP/2 priorities than requests.";
    WindowFlood "window-flood" "The client sent far more HTTP/2 window updates than its data required.";
    HeaderFlood "header-flood" "The compressed head of an HTTP/2 request expands to several times the allowed fields or bytes.";
    ContinuationFlood "continuation-flood" "The client split the head of an HTTP/2 request into too many frames.";
    DataFlood "data-flood" "The client sent too many empty HTTP/2 data frames.";
    FrameFlood "frame-flood" "An HTTP/2 client or an agent sent too many frames without effect, such as frames of unknown types.";
    ResetFlood "reset-flood" "The client cancelled HTTP/2 requests, or caused them to be reset, at an abusive rate.";
    BadMethod "bad-method" "The method is not a token, or is too long.";
    BadTarget "bad-target" "The request target has a form or a character that RFC 9112 forbids, or a path that is invalid or that servers may read in different ways.";
    BadVersion "bad-version" "The protocol version is not HTTP/1.0 or HTTP/1.1.";
    BadHeaderName "bad-header-name" "A field name is empty or has an invalid character.";
    BadHeaderValue "bad-header-value" "A field value has a control character.";
    SpaceBeforeColon "space-before-colon" "There is white space between a field name and its colon.";
    FoldedHeader "folded-header" "A field continues on a second line (obs-fold).";
    BareLineFeed "bare-line-feed" "A line ends in LF without CR.";
    BareCarriageReturn "bare-carriage-return" "A CR is not followed by LF.";
    ConflictingFraming "conflicting-framing" "Content-Length and Transfer-Encoding are both present.";
    BadContentLength "bad-content-length" "Content-Length is repeated, signed, a list, too large or not a number.";
    BadTransferEncoding "bad-transfer-encoding" "Transfer-Encoding does not end in exactly one 'chunked', or is used with HTTP/1.0.";
    UnsupportedCoding "unsupported-coding" "Transfer-Encoding has codings other than 'chunked'.";
    BadChunk "bad-chunk" "A chunk size, extension or end is malformed.";
    BadTrailer "bad-trailer" "A trailer field is malformed, or would change where the message ends.";
    MissingHost "missing-host" "An HTTP/1.1 request has no Host.";
    BadHost "bad-host" "Host is repeated, malformed, or contradicts the request target.";
    BadExpect "bad-expect" "Expect asks for something other than 100-continue.";
    HeadTooLarge "head-too-large" "The request head exceeds the listener's max_head_bytes.";
    TooManyHeaders "too-many-headers" "The request has more fields than the listener's max_headers.";
    TargetTooLong "target-too-long" "The request target exceeds its length limit.";
    BodyTooLarge "body-too-large" "The body exceeds its size limit.";
    HeaderTimeout "header-timeout" "The request head did not arrive in time.";
    BodyTimeout "body-timeout" "The request body stalled for too long.";
    MethodRefused "method-refused" "CONNECT and TRACE are not proxied.";
    AddressDenied "address-denied" "The listener or the route does not allow the client's address.";
    BadSource "bad-source" "The datagram came from a broadcast, multicast or unspecified address, or from port 0.";
    BadQuery "bad-query" "The DNS message is malformed, is not a query, or asks for something that is not supported.";
    ZoneUnknown "zone-unknown" "The DNS query is for a name outside of the listener's zones.";
    NameUnknown "name-unknown" "The DNS query is for a name that its zone does not have.";
    DatagramTooLarge "datagram-too-large" "The datagram is too large for the network path to its receiver.";
    RateLimited "rate-limited" "The client has made more requests than its rate limit allows.";
    CredentialsMissing "credentials-missing" "The route requires a password or a token, and the request has none.";
    CredentialsRefused "credentials-refused" "The user name or the password is wrong.";
    AuthRefused "auth-refused" "The route's authentication service denied the request, and its response was sent to the client.";
    AuthFailed "auth-failed" "The route's authentication service gave no valid response in time, so the request is rejected.";
    FilterAnswered "filter-answered" "A filter of the route responded to the request itself.";
    FilterFailed "filter-failed" "A filter of the route gave no valid response in time, so the request is rejected.";
    CredentialsRepeated "credentials-repeated" "The request has two Authorization fields, and a target might use the one that was not verified.";
    TokenMalformed "token-malformed" "The token is not a signed JSON Web Token, or is too long.";
    TokenUntrusted "token-untrusted" "The token is not signed by one of the accepted keys, or with an algorithm that is not allowed.";
    TokenKeyUnknown "token-key-unknown" "The token names a key that is not among the accepted ones.";
    TokenExpired "token-expired" "The token has expired, or has no expiry time.";
    TokenEarly "token-early" "The token is not valid yet.";
    TokenMisdirected "token-misdirected" "The token comes from another issuer, or is meant for another service.";
    ClaimsMissing "claims-missing" "The token lacks claims that the route requires.";
    RouteFull "route-full" "The route has reached max_requests.";
    AgentRefused "agent-refused" "The agent's token is missing or wrong.";
    TooManyTunnels "too-many-tunnels" "The agent, or its address, has reached the limit on tunnels to this process.";
    EndpointDenied "endpoint-denied" "The token, its tenant or the client certificate does not permit this endpoint.";
    EndpointUnknown "endpoint-unknown" "No pool discovers agents for the endpoint that the agent wants to serve.";
    EndpointMissing "endpoint-missing" "The request names no endpoint, either in x-piko-endpoint or in its host.";
    RouteResponse "route-response" "A route responded directly, without a target.";
    NoRoute "no-route" "No route matches, and the listener has no default pool.";

    // Proxy and target errors (HTTP 5xx, TCP reset).
    KeysMissing "keys-missing" "The keys for verifying tokens have not been loaded yet.";
    ListenerFull "listener-full" "The listener has reached max_connections.";
    NoTarget "no-target" "The pool has no available target.";
    BreakerOpen "breaker-open" "The circuit breakers of all available targets are open.";
    QueueFull "queue-full" "All targets are at their limits, and the queue is full.";
    QueueTimeout "queue-timeout" "No target became free within queue_timeout.";
    ConnectRefused "connect-refused" "The target refused the connection.";
    ConnectTimeout "connect-timeout" "The target did not accept the connection or finish the TLS handshake within the connect timeout.";
    ConnectFailed "connect-failed" "The connection to the target failed with an error that has no more specific reason.";
    Unreachable "unreachable" "There is no route to the target.";
    ConnectForbidden "connect-forbidden" "A firewall rule of this machine, or the permissions of a unix socket, forbid the connection.";
    SourceForbidden "source-forbidden" "The process may not connect from its clients' addresses: it lacks the capability CAP_NET_ADMIN.";
    SourceNotLocal "source-not-local" "The pool's source is not an address of this machine.";
    NotResolved "not-resolved" "The target's name has no address.";
    TlsVerifyFailed "tls-verify-failed" "The target's certificate could not be verified.";
    TlsHandshakeFailed "tls-handshake-failed" "The target does not support TLS as the pool is configured for it, or rejects the pool's certificate.";
    TlsBroken "tls-broken" "The target ended TLS with an alert, for example because it requires a client certificate, or its data was corrupted.";
    ProtocolMismatch "protocol-mismatch" "The target does not support HTTP/2, although its pool is configured for it.";
    TargetBusy "target-busy" "The target asked for fewer HTTP/2 requests (ENHANCE_YOUR_CALM).";
    AgentGone "agent-gone" "The agent has lost its connection to the balancer.";
    LinkFailed "link-failed" "This node cannot reach another node, although that one is running. It does not count against the agents there.";
    LocalPortsExhausted "local-ports-exhausted" "No local port was free for a connection to the target.";
    RequestTimeout "request-timeout" "The target did not respond within the response timeout.";
    DeadlineExceeded "deadline-exceeded" "The deadline of the client's gRPC call has passed.";
    TargetClosedEarly "target-closed-early" "The target closed the connection before its response was complete.";
    BadResponse "bad-response" "The target's response is not valid HTTP, or has contradictory framing.";
    AnswerHeadTooLarge "answer-head-too-large" "The head of the target's response exceeds the pool's max_head_bytes.";
    AnswerTooManyHeaders "answer-too-many-headers" "The target's response has more fields than the pool's max_headers.";
    Loop "loop" "A request returned to the listener that had forwarded it, or a TCP or UDP target leads back to a listener of this process.";
    UnexpectedAnswer "unexpected-answer" "A target sent a datagram that belongs to no flow, such as a late reply.";
    NodeJoined "node-joined" "A node joined the cluster.";
    NodeUnreachable "node-unreachable" "A node does not respond, refuses connections, or has a different key.";
    NodeLeft "node-left" "A node shut down and left the cluster.";
    NodeNameTaken "node-name-taken" "An older node of the cluster has the same name.";
    Moved "moved" "A tunnel of an agent was moved to another node.";
    LandingRefused "landing-refused" "No destination node accepted the agent.";
    LandingUnreachable "landing-unreachable" "The agent could not connect to the destination node.";
    LandingUnhealthy "landing-unhealthy" "The destination node did not confirm that it can reach the agent.";
    AgentTooHeavy "agent-too-heavy" "An agent stays at an overloaded node, because it would overload any other one.";
    TunnelLost "tunnel-lost" "The tunnel to an agent broke, or its peer stopped responding.";
    TunnelRetired "tunnel-retired" "The agent accepts no new streams on this tunnel.";
    TunnelFull "tunnel-full" "The tunnel to an agent has reached its stream limit.";
    DatagramDropped "datagram-dropped" "The tunnel peer reads datagrams more slowly than they arrive, and the queue is full.";
    StreamReset "stream-reset" "The tunnel peer reset a stream.";
    BadStream "bad-stream" "The tunnel peer used a stream that it may not open, that already exists, or that it had finished.";
    BadOffset "bad-offset" "The tunnel peer acknowledged data that was never sent, or requested data that it had already acknowledged.";
    BadWebSocket "bad-websocket" "The tunnel peer violated the WebSocket protocol.";
    TextMessage "text-message" "The tunnel peer sent a WebSocket text message, but tunnels use only binary messages.";
    WindowExceeded "window-exceeded" "The tunnel peer sent more data than its flow-control window allows.";
    TargetFailed "target-failed" "The target responded with a server error.";
    TargetDown "target-down" "Probes marked the target as down, and its pool has `health.close_on_down`.";
    WriteTimeout "write-timeout" "The receiver accepted no data for too long.";
    Overloaded "overloaded" "The process has run out of memory, descriptors or another shared resource.";
    Internal "internal" "A bug in Evenkeel. It aborted this request, but the process continues.";

    // Changes of target status.
    ProbeSucceeded "probe-succeeded" "Enough consecutive probes succeeded.";
    Served "served" "The target served a client for the first time.";
    ProbeRefused "probe-refused" "Probes found the port closed.";
    ProbeTimeout "probe-timeout" "Probes got no response in time.";
    ProbeStatus "probe-status" "Probes got an unexpected HTTP status.";
    ProbeBody "probe-body" "Probes got a body without the expected text.";
    ProbeNotServing "probe-not-serving" "The target's health service reports that the gRPC service is not serving.";
    ProbeUnknownService "probe-unknown-service" "The target's health service does not know the gRPC service that probes ask for.";
    ProbeUnimplemented "probe-unimplemented" "The target does not implement grpc.health.v1, which probes call.";
    ProbeNotReady "probe-not-ready" "The target responded to probes that it is not ready: it is starting, loading its data, or full.";
    ProbeWrongRole "probe-wrong-role" "The target does not have the replication role that its pool's probes expect.";
    SeveralPrimaries "several-primaries" "Several targets of a pool claim to be the primary; only one of them is used.";
    PrimariesResolved "primaries-resolved" "At most one target of a pool claims to be the primary again.";
    ProbeLogin "probe-login" "The target does not accept the user or the password of probes.";
    ProbeCommand "probe-command" "The program that probes the target reported a failure, or could not be run.";
    ProbeFailed "probe-failed" "Probes failed in another way.";
    ConnectErrors "connect-errors" "Too many consecutive connect errors in real traffic.";
    BrokenAnswers "broken-answers" "Too many consecutive responses in real traffic were incomplete, invalid or missing.";
    ErrorShare "error-share" "The share of server errors among the responses was too high.";
    SlowAnswers "slow-answers" "Too many responses of the target were too slow.";
    Trial "trial" "The target's circuit breaker is half-open: a few trial requests test whether it works again.";
    TrialsServed "trials-served" "The target served its trial requests, and its circuit breaker closed.";
    TrialsFailed "trials-failed" "The target failed a trial request, and its circuit breaker is open again.";
    EjectionOver "ejection-over" "The ejection has ended; the target is tried again.";
    Recovered "recovered" "The target works again; it had stayed in use while failing in real traffic.";
    PeerSilent "peer-silent" "The node that held a virtual router's addresses stopped advertising, or left.";
    PeerPreferred "peer-preferred" "A node with a higher priority has a virtual router's addresses.";
    Unfit "unfit" "This node cannot serve the clients of a virtual router: a pool lacks targets, a worker is stalled, or the check fails.";
    InterfaceDown "interface-down" "The network interface of a virtual router is down, or has no carrier.";
    GivenUp "given-up" "An operator made this node give up a virtual router's addresses.";
    NodeDrained "node-drained" "An operator is draining a node: its agents move to other nodes.";
    NodeStopping "node-stopping" "A node is stopping or being upgraded, and asks its agents to reconnect.";
    NodeRefuses "node-refuses" "A node refused a connection to its cluster port: its process has probably ended.";
    NodeSilent "node-silent" "A node does not respond: it hangs, is cut off from the network, or has a different key.";
    CpuShort "cpu-short" "A node is short of CPU.";
    MemoryShort "memory-short" "A node is short of memory.";
    NetworkShort "network-short" "A node uses too much of its bandwidth.";
    NoListener "no-listener" "A node accepts no agents, because it has no listener for them.";
    WarmingUp "warming-up" "A node started recently, and for now accepts only agents that must move.";
    RebalanceOff "rebalance-off" "A node accepts only agents that must move, because rebalancing is off.";
    PolicyChanged "policy-changed" "The pool's health policy has changed, and the earlier health state no longer applies.";
    Added "added" "The target was added.";
    Removed "removed" "The target was removed.";
    Delisted "delisted" "The pool's discovery source no longer lists the target: it finishes its work in flight, and gets no new work.";
    Enabled "enabled" "An operator enabled the target.";
    Disabled "disabled" "An operator disabled the target.";
    Drained "drained" "An operator is draining the target: it gets no new work.";
    WeightChanged "weight-changed" "The target's weight changed.";
    Resolved "resolved" "The target's name has an address again, or a name server confirms its addresses again.";
    CertificateRenewed "certificate-renewed" "A certificate file has a new certificate, which is now in use.";
    CertificateBroken "certificate-broken" "A certificate file cannot be used; its last valid content stays in use.";
    CertificateExpires "certificate-expires" "A certificate in use expires soon, or has expired.";
    KeysRenewed "keys-renewed" "The keys for verifying tokens were loaded, and are in use.";
    KeysSkipped "keys-skipped" "Some keys of a key set cannot verify tokens; the others are in use.";
    KeysFailed "keys-failed" "The keys for verifying tokens cannot be read; the last valid keys, if any, stay in use.";
    DiscoveryFailed "discovery-failed" "A pool's discovery source cannot be read; the last known targets stay in use.";
    DiscoveryHeld "discovery-held" "A pool's discovery source lists suspiciously few targets, so none was removed.";
    DiscoveryRecovered "discovery-recovered" "A pool's discovery source works again.";
    CollectorFailed "collector-failed" "The collector does not accept traces or metrics; undelivered data is dropped.";
    CollectorRecovered "collector-recovered" "The collector accepts traces or metrics again.";
    NameGone "name-gone" "Name servers report that the target's name does not exist or has no address; its last addresses stay in use.";
    NameUnanswered "name-unanswered" "No name server gives a valid response for the target's name; its last addresses stay in use.";

    // Rejections by the control plane.
    BadConfig "bad-config" "The configuration has problems; nothing was changed.";
    BindFailed "bind-failed" "An address could not be bound; nothing was changed.";
    NotFound "not-found" "There is nothing with this name.";
    AlreadyExists "already-exists" "There is already something with this name.";
    BadInput "bad-input" "The request's body or parameters are malformed.";
    Unauthorized "unauthorized" "The admin token is missing or wrong.";
    Forbidden "forbidden" "The request comes from another web origin.";
    Conflict "conflict" "The configuration has changed since it was read.";
    UpgradeFailed "upgrade-failed" "The new process failed to start serving, so this one keeps serving.";
    SaveFailed "save-failed" "The change is in effect, but could not be written to the file.";
    NotConfirmed "not-confirmed" "The configuration was not confirmed in time.";
    NeedsRestart "needs-restart" "The change takes effect only after a restart.";
    BadContentType "bad-content-type" "The body has the wrong content type.";
    WrongMethod "wrong-method" "The path exists, but does not support this method.";
    Starting "starting" "The process is not ready yet.";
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
                | Self::TargetClosed
                | Self::IdleTimeout
                | Self::Draining
                | Self::HandedOver
                | Self::ClosedByAdmin
                | Self::FlowReplaced
                | Self::FilterAnswered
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
            || number >= Self::BadRequestLine as usize && number < Self::ListenerFull as usize
    }

    /// Whether the proxy temporarily ran out of a resource, which must not count against the
    /// target.
    pub const fn is_local_exhaustion(self) -> bool {
        matches!(self, Self::Overloaded | Self::LocalPortsExhausted | Self::QueueTimeout)
    }
}

impl std::str::FromStr for Reason {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::ALL
            .iter()
            .copied()
            .find(|reason| reason.as_str() == text)
            .ok_or("there is no such reason")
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
}
