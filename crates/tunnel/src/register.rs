//! The agent's side of the handshake, for a process that serves through a connection of its own.

use std::future::poll_fn;
use std::time::Duration;

use evenkeel_base::{AgentId, Destination, NodeName, Reason, TargetAddr, Way};
use evenkeel_config::Agent;
use evenkeel_mux::{GoAway, Limits, Role};
use evenkeel_net::{Buffer, Buffers, Direct, Framing, Stream, Tunnel, reach, rt};
use evenkeel_wire::{
    Asked, Method, Parsed, Progress, Scratch, end_head, parse_response, websocket, write_field,
    write_request_line,
};

use crate::command::cluster_limits;
use crate::greet::{AGENT, CLUSTER, FEATURES, LIMITS, NODE, PATH};
use crate::talk::send;

/// For connecting, with TLS if wanted.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// For the answer to the handshake. The other side may have many agents to look after.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the other side may take to send nothing new. Piko never says so.
const CONFIRMED: Duration = Duration::from_secs(5);
/// How many streams a balancer may open at once.
const STREAMS: u32 = 10_000;

/// A connection that was accepted by the other balancer, and is not used yet.
#[derive(Debug)]
pub(crate) struct Registered {
    pub(crate) tunnel: Tunnel,
    /// It leads to a node of a cluster, whose streams are commands, or can be resumed.
    pub(crate) is_clustered: bool,
    connection: Stream,
    received: Buffer,
    random: [u64; 2],
}

/// How to get to a certain node of a cluster. It must have a certificate for the configured name all the same.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Via<'v> {
    /// Instead of the configured one.
    pub(crate) address: Option<&'v TargetAddr>,
    /// Any other node refuses.
    pub(crate) node: Option<&'v NodeName>,
}

/// Connects to another balancer as an agent.
///
/// # Errors
/// What went wrong, for an operator to read.
pub(crate) async fn register(
    agent: &Agent,
    via: Via<'_>,
    id: AgentId,
    random: [u64; 2],
    buffers: &Buffers,
) -> Result<Registered, String> {
    let way = match via.address.unwrap_or(&agent.to.address) {
        TargetAddr::Ip(address) => Way::Addresses([*address].into()),
        TargetAddr::Unix(path) => Way::Unix(path.as_path().into()),
        TargetAddr::Name { host, port } => {
            let found = rt::look_up(host, *port).await;
            Way::Addresses(found.map_err(|error| format!("{host} cannot be resolved: {error}"))?.into())
        }
        TargetAddr::Agent(_) => return Err(Reason::AgentGone.meaning().to_owned()),
    };
    let to = Destination::new(way, None, CONNECT_TIMEOUT);
    let connected = reach(&Direct, &to, agent.to.peer().as_ref(), buffers).await;
    let connection = connected.map_err(|error| {
        error.what().unwrap_or_else(|| error.reason.meaning().trim_end_matches('.').to_owned())
    })?;
    connection.reset_on_drop(true);

    let key = websocket::key(random);
    let mut request = buffers.text();
    write_request_line(&mut request, "GET", &format!("{PATH}{}", agent.endpoint));
    let host = agent.to.address.authority().unwrap_or_else(|| "localhost".to_owned());
    write_field(&mut request, "host", host.as_bytes());
    write_field(&mut request, "upgrade", b"websocket");
    write_field(&mut request, "connection", b"Upgrade");
    write_field(&mut request, "sec-websocket-version", b"13");
    write_field(&mut request, "sec-websocket-key", key.as_bytes());
    write_field(&mut request, AGENT, id.to_string().as_bytes());
    write_field(&mut request, FEATURES, CLUSTER);
    via.node.iter().for_each(|node| write_field(&mut request, NODE, node.as_str().as_bytes()));
    if let Some(token) = &agent.to.token {
        write_field(&mut request, "authorization", format!("Bearer {}", token.0).as_bytes());
    }
    end_head(&mut request);
    let broken = || "the connection broke during the handshake".to_owned();
    if !send(&connection, &request).await {
        return Err(broken());
    }
    let mut received = buffers.buffer();
    let accepted = rt::timeout(ANSWER_TIMEOUT, accepted(&connection, &mut received, key.as_bytes()));
    let is_clustered =
        accepted.await.unwrap_or_else(|| Err("there was no answer to the handshake in time".to_owned()))?;
    let limits =
        Limits { accepted: STREAMS, ..if is_clustered { cluster_limits() } else { Limits::default() } };
    Ok(Registered { tunnel: Tunnel::new(Role::Client, limits), is_clustered, connection, received, random })
}

/// Reads the answer to the handshake, and returns whether a node of a cluster gave it. What follows it stays in `received`.
async fn accepted(connection: &Stream, received: &mut Buffer, key: &[u8]) -> Result<bool, String> {
    let (mut progress, mut scratch) = (Progress::default(), Box::new(Scratch::new()));
    let asked = Asked { method: Method::Get, upgrade: true };
    loop {
        let parsed = parse_response(received.filled(), &LIMITS, asked, &mut progress, &mut scratch);
        match parsed.map_err(|reason| format!("the answer is invalid: {}", reason.as_str()))? {
            Parsed::Partial => {}
            Parsed::Complete(head) if head.status == 101 => {
                let is_right = head.fields.find("sec-websocket-accept") == Some(&websocket::accept(key));
                let (head_len, is_clustered) = (head.head_len, head.fields.find(NODE).is_some());
                received.consume(head_len);
                return if is_right {
                    Ok(is_clustered)
                } else {
                    Err("the answer belongs to another handshake".to_owned())
                };
            }
            Parsed::Complete(head) => {
                let status = head.status;
                let head_len = head.head_len;
                received.consume(head_len);
                let told =
                    String::from_utf8_lossy(received.filled()).trim().chars().take(200).collect::<String>();
                return Err(format!("it answered {status}: {told}"));
            }
        }
        match poll_fn(|cx| connection.poll_read(cx, received)).await {
            Ok(1..) => {}
            _ => return Err("it closed the connection instead of answering".to_owned()),
        }
    }
}

impl Registered {
    /// Serves until the connection ends, and returns the reason. `serve` gets each stream that the other side opens; once
    /// `leaving` is ready, there are no new ones, and those that are open finish.
    pub(crate) async fn serve(
        self,
        buffers: &Buffers,
        serve: impl FnMut(Stream),
        leaving: impl Future<Output = ()>,
    ) -> Reason {
        let framing = Framing::client(self.random[0] ^ self.random[1]);
        let driving = self.tunnel.drive(&self.connection, framing, self.received, buffers, serve);
        let letting_go = async {
            leaving.await;
            self.tunnel.go_away(GoAway::Normal);
            // Until the other side confirms it, it may still open streams.
            rt::timeout(CONFIRMED, self.tunnel.retired()).await;
            self.tunnel.leave().await;
        };
        match rt::either(driving, letting_go).await {
            rt::Either::Left(reason) => reason,
            rt::Either::Right(()) => {
                // Nothing is left that a close could be mistaken for.
                self.connection.reset_on_drop(false);
                Reason::Draining
            }
        }
    }
}
