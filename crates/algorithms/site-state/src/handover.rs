//! The records that carry the states to the new process of an upgrade, one for each destination.
//!
//! The lines of a record are its version, the listener, the site, its flags, its served clients, the
//! pool, the outcome of its last failure, `failing` if it is degraded, and the clients that are no
//! strangers. An absent value is an empty line. Two more lines have the served pages and the failed
//! pages.

use evenkeel_outcomes::{Outcome, Page, Scope, SiteKey};
use evenkeel_types::{PoolName, Reason};

use crate::destination::{Destination, State, Trouble};
use crate::experience::Requests;
use crate::site::Site;
use crate::sites::Sites;

const VERSION: &str = "site-state-1";

impl Sites {
    /// The records of all sites.
    pub fn export(&self) -> Vec<String> {
        self.export_from(None)
    }

    /// The records of the destinations that are degraded or down.
    pub fn export_troubles(&self) -> Vec<String> {
        self.export_from(Some(State::Degraded))
    }

    /// Applies a record of [`Self::export`], and ignores any other text.
    pub fn inherit(&mut self, record: &str, now: u64) {
        if !record.starts_with(VERSION) {
            return;
        }

        let lines: Vec<_> = record.split('\n').collect();
        let [VERSION, listener, name, _, _, pool, _, _, known, ..] = lines[..] else { return };
        let Ok(listener) = listener.parse() else { return };

        let key = SiteKey { listener, name: (!name.is_empty()).then(|| name.into()) };
        let scope = Scope { site: key.clone(), route: None, pool: pool.parse().ok() };
        let site = self.add_site(&key);
        parse_list(known).for_each(|address| site.visits.inherit(address));

        if let Some(destination) = parse(&lines, &scope, now) {
            site.failing.insert(scope.pool.clone());
            site.destinations.entry(scope.pool).or_insert(destination);
        }
    }

    fn export_from(&self, least: Option<State>) -> Vec<String> {
        let mut records = Vec::new();
        for (key, site) in self.iter() {
            let destinations = site.destinations.iter().filter(|(_, one)| one.state >= least);
            for (pool, destination) in destinations {
                records.push(export(key, site, pool.as_ref(), destination));
            }
        }
        records
    }
}

fn export(key: &SiteKey, site: &Site, pool: Option<&PoolName>, own: &Destination) -> String {
    let flags = [
        ("down", own.state == Some(State::Down)),
        ("working", matches!(own.state, Some(State::Working | State::Degraded))),
        ("content", own.has_content),
    ];
    let served = own.clients.iter().filter(|client| client.last_served.is_some());
    let outcome = own.trouble.as_ref().and_then(|trouble| trouble.outcome);
    let failed_pages = own.streak.pages.iter().flatten().filter(|page| !page.is_minor);
    // Without failed pages, the next process ends the trouble with any success.
    let failed_pages = failed_pages.filter(|_| !own.streak.is_of_assets());

    let lines = [
        VERSION.to_owned(),
        key.listener.to_string(),
        key.name.as_deref().unwrap_or_default().to_owned(),
        join(flags.iter().filter(|(_, is_set)| *is_set).map(|(word, _)| word)),
        join(served.filter_map(|client| client.address)),
        pool.map(ToString::to_string).unwrap_or_default(),
        outcome.map(|Outcome { status, reason }| format!("{status} {reason}")).unwrap_or_default(),
        if own.state == Some(State::Degraded) { "failing false 1 0 0" } else { "" }.to_owned(),
        join(site.visits.known()),
        join(own.served_pages.iter()),
        join(failed_pages.map(|page| page.id)),
    ];
    lines.join("\n")
}

/// `None` if the state is unknown.
fn parse(lines: &[&str], scope: &Scope, now: u64) -> Option<Destination> {
    let [_, _, _, flags, clients, _, outcome, impairment, _, ref pages @ ..] = *lines else {
        return None;
    };
    let state = match (flags.contains("down"), impairment.starts_with("failing")) {
        (true, _) => State::Down,
        (false, true) => State::Degraded,
        (false, false) if flags.contains("working") => State::Working,
        (false, false) => return None,
    };

    let mut destination = Destination {
        state: Some(state),
        has_content: flags.contains("content"),
        served_pages: parse_list(pages.first().unwrap_or(&"")).collect(),
        ..Destination::default()
    };
    for client in parse_list(clients).map(Some) {
        let outcome = Outcome::of_status(200);
        let requests = Requests { scope, client, page: None, outcome, count: 1 };
        destination.clients.record(&requests, false, now);
    }
    if state == State::Working {
        return Some(destination);
    }

    let outcome = parse_outcome(outcome);
    destination.trouble =
        Some(Trouble { scope: scope.clone(), outcome, first: now, last: now, is_partial: false });

    // If the failed pages are not known, any success of the site ends the trouble.
    let failed = parse_list(pages.get(1).unwrap_or(&""));
    destination.streak.failures = 1;
    destination.streak.pages = failed.map(|id| Some(Page { id, is_minor: false })).collect();
    if destination.streak.pages.is_empty() {
        destination.streak.pages.push(None);
    }
    Some(destination)
}

fn parse_outcome(text: &str) -> Option<Outcome> {
    let (status, word) = text.split_once(' ')?;
    let reason = Reason::ALL.iter().copied().find(|reason| reason.as_str() == word)?;
    Some(Outcome { status: status.parse().ok()?, reason })
}

fn parse_list<T: std::str::FromStr>(line: &str) -> impl Iterator<Item = T> {
    line.split(' ').filter_map(|word| word.parse().ok())
}

fn join(words: impl Iterator<Item = impl ToString>) -> String {
    words.map(|word| word.to_string()).collect::<Vec<_>>().join(" ")
}
