//! Finds routes that take a segment with `%2F` in HAProxy, which matches paths without decoding them.
//!
//! We reject such a request if its decoded path has other access rules. nginx and Caddy decode the
//! path first, so they apply those rules as well.

use super::DraftConfig;
use crate::request_set::Field;
use crate::routes::Route;
use crate::statement::Status;

const GUARDS: [&str; 3] = [key!("allow"), key!("deny"), key!("basic_auth")];

impl DraftConfig {
    pub(crate) fn note_encoded_slashes(&self) {
        for routes in self.listeners.iter().map(|listener| &listener.routes) {
            for route in routes {
                if let Some(line) = route.table.line(key!("pool"))
                    && let Some(path) = rejected_path(route, routes)
                {
                    line.note(Status::Required, &format!("a path such as {path} gets 400, since other access rules apply once it is decoded; if clients send `%2F`, let this route match both forms"));
                }
            }
        }
    }
}

/// A path with `%2F` in a segment for which `route` accepts any name.
fn rejected_path(route: &Route, routes: &[Route]) -> Option<String> {
    let paths = route.when.texts.get(&Field::Path)?;
    let example = paths.example();

    example.match_indices('/').find_map(|(at, _)| {
        let (before, after) = example.split_at(at + 1);
        let encoded = format!("{before}a%2Fb{after}");
        let decoded = format!("{before}a/b{after}");
        if !paths.matches(&encoded) || paths.matches(&decoded) {
            return None;
        }

        let requests = route.requests_for(&decoded);
        let other = &routes.iter().find(|other| other.when.covers(&requests))?.table;
        let guards = other.part(&GUARDS);
        let is_denied = other.is_rejection() && other.status() != Some(404);
        (is_denied || (guards.has_keys() && guards != route.table.part(&GUARDS))).then_some(encoded)
    })
}
