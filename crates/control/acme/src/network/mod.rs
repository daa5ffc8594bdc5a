//! All requests to CAs, name servers and `ask` services. They are behind a trait, so that the rest
//! of the crate can run against simulated ones.

mod ask_service;
pub(crate) mod dns_lookup;
mod dns_update;
mod proxy;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::{AskService, CertificateName, DnsChallenge, ServiceUrl};
use evenkeel_discovery::{NameResolver, RemoteService};
use evenkeel_http_client::Bytes;
use evenkeel_state::Registry;
use hickory_proto::rr::Name;
use http::header::CONTENT_TYPE;
use http::{Request, Response};

pub(crate) use self::ask_service::{Answer, AskError};
pub(crate) use self::dns_lookup::TxtRecord;
pub(crate) use self::dns_update::Action;
use self::proxy::{Proxy, ProxySettings};
use crate::error::OrderError;
use crate::schedule::FailureKind;

const MAX_BODY_BYTES: usize = 1 << 20;
/// Added to the client's timeouts, since some CAs validate or sign before they respond.
const SLOW_RESPONSE_ALLOWANCE: Duration = Duration::from_secs(30);

pub(crate) type Reply<'r, T, E = OrderError> =
    Pin<Box<dyn Future<Output = Result<T, E>> + Send + 'r>>;

pub(crate) trait Network: Send + Sync {
    /// Sends one request to a CA. A response is a success, whatever its status.
    fn send<'r>(
        &'r self,
        url: &'r ServiceUrl,
        request: Request<Bytes>,
    ) -> Reply<'r, Response<Bytes>>;

    /// Whether a name may get a certificate.
    fn ask<'r>(
        &'r self,
        service: &'r AskService,
        name: &'r CertificateName,
    ) -> Reply<'r, Answer, AskError>;

    /// Where the TXT record for a name belongs.
    fn record_name<'r>(&'r self, name: &'r CertificateName) -> Reply<'r, Name>;

    /// Removes a TXT record, or adds it and waits for its propagation.
    fn update_record<'r>(
        &'r self,
        dns: &'r DnsChallenge,
        action: Action,
        record: &'r TxtRecord,
    ) -> Reply<'r, ()>;
}

/// The real network.
pub(crate) struct SystemNetwork {
    registry: Arc<Registry>,
    names: NameResolver,
    proxies: ProxySettings,
}

impl SystemNetwork {
    pub(crate) fn shared(registry: &Arc<Registry>) -> Arc<dyn Network> {
        let names = NameResolver::standalone(Arc::clone(registry));
        Arc::new(Self {
            registry: Arc::clone(registry),
            names,
            proxies: ProxySettings::from_environment(),
        })
    }

    fn proxy_for(&self, url: &ServiceUrl) -> Result<Option<Proxy>, OrderError> {
        if url.tls.is_none() {
            return Ok(None);
        }
        let chosen = self.proxies.proxy_for(&url.address);
        chosen.map_err(|error| OrderError::new(FailureKind::Unavailable, error.to_string()))
    }
}

impl Network for SystemNetwork {
    fn send<'r>(
        &'r self,
        url: &'r ServiceUrl,
        request: Request<Bytes>,
    ) -> Reply<'r, Response<Bytes>> {
        Box::pin(async move {
            let proxy = self.proxy_for(url)?;
            let failed = |error| {
                let way =
                    proxy.as_ref().map(|proxy| format!(", through the proxy {}", proxy.address));
                let message =
                    format!("the CA at {}{}: {error}", url.address, way.unwrap_or_default());
                OrderError::new(FailureKind::Unavailable, message)
            };

            // Behind a proxy, this machine may be unable to resolve the CA's name.
            let next_hop = proxy.as_ref().map_or(&url.address, |proxy| &proxy.address);
            let mut client =
                RemoteService::at(next_hop, self.names.clone()).client().await.map_err(failed)?;
            client.tls = url.tls_connector();

            let (head, body) = request.into_parts();
            // CAs compare the signed URL with `Host`, so a default port must not be added.
            client.host = head.uri.authority().map(ToString::to_string).unwrap_or_default();

            let mut request = Request::builder().method(&head.method).uri(&url.path);
            let mut wait = Duration::ZERO;
            if let Some(content_type) = head.headers.get(CONTENT_TYPE) {
                request = request.header(CONTENT_TYPE, content_type);
                wait = SLOW_RESPONSE_ALLOWANCE;
            }
            let tunnel = proxy.as_ref().map(|proxy| &proxy.tunnel);
            let mut received =
                client.request_through(tunnel, request, &[], body, wait).await.map_err(failed)?;

            let mut response = Response::new(Bytes::new());
            *response.status_mut() = received.status;
            *response.headers_mut() = std::mem::take(&mut received.headers);
            *response.body_mut() = received.body(MAX_BODY_BYTES).await.map_err(failed)?;
            Ok(response)
        })
    }

    fn ask<'r>(
        &'r self,
        service: &'r AskService,
        name: &'r CertificateName,
    ) -> Reply<'r, Answer, AskError> {
        Box::pin(ask_service::ask(&self.registry, service, name))
    }

    fn record_name<'r>(&'r self, name: &'r CertificateName) -> Reply<'r, Name> {
        Box::pin(dns_lookup::record_name(&self.names, name))
    }

    fn update_record<'r>(
        &'r self,
        dns: &'r DnsChallenge,
        action: Action,
        record: &'r TxtRecord,
    ) -> Reply<'r, ()> {
        Box::pin(async move {
            dns_update::apply(dns, &self.names, action, record).await?;
            if action == Action::Present {
                dns_lookup::wait_for_propagation(&self.names, record, dns.propagation_timeout)
                    .await;
            }
            Ok(())
        })
    }
}
