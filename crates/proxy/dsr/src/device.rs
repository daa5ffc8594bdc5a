//! An interface with its XDP program, kept in sync with the snapshot. Everything here may block.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::net::{IpAddr, Ipv6Addr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_balance::hash_target;
use evenkeel_config::limits::MAX_DSR_TARGETS;
use evenkeel_config::{DsrService, SourceAddr};
use evenkeel_net::Interface;
use evenkeel_net::netlink::route::{InterfaceState, monotonic_seconds};
use evenkeel_state::{Pool, Snapshot, Target};
use tracing::{info, warn};

use crate::error::DsrError;
use crate::flow_stats::{FlowScan, FlowStats};
use crate::next_hops::{NEIGHBOUR_RETRY_TIMEOUT, NEIGHBOUR_TIMEOUT, NextHopCache, pick_address};
use crate::pins::{PinDirectory, RemoveOnDrop};
use crate::program::{ServiceSpec, WeightedTargets, XdpProgram, max_flows};
use crate::requirements;

/// How long a program keeps forwarding without its process: enough for a restart, and longer than a
/// virtual router's address stays on this machine, whose kernel would reset the connections.
const LEASE_SECONDS: u32 = 5;
/// How often to poll for a new neighbour's response.
pub(crate) const NEIGHBOUR_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How often addresses are announced, a tick apart, since a frame may get lost.
const ANNOUNCEMENT_COUNT: u8 = 3;

/// Builds the frame that announces to neighbours that an IP address is at this Ethernet address.
pub type AnnouncementFn = fn(IpAddr, [u8; 6]) -> Vec<u8>;

pub(crate) struct XdpDevice {
    pub(crate) program: XdpProgram,
    pub(crate) pins: Arc<PinDirectory>,
    pub(crate) flow_stats: FlowStats,
    pub(crate) next_hops: NextHopCache,
    link: InterfaceState,
    /// A map that was created for this program, until the program starts: a rejected reload must
    /// not leave it behind.
    new_flows: RemoveOnDrop,
    announcement: AnnouncementFn,
    announcements_left: u8,
    /// Member of the solicited-node multicast groups of the announced IPv6 addresses.
    groups: Option<UdpSocket>,
    /// The errors reported up to the last tick, and those seen since.
    errors: [BTreeSet<String>; 2],
}

impl XdpDevice {
    /// Does everything that can fail, but forwards nothing yet. `services` has at least one entry.
    /// `pins` are those of the interface, if this process has them.
    pub(crate) fn prepare(
        services: Vec<ServiceSpec>,
        pins: Option<Arc<PinDirectory>>,
        takes_over: bool,
        announcement: AnnouncementFn,
    ) -> Result<Self, DsrError> {
        let settings = services[0].settings.clone();
        let link = requirements::check(&settings)?;
        let pins =
            pins.map_or_else(|| PinDirectory::open(&settings, link, takes_over).map(Arc::new), Ok)?;
        pins.check_compatible(&settings, link)?;
        let flows = pins.flows(max_flows(&services));
        let new_flows = RemoveOnDrop((!flows.exists()).then(|| flows.clone()));
        let mut program = XdpProgram::load(services.into(), Some(&flows))?;
        if pins.mode(link).is_none() {
            pins.attach(program.xdp()?, &settings, link)?;
        }
        let (flow_stats, next_hops, groups, errors) = Default::default();
        Ok(Self {
            program,
            pins,
            flow_stats,
            next_hops,
            link,
            announcement,
            new_flows,
            announcements_left: 0,
            groups,
            errors,
        })
    }

    /// Starts forwarding, replacing the previous program.
    pub(crate) fn start(&mut self, mut before: Option<Self>, snapshot: &Snapshot) {
        if let Some(before) = &mut before {
            std::mem::swap(&mut self.next_hops, &mut before.next_hops);
            std::mem::swap(&mut self.flow_stats, &mut before.flow_stats);
            std::mem::swap(&mut self.errors, &mut before.errors);
            self.flow_stats.retain_listeners(&self.program.services);
        }
        // With only some of its targets, a table would misroute flows taken over from another
        // balancer.
        self.sync(snapshot);
        self.new_flows.0 = None;
        while self.next_hops.is_resolving(if before.is_some() {
            NEIGHBOUR_TIMEOUT
        } else {
            NEIGHBOUR_RETRY_TIMEOUT
        }) {
            std::thread::sleep(NEIGHBOUR_POLL_INTERVAL);
            self.sync(snapshot);
        }
        for map in self.pins.migrate_flows(max_flows(&self.program.services)) {
            warn!(
                "direct server return: cannot copy the pinned flow map {}; it is removed, and its flows are balanced again",
                map.display()
            );
        }
        let mut result =
            self.renew_lease().and_then(|()| self.attach()).and_then(|()| self.announce());
        if let Some(before) = &mut before {
            result = result.and(collect(&mut before.program, &mut self.flow_stats, snapshot));
        }
        self.report_error(result);
    }

    /// Reads the counters, and gives the program the targets of this snapshot.
    pub(crate) fn sync(&mut self, snapshot: &Snapshot) {
        let collected = collect(&mut self.program, &mut self.flow_stats, snapshot);
        self.report_error(collected);
        for (index, service) in Arc::clone(&self.program.services).iter().enumerate() {
            // During a reload, the snapshot may be a step ahead.
            let pool = service.settings.pool.as_ref().and_then(|name| snapshot.pools.get(name));
            let Some((view, pool)) = snapshot.listeners.get(&service.name).zip(pool) else {
                continue;
            };
            let targets = self.targets(service, pool);
            let lives = pool.targets.iter().map(|target| (key(target), Arc::clone(&target.live)));
            self.flow_stats.set_targets(
                &service.name,
                &view.live,
                lives.filter(|(key, _)| targets.contains_key(key)).collect(),
            );
            let filled = self.program.set_targets(index, targets);
            self.report_error(filled);
        }
    }

    /// Periodic work, once per second.
    pub(crate) fn tick(&mut self) {
        self.errors[0] = std::mem::take(&mut self.errors[1]);
        self.next_hops.age();
        let kept = self.stay_attached();
        let result = kept.and(self.renew_lease()).and_then(|()| self.announce());
        self.report_error(result);
    }

    pub(crate) fn begin_scan(&mut self) -> FlowScan {
        self.flow_stats.begin_scan(&self.program)
    }

    /// The settings that all its listeners share.
    fn settings(&self) -> &DsrService {
        &self.program.services[0].settings
    }

    fn renew_lease(&mut self) -> Result<(), DsrError> {
        self.program.lease(self.link, monotonic_seconds() + LEASE_SECONDS)
    }

    /// The interface may have been created anew, or a process that was to replace this one may have
    /// failed halfway.
    fn stay_attached(&mut self) -> Result<(), DsrError> {
        let link = requirements::link(self.settings())?;
        if std::mem::replace(&mut self.link, link).mac != link.mac {
            self.announcements_left = ANNOUNCEMENT_COUNT;
        }
        if self.pins.is_attached(self.program.xdp()?, link) || !self.pins.is_alone() {
            Ok(())
        } else {
            self.attach()
        }
    }

    fn attach(&mut self) -> Result<(), DsrError> {
        let settings = self.settings().clone();
        self.pins.attach(self.program.xdp()?, &settings, self.link)?;
        let name = settings.interface;
        let mode = self.pins.mode(self.link).unwrap_or_default();
        info!("direct server return on {name}: XDP in {mode} mode");
        self.announcements_left = ANNOUNCEMENT_COUNT;
        Ok(())
    }

    fn targets(&mut self, service: &ServiceSpec, pool: &Pool) -> WeightedTargets {
        if pool.targets.len() > MAX_DSR_TARGETS {
            self.report_error(Err(DsrError::new(format!(
                "listener {} uses only its first {MAX_DSR_TARGETS} targets",
                service.name
            ))));
        }
        let mut next_hops = HashMap::new();
        for target in pool.targets.iter().take(MAX_DSR_TARGETS) {
            let Some(ip) = pick_address(target.resolved()) else { continue };
            match self.next_hops.resolve(ip, service.settings.mode, self.link) {
                Ok(hop) => next_hops.extend(hop.map(|hop| (target.id, hop))),
                Err(cause) => self.report_error(Err(requirements::unreachable(
                    &service.name,
                    &target.address,
                    &cause,
                ))),
            }
        }
        if let Some(SourceAddr::Address(source)) = pool.config.source {
            let tunnels = next_hops.values_mut().filter_map(|hop| hop.tunnel.as_mut());
            tunnels
                .filter(|(_, to)| to.is_ipv4() == source.is_ipv4())
                .for_each(|(from, _)| *from = source);
        }
        let shares = pool.dsr_weights(|target| next_hops.contains_key(&target.id)).into_iter();
        shares
            .filter_map(|(target, weight)| {
                Some((key(target), (*next_hops.get(&target.id)?, weight)))
            })
            .collect()
    }

    /// Announces the addresses to the neighbours, if that is due.
    fn announce(&mut self) -> Result<(), DsrError> {
        if self.announcements_left > 0 {
            self.send_announcements()
                .map_err(|error| DsrError::with_cause("cannot announce addresses", &error))?;
            self.announcements_left -= 1;
        }
        Ok(())
    }

    fn send_announcements(&mut self) -> io::Result<()> {
        let announcing = self.program.services.iter().filter(|service| service.settings.announce);
        let addresses: BTreeSet<_> =
            announcing.flat_map(|one| &one.settings.addresses).map(|at| at.ip).collect();
        let groups: BTreeSet<_> = addresses.iter().copied().filter_map(solicited_node).collect();
        if !groups.is_empty() {
            let socket = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))?;
            groups.iter().try_for_each(|group| socket.join_multicast_v6(group, self.link.index))?;
            self.groups = Some(socket);
        }
        let frames = Interface::find(&self.settings().interface)?.packet_socket()?;
        addresses.iter().try_for_each(|ip| frames.send(&(self.announcement)(*ip, self.link.mac)))
    }

    /// Reports an error, unless it has been reported already.
    fn report_error(&mut self, result: Result<(), DsrError>) {
        let Err(line) = result.map_err(|error| error.to_string()) else { return };
        if self.errors[1].insert(line.clone()) && !self.errors[0].contains(&line) {
            warn!("{line}");
        }
    }
}

fn collect(
    program: &mut XdpProgram,
    flow_stats: &mut FlowStats,
    snapshot: &Snapshot,
) -> Result<(), DsrError> {
    for (index, service) in Arc::clone(&program.services).iter().enumerate() {
        if let Some(view) = snapshot.listeners.get(&service.name) {
            flow_stats.add(&service.name, &view.live, program.counts(index)?);
        }
    }
    Ok(())
}

/// A target's key, which is the same in every process.
fn key(target: &Target) -> u64 {
    hash_target(&target.address.to_string())
}

/// The solicited-node multicast group of an IPv6 address (RFC 4291 §2.7.1).
fn solicited_node(ip: IpAddr) -> Option<Ipv6Addr> {
    let IpAddr::V6(ip) = ip else { return None };
    let [.., high, low] = ip.segments();
    Some(Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00 | high, low))
}
