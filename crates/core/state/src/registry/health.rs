//! The outcomes of probes and of real traffic.

use evenkeel_health::Outcome;
use evenkeel_types::TargetId;
use tokio::sync::mpsc;

use super::Registry;
use crate::pools::pool::{Observation, TargetReport};
use crate::status::error_detail::ErrorDetail;
use crate::store::{ChangeOrigin, Command, error_event};

/// The part of the registry for these changes; see [`Registry::health`].
#[derive(Debug, Clone, Copy)]
pub struct HealthCommands<'r>(&'r Registry);

impl Registry {
    /// The outcomes of probes and of real traffic.
    pub fn health(&self) -> HealthCommands<'_> {
        HealthCommands(self)
    }
}

impl HealthCommands<'_> {
    /// The proxies' reports. Can be taken once, by the task that passes them to
    /// [`Self::handle_report`].
    pub fn take_reports(self) -> Option<mpsc::Receiver<TargetReport>> {
        self.0.signals.lock().take()
    }

    /// Handles a report from a proxy.
    pub fn handle_report(self, signal: &TargetReport) {
        match signal.observation {
            Observation::Outcome(outcome) => {
                self.handle(signal.pool.as_str(), &[(signal.target, outcome)]);
            }
            Observation::FirstSuccess => {
                let _ = self.0.change(
                    Command::MarkProven { pool: signal.pool.as_str() },
                    ChangeOrigin::Observer,
                );
            }
            Observation::ErrorChanged => self.emit_error(signal, None),
            // A good response may have cleared the target's error since.
            Observation::BadResponse(reason, defect) => {
                self.emit_error(signal, Some(ErrorDetail::of_response(reason, defect)));
            }
        }
    }

    /// Handles outcomes of probes or traffic, for targets of one pool.
    pub fn handle(self, pool: &str, outcomes: &[(TargetId, Outcome)]) {
        let _ = self.0.change(Command::ReportOutcomes { pool, outcomes }, ChangeOrigin::Observer);
    }

    fn emit_error(self, signal: &TargetReport, reported: Option<ErrorDetail>) {
        let snapshot = self.0.snapshot();
        let target = snapshot.pools.get(&signal.pool).and_then(|pool| pool.target(signal.target));
        let event = target.and_then(|target| error_event(&signal.pool, target, reported));
        event.into_iter().for_each(|(kind, reason)| self.0.events.emit(kind, reason));
    }
}
