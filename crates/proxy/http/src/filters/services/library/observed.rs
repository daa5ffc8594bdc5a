//! Tells the [observers](evenkeel_http_filters::filter::Observer) of a request what happens to it.

use std::time::Duration;

use evenkeel_http_filters::filter::{
    self, FailedAttempt, FilterChainState, FilterId, Observers, RequestEnd,
};
use evenkeel_state::{Pool, Target};
use evenkeel_types::Reason;

use super::LibraryFilters;
use crate::filters::{FilterChain, FilterState};
use crate::type_map::WorkerState;

/// Whether a filter observes the request.
pub(crate) fn is_observed(state: &mut FilterState) -> bool {
    observers(state).is_some_and(|observers| !observers.is_empty())
}

/// Moves the observers to the state of another route, since they follow a request to its end.
pub(crate) fn move_observers(from: &mut FilterState, to: &mut FilterState, worker: &WorkerState) {
    if let Some(observers) = observers(from) {
        to.insert(worker, std::mem::take(observers));
    }
}

/// `elapsed` is the time since the request's start.
#[cold]
pub(crate) fn report_failed_attempt(
    state: &mut FilterState,
    pool: &Pool,
    target: &Target,
    reason: Reason,
    elapsed: Duration,
) {
    if let Some(observers) = observers(state) {
        let pool = pool.name().as_str();
        observers.attempt_failed(&FailedAttempt::new(
            pool,
            describe(target),
            reason.as_str(),
            elapsed,
        ));
    }
}

/// Ends the observers, and tells the filters of the last route that never got the request. `end` is called
/// only if there is one of either.
pub(crate) fn report_end<'e>(
    chain: Option<&FilterChain>,
    state: &mut FilterState,
    end: impl FnOnce() -> RequestEnd<'e>,
) {
    let observers = observers(state).map(std::mem::take).unwrap_or_default();
    let called = state.get().map_or(0, FilterChainState::called);
    let of_route = chain.and_then(FilterChain::find::<LibraryFilters>);
    let uncalled = of_route.and_then(|own| own.filters.get(called..)).unwrap_or_default();
    if observers.is_empty() && uncalled.is_empty() {
        return;
    }

    let end = end();
    for filter in uncalled.iter().rev() {
        if !observers.has(FilterId::of(&**filter)) {
            filter.call_skipped(&end);
        }
    }
    observers.end(&end);
}

/// A target as filters see it.
pub(crate) fn describe(target: &Target) -> filter::Target {
    let name = target.name.as_ref().map(ToString::to_string);
    filter::Target::new(target.address.clone(), name, target.labels.clone())
}

/// Those of earlier routes stand alone, until the filters of this route take them over.
fn observers(state: &mut FilterState) -> Option<&mut Observers> {
    if state.get::<FilterChainState>().is_none() {
        return state.get_mut();
    }
    state.get_mut().map(FilterChainState::observers)
}
