//! Finds out whether targets accept connections, once for all requests of a worker.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use evenkeel_net::Dial;
use evenkeel_net::rt::{self, Instant};
use evenkeel_state::Target;
use evenkeel_types::{IdMap, TargetId};

/// For how long the result of a dial holds.
const RESULT_LIFETIME: Duration = Duration::from_secs(1);

/// The dials in progress, and the recent results.
#[derive(Debug, Default)]
pub(crate) struct Reachability(RefCell<IdMap<TargetId, Rc<Cell<Option<DialResult>>>>>);

#[derive(Debug, Clone, Copy)]
struct DialResult {
    is_reachable: bool,
    at: Instant,
}

impl Reachability {
    /// Whether the target has just been dialled, or is being dialled.
    pub(crate) fn contains(&self, target: TargetId) -> bool {
        self.0.borrow().contains_key(&target)
    }

    /// Returns true if the target has just accepted a connection. Dials it if that is not known.
    pub(crate) fn check(&self, target: &Target, dial: &Rc<dyn Dial>) -> bool {
        let mut results = self.0.borrow_mut();
        let result =
            results.entry(target.id).or_insert_with(|| start_dial(target, Rc::clone(dial)));
        result.get().is_some_and(|result| result.is_reachable)
    }

    /// Forgets old results.
    pub(crate) fn tick(&self, now: Instant) {
        let is_valid = |result: DialResult| now < result.at + RESULT_LIFETIME;
        self.0.borrow_mut().retain(|_, result| result.get().is_none_or(is_valid));
    }
}

fn start_dial(target: &Target, dial: Rc<dyn Dial>) -> Rc<Cell<Option<DialResult>>> {
    let to = target.destination.for_probe(None, target.destination.timeout());
    let result = Rc::new(Cell::new(None));

    let shared = Rc::clone(&result);
    drop(rt::spawn_local(async move {
        let is_reachable = dial.dial(&to).await.is_ok();
        shared.set(Some(DialResult { is_reachable, at: Instant::now() }));
    }));
    result
}
