//! Describes what labels become, with the translation and the checks of a running process.

use std::collections::BTreeSet;

use evenkeel_config::contribution::{Contributions, Merged};
use evenkeel_config::edit::RouteKeys;
use evenkeel_config::{Config, Docker, Origin, conditions_text};
use evenkeel_translation::{Note, Status};
use serde_json::Value as Json;

use crate::containers::{ContainerReader, name};
use crate::definition::{RouterFindings, object};
use crate::labels::translate;

/// What the labels of some containers become. It omits their values, which may be password hashes.
#[derive(Debug, Default)]
pub struct LabelReport {
    /// The text for the user.
    pub lines: Vec<String>,
    /// The differences from Traefik, and the problems of containers.
    pub notes: Vec<Note>,
}

struct Label<'c> {
    container: &'c str,
    key: &'c str,
}

impl LabelReport {
    /// `containers` are entries of Docker's `/containers/json`, and `sources` is empty.
    pub fn new(
        config: &Config,
        docker: &Docker,
        containers: &[Json],
        mut sources: Contributions,
    ) -> Self {
        let reader = ContainerReader {
            is_udp: false,
            daemon_host: "localhost",
            unhealthy: &[],
            all: containers,
            unshared_networks: &[],
            remote_networks: None,
        };
        let (contribution, mut findings) = translate(config, docker, &reader, containers);
        sources.set("docker", contribution);
        let merged = sources.merge(config);

        let labels: Vec<_> = containers.iter().flat_map(Label::all).collect();
        for label in labels.iter().filter(|label| label.key.starts_with("evenkeel.route.")) {
            findings.routers.entry(label.router().unwrap_or_default()).or_default();
        }

        let mut report = Self::default();
        for (router, found) in &findings.routers {
            report.lines.push(router.clone());
            let used = labels.iter().filter(|label| label.is_used_by(router, found));
            let keys: BTreeSet<_> =
                used.map(|label| format!("  label {}{}", label.key, label.remark())).collect();
            report.lines.extend(keys);
            report.add_result(router, found, &merged);
            report.lines.push(String::new());
        }

        for label in &labels {
            if !findings.routers.iter().any(|(router, found)| label.is_used_by(router, found)) {
                report.lines.push(format!(
                    "{}: {} {}",
                    label.container,
                    label.key,
                    label.meaning()
                ));
            }
        }

        report.lines.extend(findings.problems.iter().map(|note| format!("problem: {}", note.why)));
        report.notes.extend(findings.problems);
        report
    }

    fn add_result(&mut self, router: &str, found: &RouterFindings, merged: &Merged) {
        let is_own =
            |origin: &Option<Origin>| origin.as_ref().is_some_and(|own| *own.name == *router);
        let mut has_route = false;
        for listener in &merged.config.listeners {
            for route in listener.routes().iter().filter(|route| is_own(&route.origin)) {
                has_route = true;
                self.lines.push(format!(
                    "  route on {}: {}",
                    listener.name,
                    conditions_text(&route.when)
                ));
                let keys = RouteKeys::of(route).lines().into_iter();
                let shown =
                    keys.filter(|(key, _)| !matches!(key.as_str(), "name" | "when" | "rank"));
                self.lines.extend(shown.map(|(key, value)| format!("    {key} = {value}")));
            }
        }

        self.lines.extend(found.pool_keys.iter().map(|key| format!("  pool key {key}")));

        let mut notes: Vec<_> = found.notes(router).collect();
        let mut add = |status, why: &str| {
            notes.push(Note { status, why: why.to_owned(), quote: router.to_owned() });
        };

        let rejections = merged.rejected.iter().filter(|one| *one.origin.name == *router);
        let messages: BTreeSet<_> =
            rejections.flat_map(|one| &one.problems).map(|problem| &problem.message).collect();
        messages.iter().for_each(|message| add(Status::Closed, message));
        if messages.is_empty() && !has_route && !found.is_unneeded {
            add(Status::Required, "it is not served");
        }

        for Note { status, why, .. } in &notes {
            let word = if status.needs_decision() { status.as_str() } else { "differs" };
            self.lines.push(format!("  {word}: {why}"));
        }
        if !found.is_unneeded {
            self.notes.extend(notes);
        }
    }
}

impl<'c> Label<'c> {
    fn all(container: &'c Json) -> impl Iterator<Item = Self> {
        let keys = container["Labels"].as_object().into_iter().flatten().map(|(key, _)| key);
        let is_read = |key: &&String| {
            ["traefik", "evenkeel"].iter().any(|start| key.to_lowercase().starts_with(start))
        };
        keys.filter(is_read).map(|key| Self { container: name(container), key })
    }

    fn router(&self) -> Option<String> {
        match self.key.split('.').collect::<Vec<_>>()[..] {
            ["evenkeel", "route", name, ..] => Some(object(name, self.container)),
            [_, _, _, name, ..] if self.is_below("routers") => Some(object(name, self.container)),
            _ => None,
        }
    }

    fn is_below(&self, table: &str) -> bool {
        self.key.to_lowercase().starts_with(&format!("traefik.http.{}.", table.to_lowercase()))
    }

    fn is_used_by(&self, router: &str, found: &RouterFindings) -> bool {
        self.router().is_some_and(|own| own.eq_ignore_ascii_case(router))
            || found.uses.iter().any(|table| self.is_below(table))
    }

    fn remark(&self) -> &'static str {
        match self.key.to_lowercase().split('.').skip(4).collect::<Vec<_>>()[..] {
            ["tls", "certresolver"] | ["tls", _, _] => {
                " (the listener's `tls` provides certificates)"
            }
            ["observability", _] | ["rulesyntax"] => " (has no effect)",
            _ => "",
        }
    }

    fn meaning(&self) -> &'static str {
        match &*self.key.to_lowercase() {
            "traefik.enable" => "decides whether its routers are served",
            "traefik.docker.network" => "selects its address",
            key if key.starts_with("evenkeel.") => "applies to its pools",
            _ => "is used by no router that is served",
        }
    }
}
