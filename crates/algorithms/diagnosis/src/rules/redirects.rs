//! Finds redirects that lead back to where they began.

use std::collections::HashMap;

use evenkeel_admin_api::{ProblemKind, Severity};
use evenkeel_outcomes::{Redirect, RedirectChain};
use evenkeel_types::Reason;

use super::evidence;
use crate::finding::Finding;
use crate::samples::{MIN_SAMPLES, Sample, Samples, by_path, matching, weight};
use crate::traffic::{RouteTraffic, Traffic};

/// For how long the paths of a loop have not been served.
const MIN_UNSERVED_SECONDS: u64 = 4;

pub(super) fn find(route: &RouteTraffic<'_>, traffic: &Traffic<'_>) -> Option<Finding> {
    let recent = route.recent_samples();
    let redirected = matching(&recent, |sample| sample.request.facts.redirect.is_some());
    if redirected.len() < MIN_SAMPLES {
        return None;
    }

    let targets = constant_redirects(traffic.samples, route.from);
    let looping = matching(&redirected, |sample| loop_length(&targets, sample).is_some());
    if looping.len() < MIN_SAMPLES || !traffic.samples.would_show(&looping) {
        return None;
    }

    let (path, own) = by_path(&looping).into_iter().next()?;
    let example = own.last()?;
    let sender = example.outcome()?.reason;
    let length = loop_length(&targets, example)?;

    let text = "clients are redirected in a loop";
    let mut finding = route.finding(ProblemKind::RedirectLoop, Severity::Critical, text);
    finding.affected = weight(&looping);
    finding.seconds = Some(own.first()?.second..=example.second);

    let destination = if length == 1 { "its own URL" } else { "a URL that leads back to it" };
    finding.add_evidence(&format!("{} redirects {path} to {destination}", name_of(sender)));
    finding.fix = Some(fix(sender, length).to_owned());
    if (sender, length) == (Reason::Finished, 1)
        && let Some(proxy) = evidence::untrusted_proxy(&looping)
    {
        evidence::add_untrusted_proxy(&mut finding, proxy);
    }
    Some(finding)
}

/// The samples that were part of a loop in the last minute, without getting a new cookie.
pub(crate) fn proven_loops<'s>(among: &[&'s Sample], samples: &Samples) -> Vec<&'s Sample> {
    let targets = constant_redirects(samples, 0);

    matching(among, |sample| {
        sample.request.facts.exact_redirect.is_some() && loop_length(&targets, sample).is_some()
    })
}

/// Where URLs have redirected to since the second `from`. A redirect is left out if its path has been
/// served shortly before it or since, as when a page redirects once to set a cookie or to log in.
fn constant_redirects(samples: &Samples, from: u64) -> HashMap<u32, u32> {
    let recent = || samples.iter().filter(|sample| sample.second >= from);

    let mut served = HashMap::new();
    for sample in recent() {
        if sample.outcome().is_some_and(|outcome| matches!(outcome.status, 200..300 | 304)) {
            served.insert((&sample.request.scope.site, &sample.path), sample.second);
        }
    }

    let mut targets = HashMap::new();
    for sample in recent() {
        let last_served = served.get(&(&sample.request.scope.site, &sample.path));
        if let Some(Redirect { from, to }) = sample.request.facts.redirect
            && last_served.is_none_or(|second| second + MIN_UNSERVED_SECONDS < sample.second)
        {
            targets.insert(from, to);
        }
    }
    targets
}

/// After how many redirects the client of a sample is back at its URL. A loop is reported once, at
/// its URL with the lowest hash.
fn loop_length(targets: &HashMap<u32, u32>, sample: &Sample) -> Option<usize> {
    let start = sample.request.facts.redirect?.from;

    match RedirectChain::follow(start, &|url| targets.get(&url).copied()) {
        RedirectChain::Cycle { length, lowest_url } if lowest_url == start => Some(length),
        _ => None,
    }
}

fn name_of(sender: Reason) -> &'static str {
    match sender {
        Reason::RouteResponse => "The route",
        Reason::AuthRefused | Reason::LoginResponded => "The route's authentication",
        Reason::ScriptResponded | Reason::FilterAnswered => "A script or filter",
        _ => "The application",
    }
}

fn fix(sender: Reason, length: usize) -> &'static str {
    match (sender, length) {
        (Reason::AuthRefused | Reason::LoginResponded, _) => {
            "Give the login page a route without the guard (`skip_guards`), and check that browsers \
             send the login's cookie to this host."
        }
        (Reason::Finished, 1) => {
            "Make the application trust X-Forwarded-Proto and X-Forwarded-Host, or turn off its own \
             redirect to HTTPS or to its host name."
        }
        (_, 1) => {
            "Exclude the destination from the `redirect`. If a CDN or proxy in front terminates \
             TLS, make it connect with HTTPS."
        }
        _ => {
            "Remove one of the redirects: `redirect`, `redirect_from` and the application must \
             agree on the host and the path. If a login is involved, check its cookie, and the \
             pool's `affinity`."
        }
    }
}
