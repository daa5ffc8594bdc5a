//! Counts and logs problems that do not change the role, such as dropped advertisements.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::VirtualRouter;
use evenkeel_state::{DropCause, RouterLive, uptime};
use evenkeel_types::RouterName;
use tracing::warn;

use crate::advertisement::{Advertisement, PRIORITY_RESIGN, Version};
use crate::election::PRIORITY_OWNER;
use crate::own_address::is_link_local;

/// The shortest time between two lines of one kind. Most problems recur with each advertisement.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);

/// The warnings of one virtual router.
#[derive(Debug)]
pub(crate) struct Warnings {
    name: RouterName,
    live: Arc<RouterLive>,
    /// When each kind was last logged.
    logged: BTreeMap<&'static str, Duration>,
}

impl Warnings {
    pub(crate) fn new(name: RouterName, live: Arc<RouterLive>) -> Self {
        Self { name, live, logged: BTreeMap::new() }
    }

    /// An advertisement was dropped.
    pub(crate) fn dropped(&mut self, from: IpAddr, cause: DropCause) {
        let (why, hint) = explain(cause);
        self.live.update(|status| {
            status.dropped[cause as usize] += 1;
            status.last_ignored = Some(format!("from {from}: {why}"));
        });
        self.warn(cause.as_str(), || {
            format!("dropped an advertisement from {from}: {why}; {hint}")
        });
    }

    /// An advertisement was sent, with one error for each peer that does not get it.
    pub(crate) fn sent(&mut self, errors: &[String]) {
        self.live.update(|status| {
            status.send_errors += errors.len() as u64;
            status.send_error = errors.first().cloned();
        });
        if !errors.is_empty() {
            let hint = "check the routes, and that the firewall allows IP protocol 112";
            self.warn("send", || format!("{}; {hint}", errors.join("; ")));
        }
    }

    /// Reports settings of a peer that conflict with ours (RFC 9568 §7.1).
    pub(crate) fn compare(&mut self, from: IpAddr, advert: &Advertisement, router: &VirtualRouter) {
        if advert.interval != router.advertise_interval {
            let theirs = advert.interval;
            let hint = match advert.version {
                Version::V2 => "version 2 needs the same `advertise_interval` on all machines",
                Version::V3 => "use the same `advertise_interval` on all machines",
            };
            self.warn("other-interval", || format!("{from} advertises every {theirs:?}; {hint}"));
        }
        if router.priority == PRIORITY_OWNER && advert.priority == PRIORITY_OWNER {
            self.warn("other-owner", || {
                format!("{from} has priority 255 too; only one machine may own the addresses")
            });
        }
        // Some routers add a link-local address by themselves.
        let is_compared = |ip: &IpAddr| !is_link_local(*ip);
        let theirs: BTreeSet<_> = advert.addresses.iter().copied().filter(is_compared).collect();
        let ours: BTreeSet<_> =
            router.addresses.iter().map(|(ip, _)| *ip).filter(is_compared).collect();
        if let Some(ip) = theirs.symmetric_difference(&ours).next()
            && advert.priority != PRIORITY_RESIGN
        {
            let hint = "use the same `addresses` on all machines";
            self.warn("other-addresses", || {
                format!("{from} and this machine disagree about the address {ip}; {hint}")
            });
        }
    }

    /// A machine stays active although it has lost the election.
    pub(crate) fn rival(&mut self, from: IpAddr, interval: Duration) {
        let hint = "check its log, its firewall, and `unicast_peers` on both machines";
        let conflict = format!("{from} is active too, and does not react to our advertisements");
        self.warn("rival", || format!("{conflict}; {hint}"));
        self.live.report_conflict(conflict, interval);
    }

    /// A machine whose advertisements this one drops has the addresses.
    pub(crate) fn incompatible_owner(
        &mut self,
        from: IpAddr,
        cause: DropCause,
        interval: Duration,
    ) {
        let (why, hint) = explain(cause);
        let conflict =
            format!("{from} has the addresses, but its advertisement is invalid: {why}; {hint}");
        self.live.report_conflict(conflict, interval);
    }

    /// No backup has responded to a give-up.
    pub(crate) fn no_successor(&mut self) {
        self.warn("no-successor", || {
            "no other machine has taken the addresses over, so this one keeps them".to_owned()
        });
    }

    /// A backup has removed a copy of an address.
    pub(crate) fn leftover(&mut self, address: IpAddr, interface: &str) {
        self.warn("leftover", || {
            format!("removed {address} from {interface}, because this machine is a backup")
        });
    }

    fn warn(&mut self, kind: &'static str, line: impl FnOnce() -> String) {
        let now = uptime();
        if self.logged.get(kind).is_none_or(|last| now >= *last + REPEAT_INTERVAL) {
            warn!("vrrp {}: {}", self.name, line());
            self.logged.insert(kind, now);
        }
    }
}

/// What is wrong with an advertisement, and what to do.
fn explain(cause: DropCause) -> (&'static str, &'static str) {
    const BROKEN: &str = "check the sender and the network";
    match cause {
        DropCause::HopLimit => (
            "it has passed a router (its TTL or hop limit is below 255)",
            "if the sender is a peer, list this address in `unicast_peers`",
        ),
        DropCause::Length => ("it is too short", BROKEN),
        DropCause::Version => {
            ("its version is not the configured one", "set the same `version` on all machines")
        }
        DropCause::Type => ("it is not an advertisement", BROKEN),
        DropCause::Checksum => ("its checksum is wrong", "check that no NAT changes its addresses"),
        DropCause::Interval => ("its interval is 0", BROKEN),
        DropCause::Authentication => (
            "it uses authentication (a password), which is not supported",
            "remove `authentication` from the peer",
        ),
        DropCause::Addresses => (
            "it has none of our addresses",
            "use the same `addresses`, or another `router_id` if it is unrelated",
        ),
        DropCause::UnknownPeer => (
            "its sender is not in `unicast_peers`",
            "list this address, or use another `router_id` if it is unrelated",
        ),
        DropCause::RouterId => (
            "it claims our address for another virtual router",
            "set the same `router_id` on all machines",
        ),
    }
}
