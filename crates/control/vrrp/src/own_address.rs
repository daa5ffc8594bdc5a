//! Selects the address from which this machine advertises. It also decides between equal
//! priorities.

use std::net::IpAddr;

use evenkeel_config::VirtualRouter;
use evenkeel_net::Interface;
use evenkeel_net::netlink::route::Route;

use crate::error::VrrpError;

/// The primary IPv4 address or the link-local IPv6 address (RFC 9568 §5.1.1.1 and §5.1.2.1), unless
/// unicast peers expect another. `is_shared` excludes the addresses of virtual routers.
pub(crate) fn select(
    interface: &Interface,
    router: &VirtualRouter,
    is_shared: impl Fn(IpAddr) -> bool,
) -> Result<IpAddr, VrrpError> {
    let is_ipv4 = router.is_ipv4();
    let mut candidates = interface.addresses().to_vec();
    candidates
        .retain(|own| own.ip.is_ipv4() == is_ipv4 && !own.is_temporary() && !is_shared(own.ip));
    // Routers do not forward packets from a link-local address.
    let global_peer = router.unicast_peers.iter().find(|peer| !is_link_local(**peer));
    let is_global =
        is_ipv4 || global_peer.is_some() && candidates.iter().any(|own| !is_link_local(own.ip));
    candidates.retain(|own| is_link_local(own.ip) != is_global);

    let name = &router.interface;
    let Some(first) = candidates.first() else {
        let kind = if is_ipv4 { "IPv4 address of its own" } else { "link-local IPv6 address" };
        return Err(VrrpError::Missing(format!("interface {name} has no {kind}")));
    };
    let usable: Vec<_> =
        candidates.iter().filter(|own| !own.is_tentative()).map(|own| own.ip).collect();
    let listed = usable.iter().copied().find(|own| router.unicast_peers.contains(own));
    let route_source = || Route::to(*global_peer?).ok()?.source.filter(|own| usable.contains(own));
    listed.or_else(route_source).or(usable.first().copied()).ok_or_else(|| {
        let own = first.ip;
        VrrpError::Missing(format!("{own} on {name} has not passed duplicate address detection"))
    })
}

/// Whether it is a link-local IPv6 address.
pub(crate) fn is_link_local(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local())
}
