//! FastCGI: a new connection for each request.
//!
//! A worker of php-fpm serves one connection until it is closed. An idle one in the pool of one of our
//! workers would keep it from the requests of the others, from probes, and from other balancers.

use evenkeel_net::dial_with_tls;
use evenkeel_types::{Destination, Reason};

use super::{Connector, http1};
use crate::upstream::connection::Upstream;
use crate::upstream::fastcgi::FastCgiStream;

pub(super) async fn open(connector: &Connector<'_>, to: &Destination) -> Result<Upstream, Reason> {
    let Connector { shared, lease, .. } = *connector;
    // The configuration keeps subrequests, which have none, from such pools.
    let params = connector.cgi_params.ok_or(Reason::ProtocolMismatch)?;

    let tls = lease.tls_connector();
    let dialled = dial_with_tls(&*shared.dial, to, tls.as_deref(), &shared.buffers).await;
    let stream = http1::record_dial(dialled, lease)?;
    Ok(Upstream::of_stream(FastCgiStream::new(stream, params, lease, shared), false))
}
