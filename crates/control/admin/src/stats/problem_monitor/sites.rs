//! Relates findings to the sites that they concern.

use std::collections::{BTreeSet, HashMap, HashSet};

use evenkeel_admin_api::{ProblemKind as Kind, Severity};
use evenkeel_diagnosis::Finding;
use evenkeel_outcomes::Scope;
use evenkeel_state::Snapshot;
use evenkeel_types::Reason;

const MAX_SITES: usize = 100;

pub(super) fn add_sites(findings: &mut [Finding], snapshot: &Snapshot) {
    if findings.iter().all(|finding| finding.scopes.is_empty() && pool_of(finding).is_none()) {
        return;
    }

    let mut names = HashSet::new();
    let mut by_pool = HashMap::<_, BTreeSet<_>>::new();
    for route in snapshot.config.listeners.iter().flat_map(|listener| listener.routes()) {
        let Some(site) = &route.site else { continue };
        names.insert(site.name.as_str());
        for pool in route.action.pools() {
            by_pool.entry(pool.as_str()).or_default().insert(site.name.as_str());
        }
    }

    for finding in findings {
        let of_scopes = finding.scopes.iter().filter_map(|scope| scope.site.name.as_deref());
        let mut sites: BTreeSet<_> = of_scopes.filter(|name| names.contains(name)).collect();
        sites.extend(pool_of(finding).and_then(|pool| by_pool.get(pool)).into_iter().flatten());

        finding.sites = sites.into_iter().take(MAX_SITES).map(str::to_owned).collect();
        if pool_of(finding).is_some() {
            name_sites(finding);
        }
    }
}

/// Makes the 503s of a site that is switched off as a whole a notice. A single closed route is no such
/// evidence, since a mistyped path can lead all requests to it.
pub(super) fn excuse_switched_off(finding: &mut Finding, snapshot: &Snapshot) {
    let is_switched_off = |scope: &Scope| {
        let listener = snapshot.listeners.get(&scope.site.listener);
        let mut routes = listener.into_iter().flat_map(|view| view.config.routes());
        routes.any(|route| {
            route.is_site()
                && route.policies.maintenance
                && scope.site.name.as_deref() == Some(&*route.label)
        })
    };

    let is_of_maintenance = finding.outcome.is_some_and(|it| it.reason == Reason::Maintenance);
    if is_of_maintenance && finding.scopes.iter().all(is_switched_off) {
        finding.severity = Severity::Notice;
        finding.undo = None;
    }
}

/// The operator knows a site by its name, which its pool need not have.
fn name_sites(finding: &mut Finding) {
    let names = match &finding.sites[..] {
        [] => return,
        [only] if finding.message.contains(only) => return,
        [only] => only.clone(),
        [first, second] => format!("{first} and {second}"),
        [first, others @ ..] => format!("{first} and {} more sites", others.len()),
    };
    finding.message.push_str(&format!(" This affects {names}."));
}

/// The pool whose targets a finding is about.
fn pool_of(finding: &Finding) -> Option<&str> {
    match finding.key.kind {
        Kind::PoolUnavailable
        | Kind::TargetsDown
        | Kind::SeveralPrimaries
        | Kind::DiscoveryFailing => finding.key.subject.as_deref(),
        _ => None,
    }
}
