//! Routes that are written outside their listener's table.

use evenkeel_policy::route_keys::RouteKeys;
use evenkeel_schema::prelude::*;

type Routes<'a> = Vec<Reader<'a, RouteKeys>>;

/// Those of one listener.
#[derive(Default)]
pub(crate) struct AddedRoutes<'a> {
    pub(crate) of_sites: Routes<'a>,
    /// From `[[listener.NAME.route]]` in other files, in the order of the files.
    pub(crate) of_files: Routes<'a>,
}

impl<'a> AddedRoutes<'a> {
    pub(super) fn first(&self) -> Option<&Reader<'a, RouteKeys>> {
        self.of_sites.first().or(self.of_files.first())
    }

    /// All routes of the listener. Sites come first, so that any other route can join one.
    pub(super) fn with(self, own: Routes<'a>) -> Routes<'a> {
        self.of_sites.into_iter().chain(own).chain(self.of_files).collect()
    }
}
