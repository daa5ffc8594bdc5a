//! What all readers share: the lists of problems and hints, and access to the outside world.

use std::any::Any;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use evenkeel_tls::TrustStore;
use evenkeel_types::BindAddr;

use super::file_cache::FileCache;
use crate::definition::Section;
use crate::diagnostics::problem::{PendingDiagnostic, Position};
use crate::limits::{MAX_HINTS, MAX_PROBLEMS};
use crate::source::Source;
use crate::values::unsafe_chars::escape_unsafe_chars;

/// Lists all tables of a configuration, beginning with the top level.
pub type Catalog = fn() -> Vec<&'static Section>;

/// The state of reading one configuration.
///
/// The readers of routes and pools use only its methods, and none of its public fields. The methods
/// count their [uses](Self::uses), which decide whether a reload may skip a reader.
pub struct ReadContext<'s> {
    source: &'s dyn Source,
    uses: Cell<usize>,
    /// A file could not be read, so missing names may be defined in it.
    pub is_incomplete: Cell<bool>,
    /// Routes and certificates may be contributed later, so a listener needs none yet.
    pub has_sources: Cell<bool>,
    /// The file has neither `[cluster]` nor `[sync]`.
    pub is_alone: Cell<bool>,
    /// All tables, to say where a misplaced key belongs.
    pub(super) catalog: Catalog,
    /// What the readers of particular tables share; see [`ReadContext::shared`].
    shared: RefCell<Vec<Rc<dyn Any>>>,
    service_authorities: FileCache<Arc<TrustStore>>,
    /// The authorities that the system trusts, read once for all pools.
    authorities: OnceCell<Result<Arc<TrustStore>, String>>,
    /// The pools that were named so far, for the checks across tables.
    pub pool_references: RefCell<Vec<PoolReference>>,
    /// The addresses to listen on so far, for the checks across tables.
    pub binds: RefCell<Vec<Bind>>,
    /// Where the sites name their hosts.
    pub site_hosts: RefCell<HashMap<String, Position>>,
    problems: DiagnosticList,
    hints: DiagnosticList,
}

/// Where a pool's name is used.
#[derive(Debug)]
pub struct PoolReference {
    /// The name of the pool.
    pub name: String,
    /// Where it is written.
    pub position: Position,
}

/// A listen address and its owner.
pub struct Bind {
    /// The address.
    pub address: BindAddr,
    /// UDP and TCP ports are independent.
    pub is_udp: bool,
    /// Only listeners bind a virtual address with `IP_FREEBIND`.
    pub is_listener: bool,
    /// For example `listener "web"`.
    pub owner: String,
    /// `None` if the address is a default.
    pub position: Option<Position>,
}

/// As many findings as will be displayed; further ones are only counted.
pub struct DiagnosticList {
    max: usize,
    list: RefCell<Vec<PendingDiagnostic>>,
    omitted: Cell<usize>,
}

impl<'s> ReadContext<'s> {
    /// A context without problems.
    pub fn new(source: &'s dyn Source, catalog: Catalog) -> Self {
        let problems = DiagnosticList::new(MAX_PROBLEMS);
        let hints = DiagnosticList::new(MAX_HINTS);
        let (is_incomplete, authorities, pool_references, binds) = Default::default();
        Self {
            source,
            uses: Cell::new(0),
            is_incomplete,
            has_sources: Cell::new(false),
            is_alone: Cell::default(),
            catalog,
            shared: RefCell::default(),
            service_authorities: FileCache::default(),
            authorities,
            pool_references,
            binds,
            site_hosts: RefCell::default(),
            problems,
            hints,
        }
    }

    /// How often readers have consulted or changed this context, which includes every problem and
    /// hint. If reading a table leaves the count unchanged, the result depends on that table alone.
    pub fn uses(&self) -> usize {
        self.uses.get()
    }

    fn count_use(&self) {
        self.uses.set(self.uses.get() + 1);
    }

    /// The only access to files and variables.
    pub fn source(&self) -> &'s dyn Source {
        self.count_use();
        self.source
    }

    /// The authorities of the services that are reached by URL.
    pub(crate) fn service_authorities(&self) -> &FileCache<Arc<TrustStore>> {
        self.count_use();
        &self.service_authorities
    }

    /// The one value of this type that all readers share. It is created at its first use.
    pub fn shared<T: Default + 'static>(&self) -> Rc<T> {
        self.count_use();
        let mut all = self.shared.borrow_mut();
        let known = all.iter().find_map(|value| Rc::clone(value).downcast().ok());

        known.unwrap_or_else(|| {
            let new = Rc::new(T::default());
            all.push(Rc::clone(&new) as Rc<dyn Any>);
            new
        })
    }

    /// Reports a key `shared` if there is no node to share with.
    pub fn check_peers(&self, position: &Position) {
        self.count_use();
        if self.is_alone.get() {
            let advice = "add [cluster], [sync] or `fleet.secret`, or remove `shared`".to_owned();
            self.problem(position, "`shared` needs [cluster] or [sync]".to_owned(), Some(advice));
        }
    }

    /// A context that omits no problem.
    pub fn with_all_problems(source: &'s dyn Source, catalog: Catalog) -> Self {
        Self { problems: DiagnosticList::new(usize::MAX), ..Self::new(source, catalog) }
    }

    /// Records that the pool `name` must exist.
    pub fn refer_to_pool(&self, name: &str, position: &Position) {
        self.count_use();
        let reference = PoolReference { name: name.to_owned(), position: position.clone() };
        self.pool_references.borrow_mut().push(reference);
    }

    /// Records a TCP address that `owner`, which is not a listener, listens on.
    pub fn reserve(&self, address: &BindAddr, owner: &str, position: Option<Position>) {
        self.count_use();
        self.binds.borrow_mut().push(Bind {
            address: address.clone(),
            is_udp: false,
            is_listener: false,
            owner: owner.to_owned(),
            position,
        });
    }

    /// The authorities that the system trusts, or why there are none.
    pub fn authorities(&self) -> Result<Arc<TrustStore>, String> {
        self.count_use();
        let read = || {
            let list = self.source.authorities(None)?;
            TrustStore::from_bundle(&list)
                .map(Arc::new)
                .ok_or_else(|| "none of them is usable".to_owned())
        };
        self.authorities.get_or_init(read).clone()
    }

    /// Reports a problem, which makes the configuration invalid.
    pub fn problem(&self, position: &Position, message: impl Into<String>, advice: Option<String>) {
        self.add(PendingDiagnostic { advice, ..PendingDiagnostic::new(position, message) });
    }

    /// Reports a problem that has further details.
    pub fn add(&self, diagnostic: PendingDiagnostic) {
        self.count_use();
        self.problems.add(diagnostic);
    }

    /// Reports something harmless that is probably unintended.
    pub fn hint(&self, position: &Position, message: impl Into<String>, advice: impl Into<String>) {
        self.count_use();
        self.hints.add(PendingDiagnostic::new(position, message).with_advice(advice));
    }

    /// Whether further problems will not be displayed, so that computing advice for them is
    /// pointless.
    pub fn is_full(&self) -> bool {
        self.problems.list.borrow().len() >= MAX_PROBLEMS
    }

    /// Whether a problem has been reported.
    pub fn has_problems(&self) -> bool {
        self.count() > 0
    }

    /// How many problems there are so far.
    pub fn count(&self) -> usize {
        self.problems.list.borrow().len().saturating_add(self.problems.omitted.get())
    }

    /// Removes and returns all problems so far.
    pub fn take_problems(&self) -> Vec<PendingDiagnostic> {
        self.problems.omitted.set(0);
        self.problems.list.take()
    }

    /// Problems and hints.
    pub fn into_diagnostics(self) -> (DiagnosticList, DiagnosticList) {
        (self.problems, self.hints)
    }
}

impl DiagnosticList {
    fn new(max: usize) -> Self {
        Self { max, list: RefCell::default(), omitted: Cell::new(0) }
    }

    fn add(&self, mut diagnostic: PendingDiagnostic) {
        let mut list = self.list.borrow_mut();
        if list.len() >= self.max {
            self.omitted.set(self.omitted.get().saturating_add(1));
            return;
        }
        diagnostic.message = escape_unsafe_chars(&shortened(diagnostic.message));
        diagnostic.advice = diagnostic.advice.map(|advice| escape_unsafe_chars(&shortened(advice)));
        list.push(diagnostic);
    }

    /// Whether there is no finding.
    pub fn is_empty(&self) -> bool {
        self.list.borrow().is_empty()
    }

    /// The findings to display, and the number of omitted ones.
    pub fn into_parts(self) -> (Vec<PendingDiagnostic>, usize) {
        (self.list.into_inner(), self.omitted.get())
    }
}

/// Shortens a message, since it may quote a value of several megabytes.
fn shortened(text: String) -> String {
    const MAX_MESSAGE_BYTES: usize = 400;
    if text.len() <= MAX_MESSAGE_BYTES {
        return text;
    }
    format!("{} …", &text[..text.floor_char_boundary(MAX_MESSAGE_BYTES)])
}
