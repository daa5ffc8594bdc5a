//! All requests to CAs, name servers, DNS providers and `ask` services. They are behind a trait, so
//! that the rest of the crate can run against simulated ones.

mod ask_service;
pub(crate) mod dns_lookup;
mod dns_update;
mod propagation;
mod providers;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::{
    AskService, CertificateName, DnsChallenge, DnsProvider, JsonBudget, ServiceUrl,
};
use evenkeel_discovery::{NameResolver, RemoteService};
use evenkeel_http_client::{Bytes, Proxy, ProxySettings};
use evenkeel_state::Registry;
use hickory_proto::rr::Name;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use http::{Request, Response};

pub(crate) use self::ask_service::{Answer, AskError};
pub(crate) use self::dns_lookup::TxtRecord;
pub(crate) use self::dns_update::Action;
pub(crate) use self::providers::shared_record;
use self::providers::{HttpSender, Providers};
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

/// Why a request has got no response. The text has no part of the URL's path or query.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SendError {
    /// The settings for the proxy are invalid.
    #[error("{0}")]
    Proxy(String),
    #[error("{server}: {source}")]
    NoResponse { server: String, source: evenkeel_http_client::Error },
}

/// The real network.
pub(crate) struct SystemNetwork {
    registry: Arc<Registry>,
    names: NameResolver,
    proxies: ProxySettings,
    providers: Providers,
}

impl SystemNetwork {
    pub(crate) fn new(registry: &Arc<Registry>) -> Self {
        Self {
            registry: Arc::clone(registry),
            names: NameResolver::standalone(Arc::clone(registry)),
            proxies: ProxySettings::from_environment(),
            providers: Providers::default(),
        }
    }

    pub(crate) fn shared(registry: &Arc<Registry>) -> Arc<dyn Network> {
        Arc::new(Self::new(registry))
    }

    /// Changes a record without waiting for its propagation. Returns the name of its zone, if a
    /// provider has told it.
    pub(crate) async fn change_record(
        &self,
        dns: &DnsChallenge,
        action: Action,
        record: &TxtRecord,
    ) -> Result<Option<String>, OrderError> {
        match self.providers.apply(self, dns, action, record).await {
            Some(result) => result,
            None => dns_update::apply(dns, &self.names, action, record).await.map(|()| None),
        }
    }

    fn proxy_for(&self, url: &ServiceUrl) -> Result<Option<Proxy>, SendError> {
        if url.tls.is_none() {
            return Ok(None);
        }
        self.proxies.proxy_for(&url.address).map_err(|error| SendError::Proxy(error.to_string()))
    }
}

impl HttpSender for SystemNetwork {
    fn exchange<'r>(
        &'r self,
        url: &'r ServiceUrl,
        request: Request<Bytes>,
    ) -> Reply<'r, Response<Bytes>, SendError> {
        Box::pin(async move {
            let proxy = self.proxy_for(url)?;
            let way = proxy.as_ref().map(|proxy| format!(", through the proxy {}", proxy.address));
            let failed = |source| {
                let server = format!("{}{}", url.address, way.as_deref().unwrap_or_default());
                SendError::NoResponse { server, source }
            };

            // Behind a proxy, this machine may be unable to resolve the server's name.
            let next_hop = proxy.as_ref().map_or(&url.address, |proxy| &proxy.address);
            let mut client =
                RemoteService::at(next_hop, self.names.clone()).client().await.map_err(failed)?;
            client.tls = url.tls_connector();
            client.tunnel = proxy.map(|proxy| proxy.tunnel);

            let (head, body) = request.into_parts();
            // CAs compare the signed URL with `Host`, so a default port must not be added.
            client.host = head.uri.authority().map(ToString::to_string).unwrap_or_default();

            let mut request = Request::builder().method(&head.method).uri(&url.path);
            for name in [ACCEPT, AUTHORIZATION, CONTENT_TYPE] {
                if let Some(value) = head.headers.get(&name) {
                    request = request.header(name, value);
                }
            }

            let has_body = head.headers.contains_key(CONTENT_TYPE);
            let wait = if has_body { SLOW_RESPONSE_ALLOWANCE } else { Duration::ZERO };
            let mut received = client.request(request, &[], body, wait).await.map_err(failed)?;

            let mut response = Response::new(Bytes::new());
            *response.status_mut() = received.status;
            *response.headers_mut() = std::mem::take(&mut received.headers);
            *response.body_mut() = received.body(MAX_BODY_BYTES).await.map_err(failed)?;
            let fits = JsonBudget::for_messages().spend(response.body());
            fits.map_err(|error| failed(evenkeel_http_client::Error::Body(error.into())))?;
            Ok(response)
        })
    }
}

impl Network for SystemNetwork {
    fn send<'r>(
        &'r self,
        url: &'r ServiceUrl,
        request: Request<Bytes>,
    ) -> Reply<'r, Response<Bytes>> {
        Box::pin(async move {
            self.exchange(url, request).await.map_err(|error| {
                let message = match error {
                    SendError::Proxy(message) => message,
                    SendError::NoResponse { .. } => format!("the CA at {error}"),
                };
                OrderError::new(FailureKind::Unavailable, message)
            })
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
            // Its API would clear the value of another client, which has replaced ours.
            if action == Action::Cleanup
                && dns.provider == Some(DnsProvider::DuckDns)
                && propagation::is_replaced(&self.names, record).await
            {
                return Ok(());
            }

            let zone = self.change_record(dns, action, record).await?;
            if action == Action::Present {
                let limit = dns.propagation_timeout;
                propagation::wait(&self.names, record, zone.as_deref(), limit).await;
            }
            Ok(())
        })
    }
}
