//! Finds the pool for a client by its first bytes.

use std::future::poll_fn;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_net::{Buffer, Stream, rt};
use evenkeel_route::{Request, RouteConditions, random_number};
use evenkeel_state::{AdmittedConnection, ListenerView, Pool, RouteAction, TlsInfo};
use evenkeel_tls::{ClientHelloPeek, peek_hello};
use evenkeel_types::Reason;

use crate::postgres;

/// How long to wait for a TLS hello. Clients that speak TLS send it at once, in a packet or two.
const HELLO_TIMEOUT: Duration = Duration::from_secs(10);

/// The pool that the listener's routes choose for this client. The bytes read stay in `first`, and
/// the ClientHello information goes into `hello`, for the log. For a PostgreSQL client, `first` gets
/// its request for TLS, and `postgres_hello` the bytes that follow once the target has granted it.
pub(crate) async fn pool<'o>(
    admitted: &'o AdmittedConnection,
    client: &Stream,
    first: &mut Buffer,
    hello: &mut Option<Rc<TlsInfo>>,
    postgres_hello: &mut Option<Box<Buffer>>,
) -> Result<&'o Arc<Pool>, Reason> {
    let client_ip = admitted.live.client.ip();
    let random = random_number(admitted.worker.random());
    let info = match &admitted.tls_info {
        // The handshake was done here, or by a proxy in front.
        Some(tls_info) => ConnectionInfo {
            host: tls_info.server_name.clone(),
            protocols: tls_info.protocol.iter().cloned().collect(),
            client: client_ip,
            random,
        },
        // If no route depends on the hello, do not wait for the client.
        None if !admitted.view.config.routes().iter().any(|route| reads_hello(&route.when)) => {
            ConnectionInfo { client: client_ip, random, ..ConnectionInfo::default() }
        }
        None => {
            let read =
                rt::timeout(HELLO_TIMEOUT, read_client_hello(client, first, postgres_hello)).await;
            let (host, protocols) = read.ok_or(Reason::TlsTimeout)??;
            if admitted.worker.log.is_on() {
                *hello = Some(Rc::new(TlsInfo { server_name: host.clone(), ..TlsInfo::default() }));
            }
            ConnectionInfo { host, protocols, client: client_ip, random }
        }
    };
    match_route(&admitted.view, &info).1
}

/// The route of a connection, if there is one, and the pool that it leads to.
pub fn match_route<'v>(
    view: &'v ListenerView,
    info: &ConnectionInfo,
) -> (Option<usize>, Result<&'v Arc<Pool>, Reason>) {
    let route = view.table.find(info);
    let pool = match route.and_then(|index| view.routes.get(index)).map(|route| &route.action) {
        Some(RouteAction::Pool(pool)) => Ok(pool),
        Some(RouteAction::Reject(reason)) => Err(*reason),
        _ => view.default_pool().ok_or(Reason::NoRoute),
    };
    (route, pool)
}

fn reads_hello(when: &RouteConditions) -> bool {
    when.host.is_some() || !when.alpn.is_empty()
}

/// The host name and the protocols in a client's TLS hello; nothing if it speaks something else.
async fn read_client_hello(
    client: &Stream,
    first: &mut Buffer,
    postgres_hello: &mut Option<Box<Buffer>>,
) -> Result<(Option<String>, Vec<String>), Reason> {
    let mut is_open = read_more(client, first).await?;
    let is_postgres = postgres::accept_tls_request(client, first).await?;

    let names = loop {
        match peek_hello(first.filled()) {
            ClientHelloPeek::Tls { host, protocols } => break (host, protocols),
            ClientHelloPeek::Partial if is_open && !first.is_full() => {
                is_open = read_more(client, first).await?;
            }
            ClientHelloPeek::Partial | ClientHelloPeek::NotTls => break Default::default(),
        }
    };

    if is_postgres {
        *postgres_hello = Some(Box::new(first.take()));
        first.append(&postgres::TLS_REQUEST);
    }
    Ok(names)
}

/// Returns `false` if the client sends no more.
async fn read_more(client: &Stream, first: &mut Buffer) -> Result<bool, Reason> {
    let read = poll_fn(|cx| client.poll_read(cx, first)).await;
    Ok(read.map_err(|_| Reason::ClientReset)? > 0)
}

/// What is known of a connection before it is served.
#[derive(Debug, Clone, Default)]
pub struct ConnectionInfo {
    /// The name in its TLS hello.
    pub host: Option<String>,
    /// The protocols (ALPN) offered by the client, or agreed on.
    pub protocols: Vec<String>,
    /// The client's address.
    pub client: Option<IpAddr>,
    /// See [`Request::random`].
    pub random: u32,
}

impl Request for ConnectionInfo {
    fn random(&self) -> u32 {
        self.random
    }

    fn host(&self) -> &str {
        self.host.as_deref().unwrap_or_default()
    }

    fn offers(&self, alpn: &str) -> bool {
        self.protocols.iter().any(|name| name == alpn)
    }

    fn path(&self) -> &str {
        "/"
    }

    fn query(&self) -> &str {
        ""
    }

    fn method(&self) -> &str {
        ""
    }

    fn has_header(&self, _: &str, _: &dyn Fn(&[u8]) -> bool) -> bool {
        false
    }

    fn client(&self) -> Option<IpAddr> {
        self.client
    }
}
