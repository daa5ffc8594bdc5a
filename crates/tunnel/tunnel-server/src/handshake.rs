//! The tunnel handshake: an HTTP upgrade request whose path names an endpoint, as in Piko.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::TunnelService;
use evenkeel_http1::{
    HeaderScratch, Method, ParseProgress, ParseStatus, RequestHead, end_head, parse_request,
    write_field, write_status_line,
};
use evenkeel_net::socket::congestion;
use evenkeel_net::{Buffer, Stream, WorkLimiter, rt};
use evenkeel_state::{AdmittedConnection, Pool, Snapshot};
use evenkeel_tls::sha256;
use evenkeel_tunnel_io::Framing;
use evenkeel_tunnel_transport::websocket;
use evenkeel_tunnel_transport::{
    AGENT_HEADER, AGENT_PATH, CLUSTER_FEATURE, CONGESTION_HEADER, EndpointUrl, FEATURES_HEADER,
    FORWARD_PATH, HALF_CLOSE_FEATURE, HANDSHAKE_LIMITS, KIND_HEADER, LockClaim, NAME_HEADER,
    NODE_HEADER, PORTS_FEATURE, QUIET_FEATURE, RAW_UPGRADE_PROTOCOL, RENEW_FEATURE, RESUME_FEATURE,
    STREAMS_HEADER, WEIGHT_HEADER, has_feature,
};
use evenkeel_types::{
    AgentId, AgentKind, ClientAddr, NodeName, PoolName, Reason, TargetName, Weight,
};

use crate::authorize::{Credentials, Permission, authorize, refresh_keys, with_latest_keys};
use crate::endpoint_urls::UrlSearch;
use crate::local_agents::LocalAgents;
use crate::outage::{HeldLock, TunnelOwner};
use crate::rejection::Rejection;
use crate::rejection_log::describe_agent;

/// How long a signed token may wait for verification. Shorter than the handshake timeout, which
/// would blame the agent.
const VERIFY_QUEUE_TIMEOUT: Duration = Duration::from_secs(5);

/// How many streams an agent accepts if it offers `resume`, and states no number.
const MIN_STREAMS_WITH_RESUME: u32 = 10_000;

/// An accepted handshake.
pub(crate) struct AcceptedHandshake {
    pub(crate) endpoint: PoolName,
    /// Set if the peer is not an agent, but a client that wants a connection to an agent of this
    /// pool.
    pub(crate) forward: Option<Arc<Pool>>,
    /// The id that identifies the agent across reconnects; Piko agents have none.
    pub(crate) agent: Option<AgentId>,
    lock: Option<HeldLock>,
    pub(crate) name: Option<TargetName>,
    pub(crate) weight: Weight,
    /// How many streams the agent accepts at once, if that is known.
    pub(crate) max_streams: Option<u32>,
    /// The name of this node, for an agent that can be moved.
    node: Option<NodeName>,
    /// The agent may send new tokens later.
    pub(crate) renews: bool,
    /// Outside a cluster: long-lived streams to the agent are resumable.
    pub(crate) resumes: bool,
    /// `tunnel.resume_requests`: all streams count as long-lived.
    pub(crate) resumes_requests: bool,
    /// The agent wants few pings while its tunnel is idle.
    pub(crate) is_quiet: bool,
    /// The agent serves a range of ports.
    pub(crate) has_ports: bool,
    /// The traffic that the agent serves, or that the client has.
    pub(crate) kind: AgentKind,
    /// Both ends send with BBR.
    pub(crate) has_bbr: bool,
    /// The client half-closes with a message.
    half_closes: bool,
    /// Where clients reach the endpoint.
    urls: Vec<EndpointUrl>,
    pub(crate) credentials: Credentials,
    pub(crate) permission: Permission,
    /// The `Sec-WebSocket-Accept` value; `None` for a tunnel without WebSocket framing.
    accept: Option<websocket::AcceptKey>,
}

impl AcceptedHandshake {
    /// The 101 response that completes the upgrade.
    pub(crate) fn response(&self) -> Vec<u8> {
        let mut out = Vec::new();
        write_status_line(&mut out, 101, b"Switching Protocols");
        write_field(
            &mut out,
            "upgrade",
            if self.accept.is_some() { b"websocket" } else { RAW_UPGRADE_PROTOCOL },
        );
        write_field(&mut out, "connection", b"Upgrade");
        self.accept.iter().for_each(|accept| write_field(&mut out, "sec-websocket-accept", accept));
        self.node
            .iter()
            .for_each(|node| write_field(&mut out, NODE_HEADER, node.as_str().as_bytes()));

        let mut features = Vec::new();
        features.extend(self.renews.then_some(RENEW_FEATURE.as_bytes()));
        features.extend(self.has_ports.then_some(PORTS_FEATURE));
        features.extend(self.half_closes.then_some(HALF_CLOSE_FEATURE));
        if !features.is_empty() {
            write_field(&mut out, FEATURES_HEADER, &features.join(&b','));
        }

        for url in &self.urls {
            write_field(&mut out, EndpointUrl::HEADER, url.to_string().as_bytes());
        }
        end_head(&mut out);
        out
    }

    /// What outages of this tunnel are recorded with.
    pub(crate) fn owner(&self, agent: AgentId) -> TunnelOwner {
        TunnelOwner { agent, lock: self.lock, resumes_requests: self.resumes_requests }
    }

    /// The framing to use after the response.
    pub(crate) fn framing(&self) -> Framing {
        self.accept
            .map_or_else(Framing::none, |_| Framing::server())
            .with_half_close(self.half_closes)
    }
}

/// Whether a request that begins with these bytes has a path that the listener serves.
pub fn is_handshake_for(service: &TunnelService, received: &[u8]) -> bool {
    let Some(path) = received.strip_prefix(b"GET ") else { return false };
    (service.accepts_agents && path.starts_with(AGENT_PATH.as_bytes()))
        || (service.forwards && path.starts_with(FORWARD_PATH.as_bytes()))
}

/// Reads the handshake. What follows it stays in `received`.
pub(crate) async fn read_handshake(
    agent: &Stream,
    received: &mut Buffer,
    open: &AdmittedConnection,
    local_agents: &LocalAgents,
) -> Result<AcceptedHandshake, Rejection> {
    let mut progress = ParseProgress::default();
    let mut scratch = Box::new(HeaderScratch::new());
    loop {
        let parsed =
            parse_request(received.filled(), &HANDSHAKE_LIMITS, &mut progress, &mut scratch);
        if let ParseStatus::Complete(request) =
            parsed.map_err(|reason| Rejection::new(reason, reason.meaning()).with_status(400))?
        {
            let decide = || check_request(&request, agent, open, local_agents);
            let is_signed = open.view.tokens.is_some() || !open.view.tenants.is_empty();
            let handshake = if is_signed {
                let limiter = local_agents.signature_limiter();
                let check = || run_limited(limiter, VERIFY_QUEUE_TIMEOUT, decide);
                let refresh =
                    |reason| refresh_keys(&Credentials::of(&request, agent), &open.view, reason);
                with_latest_keys(check, refresh).await
            } else {
                decide()
            }
            .map_err(|rejection| rejection.of(describe_peer(&request)))?;
            let head_len = request.head_len;
            received.consume(head_len);
            return Ok(handshake);
        }
        match std::future::poll_fn(|cx| agent.poll_read(cx, received)).await {
            Ok(0) => return Err(Rejection::new(Reason::ClientClosed, "")),
            Ok(_) => {}
            Err(_) => return Err(Rejection::new(Reason::ClientReset, "")),
        }
    }
}

/// Runs `decide` through the work limiter, or fails if the wait is too long.
async fn run_limited<T>(
    limiter: &WorkLimiter,
    timeout: Duration,
    decide: impl FnOnce() -> Result<T, Rejection>,
) -> Result<T, Rejection> {
    let decided = rt::timeout(timeout, limiter.run(decide)).await;
    decided.unwrap_or_else(|| Err(Rejection::new(Reason::Overloaded, "too many tokens at once")))
}

/// Validates and authorizes the upgrade request.
fn check_request(
    request: &RequestHead<'_>,
    sender: &Stream,
    open: &AdmittedConnection,
    local_agents: &LocalAgents,
) -> Result<AcceptedHandshake, Rejection> {
    let bad = |message: &str| Rejection::new(Reason::BadInput, message);
    let service =
        open.view.config.tunnel().ok_or_else(|| no_route("this port has another protocol now"))?;
    let (endpoint, is_agent) = parse_path(request, service)?;
    let node = local_agents.directory().map(|directory| directory.own.name.clone());
    if request
        .fields
        .find(NODE_HEADER)
        .is_some_and(|wanted| node.as_ref().is_none_or(|node| node.as_str().as_bytes() != wanted))
    {
        return Err(Rejection::new(Reason::Misdirected, "this is another node"));
    }
    let credentials = Credentials::of(request, sender);
    let permission =
        authorize(&credentials, Some(&open.worker), &open.view, service, endpoint, None)?;
    let accept = match (request.upgrade, request.fields.find("sec-websocket-key")) {
        (Some(RAW_UPGRADE_PROTOCOL), _) => None,
        (Some(_), Some(key)) => Some(websocket::accept_key(key)),
        _ => return Err(bad("this is not a WebSocket handshake")),
    };
    let endpoint = PoolName::endpoint(endpoint)
        .map_err(|error| bad(&format!("the name of the endpoint is invalid: {error}")))?;
    let snapshot = local_agents.registry().snapshot();
    let pool = pool_of(&snapshot, &endpoint)?
        .filter(|pool| pool.awaits_agents() || !pool.targets.is_empty());
    if !is_agent && pool.is_none() {
        return Err(Rejection::new(Reason::NoTarget, "no available upstreams").with_status(502));
    }
    let weight = request
        .fields
        .find(WEIGHT_HEADER)
        .map_or(Some(Weight::ONE), weight)
        .ok_or_else(|| bad("the weight must be 1 to 1000"))?;
    let claimed = request.fields.find(AGENT_HEADER).filter(|_| is_agent);
    let features = claimed.and(request.fields.find(FEATURES_HEADER));
    let resumes = service.resumes && node.is_none() && has_feature(features, RESUME_FEATURE);
    let node = node.filter(|_| has_feature(features, CLUSTER_FEATURE));
    let renews = has_feature(features, RENEW_FEATURE.as_bytes());
    let agent = claimed.map(|claimed| derive_agent_id(claimed, &endpoint, node.is_some()));
    let forward = pool.filter(|_| !is_agent);
    let peer = open.live.client;
    let search =
        UrlSearch { snapshot: &snapshot, endpoint: &endpoint, host: request.host_name(), peer };
    Ok(AcceptedHandshake {
        urls: agent.map(|_| search.urls()).unwrap_or_default(),
        lock: agent.and_then(|_| held_lock(request, &endpoint, peer)),
        endpoint,
        forward,
        agent,
        name: request.fields.find(NAME_HEADER).and_then(name),
        weight,
        max_streams: max_streams(request, features),
        node,
        renews,
        resumes,
        resumes_requests: service.resumes_requests,
        has_bbr: agent_has_bbr(request) && congestion::uses_bbr(sender),
        is_quiet: has_feature(features, QUIET_FEATURE),
        has_ports: has_feature(features, PORTS_FEATURE),
        kind: AgentKind::from_word(request.fields.find(KIND_HEADER).unwrap_or_default()),
        half_closes: !is_agent && accept.is_some() && offers_half_close(request),
        credentials,
        permission,
        accept,
    })
}

/// The endpoint that a request names, and whether its sender is an agent.
fn parse_path<'r>(
    request: &'r RequestHead<'_>,
    service: &TunnelService,
) -> Result<(&'r str, bool), Rejection> {
    let path = if request.method == Method::Get {
        request.target.split('?').next().unwrap_or_default()
    } else {
        ""
    };
    Ok(match (path.strip_prefix(AGENT_PATH), path.strip_prefix(FORWARD_PATH)) {
        (Some(endpoint), _) if service.accepts_agents => (endpoint, true),
        (_, Some(endpoint)) if service.forwards => (endpoint, false),
        (_, Some(_)) => return Err(no_route("this listener lacks tunnel.forward = true")),
        _ if service.accepts_agents => {
            return Err(no_route(&format!(
                "this port is for agents, which connect to {AGENT_PATH}ENDPOINT"
            )));
        }
        _ => {
            return Err(no_route(&format!(
                "this port accepts no agents; clients connect to {FORWARD_PATH}ENDPOINT"
            )));
        }
    })
}

/// A claim counts only for its endpoint and address, so that it cannot end the streams of others.
fn held_lock(request: &RequestHead<'_>, endpoint: &PoolName, peer: ClientAddr) -> Option<HeldLock> {
    let claim = LockClaim::parse(request.fields.find(LockClaim::HEADER)?)?;
    let hash = sha256(format!("{endpoint} {} {}", peer.ip()?, claim.id).as_bytes());
    let id = u64::from_str_radix(&hash[..16], 16).ok()?;
    Some(HeldLock { id, taken_at: rt::Instant::now().checked_sub(claim.age)? })
}

fn no_route(message: &str) -> Rejection {
    Rejection::new(Reason::NoRoute, message)
}

fn max_streams(request: &RequestHead<'_>, features: Option<&[u8]>) -> Option<u32> {
    let text = request.fields.find(STREAMS_HEADER).and_then(|value| str::from_utf8(value).ok());
    let stated = text.and_then(|text| text.parse::<NonZeroU32>().ok()).map(NonZeroU32::get);
    stated.or(has_feature(features, RESUME_FEATURE).then_some(MIN_STREAMS_WITH_RESUME))
}

fn agent_has_bbr(request: &RequestHead<'_>) -> bool {
    request.fields.find(CONGESTION_HEADER) == Some(congestion::BBR.as_bytes())
}

fn offers_half_close(request: &RequestHead<'_>) -> bool {
    has_feature(request.fields.find(FEATURES_HEADER), HALF_CLOSE_FEATURE)
}

/// Who has sent a request, for the log. It has only valid names, since other text may be a secret.
fn describe_peer(request: &RequestHead<'_>) -> Option<String> {
    let path = request.target.split('?').next()?;
    if let Some(endpoint) = path.strip_prefix(FORWARD_PATH) {
        return Some(format!("a client of endpoint {}", PoolName::endpoint(endpoint).ok()?));
    }
    let endpoint = PoolName::endpoint(path.strip_prefix(AGENT_PATH)?).ok()?;
    Some(describe_agent(request.fields.find(NAME_HEADER).and_then(name).as_ref(), &endpoint))
}

/// The first pool that names the endpoint. Otherwise, the pool derived for it from a pool for any
/// endpoint, which exists once the endpoint has had an agent.
fn pool_of(snapshot: &Snapshot, endpoint: &PoolName) -> Result<Option<Arc<Pool>>, Rejection> {
    let pools = || {
        snapshot.config.pools.iter().filter_map(|pool| Some((&pool.name, pool.discover.as_ref()?)))
    };
    let own = pools()
        .find(|(_, discover)| discover.accepts_agents_of(endpoint.as_str()))
        .map(|(name, _)| name.clone());
    let of_any = || {
        pools()
            .find(|(_, discover)| discover.is_for_any_endpoint())?
            .0
            .endpoint_pool(endpoint.as_str())
            .ok()
    };
    // Not 404: agents of Piko would give up, although a reload may add the pool.
    let unknown = || {
        Rejection::new(
            Reason::EndpointUnknown,
            format!("no pool has discover = {{ agents = '{endpoint}' }}"),
        )
    };
    Ok(snapshot.pools.get(&own.or_else(of_any).ok_or_else(unknown)?).cloned())
}

/// A name is only displayed, so an invalid one is omitted instead of locking the agent out.
fn name(text: &[u8]) -> Option<TargetName> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

fn weight(text: &[u8]) -> Option<Weight> {
    Weight::new(std::str::from_utf8(text).ok()?.parse().ok()?)
        .filter(|weight| *weight != Weight::ZERO)
}

/// The target ids of an Evenkeel agent that claims this id: outside a cluster, and in one.
pub fn agent_ids(claimed: AgentId, endpoint: &PoolName) -> [AgentId; 2] {
    [false, true]
        .map(|is_movable| derive_agent_id(claimed.to_string().as_bytes(), endpoint, is_movable))
}

/// An agent's id is a hash of the id that it claims and its endpoint. Seeing the id, or serving
/// another endpoint, is therefore not enough to get its requests.
fn derive_agent_id(claimed: &[u8], endpoint: &PoolName, is_movable: bool) -> AgentId {
    let hash = sha256(&[endpoint.as_str().as_bytes(), b" ", claimed].concat());
    AgentId::new(u64::from_str_radix(&hash[..16], 16).unwrap_or_default(), is_movable)
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn rejects_with_503_when_token_verification_is_backlogged() {
        rt::run_worker(async {
            let limiter = WorkLimiter::default();
            // This holds the limiter until it is polled again.
            let mut earlier = pin!(limiter.run(|| ()));
            assert!(earlier.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
            let busy = Rejection::new(Reason::Overloaded, "too many tokens at once");
            assert_eq!(run_limited(&limiter, Duration::from_millis(1), || Ok(1)).await, Err(busy));
            earlier.await;
            assert_eq!(run_limited(&limiter, VERIFY_QUEUE_TIMEOUT, || Ok(2)).await, Ok(2));
        })
        .unwrap();
    }
}
