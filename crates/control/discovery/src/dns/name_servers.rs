//! Queries a list of name servers in order, and decides whose response counts.
//!
//! As in glibc, the first server that gives a valid response decides, even if it denies the name.
//! An error passes the query to the next server at once, and silence does so after the server's
//! share of the timeout. Unlike in glibc, earlier queries stay open meanwhile, and a server that has
//! failed to respond is not waited for again for a while.

use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::RecordType;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, timeout_at};

use crate::dns::resolv_conf::ResolvConf;
use crate::dns::transport::{UdpResponse, exchange_tcp, exchange_udp, new_request};

/// How long a server's failure to respond is remembered.
const PENALTY_DURATION: Duration = Duration::from_secs(30);
/// The wait for such a server before the next is queried; enough to notice that it has recovered.
const PENALIZED_SERVER_TIMEOUT: Duration = Duration::from_millis(100);

/// Which records of a name a caller needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WantedRecords {
    /// Those that the server chooses to send.
    Any,
    /// All of them. Servers such as Consul trim a response over UDP without setting the TC bit, so
    /// the query is repeated over TCP.
    All,
}

/// The name servers of a resolver.
#[derive(Debug)]
pub(crate) struct NameServers {
    servers: Vec<NameServer>,
    timeout: Duration,
    /// The wait for one server before the next is queried.
    server_timeout: Duration,
    rotate: bool,
}

#[derive(Debug)]
struct NameServer {
    address: SocketAddr,
    is_tcp_only: bool,
    history: Mutex<ServerHistory>,
}

#[derive(Debug, Default)]
struct ServerHistory {
    last_response: Option<Instant>,
    /// Until then, the next server is queried early.
    slow_until: Option<Instant>,
    /// Until then, a negative response from a later server does not wait for this one.
    silent_until: Option<Instant>,
    has_served_tcp: bool,
}

/// A query to one server that has not ended yet.
struct Attempt<'s> {
    server: &'s NameServer,
    response: Pin<Box<dyn Future<Output = Option<Message>> + Send + 's>>,
}

impl NameServers {
    /// `timeout` limits each query, over all servers.
    pub(crate) fn new(conf: &ResolvConf, timeout: Duration) -> Self {
        let server = |address: &SocketAddr| NameServer {
            address: *address,
            is_tcp_only: conf.use_vc,
            history: Mutex::default(),
        };
        let share = timeout / u32::try_from(conf.servers.len()).unwrap_or(u32::MAX).max(1);
        Self {
            servers: conf.servers.iter().map(server).collect(),
            timeout,
            server_timeout: share.min(conf.server_timeout),
            rotate: conf.rotate,
        }
    }

    /// A response with the code NOERROR or NXDOMAIN; `None` if no server gives one in time.
    pub(crate) async fn query(&self, query: Query, wanted: WantedRecords) -> Option<Message> {
        let request = new_request(query);
        let started = Instant::now();
        let deadline = started + self.timeout;
        let count = self.servers.len();
        let first = if self.rotate { usize::from(request.metadata.id) % count.max(1) } else { 0 };
        let mut unqueried = self.servers[first..].iter().chain(&self.servers[..first]);
        let mut attempts: Vec<Attempt<'_>> = Vec::new();
        // A negative response, which counts only if no earlier server responds.
        let mut negative = None;
        loop {
            let mut wake_at = deadline;
            if negative.is_none()
                && let Some(server) = unqueried.next()
            {
                let response = Box::pin(server.query(request.clone(), wanted, deadline));
                attempts.push(Attempt { server, response });
                wake_at = deadline.min(Instant::now() + self.timeout_of(server));
            }
            let is_silent =
                |attempt: &Attempt<'_>| is_future(attempt.server.history().silent_until);
            if attempts.is_empty() || negative.is_some() && attempts.iter().all(is_silent) {
                return negative;
            }
            match timeout_at(wake_at, next_ended(&mut attempts)).await {
                Ok((index, None)) => drop(attempts.remove(index)),
                Ok((index, Some(response))) => {
                    attempts.truncate(index);
                    if is_positive(&response) {
                        attempts.iter().for_each(|attempt| attempt.server.penalize(started, false));
                        return Some(response);
                    }
                    negative = Some(response);
                }
                Err(_) if wake_at < deadline => {}
                Err(_) => {
                    if negative.is_some() {
                        attempts.iter().for_each(|attempt| attempt.server.penalize(started, true));
                    }
                    return negative;
                }
            }
        }
    }

    fn timeout_of(&self, server: &NameServer) -> Duration {
        match is_future(server.history().slow_until) {
            true => self.server_timeout.min(PENALIZED_SERVER_TIMEOUT),
            false => self.server_timeout,
        }
    }
}

impl NameServer {
    /// The server's response, unless it is an error or a referral.
    async fn query(
        &self,
        mut request: Message,
        wanted: WantedRecords,
        deadline: Instant,
    ) -> Option<Message> {
        let mut response = self.exchange(&request, wanted, deadline).await?;
        // That is how servers without EDNS respond to it (RFC 6891 §7).
        if matches!(response.metadata.response_code, ResponseCode::FormErr | ResponseCode::NotImp) {
            request.edns = None;
            response = self.exchange(&request, wanted, deadline).await?;
        }
        let header = &response.metadata;
        let is_valid = match header.response_code {
            ResponseCode::NXDomain => true,
            ResponseCode::NoError => {
                let knows_name = header.authoritative || header.recursion_available;
                knows_name || is_positive(&response) || has_soa(&response)
            }
            _ => false,
        };
        is_valid.then_some(response)
    }

    async fn exchange(
        &self,
        request: &Message,
        wanted: WantedRecords,
        deadline: Instant,
    ) -> Option<Message> {
        if self.is_tcp_only {
            return self.exchange_tcp(request, deadline).await;
        }
        let response = exchange_udp(self.address, request).await.ok()?;
        self.record_response();
        let UdpResponse::Message { message, is_nearly_full } = response else {
            return self.exchange_tcp(request, deadline).await;
        };
        let may_be_trimmed =
            is_nearly_full || wanted == WantedRecords::All && is_positive(&message);
        if !may_be_trimmed {
            return Some(message);
        }
        // If a firewall drops TCP, there must be time left to use the datagram.
        let now = Instant::now();
        let halfway = now + deadline.saturating_duration_since(now) / 2;
        match self.exchange_tcp(request, halfway).await {
            Some(whole) if whole.answers.len() >= message.answers.len() => Some(whole),
            // A passing failure of TCP must not replace a whole list with part of it.
            None if is_nearly_full && self.history().has_served_tcp => None,
            _ => Some(message),
        }
    }

    async fn exchange_tcp(&self, request: &Message, deadline: Instant) -> Option<Message> {
        let response = exchange_tcp(self.address, request, deadline).await.ok()?;
        self.record_response();
        self.history().has_served_tcp = true;
        Some(response)
    }

    fn record_response(&self) {
        let mut history = self.history();
        history.last_response = Some(Instant::now());
        history.slow_until = None;
        history.silent_until = None;
    }

    /// Records that a later server has responded to a query that began at `started`, and this one
    /// has not. If it has responded to another query meanwhile, the name is at fault instead.
    fn penalize(&self, started: Instant, has_timed_out: bool) {
        let mut history = self.history();
        if history.last_response.is_none_or(|at| at < started) {
            history.slow_until = Some(Instant::now() + PENALTY_DURATION);
            if has_timed_out {
                history.silent_until = history.slow_until;
            }
        }
    }

    fn history(&self) -> MutexGuard<'_, ServerHistory> {
        self.history.lock()
    }
}

/// Whether a response has the SOA record that marks a final negative answer (RFC 2308 §2.2).
pub(crate) fn has_soa(response: &Message) -> bool {
    response.authorities.iter().any(|record| record.record_type() == RecordType::SOA)
}

fn is_positive(response: &Message) -> bool {
    response.metadata.response_code == ResponseCode::NoError && !response.answers.is_empty()
}

fn is_future(time: Option<Instant>) -> bool {
    time.is_some_and(|time| time > Instant::now())
}

/// The index and result of the first attempt that has ended. The caller must remove it.
async fn next_ended(attempts: &mut [Attempt<'_>]) -> (usize, Option<Message>) {
    poll_fn(|context| {
        for (index, attempt) in attempts.iter_mut().enumerate() {
            if let Poll::Ready(response) = attempt.response.as_mut().poll(context) {
                return Poll::Ready((index, response));
            }
        }
        Poll::Pending
    })
    .await
}

#[cfg(test)]
mod tests;
