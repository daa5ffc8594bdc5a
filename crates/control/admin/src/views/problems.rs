//! What needs an operator's attention, ranked once for the dashboard, the command line and alerts.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

use evenkeel_admin_api::Severity::{Critical, Notice, Warning};
use evenkeel_admin_api::{FleetStatus, Problem, ProblemKind, Severity};
use evenkeel_cache::ResponseCache;
use evenkeel_config::edit::AdminState;
use evenkeel_config::{Action, DiscoverySource};
use evenkeel_diagnosis::{Finding, FindingKey};
use evenkeel_state::{
    AutomaticCertificates, Limit, NodeDirectory, NodeState, Notifications, Pool, ReachedLimit,
    RouterRole, Snapshot, Target, TargetStatus, switched_off_pools, unix_time, used_pools,
};
use evenkeel_telemetry::humanize;
use evenkeel_types::{PoolName, Reason, TargetAddr};
use tokio::time::{MissedTickBehavior, interval};

use crate::app::AppState;
use crate::control::FileStatus;
use crate::views::{certificates, convert, firewalls, mutes, silent_targets, sleep, subsets};

/// While nothing happens, this many pools and routes are checked per second, so that a large
/// configuration stays cheap when it is idle.
const IDLE_CHECKS_PER_SECOND: usize = 200;

impl AppState {
    /// Keeps the problems up to date, so that they are logged and remembered even if nobody asks.
    pub(crate) async fn watch_problems(app: Weak<Self>) {
        let mut ticks = interval(Duration::from_secs(1));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut idle_seconds = 0;

        loop {
            ticks.tick().await;
            let Some(app) = app.upgrade() else { return };
            // The new process of an upgrade reports the problems.
            if app.control.is_replaced() {
                continue;
            }

            let snapshot = app.registry.snapshot();
            let has_news = app.monitor().diagnose(&app.registry, &snapshot);
            idle_seconds += 1;

            let routes: usize = snapshot.listeners.values().map(|view| view.routes.len()).sum();
            if has_news || idle_seconds * IDLE_CHECKS_PER_SECOND >= routes + snapshot.pools.len() {
                app.problems(&snapshot);
                idle_seconds = 0;
            }
        }
    }

    /// All problems, worst first.
    pub(crate) fn problems(&self, snapshot: &Snapshot) -> Vec<Problem> {
        let findings = self.component_findings(snapshot);

        let mut monitor = self.monitor();
        monitor.update(findings, &self.registry, snapshot);
        monitor.ledger.open()
    }

    /// What is wrong with targets, certificates, nodes and other parts, whatever clients get.
    fn component_findings(&self, snapshot: &Snapshot) -> Vec<Finding> {
        let mut found = Problems::default();
        let used = used_pools(&snapshot.config);
        let switched_off = switched_off_pools(&snapshot.config);
        let serving = Arc::clone(&self.monitor().serving_pools);
        let listed = convert::ordered_pools(snapshot);
        for pool in listed.filter(|pool| snapshot.pools.contains_key(pool.name())) {
            let is_used = pool.name().is_endpoint() || used.contains(pool.name());
            let earlier = found.0.len();
            found.targets(pool, is_used, serving.contains(pool.name()));
            if found.0.len() > earlier && switched_off.contains(pool.name()) {
                found.lower_to_notice(pool.name());
            }
            found.0.extend(sleep::failed_stop(pool));
            found.primaries(pool);
            found.agent_ports(pool);
            found.0.extend(silent_targets::find(pool));
            found.discovery(pool);
            found.latencies(pool);
        }
        found.0.extend(subsets::find(snapshot).into_values());
        for pool in missing_endpoints(snapshot) {
            if switched_off.contains(&pool) {
                found.maintenance(&pool);
                continue;
            }
            let message = format!("Pool {pool} has no targets");
            found.add(Critical, ProblemKind::PoolUnavailable, Some(pool.as_str()), &message);
        }
        found.listeners(snapshot);
        found.0.extend(firewalls::find(snapshot));
        found.certificates(snapshot);
        found.renewals(self.registry.automatic_certificates());
        found.limits(self.registry.limits().list());
        found.cache_disk(snapshot, self.registry.cache());
        found.notifications(self.registry.notifications());
        found.notified_names(snapshot);
        found.file(&self.control.file_status());
        if let Some((path, fault)) = self.control.history().and_then(|history| history.fault()) {
            let message = format!("The history in {} cannot be written: {fault}", path.display());
            found.add(Warning, ProblemKind::HistoryFailing, None, &message);
        }
        if let Some(fleet) = self.control.fleet() {
            found.fleet(&fleet.status());
        }
        if let Some(directory) = self.registry.nodes().directory() {
            found.nodes(&directory);
        }
        for (node, differences) in self.control.node_differences() {
            found.drift(&node, &differences);
        }
        for (name, router) in self.registry.routers().list().iter() {
            let status = router.status();
            if let Some(error) = &status.error {
                let severity = if status.role == RouterRole::Active { Critical } else { Warning };
                let message = format!("This machine is unfit for virtual router {name}: {error}");
                found.add(severity, ProblemKind::RouterFault, Some(name.as_str()), &message);
            }
            if let Some(conflict) = router.conflict() {
                let message = format!("Virtual router {name} has a conflict: {conflict}");
                found.add(Critical, ProblemKind::RouterConflict, Some(name.as_str()), &message);
            }
        }
        found.0
    }
}

#[derive(Default)]
struct Problems(Vec<Finding>);

impl Problems {
    fn add(&mut self, severity: Severity, kind: ProblemKind, subject: Option<&str>, text: &str) {
        let mut key = FindingKey::new(kind, subject);
        if matches!(kind, ProblemKind::LimitReached | ProblemKind::FleetFailing) {
            // These kinds have several problems for one subject, which differ in their first words.
            key.variant = text.chars().filter(char::is_ascii_alphabetic).take(20).collect();
        }
        self.0.push(Finding::new(key, severity, text));
    }

    /// Gives the last finding the fix of a reason.
    fn advise(&mut self, reason: Reason) {
        if let Some(finding) = self.0.last_mut() {
            finding.set_reason(reason);
            complete_commands(finding, None);
        }
    }

    fn mark_ordered(&mut self) {
        if let Some(finding) = self.0.last_mut() {
            finding.is_ordered = true;
        }
    }

    /// Adds to the last finding why this target gets no traffic.
    fn explain(&mut self, target: &Target) {
        let status = target.status();
        let (Some(finding), Some(reason)) = (self.0.last_mut(), status.reason()) else { return };

        let state = format!("Target {} is {} ({reason})", label(target), status.as_str());
        finding.set_reason(reason);
        match target.live.error() {
            Some(error) => {
                let text = format!("{state}: {}", error.what);
                finding.add_evidence(&text);
                finding.add_detail(&text);
                finding.fix = error.reason.advice().map(str::to_owned).or(finding.fix.take());
            }
            None => {
                finding.add_evidence(&format!("{state}. {}", reason.meaning()));
                finding.add_detail(&state);
            }
        }
        complete_commands(finding, Some(target));
    }

    /// Adds the working primaries that a pool without an available target does not use.
    fn explain_stale_primaries(&mut self, pool: &Pool) {
        let Some(finding) = self.0.last_mut() else { return };
        for target in &pool.targets {
            if let Some(why) = convert::unused_primary(pool, target) {
                let text = format!("Target {} is not used: {why}", label(target));
                finding.add_evidence(&text);
                finding.add_detail(&text);
            }
        }
    }

    fn maintenance(&mut self, pool: &PoolName) {
        let message = format!("Pool {pool} is in maintenance");
        self.add(Notice, ProblemKind::PoolUnavailable, Some(pool.as_str()), &message);
        self.advise(Reason::Maintenance);
    }

    /// Makes the last finding a notice, because its pool is switched off. It keeps its kind, by which
    /// the metrics count it.
    fn lower_to_notice(&mut self, pool: &PoolName) {
        match self.0.pop() {
            Some(finding) if finding.key.kind == ProblemKind::TargetsDown => {
                self.0.push(Finding { severity: Notice, ..finding });
            }
            _ => self.maintenance(pool),
        }
    }

    /// Standbys and targets that an operator took out are no problem, unless clients need the pool
    /// and nothing else is left.
    fn targets(&mut self, pool: &Pool, is_used: bool, serves: bool) {
        let name = pool.name().as_str();
        if pool.admin_state.maintenance {
            return self.maintenance(pool.name());
        }
        if !pool.admin_state.is_enabled() {
            let severity = if is_used { Critical } else { Notice };
            let message = format!("Pool {name} is draining");
            self.add(severity, ProblemKind::PoolUnavailable, Some(name), &message);
            self.mark_ordered();
            return self.advise(Reason::Drained);
        }
        if pool.admin_state.pause_s > 0 {
            let message = format!("Pool {name} is paused, and holds requests until `pool resume`");
            self.add(Warning, ProblemKind::PoolUnavailable, Some(name), &message);
            self.mark_ordered();
            return self.advise(Reason::Paused);
        }
        if let Some(finding) = sleep::failed_start(pool) {
            self.0.push(finding);
            return self.advise(Reason::StartFailed);
        }
        let members =
            || pool.targets.iter().filter(|target| !target.emergency && !target.is_staged());
        let unhealthy: Vec<&Target> =
            members().map(|target| &**target).filter(|one| convert::is_unhealthy(one)).collect();
        // A pool for any endpoint has no targets of its own.
        let source = pool.config.discover.as_ref().map(|discover| &discover.discovery_source);
        let expects_targets = !matches!(source, Some(DiscoverySource::Agents(None)));

        // The last targets stay in use in spite of their errors, and may serve most requests.
        let is_erratic = |target: &&Target| {
            let reason = target.status().reason();
            let is_reachable =
                reason.is_some_and(|why| why != Reason::ConnectErrors && !why.is_dial_failure());
            is_reachable && pool.may_choose(target)
        };
        let has_target =
            convert::available(pool) > 0 || (serves && unhealthy.iter().any(is_erratic));
        if is_used && expects_targets && pool.expectation().is_none() && !has_target {
            let has_standby = members()
                .any(|one| one.status().is_standby() && convert::is_last_resort(pool, one));
            let (severity, rest) = match &pool.config.emergency {
                Some(address) => (Warning, format!(", and uses its emergency target {address}")),
                None if has_standby => (Warning, ", and uses a server of another role".to_owned()),
                None => (Critical, String::new()),
            };
            let what = if members().next().is_none() { "targets" } else { "available target" };
            let message = format!("Pool {name} has no {what}{rest}");
            self.add(severity, ProblemKind::PoolUnavailable, Some(name), &message);
            if members().next().is_some()
                && members().all(|one| one.admin_state != AdminState::Enabled)
            {
                self.mark_ordered();
            }
            if let Some(target) = unhealthy.first().copied().or(members().next().map(AsRef::as_ref))
            {
                self.explain(target);
            }
            self.explain_stale_primaries(pool);
            if unhealthy.iter().any(is_erratic) {
                self.mark_ejection(pool, &unhealthy);
            }
            return;
        }
        let message = match unhealthy[..] {
            [] => return,
            [one] => {
                let status = one.status();
                let reason = status.reason().map(|why| format!(" ({why})")).unwrap_or_default();
                format!("Target {} of pool {name} is {}{reason}", label(one), status.as_str())
            }
            _ => {
                let total = members().count();
                format!("{} of {total} targets of pool {name} do not work", unhealthy.len())
            }
        };
        self.add(Warning, ProblemKind::TargetsDown, Some(name), &message);
        self.explain(unhealthy[0]);
        self.mark_ejection(pool, &unhealthy);
    }

    /// Marks the last finding if a client's requests can have made all these targets unhealthy.
    fn mark_ejection(&mut self, pool: &Pool, unhealthy: &[&Target]) {
        use Reason::{BrokenAnswers, ErrorShare, RequestTimeout};

        let mut reasons = unhealthy.iter().map(|target| target.status().reason());
        if reasons.all(|reason| matches!(reason, Some(BrokenAnswers | ErrorShare | RequestTimeout)))
            && let Some(finding) = self.0.last_mut()
        {
            finding.ejecting_pool = Some(pool.name().clone());
        }
    }

    fn agent_ports(&mut self, pool: &Pool) {
        if !pool.config.keep_port {
            return;
        }
        let has_one_port = |target: &&Arc<Target>| {
            matches!(target.address, TargetAddr::Agent(_))
                && target.destination.agent_port().is_none()
        };
        let Some(agent) = pool.targets.iter().find(has_one_port) else { return };

        let name = pool.name().as_str();
        let message = format!(
            "Pool {name} has `keep_port`, but {} sends all clients to one port",
            label(agent)
        );
        self.add(Notice, ProblemKind::AgentWithoutPorts, Some(name), &message);
        if let Some(finding) = self.0.last_mut() {
            let fix = "Give the agent a range, as in `evenkeel agent udp game 5000-5100`. That needs version 0.9 or later.";
            finding.fix = Some(fix.to_owned());
        }
    }

    fn cache_disk(&mut self, snapshot: &Snapshot, cache: &ResponseCache) {
        let fault = cache.second_level().and_then(|level| level.usage().fault);
        if let (Some(fault), Some(disk)) = (fault, &snapshot.config.cache.disk) {
            let message = format!("The cache has a problem in {}: {fault}", disk.folder.display());
            self.add(Warning, ProblemKind::CacheDiskFailing, None, &message);
        }
    }

    fn notifications(&mut self, state: &Notifications) {
        const MIN_CRASHES: usize = 3;

        if let count @ MIN_CRASHES.. = state.recent_crashes(unix_time()).len() {
            let message =
                format!("The process has crashed or been killed {count} times within an hour");
            self.add(Critical, ProblemKind::ProcessCrashing, None, &message);
        }

        for (subject, error) in
            [("notifications", &state.receiver_error), ("heartbeats", &state.heartbeat_error)]
        {
            if let Some(error) = &*error.lock() {
                let message = format!("The receiver of {subject} fails: {error}");
                self.add(Warning, ProblemKind::NotificationsFailing, Some(subject), &message);
            }
        }
    }

    /// A source may add the site later, so this is only a notice.
    fn notified_names(&mut self, snapshot: &Snapshot) {
        let Some(notify) = &snapshot.config.notify else { return };
        let of_receivers = notify.further_receivers.iter().flat_map(|receiver| &receiver.sites);
        let mut names = of_receivers.chain(notify.delays.iter().map(|(name, _)| name));
        let Some(name) = names.find(|name| !mutes::is_site_or_pool(name, snapshot)) else { return };

        let message = format!("`[notify]` names {name:?}, which is no site or pool");
        self.add(Notice, ProblemKind::NotificationsFailing, Some("names"), &message);
        if let Some(finding) = self.0.last_mut() {
            finding.fix = Some("Write the name as `evenkeel status` shows it.".to_owned());
        }
    }

    fn limits(&mut self, reached: Vec<ReachedLimit>) {
        for ReachedLimit { limit, subject, message } in reached {
            let severity = if limit.is_harmless_to_clients() { Notice } else { Warning };
            let subject = Some(subject.as_str()).filter(|subject| !subject.is_empty());
            self.add(severity, ProblemKind::LimitReached, subject, &message);

            let reason = match limit {
                Limit::Memory | Limit::Descriptors => Reason::Overloaded,
                Limit::LocalPorts => Reason::LocalPortsExhausted,
                Limit::BufferSpace => Reason::BufferFailed,
                _ => continue,
            };
            self.advise(reason);
        }
    }

    fn fleet(&mut self, status: &FleetStatus) {
        let FleetStatus { revision, .. } = *status;
        let mut add = |severity, message: &str| {
            self.add(severity, ProblemKind::FleetFailing, Some(&status.name), message);
        };

        match (&status.store_error, revision) {
            (Some(error), 0) => add(Critical, &format!("This node has no configuration: {error}")),
            (Some(error), _) => {
                add(Warning, &format!("This node stays at revision {revision}: {error}"));
            }
            (None, 0) if status.rejection.is_none() => {
                add(Warning, "The fleet has no configuration yet; run `evenkeel fleet apply FILE`");
            }
            (None, _) => {}
        }
        if let Some(why) = &status.rejection {
            add(Warning, &format!("This node rejects the shared configuration: {why}"));
        }
        status.warnings.iter().for_each(|warning| add(Warning, warning));
    }

    fn drift(&mut self, node: &str, differences: &[String]) {
        const MAX_LISTED: usize = 3;
        let list = match differences.len() {
            0 => return,
            1..=MAX_LISTED => differences.join(", "),
            all => {
                format!("{} and {} more", differences[..MAX_LISTED].join(", "), all - MAX_LISTED)
            }
        };

        let message = format!("Node {node} differs from this one in {list}");
        self.add(Warning, ProblemKind::NodeDiffers, Some(node), &message);
    }

    fn primaries(&mut self, pool: &Pool) {
        if let Some(used) = pool.several_primaries.first() {
            let name = pool.name().as_str();
            let count = pool.several_primaries.len();
            let message = format!(
                "{count} targets of pool {name} claim to be the primary; only {used} is used"
            );
            self.add(Critical, ProblemKind::SeveralPrimaries, Some(name), &message);
        }
    }

    /// Suggests `auto`, unless the algorithm was chosen for its order or its hash.
    fn latencies(&mut self, pool: &Pool) {
        const MIN_RESPONSES: u64 = 50;
        const MIN_FACTOR: u64 = 3;
        const MIN_DIFFERENCE_US: u64 = 10_000;
        if !["round-robin", "random", "least-connections", "p2c"]
            .contains(&pool.config.algorithm_name())
        {
            return;
        }
        let available = pool
            .targets
            .iter()
            .filter(|one| one.status() == TargetStatus::Available && !one.emergency);
        let priority = available.clone().map(|one| one.priority).min();
        let measured = available.filter(|one| {
            Some(one.priority) == priority && one.live.responses().0[1] >= MIN_RESPONSES
        });
        let mut medians: Vec<_> =
            measured.map(|one| (convert::latency(&one.live.totals()).p50_us, one)).collect();
        medians.sort_by_key(|(us, _)| *us);
        if let [(fast, _), .., (slow, slowest)] = medians[..]
            && slow >= (fast * MIN_FACTOR).max(fast + MIN_DIFFERENCE_US)
        {
            let name = pool.name().as_str();
            let address = label(slowest);
            let [fast, slow] = [fast, slow].map(|us| humanize::latency(us, 1));
            let message = format!(
                "Target {address} of pool {name} usually takes {slow}, and the fastest {fast}; algorithm = \"auto\" would send it less"
            );
            self.add(Notice, ProblemKind::UnevenLatency, Some(name), &message);
        }
    }

    fn discovery(&mut self, pool: &Pool) {
        let name = pool.name().as_str();
        let status = pool.config.discover.as_ref().and_then(|_| pool.live.discovery.status());
        let error = status.and_then(|status| Some(status.error.as_ref()?.what.clone()));
        let stale = || {
            let target = pool.targets.iter().find(|target| target.stale.is_some())?;
            Some(format!("no name server confirms the addresses of {}", target.address))
        };
        if let Some(cause) = error.or_else(stale) {
            let message = format!("The targets of pool {name} may be out of date: {cause}");
            self.add(Warning, ProblemKind::DiscoveryFailing, Some(name), &message);
        }
    }

    fn listeners(&mut self, snapshot: &Snapshot) {
        for listener in &snapshot.config.listeners {
            let name = listener.name.as_str();
            if let (Some(agent), Some(view)) = (&listener.agent, snapshot.listeners.get(name))
                && view.live.uplinks.load(Relaxed) == 0
            {
                let message = format!("Listener {name} has no tunnel to {}", agent.to.url);
                self.add(Critical, ProblemKind::AgentDisconnected, Some(name), &message);
            }
        }
        let mut seen = HashSet::new();
        for (source, set) in evenkeel_state::named_key_sets(&snapshot.key_sets) {
            let status = set.live.status();
            if let Some(error) = status.as_ref().and_then(|status| status.error.as_ref())
                && seen.insert(source.clone())
            {
                let (severity, effect) = if set.is_known() {
                    (Warning, "may be out of date")
                } else {
                    (Critical, "are missing")
                };
                let message = format!("The keys for tokens from {source} {effect}: {}", error.what);
                self.add(severity, ProblemKind::KeysFailing, Some(&source), &message);
            }
        }

        for list in &snapshot.base.lists {
            let Some(error) = list.content.error() else { continue };
            let (severity, effect) = match list.content.is_known() {
                true if list.has_hosts() => (Warning, "has a name that does not resolve"),
                true => (Warning, "may be out of date"),
                false => (Critical, "has no content, so a rule with it rejects every client"),
            };
            let message = format!("The list {} {effect}: {error}", list.name);
            self.add(severity, ProblemKind::ListFailing, Some(list.name.as_str()), &message);
        }
        for file in snapshot.base.geo.iter().flat_map(|geo| &geo.files) {
            if let Some(error) = file.content.error() {
                let message = format!("The database {} may be out of date: {error}", file.name);
                self.add(Warning, ProblemKind::ListFailing, Some(&file.name), &message);
            }
        }

        for login in &snapshot.logins {
            if let Some(error) = login.problem() {
                let name = login.config.name.as_str();
                let message = format!("The login {name} fails ({}): {error}", error.reason);
                self.add(Warning, ProblemKind::LoginFailing, Some(name), &message);
                self.advise(error.reason);
            }
        }
    }

    fn certificates(&mut self, snapshot: &Snapshot) {
        let listed = certificates::list(snapshot);
        let listeners = snapshot.certificates.listeners().iter();
        let missing: HashSet<_> =
            listeners.flat_map(|own| own.files.missing()).map(|file| &file.name).collect();

        for certificate in &listed {
            if let Some(fault) = &certificate.fault {
                let file = certificate.file.as_str();
                let fault = without_file(fault, file);
                let message = format!("Certificate file {file} cannot be used: {fault}");
                let severity = if missing.contains(&certificate.file) { Critical } else { Warning };
                self.add(severity, ProblemKind::CertificateBroken, Some(file), &message);
            }
        }
        let now = unix_time();
        let mut expiring = snapshot.expiries(now);
        expiring.sort_by_key(|expiry| expiry.ends);
        for expiry in expiring {
            let (severity, kind) = if expiry.ends < now {
                let listed = listed.iter().find(|certificate| certificate.file == expiry.file);
                let is_unused = listed.is_some_and(|it| certificates::is_unused(it, snapshot));
                (if is_unused { Warning } else { Critical }, ProblemKind::CertificateExpired)
            } else {
                (Warning, ProblemKind::CertificateExpiring)
            };
            let file = expiry.file.as_str();
            let message = format!("In {file}, {}", without_file(&expiry.what, file));
            self.add(severity, kind, Some(file), &message);
        }
    }

    /// One problem for all names of a kind, since an outage of a CA affects them all.
    fn renewals(&mut self, automatic: &AutomaticCertificates) {
        let now = unix_time();
        let mut groups = BTreeMap::new();
        for (name, entry) in automatic.list() {
            let status = entry.status.borrow();
            let Some(kind) = certificates::renewal_problem(&status, now) else { continue };
            // The DNS records of an on-demand name may be a customer's.
            let is_critical = kind == ProblemKind::CertificateMissing && !status.is_on_demand;
            let severity = if is_critical { Critical } else { Warning };
            groups.entry((severity, kind)).or_insert_with(|| (name, status.error.clone(), 0)).2 +=
                1;
        }
        for ((severity, kind), (name, error, count)) in groups {
            let names = if count == 1 {
                name.to_string()
            } else {
                format!("{name} and {} more", count - 1)
            };
            let cause = error.map(|error| format!(": {error}")).unwrap_or_default();
            let message = match kind {
                ProblemKind::CertificateMissing => {
                    format!("There is no valid certificate for {names}{cause}")
                }
                ProblemKind::RenewalOverdue => {
                    format!("The certificate renewal for {names} is overdue{cause}")
                }
                _ => format!("The certificate renewal for {names} fails{cause}"),
            };
            self.add(severity, kind, Some(name.as_str()), &message);
        }
    }

    fn file(&mut self, status: &FileStatus) {
        if let Some(cause) = &status.rejection {
            let message = format!("The last reload was rejected, and changed nothing: {cause}");
            self.add(Warning, ProblemKind::ReloadRejected, None, &message);
        }
        if status.has_unsaved_changes {
            let message = "The configuration has unsaved changes, which a reload undoes";
            self.add(Notice, ProblemKind::UnsavedChanges, None, message);
        }
    }

    fn nodes(&mut self, directory: &NodeDirectory) {
        // A node that has restarted is known twice for a while; the newer entry counts.
        let mut others: Vec<_> = directory.others.values().collect();
        others.sort_by_key(|node| (node.state.is_running(), node.last_seen));
        let all = others.into_iter().chain([&directory.own]);
        let by_name: BTreeMap<_, _> = all.map(|node| (node.name.as_str(), node)).collect();
        for (name, node) in by_name {
            let (severity, kind) = match node.state {
                NodeState::Unreachable => (Critical, ProblemKind::NodeDown),
                NodeState::Overloaded | NodeState::Failing => (Warning, ProblemKind::NodeDegraded),
                _ => continue,
            };
            let reason = node.reason.map(|why| format!(" ({why})")).unwrap_or_default();
            let mut message = format!("Node {name} is {}{reason}", node.state.as_str());
            if node.reason == Some(Reason::LinkFailed) {
                let advice = "other nodes reach it; check the firewall and routes to";
                message = format!("{message}: {advice} {}", node.address);
            }
            self.add(severity, kind, Some(name), &message);
        }
    }
}

/// Gives the commands in the fix of a pool's finding their arguments, so that they can be pasted.
fn complete_commands(finding: &mut Finding, target: Option<&Target>) {
    let (Some(fix), Some(pool)) = (&mut finding.fix, &finding.key.subject) else { return };

    let enable = match target {
        Some(target) => format!("`evenkeel target enable {pool} {}`", target.address),
        None => format!("`evenkeel pool enable {pool}`"),
    };
    *fix = fix.replace("`evenkeel target enable` or `evenkeel pool enable`", &enable);
    *fix = fix.replace(" POOL`", &format!(" {pool}`"));
}

/// A target's name with its address, or only the address if it has no name.
fn label(target: &Target) -> String {
    match &target.name {
        Some(name) => format!("{} ({})", name.as_str(), target.address),
        None => target.address.to_string(),
    }
}

/// A message without the file name that it may begin with.
fn without_file<'m>(message: &'m str, file: &str) -> &'m str {
    message.strip_prefix(file).and_then(|rest| rest.strip_prefix(": ")).unwrap_or(message)
}

/// The pools of the endpoints that routes name, if they have had no agent for so long that they do
/// not exist.
pub(crate) fn missing_endpoints(snapshot: &Snapshot) -> BTreeSet<PoolName> {
    let routes = snapshot.config.listeners.iter().flat_map(|listener| listener.routes());
    let named = routes.filter_map(|route| {
        let Action::Endpoint { pool, endpoint } = &route.action else { return None };
        let wildcard = snapshot.pools.get(pool)?;
        let is_needed = wildcard.admin_state.is_enabled() && wildcard.config.emergency.is_none();
        pool.endpoint_pool(endpoint.as_str()).ok().filter(|_| is_needed)
    });
    named.filter(|name| !snapshot.pools.contains_key(name)).collect()
}
