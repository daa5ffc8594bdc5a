//! The API's paths. Names and addresses are percent-encoded, so that `unix:/run/a.sock` is a single
//! segment.

use evenkeel_types::percent::COMPONENT;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// The prefix of every path, except `/health`, `/ready` and `/metrics`.
pub const PREFIX: &str = "/api/v1";

/// `/api/v1/pools/{pool}`.
pub fn pool_path(pool: &str) -> String {
    format!("{PREFIX}/pools/{}", segment(pool))
}

/// `/api/v1/pools/{pool}/targets`.
pub fn targets_path(pool: &str) -> String {
    format!("{}/targets", pool_path(pool))
}

/// `/api/v1/pools/{pool}/targets/{address}`.
pub fn target_path(pool: &str, address: &str) -> String {
    format!("{}/{}", targets_path(pool), segment(address))
}

/// `/api/v1/pools/{pool}/targets/{address}/drain`.
pub fn drain_path(pool: &str, address: &str) -> String {
    format!("{}/drain", target_path(pool, address))
}

/// `/api/v1/listeners/{listener}/routes`.
pub fn routes_path(listener: &str) -> String {
    format!("{PREFIX}/listeners/{}/routes", segment(listener))
}

/// `/api/v1/listeners/{listener}/routes/{route}`.
pub fn route_path(listener: &str, route: &str) -> String {
    format!("{}/{}", routes_path(listener), segment(route))
}

/// `/api/v1/vrrp/{name}/give-up`.
pub fn give_up_path(router: &str) -> String {
    format!("{PREFIX}/vrrp/{}/give-up", segment(router))
}

/// `/api/v1/connections/{id}`.
pub fn connection_path(id: &str) -> String {
    format!("{PREFIX}/connections/{}", segment(id))
}

/// `/api/v1/connections?pool={pool}&target={address}`: the connections served by this pool, this
/// target or both.
pub fn connections_path(pool: Option<&str>, address: Option<&str>) -> String {
    let given = [("pool", pool), ("target", address)].into_iter();
    let pairs: Vec<_> =
        given.filter_map(|(key, value)| Some(format!("{key}={}", segment(value?)))).collect();
    format!("{PREFIX}/connections?{}", pairs.join("&"))
}

/// `/api/v1/slow?pool={pool}`: the slow and failed requests of this pool, or of all.
pub fn slow_path(pool: Option<&str>) -> String {
    format!(
        "{PREFIX}/slow{}",
        pool.map(|pool| format!("?pool={}", segment(pool))).unwrap_or_default()
    )
}

/// Percent-encodes everything except the unreserved characters of RFC 3986 §2.3, and `:`, which is
/// allowed in a segment. If a segment has only dots, they are encoded too, because it would
/// otherwise be removed when the path is normalised.
pub fn segment(text: &str) -> String {
    const SEGMENT: &AsciiSet = &COMPONENT.remove(b':');
    let only_dots = text.bytes().all(|byte| byte == b'.');
    utf8_percent_encode(text, if only_dots { NON_ALPHANUMERIC } else { SEGMENT }).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_stay_one_segment() {
        assert_eq!(target_path("app", "10.0.0.1:80"), "/api/v1/pools/app/targets/10.0.0.1:80");
        assert_eq!(
            drain_path("a", "unix:/run/a b?.sock"),
            "/api/v1/pools/a/targets/unix:%2Frun%2Fa%20b%3F.sock/drain"
        );
        assert_eq!(target_path("a", "[::1]:1"), "/api/v1/pools/a/targets/%5B::1%5D:1");
        assert_eq!(connection_path("0-1"), "/api/v1/connections/0-1");
        assert_eq!(
            connections_path(Some("a&b"), Some("[::1]:1")),
            "/api/v1/connections?pool=a%26b&target=%5B::1%5D:1"
        );
        assert_eq!(connections_path(None, Some("a:1")), "/api/v1/connections?target=a:1");
    }

    #[test]
    fn names_cannot_escape_their_segment() {
        assert_eq!(pool_path(".."), "/api/v1/pools/%2E%2E");
        assert_eq!(pool_path("../status"), "/api/v1/pools/..%2Fstatus");
        assert_eq!(pool_path("ü\r\n"), "/api/v1/pools/%C3%BC%0D%0A");
    }
}
