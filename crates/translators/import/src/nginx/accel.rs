//! Finds signs of an `X-Accel-Redirect` that leads to a public or a named location.
//!
//! nginx follows the header to any location, and we only to an `internal` route. The application
//! chooses the path, so the configuration does not always show it.

use std::collections::BTreeSet;

use super::scope::Scope;
use crate::statement::{Line, Status, flattened};

const NOTE: &str =
    "`X-Accel-Redirect` can only lead to a route with `internal`; see docs/guides/buffering.md";

/// Checks the headers and parameters that tell an application to send the header.
pub(super) fn note_public_locations(pass: &Line, scope: &Scope<'_>) {
    let directive = if pass.is("fastcgi_pass") { "fastcgi_param" } else { "proxy_set_header" };

    for line in scope.all(directive).into_iter().filter(|line| !line.word(2).is_empty()) {
        let text = line.rest(1).join(" ").to_ascii_lowercase().replace('_', "-");
        let is_public = if text.contains("x-accel-mapping") {
            // Each element is `FOLDER=PATH`.
            line.word(2).split(',').filter_map(|pair| pair.split_once('=')).any(|(_, path)| {
                let file = format!("{}/a", path.trim().trim_end_matches('/'));
                scope.of_path(&file).is_none_or(|inner| inner.last("internal").is_none())
            })
        } else {
            text.contains("x-accel-redirect") && scope.accel_locations().is_empty()
        };
        if is_public {
            line.note(Status::Required, NOTE);
        }
    }
}

/// Only the header can lead to a named location that no directive refers to.
pub(super) fn note_named_locations(http: &Line) {
    let users = flattened(http.children()).into_iter().filter(|line| !line.is("location"));
    let used: BTreeSet<_> = users.filter_map(|line| line.words().pop()).collect();

    for server in http.all("server") {
        if !flattened(server.children()).iter().any(|line| line.is("proxy_pass, fastcgi_pass")) {
            continue;
        }
        for line in server.all("location @*") {
            if !used.contains(line.word(1)) {
                line.note(Status::Required, &format!("no directive leads here, and {NOTE}"));
            }
        }
    }
}
