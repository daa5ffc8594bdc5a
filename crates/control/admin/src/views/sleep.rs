//! The problems of applications that sleep. Being asleep is none.

use evenkeel_admin_api::{ProblemKind, Severity};
use evenkeel_diagnosis::{Finding, FindingKey};
use evenkeel_state::Pool;

pub(super) fn failed_start(pool: &Pool) -> Option<Finding> {
    let error = pool.sleep.as_ref()?.start_error.as_ref()?;
    let severity =
        if pool.config.emergency.is_some() { Severity::Warning } else { Severity::Critical };

    let key = FindingKey::new(ProblemKind::PoolUnavailable, Some(pool.name().as_str()));
    let message = format!("The application of pool {} does not start: {error}", pool.name());
    Some(Finding::new(key, severity, &message))
}

pub(super) fn failed_stop(pool: &Pool) -> Option<Finding> {
    let error = pool.sleep.as_ref()?.stop_error.as_ref()?;

    let key = FindingKey::new(ProblemKind::StopFailed, Some(pool.name().as_str()));
    let message = format!("The idle application of pool {} does not stop: {error}", pool.name());
    let mut finding = Finding::new(key, Severity::Warning, &message);
    finding.fix =
        Some("Mend `sleep.stop`, or allow it. It runs again after the idle time.".to_owned());
    Some(finding)
}
