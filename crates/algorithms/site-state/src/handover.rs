//! The records that carry the states to the new process of an upgrade.
//!
//! The lines of a record are its version, the listener, the site, its flags, its served clients, the
//! pool and the outcome of its trouble, its impairment, and the clients that are no strangers. An
//! absent value is an empty line.

use evenkeel_outcomes::{Outcome, Scope, SiteKey};
use evenkeel_types::Reason;

use crate::impairment::{Impairment, Share, Symptom};
use crate::site::{Site, Trouble};
use crate::sites::Sites;

const VERSION: &str = "site-state-1";

impl Sites {
    /// One record for each site.
    pub fn export(&self) -> Vec<String> {
        self.iter().map(|(key, site)| export(key, site)).collect()
    }

    /// Applies a record of [`Self::export`], and ignores any other text.
    pub fn inherit(&mut self, record: &str, now: u64) {
        if record.starts_with(VERSION)
            && let Some((key, site)) = parse(record, now)
        {
            self.0.entry(key).or_insert(site);
        }
    }
}

fn export(key: &SiteKey, site: &Site) -> String {
    let flags =
        [("down", site.is_down), ("working", site.is_working), ("content", site.has_content)];
    let flags: Vec<_> = flags.iter().filter(|(_, is_set)| *is_set).map(|(word, _)| *word).collect();
    let clients: Vec<_> =
        site.usual.clients.addresses().map(|address| address.to_string()).collect();
    let known: Vec<_> = site.usual.visits.known().map(|address| address.to_string()).collect();

    let pool = site.trouble().and_then(|trouble| trouble.scope.pool.as_ref());
    let outcome = site.trouble().and_then(|trouble| trouble.outcome);
    let lines = [
        VERSION.to_owned(),
        key.listener.to_string(),
        key.name.as_deref().unwrap_or_default().to_owned(),
        flags.join(" "),
        clients.join(" "),
        pool.map(ToString::to_string).unwrap_or_default(),
        outcome.map(|Outcome { status, reason }| format!("{status} {reason}")).unwrap_or_default(),
        site.impairment.as_ref().and_then(export_impairment).unwrap_or_default(),
        known.join(" "),
    ];
    lines.join("\n")
}

fn export_impairment(impairment: &Impairment) -> Option<String> {
    let Impairment { is_severe, usual, at_first: Share { bad, total }, .. } = impairment;
    let symptom = match impairment.symptom {
        Symptom::Failing => "failing",
        Symptom::Slow => "slow",
        Symptom::Rejected | Symptom::Denied => return None,
    };
    Some(format!("{symptom} {is_severe} {usual} {bad} {total}"))
}

fn parse(record: &str, now: u64) -> Option<(SiteKey, Site)> {
    let lines: Vec<_> = record.split('\n').collect();
    let [VERSION, listener, name, flags, clients, pool, outcome, impairment, known, ..] = lines[..]
    else {
        return None;
    };
    let key =
        SiteKey { listener: listener.parse().ok()?, name: (!name.is_empty()).then(|| name.into()) };

    let mut site = Site::default();
    for address in clients.split(' ').filter_map(|text| text.parse().ok()) {
        site.record_success(Some(address), now);
    }
    for address in known.split(' ').filter_map(|text| text.parse().ok()) {
        site.usual.visits.inherit(address);
    }
    site.is_down = flags.contains("down");
    site.is_working = flags.contains("working");
    site.has_content = flags.contains("content");

    let scope = Scope { site: key.clone(), route: key.name.clone(), pool: pool.parse().ok() };
    site.trouble = Some(Trouble { scope, outcome: parse_outcome(outcome), last: now });
    site.impairment = parse_impairment(impairment, now);
    Some((key, site))
}

fn parse_outcome(text: &str) -> Option<Outcome> {
    let (status, word) = text.split_once(' ')?;
    let reason = Reason::ALL.iter().copied().find(|reason| reason.as_str() == word)?;
    Some(Outcome { status: status.parse().ok()?, reason })
}

fn parse_impairment(text: &str, now: u64) -> Option<Impairment> {
    let words: Vec<_> = text.split(' ').collect();
    let [symptom, is_severe, usual, bad, total] = words[..] else { return None };
    let symptom = if symptom == "slow" { Symptom::Slow } else { Symptom::Failing };

    let mut impairment =
        Impairment::new(symptom, is_severe.parse().ok()?, usual.parse().ok()?, now);
    impairment.at_first = Share { bad: bad.parse().ok()?, total: total.parse().ok()? };
    Some(impairment)
}
