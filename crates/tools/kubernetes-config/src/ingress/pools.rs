//! Translates the annotations for the connections to pods.

use evenkeel_config::contribution::ContributedPool;

use super::annotations::Annotations;

/// An Ingress with one of these has pools of its own.
pub(super) const POOL_ANNOTATIONS: &str = "affinity backend-protocol proxy-connect-timeout";

#[derive(Default)]
pub(super) struct Protocol {
    is_http2: bool,
    has_tls: bool,
}

pub(super) fn configure(
    annotations: &Annotations<'_>,
    mut pool: ContributedPool,
) -> ContributedPool {
    let protocol = protocol(annotations).unwrap_or_default();
    if protocol.is_http2 {
        pool = pool.set("protocol", "http2");
    }
    if protocol.has_tls {
        // As in ingress-nginx. Certificates do not name the addresses of pods.
        pool = pool.set("tls.verify", false);
    }

    if let Some(timeout) = annotations.timeout("proxy-connect-timeout") {
        pool = pool.set("connect_timeout", timeout);
    }
    pool
}

/// `None` if it is not supported.
pub(super) fn protocol(annotations: &Annotations<'_>) -> Option<Protocol> {
    let name = annotations.get("backend-protocol").unwrap_or("HTTP").to_ascii_uppercase();
    let is_known = ["HTTP", "AUTO_HTTP", "HTTPS", "GRPC", "GRPCS"].contains(&name.as_str());
    is_known.then(|| Protocol { is_http2: name.starts_with("GRPC"), has_tls: name.ends_with('S') })
}
