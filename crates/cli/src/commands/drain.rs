//! Follows the drain of a target or a pool until it is safe to stop: nothing is in flight, and
//! nothing more can arrive.

use std::time::{Duration, Instant};
use std::{fmt, thread};

use evenkeel_admin_api::{
    Fleet, FleetNodeState, PREFIX, Pool, Target, TargetState, pool_path, segment, targets_path,
};
use evenkeel_types::{PoolName, Reason};

use crate::cli::{DrainAction, TargetArgs};
use crate::client::{ApiClient, ChangeRequest};
use crate::commands::connection::close_served;
use crate::commands::fleet;
use crate::output::{self, CliError, sanitize};
use crate::progress::Progress;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The default of `--idle`: long enough to notice a client that is in use.
const DEFAULT_IDLE: Duration = Duration::from_secs(10);
/// How long closed connections may take to end.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// What is draining.
#[derive(Clone, Copy)]
pub(super) enum Drain<'a> {
    Target(&'a TargetArgs),
    Pool(&'a PoolName),
}

/// The flags that go with `--wait`.
#[derive(Clone, Copy)]
pub(super) struct WaitOptions {
    pub(super) timeout: Option<Duration>,
    pub(super) idle: Option<Duration>,
    pub(super) then: Option<DrainAction>,
}

/// Called at each poll with the amount in flight and the time left, if limited.
pub(super) type DrainReporter<'r> = dyn FnMut(u64, Option<Duration>) -> Result<(), CliError> + 'r;

/// A bar on a terminal, and otherwise a line for each change.
pub(super) fn drain_report<'r>(
    is_terminal: bool,
    mut print: impl FnMut(&str) -> Result<bool, CliError> + 'r,
) -> Box<DrainReporter<'r>> {
    let mut shown = None;
    let mut reported = None;
    Box::new(move |in_flight, left| {
        let first =
            || (in_flight, is_terminal.then(|| Progress::bar("draining", in_flight)).flatten());
        if let (at_first, Some(bar)) = shown.get_or_insert_with(first) {
            let left =
                left.map_or(String::new(), |left| format!(", at most {}s left", left.as_secs()));
            bar.report(at_first.saturating_sub(in_flight), format!("{in_flight} in flight{left}"));
        } else if reported.replace(in_flight) != Some(in_flight) {
            // Wait for the end of a drain even if the output is no longer read.
            print(&format!("{in_flight} in flight\n"))?;
        }
        Ok(())
    })
}

/// The result of one poll.
struct Load {
    in_flight: u64,
    /// A total, which also shows the work that began and ended between two polls.
    requests: u64,
    is_draining: bool,
}

impl Drain<'_> {
    /// Waits until the drain is complete, and returns the final message.
    pub(super) fn wait(
        self,
        client: &mut ApiClient,
        options: WaitOptions,
        report: &mut DrainReporter<'_>,
    ) -> Result<String, CliError> {
        let has_affinity = self.pools(client)?.iter().any(|pool| pool.affinity);
        let idle = if has_affinity { options.idle.unwrap_or(DEFAULT_IDLE) } else { Duration::ZERO };
        let begun = Instant::now();
        let mut last_arrival = None;
        let mut known_requests = None;
        let mut is_affinity_ended = false;
        while let Some(Load { in_flight, requests, is_draining }) = self.load(client)? {
            if !is_draining {
                return Err(CliError::failed(format!(
                    "{self} is no longer draining: it was enabled; {in_flight} in flight"
                )));
            }
            if known_requests.replace(requests).is_some_and(|known| known != requests) {
                last_arrival = Some(Instant::now());
            }
            let left = options.timeout.map(|timeout| timeout.saturating_sub(begun.elapsed()));
            let is_late = left == Some(Duration::ZERO);
            let is_idle = last_arrival.unwrap_or(begun).elapsed() >= idle
                || is_late && last_arrival.is_none();
            report(in_flight, left)?;
            if in_flight == 0 && is_affinity_ended {
                let deadline = options.timeout.map(|timeout| begun + timeout);
                return self.wait_for_fleet(client, deadline).map(|()| format!("drained {self}\n"));
            } else if in_flight == 0 && is_idle {
                // A client may arrive meanwhile, so another poll follows.
                self.end_affinity(client)?;
                is_affinity_ended = true;
            } else if !is_late {
                thread::sleep(left.map_or(POLL_INTERVAL, |left| left.min(POLL_INTERVAL)));
            } else if options.then == Some(DrainAction::Close) {
                return self.close(client);
            } else {
                let what = match in_flight {
                    0 => "gets clients with affinity".to_owned(),
                    _ => format!("has {in_flight} in flight"),
                };
                return Err(CliError::failed(format!(
                    "{self} still {what}, and continues to drain; wait longer, or add --then close"
                )));
            }
        }
        Ok(match self {
            Self::Target(place) => format!("{} is no longer in {}\n", place.address, place.pool),
            Self::Pool(_) => format!("{self} no longer exists\n"),
        })
    }

    /// Closes the remaining connections, and waits until they have ended.
    pub(super) fn close(self, client: &mut ApiClient) -> Result<String, CliError> {
        // First, or their clients would come back.
        self.end_affinity(client)?;
        let closed = match self {
            Self::Target(place) => {
                close_served(client, Some(place.pool.as_str()), Some(&place.address.to_string()))?
            }
            Self::Pool(_) => (self.pools(client)?.iter())
                .map(|pool| close_served(client, Some(&pool.name), None))
                .collect::<Result<_, _>>()?,
        };
        let begun = Instant::now();
        while let Some(Load { in_flight: left @ 1.., .. }) = self.load(client)? {
            if begun.elapsed() >= CLOSE_TIMEOUT {
                return Err(CliError::failed(format!(
                    "{}, but {left} still in flight; see `evenkeel status connections`",
                    closed.trim_end()
                )));
            }
            thread::sleep(POLL_INTERVAL);
        }

        self.wait_for_fleet(client, Some(Instant::now() + POLL_INTERVAL * 5))?;
        Ok(closed)
    }

    /// In a fleet, the other nodes drain too, and must have finished as well.
    fn wait_for_fleet(
        self,
        client: &mut ApiClient,
        deadline: Option<Instant>,
    ) -> Result<(), CliError> {
        let pool = self.pool().as_str();
        while let Some(Fleet { status, nodes, .. }) = fleet::of_process(client)? {
            if let Some(error) = status.store_error {
                return Err(CliError::failed(sanitize(&format!(
                    "{self} has drained on this node, but the others cannot be asked: {error}"
                ))));
            }

            let addresses = self.addresses(client)?;
            let busy = nodes.iter().filter(|node| fleet::is_busy(node, pool, addresses.as_deref()));
            let busy: Vec<_> = busy.map(|node| sanitize(&node.name)).collect();
            if busy.is_empty() {
                for node in nodes.iter().filter(|node| node.state == FleetNodeState::Unreachable) {
                    output::warning(&sanitize(&format!(
                        "node {} is unreachable, and may still use {self}",
                        node.name
                    )));
                }
                break;
            }

            if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                return Err(CliError::failed(format!(
                    "{self} still has work on {}; wait longer, or run `evenkeel connection close` there",
                    busy.join(", ")
                )));
            }
            thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// The address of the target, which may have been given by its name; `None` for a pool.
    fn addresses(self, client: &mut ApiClient) -> Result<Option<Vec<String>>, CliError> {
        let Self::Target(place) = self else { return Ok(None) };
        let targets: Vec<Target> = client.read_or_default(&targets_path(place.pool.as_str()))?;
        Ok(Some(
            targets
                .into_iter()
                .filter(|one| place.address.matches(one))
                .map(|one| one.address)
                .collect(),
        ))
    }

    fn end_affinity(self, client: &mut ApiClient) -> Result<(), CliError> {
        let mut path = format!("{}/affinity", pool_path(self.pool().as_str()));
        if let Self::Target(place) = self {
            path += &format!("?target={}", segment(&place.address.to_string()));
        }
        match client.change(ChangeRequest::delete(&path)) {
            // Not found: it has just been removed, or the process is older than this program.
            Err(error) if !error.is(Reason::NotFound) => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// `None` if it no longer exists.
    fn load(self, client: &mut ApiClient) -> Result<Option<Load>, CliError> {
        if let Self::Target(place) = self {
            let targets: Vec<Target> =
                client.read_or_default(&targets_path(place.pool.as_str()))?;
            let target = targets.iter().find(|one| !one.emergency && place.address.matches(one));
            return Ok(target.map(|target| Load {
                in_flight: target.in_flight,
                requests: target.requests,
                is_draining: matches!(target.state, TargetState::Draining | TargetState::Disabled),
            }));
        }
        let pools = self.pools(client)?;
        let mut requests = 0;
        for pool in pools.iter().filter(|pool| pool.affinity) {
            let targets: Vec<Target> = client.read_or_default(&targets_path(&pool.name))?;
            requests += targets.iter().map(|target| target.requests).sum::<u64>();
        }
        Ok((!pools.is_empty()).then(|| Load {
            in_flight: pools.iter().map(|pool| pool.in_flight + pool.waiting).sum(),
            requests,
            is_draining: pools.iter().all(|pool| pool.draining),
        }))
    }

    /// The pool and, if it is a wildcard pool, the pools of its endpoints.
    fn pools(self, client: &mut ApiClient) -> Result<Vec<Pool>, CliError> {
        let mut pools: Vec<Pool> = client.read(&format!("{PREFIX}/pools"))?;
        pools.retain(|pool| {
            PoolName::parse_pool_or_endpoint(&pool.name)
                .is_ok_and(|own| own == *self.pool() || own.is_endpoint_of(self.pool()))
        });
        Ok(pools)
    }

    fn pool(&self) -> &PoolName {
        match self {
            Self::Target(place) => &place.pool,
            Self::Pool(name) => name,
        }
    }
}

impl fmt::Display for Drain<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Target(place) => write!(f, "{} in {}", place.address, place.pool),
            Self::Pool(name) => write!(f, "pool {name}"),
        }
    }
}
