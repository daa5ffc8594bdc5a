//! How an agent introduces itself: a WebSocket handshake whose path names its endpoint, as Piko's agents send it.

use std::time::{Duration, UNIX_EPOCH};

use evenkeel_base::{AgentId, NodeName, PoolName, Reason};
use evenkeel_net::{Buffer, Stream};
use evenkeel_pki::sha256;
use evenkeel_state::{Admitted, Node, NodeState};
use evenkeel_wire::{
    Limits, Method, Parsed, Progress, RequestHead, Scratch, end_head, parse_request, websocket,
    write_content_length, write_field, write_status_line,
};

/// What precedes the name of the endpoint.
pub(crate) const PATH: &str = "/piko/v1/upstream/";
/// The header in which an agent tells its number.
pub(crate) const AGENT: &str = "evenkeel-agent";
/// The header in which an agent says that it can work with a cluster, by the word [`CLUSTER`].
pub(crate) const FEATURES: &str = "evenkeel-features";
pub(crate) const CLUSTER: &[u8] = b"cluster";
/// The header in which such an agent names the node that it wants, and a node answers with its name.
pub(crate) const NODE: &str = "evenkeel-node";
/// The claim of a token that limits its agent to some endpoints.
const ENDPOINTS: &str = "piko.endpoints";
/// Agents send a few lines and a token.
pub(crate) const LIMITS: Limits = Limits { head_bytes: 16 * 1024, headers: 64, target_bytes: 1024 };

/// An agent that may serve.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Greeting {
    pub(crate) endpoint: PoolName,
    /// The number by which it is known again if it reconnects; agents of Piko have none.
    pub(crate) agent: Option<AgentId>,
    /// The name of this node, for an agent that can be moved.
    node: Option<NodeName>,
    /// For how long its token is valid.
    pub(crate) valid_for: Duration,
    /// Confirms the handshake.
    accept: [u8; 28],
}

/// Why an agent was sent away, and what it is told.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) reason: Reason,
    status: u16,
    /// Agents log it. Those of Piko know some of these texts.
    told: String,
}

impl Refusal {
    pub(crate) fn new(reason: Reason, status: u16, told: impl Into<String>) -> Self {
        Self { reason, status, told: told.into() }
    }

    /// The whole answer.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        let body = format!("{{\"error\":\"{}\"}}\n", self.told);
        write_status_line(out, self.status, b"");
        write_field(out, "content-type", b"application/json");
        write_field(out, "x-evenkeel-reason", self.reason.as_str().as_bytes());
        write_field(out, "connection", b"close");
        write_content_length(out, body.len() as u64);
        end_head(out);
        out.extend_from_slice(body.as_bytes());
    }
}

impl Greeting {
    /// The answer after which the connection is a WebSocket.
    pub(crate) fn write_answer(&self, out: &mut Vec<u8>) {
        write_status_line(out, 101, b"Switching Protocols");
        write_field(out, "upgrade", b"websocket");
        write_field(out, "connection", b"Upgrade");
        write_field(out, "sec-websocket-accept", &self.accept);
        self.node.iter().for_each(|node| write_field(out, NODE, node.as_str().as_bytes()));
        end_head(out);
    }
}

/// Reads the handshake. What follows it stays in `received`.
pub(crate) async fn greeting(
    agent: &Stream,
    received: &mut Buffer,
    open: &Admitted,
    node: Option<&Node>,
) -> Result<Greeting, Refusal> {
    let mut progress = Progress::default();
    let mut scratch = Box::new(Scratch::new());
    loop {
        let parsed = parse_request(received.filled(), &LIMITS, &mut progress, &mut scratch);
        if let Parsed::Complete(request) =
            parsed.map_err(|reason| Refusal::new(reason, 400, reason.meaning()))?
        {
            let greeting = judge(&request, open, node)?;
            let head_len = request.head_len;
            received.consume(head_len);
            return Ok(greeting);
        }
        match std::future::poll_fn(|cx| agent.poll_read(cx, received)).await {
            Ok(0) => return Err(Refusal::new(Reason::ClientClosed, 400, "")),
            Ok(_) => {}
            Err(_) => return Err(Refusal::new(Reason::ClientReset, 400, "")),
        }
    }
}

/// Whether this agent may serve, and what.
fn judge(request: &RequestHead<'_>, open: &Admitted, node: Option<&Node>) -> Result<Greeting, Refusal> {
    let path = request.target.split('?').next().unwrap_or_default();
    let Some(endpoint) = path.strip_prefix(PATH).filter(|_| request.method == Method::Get) else {
        let told = format!("this port is for agents, which connect to {PATH}ENDPOINT");
        return Err(Refusal::new(Reason::NoRoute, 404, told));
    };
    if request
        .fields
        .find(NODE)
        .is_some_and(|wanted| node.is_none_or(|node| node.name.as_str().as_bytes() != wanted))
    {
        return Err(Refusal::new(Reason::Misdirected, 421, "this is another node"));
    }
    let valid_for = authorize(request, open, endpoint)?;
    let key = request.fields.find("sec-websocket-key").filter(|_| request.upgrade.is_some());
    let Some(key) = key else {
        return Err(Refusal::new(Reason::BadInput, 400, "this is no WebSocket handshake"));
    };
    let endpoint = PoolName::new(endpoint).map_err(|error| {
        Refusal::new(Reason::BadInput, 400, format!("the name of the endpoint is invalid: {error}"))
    })?;
    let takes = |discover: &evenkeel_config::Discover| {
        discover.takes_agents_of(endpoint.as_str()) || discover.is_for_any_endpoint()
    };
    if !open
        .worker
        .config()
        .pools
        .iter()
        .any(|pool| pool.discover.as_ref().is_some_and(|discover| takes(discover)))
    {
        // Not 404: agents of Piko would give up, although a reload may add the pool.
        let told = format!("no pool has discover = {{ agents = '{endpoint}' }}");
        return Err(Refusal::new(Reason::EndpointUnknown, 503, told));
    }
    let claimed = request.fields.find(AGENT);
    let mut features = request.fields.find(FEATURES).unwrap_or_default().split(|byte| *byte == b',');
    let is_movable = node.is_some() && claimed.is_some() && features.any(|word| word.trim_ascii() == CLUSTER);
    // Those that can be moved are shown the way to another node.
    if !is_movable && node.is_some_and(|node| node.state == NodeState::Draining) {
        return Err(Refusal::new(Reason::Draining, 503, "this node is draining"));
    }
    let agent = claimed.map(|claimed| number(claimed, &endpoint, is_movable));
    let node = node.filter(|_| is_movable).map(|node| node.name.clone());
    Ok(Greeting { endpoint, agent, node, valid_for, accept: websocket::accept(key) })
}

/// An agent's number is a hash of what it claims, so that nobody who sees the number, or who serves another endpoint, can get
/// its requests.
fn number(claimed: &[u8], endpoint: &PoolName, is_movable: bool) -> AgentId {
    let hash = sha256(&[endpoint.as_str().as_bytes(), b" ", claimed].concat());
    AgentId::new(u64::from_str_radix(&hash[..16], 16).unwrap_or_default(), is_movable)
}

/// For how long the agent's token lets it serve this endpoint.
fn authorize(request: &RequestHead<'_>, open: &Admitted, endpoint: &str) -> Result<Duration, Refusal> {
    // Hashes differ at once if the tokens do, so the time of the comparison tells nothing about the token.
    if let Some(token) = open.view.config.tunnel().and_then(|service| service.token.as_ref())
        && sha256(sent_token(request)?) != sha256(token.0.as_bytes())
    {
        return Err(Refusal::new(Reason::AgentRefused, 401, "invalid token"));
    }
    let Some(tokens) = &open.view.tokens else { return Ok(Duration::MAX) };
    let bearer =
        open.worker.verify(tokens, &String::from_utf8_lossy(sent_token(request)?)).map_err(|reason| {
            match reason {
                // After 401, agents of Piko would give up.
                Reason::KeysMissing => Refusal::new(reason, 503, "the keys for tokens are not known yet"),
                Reason::TokenExpired => Refusal::new(reason, 401, "expired token"),
                _ => Refusal::new(reason, 401, "invalid token"),
            }
        })?;
    let permitted = bearer.claims.values(ENDPOINTS);
    if !bearer.is_entitled
        || !(bearer.claims.is_empty(ENDPOINTS) || permitted.iter().any(|name| name == endpoint))
    {
        return Err(Refusal::new(Reason::ClaimsMissing, 401, "endpoint not permitted"));
    }
    let end =
        bearer.claims.expires().map_or(Duration::MAX, |end| end.saturating_add(tokens.config.rules.leeway));
    Ok(end.saturating_sub(UNIX_EPOCH.elapsed().unwrap_or_default()))
}

/// The token in Piko's own header, or else in the standard one.
fn sent_token<'r>(request: &RequestHead<'r>) -> Result<&'r [u8], Refusal> {
    let refuse = |told: &str| Refusal::new(Reason::AgentRefused, 401, told);
    let sent = request.fields.find("x-piko-authorization").or_else(|| request.fields.find("authorization"));
    let sent = sent.ok_or_else(|| refuse("missing authorization"))?;
    let space = sent.iter().position(|byte| *byte == b' ').ok_or_else(|| refuse("invalid authorization"))?;
    let (scheme, token) = sent.split_at(space);
    if scheme.eq_ignore_ascii_case(b"bearer") {
        Ok(token.trim_ascii())
    } else {
        Err(refuse("unsupported auth type"))
    }
}
