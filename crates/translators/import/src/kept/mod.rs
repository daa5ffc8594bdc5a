//! Keeps the original behind Evenkeel, for the servers that need a decision.
//!
//! Such a server is reduced to the lines about its connections, and translated into one route to
//! the original (`draft::original_route`). A copy of the original's configuration listens on loopback, and reads
//! the client's address from a PROXY header. A server that is not for HTTP stays on its own port.

mod caddy;
mod haproxy;
mod nginx;
mod unrecorded;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crate::certbot::renewals::{self, Renewal};
use crate::nginx::read_keeping;
use crate::statement::inner_ports::{PortRules, has_record};
use crate::statement::{
    Challenges, Error, IncludeReader, Line, Note, Status, collect_notes, flattened,
};
use crate::{Dialect, SourceConfig, Translation};

/// The first line of every copy.
pub const COPY_HEADER: &str =
    "# Written by `evenkeel import --keep-original`. The next import replaces this file.\n";

/// A translation that leaves some servers to the original.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeptOriginal {
    /// Our configuration. A note with [`Status::Closed`] names a server that cannot be forwarded.
    pub translation: Translation,
    /// The configuration that the original must run with. `None` if it is not needed, or if a
    /// server cannot be forwarded.
    pub copy: Option<String>,
    /// Whether the copy replaces only one of the files that the original's configuration includes.
    pub is_partial: bool,
    /// The servers that the original goes on serving.
    pub servers: Vec<KeptServer>,
    /// The locations of those servers, and of the blocks that only they can use.
    pub blocks: Vec<String>,
    /// Whether Evenkeel serves no server itself.
    pub is_all_kept: bool,
    /// The names of nginx's servers, since the result does not list those of a default server.
    pub hosts: Vec<String>,
    /// The certificates of certbot that the switch affects.
    pub renewals: Vec<Renewal>,
}

/// A server, frontend or site that is left to the original.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeptServer {
    /// `FILE:LINE: NAME`.
    pub name: String,
    /// Otherwise, it keeps its own port.
    pub is_forwarded: bool,
    /// What must be settled before Evenkeel can serve it.
    pub decisions: Vec<Note>,
}

/// A block that is left to the original as a whole, or not at all.
struct Server {
    /// It identifies the block in each reading of the configuration.
    location: String,
    name: String,
    is_http: bool,
    /// The names in its lines, by which it may refer to other blocks.
    names: BTreeSet<String>,
    /// It computes the name of its backend.
    uses_any_backend: bool,
}

/// What is left to the original.
struct Selection {
    /// By their locations, with the decisions that have led to that.
    blocks: BTreeMap<String, Vec<Note>>,
    /// The locations of the servers that are not for HTTP.
    with_own_port: BTreeSet<String>,
    /// Also the settings that all servers share.
    is_all: bool,
    ports: Rc<PortRules>,
    challenges: Vec<Challenges>,
}

impl Server {
    fn new(block: &Line, name: &str, is_http: bool) -> Self {
        let words = flattened(block.children()).into_iter().flat_map(|line| line.rest(1));
        let names = words.flat_map(|word| word.split(['/', '$']).chain([word]));

        Self {
            location: block.location.clone(),
            name: name.to_owned(),
            is_http,
            names: names.map(str::to_owned).collect(),
            uses_any_backend: block.all("use_backend").iter().any(|one| one.word(1).contains('%')),
        }
    }

    /// Whether it may use the backend or upstream with this name.
    fn may_use(&self, name: &str) -> bool {
        self.uses_any_backend || self.names.contains(name)
    }
}

impl Selection {
    fn has(&self, block: &Line) -> bool {
        self.blocks.contains_key(&block.location)
    }

    fn add_all(&mut self, servers: &[Server], decisions: &[Note]) {
        self.is_all = true;
        for server in servers {
            self.blocks.entry(server.location.clone()).or_insert_with(|| decisions.to_vec());
        }
    }

    /// Adds the blocks that have one of these decisions, and the servers that use such a block.
    /// Returns false if there is no such block.
    fn add_causes(&mut self, lines: &[Line], servers: &[Server], decisions: &[Note]) -> bool {
        let locations: BTreeSet<_> = servers.iter().map(|server| &server.location).collect();
        let before = self.blocks.len();

        for block in flattened(lines).into_iter().filter(|line| line.block.is_some()) {
            let is_server = locations.contains(&block.location) && !block.is("http");
            let is_used_by_name = block.is("upstream, backend, listen");
            if !(is_server || is_used_by_name) {
                continue;
            }

            let mut own = collect_notes(std::slice::from_ref(block));
            own.retain(|note| decisions.contains(note));
            if own.is_empty() {
                continue;
            }

            self.blocks.entry(block.location.clone()).or_default().extend_from_slice(&own);
            if is_used_by_name {
                self.add_users(block.word(1), servers, &own);
            }
        }
        self.blocks.len() > before
    }

    fn add_users(&mut self, backend: &str, servers: &[Server], decisions: &[Note]) {
        for user in servers.iter().filter(|server| server.may_use(backend)) {
            let is_new = !self.blocks.contains_key(&user.location);
            self.blocks.entry(user.location.clone()).or_default().extend_from_slice(decisions);

            // HAProxy's `listen` is also a backend.
            if let Some(name) = user.name.strip_prefix("listen ").filter(|_| is_new) {
                self.add_users(name, servers, decisions);
            }
        }
    }
}

impl SourceConfig<'_> {
    /// Like [`SourceConfig::translate`], but each server that needs a decision is left to the original.
    ///
    /// `earlier_copy` is the copy that the result replaces, or empty. Its ports keep their addresses.
    ///
    /// # Errors
    /// Like [`SourceConfig::translate`], for pen, and if nothing would be left for Evenkeel.
    pub fn keep_original(&self, earlier_copy: &str) -> Result<KeptOriginal, Error> {
        if !earlier_copy.is_empty() && !has_record(earlier_copy) {
            let anew = self.keep_original("")?;
            let copy = anew.copy.as_deref().unwrap_or_default();
            if unrecorded::keeps_servers(earlier_copy, copy) {
                return Ok(anew);
            }
        }

        let lines = self.read()?;
        let servers = match self.dialect {
            Dialect::Nginx => nginx::servers(&lines),
            Dialect::Haproxy => haproxy::servers(&lines, self.source)?,
            Dialect::Caddy => caddy::servers(&lines),
            Dialect::Pen => {
                return Err(Error::at(self.name, "pen cannot be told the addresses of clients"));
            }
        };

        let rules = PortRules::new(named_ports(&lines), earlier_copy).ok_or_else(|| {
            Error::at(self.name, "no range of ports is left for the original on loopback")
        })?;

        let lineages = renewals::lineages(self.dialect.program(), &lines, self.source);
        let challenges: Vec<_> =
            lineages.iter().filter_map(renewals::Lineage::routed_challenges).collect();

        let selection = self.select(&servers, &Rc::new(rules), &challenges)?;
        let keeps_port =
            |one: &Server| !one.is_http && selection.blocks.contains_key(&one.location);
        if !servers.is_empty() && servers.iter().all(keeps_port) {
            return Err(Error::at(self.name, "every port would stay with the original"));
        }

        let (draft, translation) = self.translate_lines(&self.reduced(&selection)?)?;
        let is_closed = translation.notes.iter().any(|note| note.status == Status::Closed);
        let is_needed = servers.iter().any(|one| selection.blocks.contains_key(&one.location));
        let ports = &draft.original_ports.by_name;
        let record = draft.original_ports.record(&selection.ports);
        let has_copy = is_needed && !is_closed;
        let copy = has_copy.then(|| self.copy(&lines, &selection, ports)).transpose()?;

        let is_all_kept =
            is_needed && servers.iter().all(|one| selection.blocks.contains_key(&one.location));
        let kept = |server: Server| {
            let mut decisions = selection.blocks.get(&server.location)?.clone();
            decisions.sort();
            decisions.dedup();
            let name = format!("{}: {}", server.location, server.name);
            Some(KeptServer { name, is_forwarded: server.is_http, decisions })
        };
        Ok(KeptOriginal {
            translation,
            copy: copy.map(|text| format!("{COPY_HEADER}{record}{text}")),
            is_partial: self.dialect == Dialect::Nginx && nginx::is_partial(&lines),
            servers: servers.into_iter().filter_map(kept).collect(),
            blocks: selection.blocks.keys().cloned().collect(),
            is_all_kept,
            hosts: nginx::exact_hosts(&lines),
            renewals: lineages.into_iter().filter_map(|own| own.renewal(&draft)).collect(),
        })
    }

    /// The configuration that the original must run with.
    fn copy(
        &self,
        lines: &[Line],
        selection: &Selection,
        ports: &BTreeMap<String, u16>,
    ) -> Result<String, Error> {
        Ok(match self.dialect {
            Dialect::Nginx => {
                let mut reader = IncludeReader::new(self.source);
                let written =
                    read_keeping(&mut reader, self.name, self.text, nginx::needs_no_change)?;
                nginx::copy(lines, &written, selection, ports)
            }
            Dialect::Haproxy => haproxy::copy(self.text, lines, selection, ports),
            Dialect::Caddy | Dialect::Pen => caddy::copy(lines, selection, ports),
        })
    }

    /// Leaves more and more to the original, until that settles no further decision.
    fn select(
        &self,
        servers: &[Server],
        ports: &Rc<PortRules>,
        challenges: &[Challenges],
    ) -> Result<Selection, Error> {
        let not_http = servers.iter().filter(|server| !server.is_http);
        let empty = || Selection {
            blocks: BTreeMap::new(),
            with_own_port: not_http.clone().map(|server| server.location.clone()).collect(),
            is_all: false,
            ports: Rc::clone(ports),
            challenges: challenges.to_vec(),
        };

        // These decisions are about Evenkeel itself, such as its access to certificates.
        let mut all = empty();
        all.add_all(servers, &[]);
        let lasting = self.decisions(&self.reduced(&all)?);

        let mut selection = empty();
        while !selection.is_all {
            let lines = self.reduced(&selection)?;
            let mut decisions = self.decisions(&lines);
            decisions.retain(|note| !lasting.contains(note));

            if decisions.is_empty() {
                break;
            }
            if !selection.add_causes(&lines, servers, &decisions) {
                selection.add_all(servers, &decisions);
            }
        }
        Ok(selection)
    }

    /// Lines that cannot be translated at all count as one decision.
    fn decisions(&self, lines: &[Line]) -> Vec<Note> {
        match self.translate_lines(lines) {
            Ok((_, Translation { mut notes, .. })) => {
                notes.retain(|note| note.status.needs_decision());
                notes
            }
            Err(error) => {
                vec![Note { status: Status::Closed, why: error.to_string(), quote: String::new() }]
            }
        }
    }

    /// The part that Evenkeel takes over. It is read anew, since a translation leaves its notes in it.
    fn reduced(&self, selection: &Selection) -> Result<Vec<Line>, Error> {
        let lines = self.read()?;
        Ok(match self.dialect {
            Dialect::Nginx => nginx::reduced(&lines, selection),
            Dialect::Haproxy => haproxy::reduced(&lines, selection),
            Dialect::Caddy | Dialect::Pen => caddy::reduced(&lines, selection),
        })
    }
}

/// All numbers in the original that could be ports.
fn named_ports(lines: &[Line]) -> BTreeSet<u16> {
    let words = flattened(lines).into_iter().flat_map(|line| line.words());
    let numbers = words.flat_map(|word| word.split(|c: char| !c.is_ascii_digit()));
    numbers.filter_map(|digits| digits.parse().ok()).collect()
}

/// The lines of a block that begin with one of these phrases.
fn only(block: &Line, phrases: &str) -> Vec<Line> {
    block.all(phrases).into_iter().cloned().collect()
}
