//! Running short of memory, file descriptors and ports.

mod churn;
pub(crate) mod descriptors;
mod documents;
mod full_disk;
mod limits;
pub(crate) mod memory;
pub(crate) mod memory_release;
mod pause;
pub(crate) mod ports;
mod recovery;
mod threads;
mod workers;

use evenkeel_admin_api::Overview;
use evenkeel_testkit::{Evenkeel, WAIT_TIMEOUT, wait_until};

/// Whether `status` lists a problem with this text.
fn has_problem(proxy: &Evenkeel, text: &str) -> bool {
    let problems = proxy.admin.read::<Overview>("/api/v1/overview").problems;
    problems.iter().any(|problem| problem.message.contains(text))
}

#[track_caller]
fn wait_problem(proxy: &Evenkeel, text: &str) {
    wait_until(&format!("a problem with {text:?}"), WAIT_TIMEOUT, || has_problem(proxy, text));
}
