//! What a script learns about the connection of a request.

use std::net::SocketAddr;
use std::rc::Rc;

use evenkeel_http1::Version;
use evenkeel_script::{Address, Host, Level, PeerCertificate, TlsSession};
use evenkeel_state::{CachedView, TlsInfo, VerifiedToken};
use evenkeel_types::ClientAddr;

use super::instances::Instances;
use crate::downstream::client_stream::ClientVersion;
use crate::message::request_context::RouteMatch;

/// It borrows nothing, since a script may outlive the head of its request.
#[derive(Debug, Clone)]
pub(super) struct RequestHost {
    pub(super) instances: Rc<Instances>,
    pub(super) view: CachedView,
    pub(super) route_match: RouteMatch,
    pub(super) tls: Option<Rc<TlsInfo>>,
    pub(super) token: Option<Rc<VerifiedToken>>,
    pub(super) client: ClientAddr,
    pub(super) peer: ClientAddr,
    pub(super) local: Option<SocketAddr>,
    pub(super) protocol: &'static str,
}

impl Host for RequestHost {
    fn log(&self, script: &str, level: Level, message: &str) {
        self.instances.log(script, level, message);
    }

    fn address(&self, which: Address) -> Option<SocketAddr> {
        let of = |address| if let ClientAddr::Ip(address) = address { Some(address) } else { None };
        match which {
            Address::Client => of(self.client),
            Address::Peer => of(self.peer),
            Address::Local => self.local,
        }
    }

    fn protocol(&self) -> &'static str {
        self.protocol
    }

    fn route(&self) -> &str {
        let name = self.route_match.route(&self.view).and_then(|route| route.name.as_ref());
        name.map_or("", |name| name.as_str())
    }

    fn token_claims(&self) -> Option<Vec<u8>> {
        Some(self.token.as_ref()?.claims.to_json())
    }

    fn tls(&self) -> Option<TlsSession> {
        let info = self.tls.as_deref()?;
        let of_route = info.route_client.as_ref().and_then(|client| client.identity.as_ref());
        let element = of_route.map(evenkeel_tls::ClientIdentity::xfcc_element);

        Some(TlsSession {
            version: info.version?,
            server_name: info.server_name.clone().unwrap_or_default(),
            peer: info.identity.as_deref().or(element.as_deref()).and_then(certificate_of),
        })
    }
}

/// As Envoy writes it.
pub(super) fn protocol_of(connection: ClientVersion, request: Version) -> &'static str {
    match (connection, request) {
        (ClientVersion::Http1, Version::Http10) => "HTTP/1.0",
        (ClientVersion::Http1, _) => "HTTP/1.1",
        (ClientVersion::Http2, _) => "HTTP/2",
        (ClientVersion::Http3, _) => "HTTP/3",
    }
}

/// Reads our own `X-Forwarded-Client-Cert`, which is all that a connection keeps of the certificate.
/// Its names have no quotes and no semicolons, so the last quote ends the subject.
fn certificate_of(text: &str) -> Option<PeerCertificate> {
    let (_, element) = text.lines().next()?.split_once("Hash=")?;
    let (fingerprint, rest) = element.split_once(";Subject=\"")?;
    let (subject, names) = rest.rsplit_once('"')?;

    let of_kind = |kind: &str| {
        names.split(';').filter_map(|name| name.strip_prefix(kind)).map(str::to_owned).collect()
    };
    Some(PeerCertificate {
        fingerprint: fingerprint.to_owned(),
        subject: subject.to_owned(),
        uris: of_kind("URI="),
        hosts: of_kind("DNS="),
    })
}
