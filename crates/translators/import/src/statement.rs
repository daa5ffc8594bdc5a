//! The statements of the original configuration, and the status of each.

pub(crate) mod inner_ports;

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

pub(crate) use evenkeel_translation::{Note, Status};
use evenkeel_types::is_unsafe_char;

use self::inner_ports::PortRules;

/// How deep blocks and included files may be nested; a file that includes itself ends here.
pub(crate) const MAX_DEPTH: usize = 32;
/// The most text in all included files together.
const MAX_INCLUDED_BYTES: usize = 64 << 20;
/// The most missing files and variables that one run reports.
const MAX_PROBLEMS: usize = 50;
/// How much of a statement is quoted.
const MAX_QUOTED_CHARS: usize = 160;

/// The only access to what an original refers to. Relative paths begin at its folder.
pub trait Source {
    /// The names and texts of the files that match a pattern with `*`, sorted by name; empty if
    /// there is none.
    ///
    /// # Errors
    /// Why one of them cannot be read.
    fn files(&self, pattern: &str) -> Result<Vec<(String, String)>, Box<dyn std::error::Error>>;
    /// The path in a form that holds in any folder.
    fn absolute(&self, path: &str) -> String;
    /// Whether this is a folder.
    fn is_folder(&self, path: &str) -> bool;
    /// The names of all entries of a folder; `None` if it cannot be read.
    fn names_in(&self, _folder: &str) -> Option<Vec<String>> {
        None
    }
    /// A symbolic link below this folder that is absolute or leads out of it.
    ///
    /// # Errors
    /// Why the search is incomplete.
    fn link_out_of(&self, _folder: &str) -> Result<Option<String>, Box<dyn std::error::Error>> {
        Ok(None)
    }
    /// The files below this folder that have a name with a leading dot in their path, other than
    /// `.well-known`, in the form `/a/.b/c`. Leaves out the names that `is_skipped` accepts.
    ///
    /// # Errors
    /// Why the search is incomplete.
    fn hidden_files(
        &self,
        _folder: &str,
        _is_skipped: fn(&str) -> bool,
    ) -> Result<Vec<String>, Box<dyn std::error::Error>> {
        Ok(Vec::new())
    }
    /// The hosts of the certificate with these files; none if they cannot be read.
    fn certificate_names(&self, _chain: &str, _key: &str) -> Vec<String> {
        Vec::new()
    }
    /// The value of an environment variable.
    fn env(&self, name: &str) -> Option<String>;
    /// Whether the built-in CA certifies this host, so that it needs no issuer.
    fn is_local_host(&self, _host: &str) -> bool {
        false
    }
}

/// Why nothing was translated: `FILE:LINE: cause; remedy`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

impl Error {
    pub(crate) fn at(location: &str, message: &str) -> Self {
        Self(printable(&format!("{location}: {message}")))
    }
}

/// A statement, shared by everything that comes from it.
pub(crate) type Line = Rc<Statement>;

/// A directive, option or command; or a section with those in it.
#[derive(Debug, Default)]
pub(crate) struct Statement {
    /// `FILE:LINE`.
    pub(crate) location: String,
    words: Vec<String>,
    pub(crate) block: Option<Vec<Line>>,
    /// The positions in `block` by first word, since a block may have thousands of statements.
    positions: OnceCell<BTreeMap<String, Vec<usize>>>,
    notes: RefCell<Vec<(Status, String)>>,
    is_cited: Cell<bool>,
    /// The destinations that its variables were found to name.
    pub(crate) destinations: RefCell<BTreeSet<String>>,
    /// Set for a block whose requests are left to the original.
    pub(crate) forwarding: Option<Forwarding>,
    /// Set for a block that must serve the challenges of certbot before its own rules.
    pub(crate) challenges: Vec<Challenges>,
    /// Set if its only test of the client's address has all its values from this file.
    pub(crate) address_file: OnceCell<Rc<AddressFile>>,
}

/// A file with addresses, which the result can read itself.
#[derive(Debug)]
pub(crate) struct AddressFile {
    pub(crate) path: String,
    /// The name of its `[list.NAME]`.
    pub(crate) list_name: String,
}

/// The HTTP challenges for one certificate of certbot.
#[derive(Debug, Clone)]
pub(crate) struct Challenges {
    pub(crate) folder: String,
    pub(crate) port: u16,
    /// Empty if they are unknown.
    pub(crate) names: Vec<String>,
}

/// Marks a block as left to the original.
#[derive(Debug, Clone)]
pub(crate) struct Forwarding {
    /// Which ports the original may get on loopback.
    pub(crate) ports: Rc<PortRules>,
    /// Why its rules would not work behind a proxy.
    pub(crate) obstacle: Option<&'static str>,
    /// The original takes the client's address from a header of ours.
    pub(crate) reads_client_header: bool,
    /// The header in which the original's own proxies name the client, if the listener does not read it.
    pub(crate) relayed_header: Option<String>,
    /// The original counts the connections of each client.
    pub(crate) counts_connections: bool,
}

impl Forwarding {
    pub(crate) fn new(ports: &Rc<PortRules>, obstacle: Option<&'static str>) -> Self {
        Self {
            ports: Rc::clone(ports),
            obstacle,
            reads_client_header: false,
            relayed_header: None,
            counts_connections: false,
        }
    }
}

impl Statement {
    pub(crate) fn new(location: &str, words: &[impl AsRef<str>], block: Option<Vec<Line>>) -> Line {
        let words = words.iter().map(|word| word.as_ref().to_owned()).collect();
        Rc::new(Self { location: location.to_owned(), words, block, ..Self::default() })
    }

    /// A block that is left to the original, with only these of its lines.
    pub(crate) fn forwarded(block: &Self, lines: Vec<Line>, forwarding: Forwarding) -> Line {
        Rc::new(Self { forwarding: Some(forwarding), ..block.with_lines(lines) })
    }

    /// The same block, which also serves these challenges.
    pub(crate) fn with_challenges(&self, challenges: Vec<Challenges>) -> Line {
        Rc::new(Self { challenges, ..self.with_lines(self.children().to_vec()) })
    }

    /// The same block with other lines, and without notes.
    pub(crate) fn with_lines(&self, lines: Vec<Line>) -> Self {
        let (location, words) = (self.location.clone(), self.words.clone());
        Self {
            location,
            words,
            block: Some(lines),
            forwarding: self.forwarding.clone(),
            challenges: self.challenges.clone(),
            ..Self::default()
        }
    }

    pub(crate) fn words(&self) -> Vec<&str> {
        self.words.iter().map(String::as_str).collect()
    }

    /// Empty if there are not so many.
    pub(crate) fn word(&self, index: usize) -> &str {
        self.words.get(index).map_or("", String::as_str)
    }

    /// The words from this one on.
    pub(crate) fn rest(&self, index: usize) -> Vec<&str> {
        self.words.iter().skip(index).map(String::as_str).collect()
    }

    /// Whether it begins with one of these comma-separated phrases; a trailing `*` makes a word
    /// match as a prefix.
    pub(crate) fn is(&self, phrases: &str) -> bool {
        let fits = |(index, wanted): (usize, &str)| match wanted.strip_suffix('*') {
            Some(beginning) => self.word(index).starts_with(beginning),
            None => self.word(index) == wanted,
        };
        phrases.split(',').any(|phrase| phrase.split_ascii_whitespace().enumerate().all(fits))
    }

    pub(crate) fn children(&self) -> &[Line] {
        self.block.as_deref().unwrap_or_default()
    }

    /// The statements in it that begin with one of these phrases.
    pub(crate) fn all(&self, phrases: &str) -> Vec<&Line> {
        let children = self.children();
        let positions = self.positions.get_or_init(|| {
            let mut positions = BTreeMap::<_, Vec<_>>::new();
            for (at, line) in children.iter().enumerate() {
                positions.entry(line.word(0).to_owned()).or_default().push(at);
            }
            positions
        });
        let mut found = Vec::new();
        for first in phrases.split(',').filter_map(|phrase| phrase.split_ascii_whitespace().next())
        {
            match first.strip_suffix('*') {
                Some(prefix) => found.extend(
                    positions
                        .iter()
                        .filter(|(word, _)| word.starts_with(prefix))
                        .flat_map(|(_, at)| at),
                ),
                None => found.extend(positions.get(first).into_iter().flatten()),
            }
        }
        found.sort_unstable();
        found.dedup();
        found.into_iter().map(|at: &usize| &children[*at]).filter(|line| line.is(phrases)).collect()
    }

    pub(crate) fn note(&self, status: Status, why: &str) {
        let mut notes = self.notes.borrow_mut();
        let note = (status, printable(why));
        if !notes.contains(&note) {
            notes.push(note);
        }
    }

    /// Adds those notes of a copy that need a decision.
    pub(crate) fn add_decisions_of(&self, copy: &Self) {
        for (status, why) in
            copy.notes.borrow().iter().filter(|(status, _)| status.needs_decision())
        {
            self.note(*status, why);
        }
    }

    pub(crate) fn has_note(&self, status: Status) -> bool {
        self.notes.borrow().iter().any(|(own, _)| *own == status)
    }

    /// Adds the note of the first rule that matches this statement, and returns its status.
    pub(crate) fn remark(&self, remarks: &[NoteRule]) -> Option<Status> {
        let (status, _, why) = remarks.iter().find(|(_, phrases, _)| self.is(phrases))?;
        self.note(*status, why);
        Some(*status)
    }

    /// Notes an unknown directive if it is a timeout, which cannot restrict access. Returns whether it is.
    pub(crate) fn remark_timeout(&self) -> bool {
        let is_timeout = self.word(0).trim_end_matches('s').ends_with("timeout");
        if is_timeout {
            self.note(Status::Required, "this is not translated; see docs/guides/timeouts.md");
        }
        is_timeout
    }

    pub(crate) fn error(&self, message: &str) -> Error {
        Error::at(&self.location, message)
    }

    /// Its text for a comment in the result. Marks the statement as accounted for.
    pub(crate) fn cite(&self) -> String {
        self.is_cited.set(true);
        self.quote()
    }

    /// Its text, without accounting for it.
    pub(crate) fn quote(&self) -> String {
        let mut words: Vec<_> =
            self.words.iter().take(MAX_QUOTED_CHARS).map(String::as_str).collect();
        let password =
            words.iter().position(|word| matches!(*word, "password" | "insecure-password"));
        let password = password
            .or(self.is("api_token, token, auth_token, api_key, api_secret_key").then_some(0));
        if let Some(last) = password.or(self
            .is("stats auth, tcp-check send*, dns, acme_dns, eab, lb_policy cookie")
            .then_some(1))
        {
            words.splice(last + 1.., ["…"]);
        }
        let shown = |word: &&str| {
            if word.is_empty() || word.contains(' ') {
                format!("\"{word}\"")
            } else {
                (*word).to_owned()
            }
        };
        let mut text = words.iter().map(shown).collect::<Vec<_>>().join(" ");
        if let Some((end, _)) = text.char_indices().nth(MAX_QUOTED_CHARS) {
            text.replace_range(end.., "…");
        }
        printable(&format!("{}: {text}", self.location))
    }
}

/// A status, the phrases of the statements that have it ([`Statement::is`]), and the explanation.
pub(crate) type NoteRule = (Status, &'static str, &'static str);

/// The note for an unknown statement, which closes everything that it applies to.
pub(crate) const UNKNOWN_DIRECTIVE_NOTE: &str = "this is not understood, and may restrict access";

/// Removes the blocks at these locations. Those of nginx may be within `http`.
pub(crate) fn without_blocks(lines: &[Line], locations: &[String]) -> Vec<Line> {
    let keep = |line: &Line| match &line.block {
        Some(inner) if line.is("http") => {
            Some(Rc::new(line.with_lines(without_blocks(inner, locations))))
        }
        Some(_) if locations.contains(&line.location) => None,
        _ => Some(line.clone()),
    };
    lines.iter().filter_map(keep).collect()
}

/// These statements and all in them, in the order of the text.
pub(crate) fn flattened(lines: &[Line]) -> Vec<&Line> {
    lines.iter().flat_map(|line| std::iter::once(line).chain(flattened(line.children()))).collect()
}

/// All notes, including one for each statement that is neither cited nor noted. The most severe
/// come first, grouped by reason.
pub(crate) fn collect_notes(lines: &[Line]) -> Vec<Note> {
    let is_closed = |line: &&Line| line.has_note(Status::Closed);
    // An operator who opens a closed route must know about the rules behind it.
    let unused = if flattened(lines).iter().any(is_closed) {
        (
            Status::Missing,
            "this line has no effect, possibly only because a rule marked `closed` rejects its requests; review this line when you translate that rule",
        )
    } else {
        (Status::Unneeded, "it is overridden, or makes no difference to any request that is served")
    };
    let mut notes = Vec::new();
    let mut seen = BTreeSet::new();
    collect(lines, Some(unused), &mut notes);
    // A file that is included in many places has the same notes in each.
    notes.retain(|note| seen.insert((note.quote.clone(), note.why.clone())));
    notes.sort_by(|a, b| (a.status, &a.why).cmp(&(b.status, &b.why)));
    notes
}

fn collect(lines: &[Line], unused: Option<(Status, &str)>, notes: &mut Vec<Note>) {
    for line in lines {
        let is_noted = !line.notes.borrow().is_empty();
        let is_cited = line.is_cited.get();
        if let Some((status, why)) =
            unused.filter(|_| !is_noted && !is_cited && line.block.is_none())
        {
            line.note(status, why);
        }
        notes.extend(line.notes.borrow().iter().map(|(status, why)| Note {
            status: *status,
            quote: line.quote(),
            why: why.clone(),
        }));
        // If a whole block is left out, its note stands for all in it.
        collect(line.children(), unused.filter(|_| is_cited || !is_noted), notes);
    }
}

/// A line break would end a comment, and make the rest a part of the configuration.
fn printable(text: &str) -> String {
    text.chars().map(|c| if is_unsafe_char(c) { ' ' } else { c }).collect()
}

/// Reads included files within limits.
pub(crate) struct IncludeReader<'a> {
    pub(crate) source: &'a dyn Source,
    bytes: usize,
    /// The problems after which reading goes on, so that all are reported at once.
    problems: Vec<Error>,
}

impl<'a> IncludeReader<'a> {
    pub(crate) fn new(source: &'a dyn Source) -> Self {
        Self { source, bytes: 0, problems: Vec::new() }
    }

    /// Makes [`Self::finish`] fail.
    pub(crate) fn report(&mut self, problem: Error) {
        if self.problems.len() < MAX_PROBLEMS && !self.problems.contains(&problem) {
            self.problems.push(problem);
        }
    }

    /// The result of reading, or an error with one line for each problem.
    pub(crate) fn finish(mut self, read: Result<Vec<Line>, Error>) -> Result<Vec<Line>, Error> {
        if self.problems.is_empty() {
            return read;
        }

        self.problems.extend(read.err());
        let lines: Vec<_> = self.problems.into_iter().map(|Error(text)| text).collect();
        Err(Error(lines.join("\n")))
    }

    /// A file that is missing is an error in the end, since it may have access rules.
    pub(crate) fn include(
        &mut self,
        location: &str,
        pattern: &str,
        depth: usize,
    ) -> Result<Vec<(String, String)>, Error> {
        let failed = |why: &str| Error::at(location, &format!("cannot read {pattern}: {why}"));
        // As in `custom[.]conf`, which makes a file optional.
        let plain = pattern.replace("[.]", ".");
        if plain.contains(['?', '[']) {
            return Err(failed("the only wildcard is `*`; name the files"));
        }
        let files = self.source.files(&plain).map_err(|why| failed(&why.to_string()))?;
        self.bytes += files.iter().map(|(name, text)| name.len() + text.len()).sum::<usize>();
        if depth >= MAX_DEPTH || self.bytes > MAX_INCLUDED_BYTES {
            return Err(failed("too much is included; does a file include itself?"));
        }
        if files.is_empty() && !pattern.contains(['*', '[']) {
            self.report(failed("there is no such file; put it there, or remove this line"));
        }
        Ok(files)
    }
}
