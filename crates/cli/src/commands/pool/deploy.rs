//! `evenkeel deploy`: takes one or more balancers through a deployment, in step.
//!
//! Each balancer probes and compares by itself, but holds before it moves traffic. This command lets
//! them proceed when all have come that far. So nothing switches once the command has gone.

use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use evenkeel_admin_api::{
    Deployment, DeploymentState, EditDeployment, FailedProbe, Fleet, FleetNodeState, NewCanary,
    NewDeployment, OtherNode, PREFIX, Target, pool_path, targets_path,
};
use evenkeel_types::Reason;
use signal_hook::consts::{SIGINT, SIGTERM};

use super::drain_deadline::{DrainDeadline, STREAM_TIMEOUT};
use super::old_targets::{OldTargets, is_delisted};
use crate::cli::{DeployArgs, GlobalArgs};
use crate::client::{ApiClient, ChangeRequest};
use crate::commands::connection::close_served;
use crate::commands::fleet;
use crate::exit::Exit;
use crate::output::{self, CliError, sanitize};

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How often the progress within one step is printed.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// How long closed connections may take to end.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
const PEER_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns [`Exit::Ok`] when the pool no longer uses the old targets.
pub(crate) fn run(global: &GlobalArgs, args: &DeployArgs) -> Result<Exit, CliError> {
    let mut nodes = nodes(global, args.pool.as_str())?;
    if args.cancel {
        let results: Vec<_> = nodes.iter_mut().map(Node::cancel_any).collect();
        return results.into_iter().collect::<Result<(), _>>().map(|()| Exit::Ok);
    }

    let is_interrupted = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        // Without a handler, or after a second signal, the balancers notice that the command has gone.
        let _ =
            signal_hook::flag::register_conditional_default(signal, Arc::clone(&is_interrupted));
        let _ = signal_hook::flag::register(signal, Arc::clone(&is_interrupted));
    }

    let mut old = OldTargets::default();
    for node in &mut nodes {
        old.before.extend(node.resolve_pool()?);
    }

    if let Err(error) = switch(&mut nodes, args, &is_interrupted) {
        let mut results: String = nodes.iter_mut().filter_map(Node::abort).collect();

        let deadline = DrainDeadline::new(Some(rollback_timeout(args)), Instant::now());
        for node in nodes.iter_mut().filter(|_| args.canary.is_some()) {
            if node.drain_canary(deadline, &is_interrupted).is_err() {
                let _ = write!(results, "\n{}the canary may still be in use", node.prefix);
            }
        }
        return Err(CliError { message: error.message + &results, ..error });
    }

    let deadline = DrainDeadline::new(args.drain_timeout, Instant::now());
    for node in &mut nodes {
        node.drain_old(&mut old, deadline, &is_interrupted).map_err(|error| {
            let rest = "the new targets serve, but the old ones may still be in use";
            node.error(&format!("{}\n{rest}", error.message))
        })?;
    }

    // A balancer learns within about a second that another one has switched too.
    let patience = if nodes.len() > 1 { PEER_TIMEOUT } else { Duration::ZERO };
    for node in &mut nodes {
        node.find_other_users(&mut old, Instant::now() + patience);
    }

    print_result(nodes.first().map_or(&args.pool, |node| &node.pool), &old)
}

/// A canary that has failed is not waited for.
fn rollback_timeout(args: &DeployArgs) -> Duration {
    args.drain_timeout.unwrap_or(STREAM_TIMEOUT)
}

fn print_result(pool: &str, old: &OldTargets) -> Result<Exit, CliError> {
    let mut unused = Vec::new();
    for address in &old.replaced {
        let users = Vec::from_iter(old.users(address));
        let nodes =
            old.nodes.get(address).map(|nodes| Vec::from_iter(nodes.iter().cloned()).join(", "));
        if let Some(nodes) = &nodes {
            output::warning(&sanitize(&format!("keep {address} running for {nodes}")));
        }

        if users.is_empty() {
            unused.extend(nodes.is_none().then_some(address.as_str()));
        } else {
            let users = users.join(", pool ");
            output::warning(&sanitize(&format!("keep {address} running for pool {users}")));
        }
    }

    let rest = if unused.is_empty() {
        String::new()
    } else {
        format!("; {} may be stopped", unused.join(", "))
    };
    output::print(&format!("deployed {pool}{}\n", sanitize(&rest)))
}

/// Each probe and its response, with a line break before each line.
pub(super) fn probe_lines(probes: &[FailedProbe]) -> String {
    let mut text = String::new();
    for FailedProbe { target, probe, reason, response } in probes {
        let meaning = reason.parse().map(Reason::meaning).unwrap_or_default();
        let lines = [format!("{target}: {reason}. {meaning}"), format!("  last probe: {probe}")];
        for line in lines.into_iter().chain(response.iter().map(|line| format!("  < {line}"))) {
            let _ = write!(text, "\n  {}", sanitize(&line));
        }
    }
    text
}

fn nodes(global: &GlobalArgs, pool: &str) -> Result<Vec<Node>, CliError> {
    let node = |(client, prefix)| Node {
        client,
        prefix,
        pool: pool.to_owned(),
        deployment: None,
        reported: None,
    };
    Ok(ApiClient::for_each_api(global)?.into_iter().map(node).collect())
}

fn switch(
    nodes: &mut [Node],
    args: &DeployArgs,
    is_interrupted: &AtomicBool,
) -> Result<(), CliError> {
    let canary = args.canary.map(|percent| NewCanary {
        percent,
        duration_ms: args.duration,
        min_requests: args.min_requests,
        allow_redirects: args.allow_redirects,
        drain_timeout_ms: Some(rollback_timeout(args).as_millis().try_into().unwrap_or(u32::MAX)),
    });
    let new = NewDeployment {
        targets: args.targets.iter().map(ToString::to_string).collect(),
        timeout_ms: args.timeout,
        health: args.health.clone(),
        canary,
        hold: true,
    };
    for node in &mut *nodes {
        node.send(ChangeRequest::post(&node.path()).with_json(&new))?;
    }

    let last_hold =
        if args.canary.is_some() { DeploymentState::Passed } else { DeploymentState::Ready };
    let mut released = None;
    // The states are ordered, so the least is that of the slowest node.
    while let Some(state) =
        nodes.iter().filter_map(Node::state).min().filter(|state| state.is_in_progress())
    {
        // After the last hold, cancelling could stop only some of the nodes.
        if released != Some(last_hold) && is_interrupted.load(Relaxed) {
            return Err(CliError::failed("interrupted"));
        }

        let is_holding = matches!(state, DeploymentState::Ready | DeploymentState::Passed);
        let proceed = (is_holding && released < Some(state)).then_some(state);
        if proceed.is_some() {
            released = proceed;
        } else {
            thread::sleep(POLL_INTERVAL);
        }

        for node in &mut *nodes {
            node.poll(proceed)?;
        }
    }
    Ok(())
}

/// One balancer.
struct Node {
    client: ApiClient,
    /// Begins its lines, if there are several.
    prefix: String,
    pool: String,
    deployment: Option<Deployment>,
    /// The step that was last printed, and when.
    reported: Option<(&'static str, Instant)>,
}

impl Node {
    fn path(&self) -> String {
        format!("{}/deployment", pool_path(&self.pool))
    }

    fn state(&self) -> Option<DeploymentState> {
        Some(self.deployment.as_ref()?.state)
    }

    fn poll(&mut self, proceed: Option<DeploymentState>) -> Result<(), CliError> {
        match &self.deployment {
            Some(Deployment { id, state, .. }) if state.is_in_progress() => {
                let edit = EditDeployment { id: id.clone(), proceed };
                self.send(ChangeRequest::patch(&self.path()).with_json(&edit))
            }
            _ => Ok(()),
        }
    }

    /// Sends a request about the deployment, and prints its progress. Fails if the deployment has.
    fn send(&mut self, request: ChangeRequest<'_>) -> Result<(), CliError> {
        let now: Deployment = self.client.submit(request).map_err(|error| self.error(&error))?;
        let known =
            self.deployment.replace(now.clone()).map(|before| before.warnings).unwrap_or_default();
        for warning in now.warnings.iter().filter(|warning| !known.contains(warning)) {
            output::warning(&format!("{}{}", self.prefix, sanitize(warning)));
        }

        let Deployment { state, message, reason, probes, .. } = now;
        match state {
            DeploymentState::Failed => {
                let headline = sanitize(&format!("{message} ({})", reason.unwrap_or_default()));
                return Err(self.error(&(headline + &probe_lines(&probes))));
            }
            DeploymentState::Draining | DeploymentState::Done => self.report("switch", &message),
            _ => {
                let why =
                    probes.first().map(|probe| format!("; {}: {}", probe.target, probe.reason));
                self.report(
                    state.as_str(),
                    &format!("{state}: {message}{}", why.unwrap_or_default()),
                );
            }
        }
        Ok(())
    }

    /// Cancels this command's deployment, and returns a line about what serves.
    fn abort(&mut self) -> Option<String> {
        let mut state = self.state();
        if state?.is_in_progress() {
            let path = format!("{}?id={}", self.path(), self.deployment.as_ref()?.id);
            let result = self.client.submit::<Deployment>(ChangeRequest::delete(&path));
            state = result.ok().map(|deployment| deployment.state);
        }

        let what = match state {
            Some(DeploymentState::Failed) => "the targets are unchanged",
            Some(_) => "the new targets serve; repeat the command to complete the deployment",
            None => "the result is unknown; see `evenkeel status targets`",
        };
        Some(format!("\n{}{what}", self.prefix))
    }

    fn cancel_any(&mut self) -> Result<(), CliError> {
        let result = self.client.submit::<Deployment>(ChangeRequest::delete(&self.path()));
        let Deployment { state, message, .. } = result.map_err(|error| self.error(&error))?;
        if state != DeploymentState::Failed {
            return Err(self.error(&format!("it has already {}", sanitize(&message))));
        }

        self.report("cancel", &message);
        Ok(())
    }

    /// Replaces a site by its pool, and returns the pool's targets.
    fn resolve_pool(&mut self) -> Result<Vec<Target>, CliError> {
        let targets = super::resolve(&mut self.client, &self.pool).and_then(|pool| {
            self.pool = pool.to_string();
            Ok(self.client.read(&targets_path(&self.pool))?)
        });
        targets
            .map_err(|error| self.error(&format!("{}\nthe targets are unchanged", error.message)))
    }

    /// Waits for the replaced targets, and adds to what is known of them.
    fn drain_old(
        &mut self,
        old: &mut OldTargets,
        deadline: DrainDeadline,
        is_interrupted: &AtomicBool,
    ) -> Result<(), CliError> {
        let replaced =
            self.deployment.as_ref().map(|one| one.old_targets.clone()).unwrap_or_default();
        self.drain(&replaced, deadline, is_interrupted)?;
        self.drain_fleet(old, &replaced, deadline, is_interrupted)?;

        old.replaced.extend(replaced);
        old.after.extend(self.client.read::<Vec<Target>>(&format!("{PREFIX}/targets"))?);
        Ok(())
    }

    /// In a fleet, waits for the other nodes too, and notes those that may not have switched.
    fn drain_fleet(
        &mut self,
        old: &mut OldTargets,
        replaced: &[String],
        deadline: DrainDeadline,
        is_interrupted: &AtomicBool,
    ) -> Result<(), CliError> {
        let mut closed_at: Option<Instant> = None;

        while let Some(Fleet { status, nodes, .. }) = fleet::of_process(&mut self.client)? {
            let busy = nodes.iter().filter(|node| fleet::is_busy(node, &self.pool, Some(replaced)));
            let busy = Vec::from_iter(busy.map(|node| node.name.as_str())).join(", ");

            if busy.is_empty() {
                let unsure = nodes.iter().filter(|node| node.state != FleetNodeState::Current);
                let mut names: Vec<_> =
                    unsure.map(|node| format!("node {} ({})", node.name, node.state)).collect();
                names.extend(
                    status.store_error.map(|_| "the other nodes, which cannot be asked".to_owned()),
                );

                for name in names {
                    replaced.iter().for_each(|address| old.add_node(address, &name));
                }
                break;
            }

            self.report("fleet", &format!("draining on {busy}"));
            if is_interrupted.load(Relaxed) {
                return Err(CliError::failed("interrupted"));
            }
            if closed_at.is_some_and(|time| time.elapsed() >= fleet::REPORT_TIMEOUT) {
                return Err(CliError::failed(format!("still in flight on {}", sanitize(&busy))));
            }

            let has_requests = nodes.iter().flat_map(|node| &node.busy).any(|target| {
                target.has_finite_requests
                    && target.pool == self.pool
                    && replaced.contains(&target.address)
            });
            if closed_at.is_none()
                && deadline.has_passed(has_requests, Instant::now())
                && let Some(own) = &self.deployment
            {
                closed_at = Some(Instant::now());
                let edit =
                    EditDeployment { id: own.id.clone(), proceed: Some(DeploymentState::Draining) };
                self.client.change(ChangeRequest::patch(&self.path()).with_json(&edit))?;
                output::warning(&sanitize(&format!(
                    "closing the connections on {busy} after --drain-timeout"
                )));
            }
            thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Notes the nodes of a pair or cluster that still list the replaced targets at the deadline.
    fn find_other_users(&mut self, old: &mut OldTargets, deadline: Instant) {
        let Some(mut known) = self.deployment.take() else { return };

        loop {
            // After an upgrade or a later deployment, the last response is the best that is known.
            match self.client.read::<Deployment>(&self.path()) {
                Ok(now) if now.id == known.id => known = now,
                _ => break,
            }
            if known.other_nodes.iter().all(|other| other.node.is_none())
                || Instant::now() >= deadline
            {
                break;
            }
            thread::sleep(POLL_INTERVAL);
        }

        for OtherNode { node, targets } in known.other_nodes {
            let unknown = || "the nodes that cannot be compared".to_owned();
            let name = node.map_or_else(unknown, |name| format!("node {name}"));
            targets.iter().for_each(|address| old.add_node(address, &name));
        }
    }

    /// Waits for the new targets that a rollback has removed.
    fn drain_canary(
        &mut self,
        deadline: DrainDeadline,
        is_interrupted: &AtomicBool,
    ) -> Result<(), CliError> {
        let Some(Deployment { mut targets, .. }) = self.deployment.take() else { return Ok(()) };
        let mut busy: Vec<Target> = self.client.read_or_default(&targets_path(&self.pool))?;
        busy.retain(|target| is_delisted(target) && target.in_flight > 0);
        targets.retain(|address| busy.iter().any(|target| target.address == *address));
        if targets.is_empty() {
            return Ok(());
        }

        self.report("rollback", &format!("rolling back {}", targets.join(", ")));
        self.drain(&targets, deadline, is_interrupted)
    }

    /// Waits until these targets have no work. This reads the pool rather than the deployment, which
    /// an upgrade or a later deployment would replace.
    fn drain(
        &mut self,
        old: &[String],
        deadline: DrainDeadline,
        is_interrupted: &AtomicBool,
    ) -> Result<(), CliError> {
        let mut closed_at: Option<Instant> = None;

        while !is_interrupted.load(Relaxed) {
            let mut left: Vec<Target> = self.client.read_or_default(&targets_path(&self.pool))?;
            left.retain(|target| old.contains(&target.address));
            if left.is_empty() {
                return Ok(());
            }
            if let Some(back) = left.iter().find(|one| !is_delisted(one)) {
                return Err(CliError::failed(format!(
                    "{} was added again",
                    sanitize(&back.address)
                )));
            }

            left.retain(|target| target.in_flight > 0);
            let in_flight: u64 = left.iter().map(|target| target.in_flight).sum();
            self.report("drain", &format!("draining: {in_flight} in flight"));
            if closed_at.is_some_and(|time| time.elapsed() >= CLOSE_TIMEOUT) {
                return Err(CliError::failed(format!("{in_flight} still in flight")));
            }

            let has_requests = left.iter().any(|target| target.finite_requests > 0);
            if closed_at.is_none() && deadline.has_passed(has_requests, Instant::now()) {
                closed_at = Some(Instant::now());
                for target in left {
                    // It fails if the target has just finished. Otherwise, the timeout reports it.
                    if let Ok(closed) =
                        close_served(&mut self.client, Some(&self.pool), Some(&target.address))
                    {
                        output::warning(&format!(
                            "{}{} after --drain-timeout",
                            self.prefix,
                            closed.trim_end()
                        ));
                    }
                }
            }
            thread::sleep(POLL_INTERVAL);
        }
        Err(CliError::failed("interrupted"))
    }

    fn report(&mut self, step: &'static str, line: &str) {
        if self
            .reported
            .is_none_or(|(last, time)| last != step || time.elapsed() >= REPORT_INTERVAL)
        {
            self.reported = Some((step, Instant::now()));
            // The deployment continues even if its output is no longer read.
            let _ = output::print(&format!("{}{}\n", self.prefix, sanitize(line)));
        }
    }

    fn error(&self, cause: &dyn std::fmt::Display) -> CliError {
        CliError::failed(format!("{}{cause}", self.prefix))
    }
}
