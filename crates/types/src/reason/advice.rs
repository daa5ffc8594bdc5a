//! What an operator can do about a reason. `evenkeel status` and the manual both show these texts.

use super::Reason;

/// Declares one advice per row, for the reasons that share it.
macro_rules! advice {
    ($($($variant:ident)+ => $text:literal;)*) => {
        impl Reason {
            /// What to do if clients suffer for this reason, in whole sentences. Every failure has
            /// advice, and so have the rejections and changes that a wrong setting can cause.
            pub const fn advice(self) -> Option<&'static str> {
                match self {
                    $($(Self::$variant)|+ => Some($text),)*
                    _ => None,
                }
            }
        }
    };
}

advice! {
    // Failures.
    TargetReset TargetClosedEarly => "Read the target's log: it may have crashed, restarted or reached a timeout of its own. If it expects HTTPS or HTTP/2, set the pool's `tls` or `protocol`.";
    TargetVanished => "Check the target's machine and the network to it. A firewall in between may have dropped the connection.";
    TargetFailed => "Read the application's log, since the application itself sends these errors.";
    BadResponse => "Check that the target's port serves HTTP. The pool may need `tls` or another `protocol`.";
    AnswerHeadTooLarge => "Raise the pool's `max_head_bytes`, or make the application send smaller headers and cookies.";
    AnswerTooManyHeaders => "Raise the pool's `max_headers`.";
    TlsVerifyFailed => "Check the expiry of the target's certificate, and the pool's `tls.ca` and `tls.server_name`.";
    TlsHandshakeFailed TlsBroken => "Remove the pool's `tls` if the target does not use TLS. If it requires a client certificate, set `tls.certificate` and `tls.key`.";
    ProtocolMismatch => "Change the pool's `protocol`, or turn on HTTP/2 in the target.";
    ConnectRefused ProbeRefused => "Start the server, or correct the target's port. Check that the server does not listen only on another address, such as loopback in a container.";
    ConnectTimeout => "Look for a dead host, a firewall that drops packets, or a full accept queue. For a distant target, raise the pool's `connect_timeout`.";
    ConnectFailed Unreachable ConnectErrors => "Check the target's address, that its server runs, and the network routes to it.";
    ConnectForbidden => "Check this machine's firewall rules, or the permissions of the Unix socket.";
    SourceForbidden => "Give the process `CAP_NET_ADMIN`, or remove the pool's `source`.";
    SourceNotLocal => "Set the pool's `source` to an address of this machine.";
    NotResolved NameGone NameUnanswered => "Check the spelling of the target's name, its DNS record, and `[resolver]`.";
    NoTarget TargetDown => "Run `evenkeel status targets` to see why each target is unavailable, or add a target.";
    NoMatchingTarget => "Compare the route's `subset`, or what its filters and scripts select, with the labels in `evenkeel status targets`.";
    BreakerOpen BrokenAnswers ErrorShare TrialsFailed => "Read the target's log, and run `evenkeel status errors` to see the failed requests. The target is tried again automatically.";
    SlowAnswers TargetBusy => "Check the load of the target, or add targets.";
    Maintenance => "When the work is done, remove the site's key `maintenance` if it has one, and otherwise run `evenkeel maintenance off POOL`.";
    StartFailed => "Mend the application or `sleep.start`, and run `evenkeel pool wake POOL`.";
    Paused => "Run `evenkeel pool resume POOL`.";
    Drained Disabled => "When the work is done, run `evenkeel target enable` or `evenkeel pool enable`. A server that drains itself must report that it is ready.";
    QueueFull QueueTimeout => "Raise the targets' `max_connections` or the pool's `limits`, or add targets. If crawlers or a few clients use the time, `limits.fair` serves the others first.";
    QueueShed => "If these clients are unwanted, nothing needs to be done. Otherwise, raise the pool's limit or add targets. With `challenge`, a new visitor's browser can go ahead of a crawler.";
    Challenged => "If these clients are unwanted, nothing needs to be done. List search engines in `challenge.except`, and give the routes of git, feeds and APIs `skip_guards = \"challenge\"`.";
    RouteFull => "Raise the route's `max_requests`.";
    ListenerFull => "Raise the listener's `max_connections` or `queue_timeout`, or close idle connections sooner.";
    LocalPortsExhausted => "Let the target keep connections alive, widen `net.ipv4.ip_local_port_range`, or give the target more addresses.";
    Overloaded => "Raise the limits of the process for memory and open files; `evenkeel doctor` checks them.";
    RequestTimeout => "Find out why the application is slow or hangs. If it needs that long, raise `timeouts.response`, or `timeouts.stream_idle` for a stream.";
    DeadlineExceeded => "Find out why the service is slow, or raise the deadline of the gRPC client.";
    WriteTimeout => "Find out why the target stops reading request bodies, or raise `timeouts.send`.";
    Loop => "Point the pool at the application. The address or name of its target leads back to the balancer.";
    Failback => "Make clients reconnect, or remove the pool's `health.close_on_failback`.";
    BufferFailed => "Make room in `buffers.folder` and check its permissions, or raise `buffers.max_bytes`.";
    BadInternalRedirect => "Correct the application's `X-Accel-Redirect`, or add a route with `internal = true` for that path.";
    FileFailed => "Check the disk of `files.root`, and replace files by renaming them.";
    CacheFailed => "Let all targets send the same strong `ETag` for the same file, and give a changed file a new URL or purge it.";
    Internal => "Report this bug, with the lines of the log.";
    AuthFailed => "Check that the service of `forward_auth` runs and responds. If it is only slow, raise `forward_auth.timeout`.";
    FilterFailed => "Check that the service of `external` runs and responds. If it is only slow, raise `external.timeout`.";
    FirewallFailed => "Check that the firewall runs, and run `evenkeel check --live`. If it is only slow, add replicas or raise its `timeout`.";
    ScriptFailed => "Correct the script at the line that the log names, or raise its `cpu_time` or `memory`.";
    RouteInvalid BackendInvalid => "Correct the labels or the Kubernetes object; `evenkeel status events` or the object's status names the error.";
    KeysMissing => "Check that this machine can read `jwt.jwks` or `jwt.openid`.";
    CertificateMissing => "Run `evenkeel status certificates` for the CA's error. Check the name's DNS record, and that the CA can reach port 80 or 443.";
    LoginUnavailable LoginInvalid => "Check the login's `openid`, and run `evenkeel doctor` to test the provider.";
    LoginClientRejected => "Correct the login's `client_id` and `client_secret`.";
    LoginAddressRejected => "Register this site's redirect address with the login provider.";
    LoginClock TokenEarly => "Synchronise the clocks of this machine and the provider.";
    LoginTooLarge => "Use fewer claims in `login.require` and `login.headers`, or make the provider send fewer groups.";
    AgentGone TunnelLost TunnelRetired StreamReset => "Read the agent's log, and check its network and its service.";
    EndpointGuarded => "Use the endpoint's own host, or give the route to the wildcard pool the same guard.";
    EndpointUnknown => "Add a pool whose `discover.agents` names the endpoint.";
    TunnelFull AgentTooHeavy => "Run more agents for the endpoint.";
    DatagramDropped => "Check the bandwidth of the agent's line, or run more agents for the endpoint.";
    BadStream BadOffset BadWebSocket TextMessage WindowExceeded => "Update the agent, and check any proxy between it and the balancer.";
    LinkFailed NodeUnreachable => "Check that the other node runs with the same `cluster.key`, and the firewall and routes between the nodes.";
    NodeNameTaken => "Give each node a name of its own.";
    LandingRefused LandingUnreachable LandingUnhealthy => "Check that agents can reach the `cluster.advertise_agents` of each node.";
    UnexpectedAnswer => "Raise the listener's `idle_timeout` or `udp.answers`, or check `udp.reply_port`.";

    // Rejections.
    BodyTooLarge => "Raise `max_body_bytes` of the site, the route, the listener's `http` or the script, or else `buffer.max_bytes`.";
    HeadTooLarge => "Raise the listener's `http.max_head_bytes`, or make the application set smaller cookies.";
    TooManyHeaders => "Raise the listener's `http.max_headers`.";
    TargetTooLong => "Raise the listener's `http.max_target_bytes`.";
    BadTarget => "Run `evenkeel explain` for such a URL, and see the listener's `http.path`.";
    BodyTimeout => "Raise `timeouts.body` if clients pause their uploads for that long.";
    HeaderTimeout => "Raise `timeouts.header` if clients are that slow. If they do not speak HTTP, use a TCP listener.";
    RateLimited => "If these clients are legitimate, raise `rate_limit.rate` or `rate_limit.burst`, or choose another `rate_limit.key`.";
    AddressDenied => "Check `allow` and `deny` of the listener and the route.";
    TooManyConnections => "If many users share this address, raise the listener's `max_connections_per_client`.";
    ClientBanned => "Run `evenkeel status bans`, and list legitimate clients in `ban.except`.";
    NoRoute => "Add a site or a route for this host and path, or correct its host; `evenkeel explain` shows why none matches.";
    FileMissing => "Check `files.root` and `files.index`. A single-page application needs `files.fallback`.";
    FileForbidden => "Give the user of the process permission to read the file and to enter its folders.";
    FileMethodRefused => "Send these requests to a `pool` instead of `files`.";
    RewriteForbidden => "Give both routes the same guards; `evenkeel explain` names the other route.";
    GuardsConflict => "Add a route with the conditions and the guards of both; `evenkeel check` names them.";
    TlsNotExpected => "Add `tls` to the listener, or make clients use `http://` for this port.";
    PlainHttpOnTls => "Make clients, or the proxy in front, use `https://` for this port.";
    TlsFailed => "Check that clients use TLS, and support the listener's `tls.min_version` and `tls.ciphers`.";
    UnknownServerName => "Add a site or a certificate for the name that clients use.";
    CertificateRejected => "Check the names, the expiry and the chain of the listener's certificate, and that clients trust its CA.";
    ClientCertificateMissing ClientCertificateRefused => "Give clients a valid certificate from the listener's `tls.client_ca`.";
    Misdirected => "Make the proxy in front send the request's host as its TLS server name.";
    ProxyHeaderBad ProxyHeaderMissing ProxyHeaderTimeout => "Turn on the PROXY protocol in the proxy in front, or remove the listener's `proxy_protocol`.";
    ProxyNotTrusted ProxyNotExpected => "Set the listener's `proxy_protocol`, and list the proxy in front in `trusted`.";
    TokenUntrusted TokenKeyUnknown => "Check the keys and `algorithms` of `jwt` against those of the tokens' issuer.";
    TokenExpired => "Make clients renew their tokens, and check this machine's clock and `jwt.leeway`.";
    TokenMisdirected => "Check `jwt.issuer` and `jwt.audience` against the claims of a token.";
    ClaimsMissing => "Check `jwt.require` against the claims of a token.";
    FirewallDenied => "Find the rule in the firewall's log. If it rejects real users, add an exclusion there.";
    FirewallBodyTooLarge => "Raise the firewall's `body_bytes`, or set `firewall.large_bodies = \"head\"` on that route. The firewall's own limits, such as nginx's `client_max_body_size`, must allow `body_bytes`; `evenkeel check --live` tests that.";
    AuthRefused => "Read the log of the authentication service, and check `forward_auth.path`.";

    // Probes.
    ProbeStatus => "Check the pool's `health.path`, `health.host` and `health.expect`. If they are right, read the target's log. To add such keys to `health = \"/path\"`, write that as `health.check = \"http\"` and `health.path = \"/path\"`.";
    ProbeBody => "Check the pool's `health.expect` against the target's response.";
    ProbeTimeout => "Check that this machine can reach the probed port. If the target is only slow, raise `health.timeout`; write `health = \"/path\"` as `health.check = \"http\"` and `health.path = \"/path\"` for that.";
    ProbeLogin ProbeWrongRole => "Check the pool's `health.user`, `health.password` and `health.role`.";
    ProbeUnknownService ProbeUnimplemented => "Correct the pool's `health.service`, or choose another `health.check`.";
    ProbeNotServing ProbeNotReady ProbeCommand ProbeFailed => "Read the target's log, and check the pool's `health`.";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_failure_has_advice() {
        for reason in Reason::ALL {
            if reason.is_failure() || (reason.is_error() && reason.status() == 503) {
                assert!(reason.advice().is_some(), "{reason}");
            }
        }
    }
}
