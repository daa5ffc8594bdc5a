//! This machine's part in one virtual router: connects the election to the network, the
//! configuration, and the reported status.

mod messages;
mod report;

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, SystemTime};

use evenkeel_config::VirtualRouter;
use evenkeel_net::InterfaceMonitor;
use evenkeel_state::{EventKind, InheritedRole, Registry, RouterLive, RouterRole, uptime};
use evenkeel_types::{Reason, RouterName};
use tokio::sync::{Notify, watch};
use tokio::time::{MissedTickBehavior, interval, sleep};
use tracing::debug;

use crate::addresses::{self, Renewal};
use crate::advertisement::{PRIORITY_RESIGN, Version};
use crate::departure::{self, AcceptGate, Departure};
use crate::election::{Election, ElectionAction, ElectionConfig, ElectionRole};
use crate::error::VrrpError;
use crate::group::Group;
use crate::group::membership::{Groups, Membership};
use crate::hooks::{Claim, HookRunner};
use crate::network::{MAX_MESSAGE_BYTES, Received, RouterNetwork, Station};
use crate::peers::PeerReport;
use crate::reachability::{self, Reachability, TestDemand};
use crate::reception::{self, Peer, Reception};
use crate::rivals::Rivals;
use crate::warnings::Warnings;

/// How long to wait before trying again to take part.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How often the active machine extends the time for which it has the addresses.
const ADDRESS_RENEW_INTERVAL: Duration = Duration::from_secs(1);
/// How many times the addresses are announced, since a switch or a neighbour may miss the first
/// announcement.
const ANNOUNCEMENT_COUNT: u32 = 5;

pub(crate) struct RouterNode {
    registry: Arc<Registry>,
    gate: Arc<AcceptGate>,
    groups: Arc<Groups>,
    name: RouterName,
    configs: watch::Receiver<Arc<VirtualRouter>>,
    router: Arc<VirtualRouter>,
    live: Arc<RouterLive>,
    warnings: Warnings,
    /// Why `check` fails.
    check_error: watch::Sender<Option<String>>,
    claim: watch::Sender<Claim>,
    reachability: watch::Sender<Reachability>,
    test_demand: watch::Sender<TestDemand>,
    /// For `reception`: where the node is attached, and the sender of the latest advertisement.
    station: watch::Sender<Option<Station>>,
    senders: watch::Sender<Option<Peer>>,
    reception: watch::Sender<Reception>,
    /// For `on_change` and `reception`.
    roles: watch::Sender<RouterRole>,
    /// Notified if `on_change` may have claimed the addresses after another machine took them.
    outdated_hook: Arc<Notify>,
}

/// The state of a node while its interface is usable.
struct Attachment {
    network: RouterNetwork,
    membership: Membership,
    /// The role that it has carried out. That of its group may be newer.
    role: ElectionRole,
    rivals: Rivals,
    /// How many announcements are still to be sent, one per renewal.
    announcements: u32,
    /// How many announcements rivals have caused since the last renewal.
    corrections: u32,
    departure: Option<Departure>,
    /// The node is a backup that has kept its connections, since it knows of no successor.
    keeps_connections: bool,
    /// The latest report to the other machines; `None` if the next one is due.
    sent_report: Option<PeerReport>,
}

/// What an attached node reacts to.
enum Input {
    Message(Received),
    Timer,
    /// Another member has changed the group.
    Group,
    Fitness,
    GiveUp,
    Drained,
    Config,
    Interface,
    Renewal,
    OutdatedHook,
}

/// Why a node detaches from the network.
enum DetachReason {
    /// The virtual router is no longer configured or left to another process, or the process stops.
    Removed,
    /// Its new settings need new sockets.
    Reconfigured,
    Broken(VrrpError),
}

impl From<VrrpError> for DetachReason {
    fn from(error: VrrpError) -> Self {
        Self::Broken(error)
    }
}

impl RouterNode {
    pub(crate) fn new(
        registry: Arc<Registry>,
        gate: Arc<AcceptGate>,
        groups: Arc<Groups>,
        mut configs: watch::Receiver<Arc<VirtualRouter>>,
    ) -> Self {
        let router = Arc::clone(&configs.borrow_and_update());
        let live = registry.routers().add(&router.name, router.priority);
        Self {
            registry,
            gate,
            groups,
            name: router.name.clone(),
            configs,
            warnings: Warnings::new(router.name.clone(), Arc::clone(&live)),
            router,
            live,
            check_error: watch::Sender::new(None),
            claim: watch::Sender::default(),
            reachability: watch::Sender::default(),
            test_demand: watch::Sender::default(),
            station: watch::Sender::default(),
            senders: watch::Sender::default(),
            reception: watch::Sender::default(),
            roles: watch::Sender::new(RouterRole::Backup),
            outdated_hook: Arc::default(),
        }
    }

    /// Takes part until the virtual router is no longer configured.
    pub(crate) async fn run(mut self, programs: HookRunner, before: Option<InheritedRole>) {
        let is_active = before == Some(InheritedRole::Active);
        if before == Some(InheritedRole::GivenUp) {
            self.live.update(|status| status.reason = Some(Reason::GivenUp));
            self.live.has_given_up.store(true, Relaxed);
        }
        if !is_active && !self.router.check.is_empty() {
            self.check_error.send_replace(Some("check: no result yet".to_owned()));
        }
        let outdated = Arc::clone(&self.outdated_hook);
        let monitor = reachability::monitor(
            Arc::clone(&self.registry),
            self.configs.clone(),
            self.test_demand.subscribe(),
            self.reachability.clone(),
        );
        let reception = reception::monitor(
            Arc::clone(&self.registry),
            self.station.subscribe(),
            self.senders.subscribe(),
            self.roles.subscribe(),
            self.reception.clone(),
        );
        let on_change = programs.run_on_change(
            self.configs.clone(),
            self.roles.subscribe(),
            &outdated,
            self.claim.clone(),
        );
        tokio::select! {
            _ = monitor => {}
            _ = reception => {}
            _ = programs.check(self.configs.clone(), self.check_error.clone()) => {}
            () = on_change => {}
            () = self.stay_attached(is_active) => {}
        }
    }

    /// `is_active`: the addresses are here already.
    async fn stay_attached(&mut self, mut is_active: bool) {
        while !self.live.is_handed_over.load(Relaxed) {
            let is_active = std::mem::take(&mut is_active);
            let mut monitor = InterfaceMonitor::open();
            let left = match &mut monitor {
                Ok(monitor) => {
                    let Err(left) = self.serve(monitor, is_active).await;
                    left
                }
                Err(error) => VrrpError::of("watching interfaces", error).into(),
            };
            self.station.send_replace(None);
            let error = match left {
                DetachReason::Removed => return,
                DetachReason::Reconfigured => continue,
                DetachReason::Broken(error) => error,
            };
            let others = self.other_addresses();
            addresses::remove_leftovers(&self.router, &others);
            self.set_role(RouterRole::Faulty, error.reason(), Some(error.to_string()));
            // A failed attempt may itself change interfaces, so other errors wait for the delay.
            let monitor = monitor.ok().filter(|_| error.is_interface_state());
            let interface_changed = async {
                monitor?
                    .changed(|change| change.address.is_none_or(|ip| !others.contains(&ip)))
                    .await
                    .ok()
            };
            tokio::select! {
                () = sleep(RETRY_DELAY) => {}
                Some(()) = interface_changed => {}
                changed = self.configs.changed() => if changed.is_err() { return },
            }
            self.router = Arc::clone(&self.configs.borrow_and_update());
        }
    }

    async fn serve(
        &mut self,
        monitor: &mut InterfaceMonitor,
        is_active: bool,
    ) -> Result<Infallible, DetachReason> {
        let router = Arc::clone(&self.router);
        let network = RouterNetwork::open(router, self.other_addresses(), Arc::clone(&self.live))?;
        if self.live.status().role != RouterRole::Backup {
            self.set_role(RouterRole::Backup, Reason::Recovered, None);
        }

        let report = self.report();
        let mut election = Election::new(self.election_config(), report.tally.score(), uptime());
        if self.live.has_given_up.load(Relaxed) {
            // As a backup, it has nothing to carry out.
            election.give_up(uptime());
        }

        let role = ElectionRole::Backup;
        let membership = self.groups.join(&self.router, role, election, report);
        self.send_report(&membership);
        let mut attachment = Attachment {
            network,
            membership,
            role,
            rivals: Rivals::default(),
            announcements: 0,
            corrections: 0,
            departure: None,
            keeps_connections: false,
            sent_report: None,
        };

        if is_active {
            // Before any other input, since a backup would remove the addresses.
            attachment.membership.adjust(Election::expire_timer);
            attachment.membership.poll();
        }
        let step = attachment.membership.take_action();
        self.apply_action(step, &mut attachment)?;
        self.reconcile(&mut attachment, Renewal::NotDue)?;
        self.run_election(monitor, &mut attachment).await
    }

    async fn run_election(
        &mut self,
        monitor: &mut InterfaceMonitor,
        attachment: &mut Attachment,
    ) -> Result<Infallible, DetachReason> {
        let mut changes = self.registry.subscribe();
        let mut stalled = self.registry.process_stats().stalled.subscribe();
        let mut check_error = self.check_error.subscribe();
        let mut claim = self.claim.subscribe();
        let mut reachability = self.reachability.subscribe();
        let mut reception = self.reception.subscribe();
        let mut renewal = interval(ADDRESS_RENEW_INTERVAL);
        renewal.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut buffer = vec![0; MAX_MESSAGE_BYTES];
        loop {
            let wait = attachment.membership.election().due().saturating_sub(uptime());
            let network = &attachment.network;
            let is_stopping = self.live.is_stopping.load(Relaxed);
            let drained = async {
                attachment.departure.as_mut()?.drained(is_stopping).await;
                Some(Input::Drained)
            };
            let input = tokio::select! {
                Some(input) = drained => input,
                received = network.receive(&mut buffer) => Input::Message(received?),
                () = sleep(wait) => Input::Timer,
                () = attachment.membership.changed() => Input::Group,
                _ = changes.changed() => Input::Fitness,
                _ = stalled.changed() => Input::Fitness,
                _ = check_error.changed() => Input::Fitness,
                _ = claim.changed() => Input::Fitness,
                _ = reachability.changed() => Input::Fitness,
                _ = reception.changed() => Input::Fitness,
                () = self.live.give_up.notified() => Input::GiveUp,
                changed = self.configs.changed() => {
                    changed.map_err(|_| DetachReason::Removed)?;
                    Input::Config
                }
                changed = monitor.changed(|change| network.is_affected_by(change)) => {
                    changed.map_err(|error| VrrpError::of("watching interfaces", &error))?;
                    Input::Interface
                }
                _ = renewal.tick() => Input::Renewal,
                () = self.outdated_hook.notified() => Input::OutdatedHook,
            };
            if self.live.is_handed_over.load(Relaxed) {
                // The process that has taken over decides now.
                return Err(DetachReason::Removed);
            }
            self.handle_input(input, attachment)?;
            self.follow_group(attachment).await?;
            self.tell_peers(attachment);
        }
    }

    fn handle_input(
        &mut self,
        input: Input,
        attachment: &mut Attachment,
    ) -> Result<(), DetachReason> {
        let is_active = attachment.role == ElectionRole::Active;
        match input {
            Input::Message(received) => self.handle_message(attachment, received),
            Input::Timer => {
                if !is_active {
                    // The silence may be due to our own link, whose notification can be late.
                    self.reconcile(attachment, Renewal::NotDue)?;
                }
                attachment.membership.poll();
            }
            Input::Fitness => self.send_report(&attachment.membership),
            Input::GiveUp => {
                let is_stopping = self.live.is_stopping.load(Relaxed);
                attachment.membership.modify(|group, now| group.handle_give_up(is_stopping, now));
            }
            Input::Drained => {
                attachment.membership.modify(|group, now| group.handle_drained(&self.name, now));
            }
            Input::Config => self.apply_config(attachment)?,
            Input::Interface => self.reconcile(attachment, Renewal::NotDue)?,
            Input::Renewal => {
                // The wait for a source ends after the snapshot with its routes is published.
                self.send_report(&attachment.membership);
                self.reconcile(attachment, Renewal::Due)?;
                attachment.sent_report = None;
                attachment.corrections = 0;
                if is_active && attachment.announcements > 0 {
                    attachment.announcements -= 1;
                    attachment.network.announce();
                }
                if is_active && attachment.rivals.poll(uptime()) {
                    self.repeat_on_change();
                }
            }
            Input::OutdatedHook if !is_active => attachment.network.notify_active(PRIORITY_RESIGN),
            Input::OutdatedHook | Input::Group => {}
        }
        Ok(())
    }

    /// Carries out what the group has decided.
    async fn follow_group(&mut self, attachment: &mut Attachment) -> Result<(), DetachReason> {
        let mut step = attachment.membership.take_action();
        step.change = step.change.filter(|(role, _)| *role != attachment.role);
        let role = step.change.map_or(attachment.role, |(role, _)| role);

        match step.change {
            // Another member may have decided, so our interface has not just been read.
            Some((ElectionRole::Active, _)) => self.reconcile(attachment, Renewal::NotDue)?,
            Some((ElectionRole::Backup, _)) => attachment.keeps_connections = true,
            None => self.follow_departure(attachment),
        }

        attachment.keeps_connections &= role == ElectionRole::Backup;
        if attachment.keeps_connections && !attachment.membership.election().may_resume() {
            attachment.keeps_connections = false;
            departure::close_connections(&self.router, self.registry.connections()).await;
        }

        if self.live.is_stopping.load(Relaxed) && role == ElectionRole::Backup {
            // Dropping the network resigns if it still holds the addresses.
            if step.advertise.is_none() {
                attachment.network.release_addresses();
            }
            return Err(DetachReason::Removed);
        }
        Ok(self.apply_action(step, attachment)?)
    }

    /// Begins to drain with the group, or serves as before if no backup has taken over.
    fn follow_departure(&mut self, attachment: &mut Attachment) {
        if !attachment.membership.read(Group::is_departing) {
            if attachment.departure.take().is_some() {
                self.warnings.no_successor();
                // `evenkeel vrrp give-up` waits for this change.
                self.live.update(|status| status.since = SystemTime::now());
            }
        } else if attachment.departure.is_none() && !self.router.drain_timeout.is_zero() {
            let connections = Arc::clone(self.registry.connections());
            let departure = Departure::begin(&self.router, connections, Arc::clone(&self.gate));
            attachment.departure = Some(departure);
        }
    }

    /// Reads the interface, and makes its addresses match the role.
    fn reconcile(
        &mut self,
        attachment: &mut Attachment,
        renewal: Renewal,
    ) -> Result<(), VrrpError> {
        let Attachment { network, membership, role, announcements, .. } = attachment;
        let change = network.refresh(Arc::clone(&self.router), self.other_addresses())?;
        self.station.send_replace(Some(network.station()));
        if change.has_flapped {
            membership.adjust(Election::handle_link_flap);
        }
        if *role == ElectionRole::Backup {
            if let Some(address) = network.release_addresses() {
                self.warnings.leftover(address, &self.router.interface);
            }
        } else if network.hold_addresses(renewal)? || change.has_flapped || change.has_new_mac {
            network.announce();
            *announcements = ANNOUNCEMENT_COUNT;
        }
        Ok(())
    }

    fn apply_action(
        &mut self,
        step: ElectionAction,
        attachment: &mut Attachment,
    ) -> Result<(), VrrpError> {
        let Attachment { network, membership, role, rivals, announcements, departure, .. } =
            attachment;
        let election = membership.election();
        if let Some((new, _)) = step.change {
            *role = new;
        }

        self.live.update(|status| status.priority = election.priority());
        // Store this for the next network connection and the next process, before anything here can
        // fail.
        self.live.has_given_up.store(membership.read(Group::has_given_up), Relaxed);
        if step.change.is_some_and(|(role, _)| role == ElectionRole::Active) {
            self.gate.refresh();
            // Add the addresses first, since other nodes stop waiting once they get our
            // advertisement.
            network.hold_addresses(Renewal::Due)?;
        }
        if let Some(priority) = step.advertise {
            debug!(router = %self.name, priority, "sending an advertisement");
            // A failure is no fault: other peers may hear us, and clients may reach us.
            self.warnings.sent(&network.advertise(priority));
        }
        match step.change {
            Some((ElectionRole::Active, why)) => {
                network.announce();
                *announcements = ANNOUNCEMENT_COUNT;
                rivals.handle_takeover(uptime());
                self.set_role(RouterRole::Active, why, self.unfit_reason());
            }
            Some((ElectionRole::Backup, why)) => {
                network.release_addresses();
                *departure = None;
                let is_planned =
                    why == Reason::GivenUp || membership.read(Group::successor).is_some();
                if step.advertise.is_none() && !is_planned {
                    // After a split, the winner may not have heard of us, and must announce the
                    // addresses again.
                    network.notify_active(election.priority());
                    rivals.handle_yield(uptime());
                }
                let error = self.handover_reason(membership).or_else(|| self.unfit_reason());
                self.set_role(RouterRole::Backup, why, error);
            }
            None => {}
        }
        Ok(())
    }

    /// Runs `on_change` with the same role, since that of another machine may have moved the
    /// addresses.
    fn repeat_on_change(&self) {
        self.roles.send_modify(|_| {});
    }

    /// Applies new settings without detaching, if possible.
    fn apply_config(&mut self, attachment: &mut Attachment) -> Result<(), DetachReason> {
        let new = Arc::clone(&self.configs.borrow_and_update());
        let old = std::mem::replace(&mut self.router, Arc::clone(&new));
        let network_settings = |router: &VirtualRouter| {
            (
                router.interface.clone(),
                router.router_id,
                router.is_ipv4(),
                router.version,
                router.virtual_mac,
            )
        };
        if network_settings(&old) != network_settings(&new) {
            return Err(DetachReason::Reconfigured);
        }

        if old.group != new.group {
            let election = attachment.membership.election();
            attachment.membership =
                self.groups.join(&new, attachment.role, election, self.report());
        }
        attachment.membership.adjust(|election, _| election.apply(self.election_config()));
        self.send_report(&attachment.membership);
        Ok(self.reconcile(attachment, Renewal::Due)?)
    }

    /// The addresses of the other virtual routers on the same interface.
    fn other_addresses(&self) -> Vec<IpAddr> {
        let snapshot = self.registry.snapshot();
        let routers = snapshot.config.routers.iter();
        routers
            .filter(|other| other.name != self.name && other.interface == self.router.interface)
            .flat_map(|other| other.addresses.iter().map(|(address, _)| *address))
            .collect()
    }

    fn election_config(&self) -> ElectionConfig {
        let router = &self.router;
        ElectionConfig {
            version: if router.version == 2 { Version::V2 } else { Version::V3 },
            priority: router.priority,
            preempt: router.preempt,
            interval: router.advertise_interval,
        }
    }

    fn set_role(&self, role: RouterRole, why: Reason, error: Option<String>) {
        let before = self.live.status();
        if before.role == role && before.error == error {
            return;
        }
        self.live.update(|status| {
            status.takeovers += u64::from(role == RouterRole::Active);
            (status.role, status.since, status.reason) = (role, SystemTime::now(), Some(why));
            status.error.clone_from(&error);
            if role != RouterRole::Active {
                status.send_error = None;
            }
        });
        self.roles.send_if_modified(|known| std::mem::replace(known, role) != role);
        let name = self.name.clone();
        let from = before.role;
        self.registry.events().emit(EventKind::Router { name, from, to: role, error }, why);
    }
}

impl Drop for RouterNode {
    fn drop(&mut self) {
        self.registry.routers().remove(&self.name);
    }
}
