//! `limit_rate` and `limit_rate_after`.

use evenkeel_config::DataRate;

use super::scope::Scope;
use crate::statement::Status;
use crate::table::Table;
use crate::values::{size, text};

const VARIABLE_NOTE: &str = "`bandwidth` needs a fixed value; see docs/guides/bandwidth.md";

pub(super) fn translate(scope: &Scope<'_>, route: &mut Table) {
    let Some(line) = scope.last("limit_rate") else { return };
    let bytes = match size(line.word(1)) {
        None => return line.note(Status::Required, VARIABLE_NOTE),
        Some(0) => return line.note(Status::Unneeded, "there is no limit by default"),
        Some(bytes) => bytes,
    };

    route.set(key!("bandwidth.client_download"), text(DataRate::of_bytes_per_second(bytes)), line);
    line.note(Status::Changed, "the limit is for all responses to one client together");

    let Some(after) = scope.last("limit_rate_after") else { return };
    match size(after.word(1)) {
        None => after.note(Status::Required, VARIABLE_NOTE),
        Some(0) => after.note(Status::Unneeded, "the limit applies from the start by default"),
        Some(bytes) => route.set(key!("bandwidth.client_burst"), bytes, after),
    }
}
