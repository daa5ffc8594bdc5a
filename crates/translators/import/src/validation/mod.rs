//! Keeps what `check` would reject out of the result.
//!
//! An invalid route is closed, and so is each route that needs an invalid pool. A setting of a
//! listener or of the process has no such replacement, so the import fails at its line.
//!
//! The files and variables that a result names may be on another machine, so stand-ins take their
//! place.

pub(crate) mod blockers;
mod ranges;

use evenkeel_config::{EmptySource, Files, ServedFolder, Source, load};

use crate::draft::{DraftConfig, Listener};
use crate::routes::Route;
use crate::statement::{Error, Line, Status};
use crate::table::{Block, Item, Origin, Style, Table};
use crate::values::inline_table;

/// A check reports a limited number of problems, and one may hide another.
const MAX_ROUNDS: usize = 16;
/// A hash of no password.
const USERS: &str = "a:$2y$04$aaaaaaaaaaaaaaaaaaaaaOaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaO";
/// Its private key was never stored.
const AUTHORITY: &str = include_str!("stand-in-ca.pem");
/// The keys whose files have no stand-in, since that would take a private key.
const WITH_PRIVATE_KEY: [&str; 3] =
    [key!("tls.certificate"), key!("tls.key"), key!("tls.client_crl")];
const CERTIFICATES: &str = key!("tls.certificates");
/// Why a certificate or a key cannot be read.
const UNREAD: &str = "the import does not read it";

#[derive(Default)]
struct Problem {
    origin: Origin,
    key: &'static str,
    /// The line of the original that the key comes from.
    line: Option<Line>,
    message: String,
}

struct StandIns {
    has_certificates: bool,
}

impl StandIns {
    fn certificate<T>(&self, stand_in: T) -> Result<T, String> {
        if self.has_certificates { Ok(stand_in) } else { Err(UNREAD.to_owned()) }
    }
}

impl Source for StandIns {
    fn include(&self, pattern: &str) -> Result<Files<'_>, String> {
        EmptySource.include(pattern)
    }

    fn env(&self, _: &str) -> Option<String> {
        Some("stand-in".to_owned())
    }

    fn secret_file(&self, _: &str) -> Result<String, String> {
        Ok(USERS.to_owned())
    }

    fn authorities(&self, _: Option<&str>) -> Result<String, String> {
        Ok(AUTHORITY.to_owned())
    }

    fn certificate_file(&self, _: &str) -> Result<Option<Vec<u8>>, String> {
        self.certificate(Some(AUTHORITY.into()))
    }

    fn certificate_folder(&self, _: &str) -> Result<Vec<String>, String> {
        self.certificate(Vec::new())
    }

    fn key_file(&self, _: &str) -> Result<Vec<u8>, String> {
        self.certificate(AUTHORITY.into())
    }

    fn data_file(&self, path: &str) -> (std::path::PathBuf, Result<Vec<u8>, String>) {
        (path.into(), Ok("192.0.2.1".into()))
    }

    fn served_folder(&self, path: &str) -> Result<ServedFolder, String> {
        Ok(ServedFolder { path: path.into(), problem: None })
    }
}

/// `original` is the name of the main file, for a problem that no line accounts for.
pub(crate) fn make_valid(draft: &mut DraftConfig, original: &str) -> Result<(), Error> {
    ranges::fit_all(draft);

    let mut round = 0;
    loop {
        let problems = problems(draft);
        let Some(first) = problems.first() else { return Ok(()) };

        round += 1;
        // The routes may be valid without their sites. Their positions then change.
        let has_changed = round <= MAX_ROUNDS
            && (dissolve_sites(draft, &problems) || close_routes(draft, &problems));

        if !has_changed {
            let place = first.line.as_ref().map_or(original.to_owned(), |line| line.quote());
            let message = format!("the result would be invalid: {}", first.message);
            return Err(Error::at(&place, &message));
        }
    }
}

fn problems(draft: &DraftConfig) -> Vec<Problem> {
    let names_files = |key: &str| key == CERTIFICATES || WITH_PRIVATE_KEY.contains(&key);
    let blocks = draft.blocks(Style::Brief);

    let without_keys: Vec<_> = blocks.iter().cloned().map(without_private_keys).collect();
    let problems = check(&without_keys, &StandIns { has_certificates: true });
    let mut items = blocks.iter().flat_map(|block| &block.items);
    if !problems.is_empty() || !items.any(|item| names_files(item.key.path)) {
        return problems;
    }

    // The names of those files are still to be checked.
    let mut problems = check(&blocks, &StandIns { has_certificates: false });
    problems.retain(|problem| names_files(problem.key) && !problem.message.contains(UNREAD));
    problems
}

fn check(blocks: &[Block], source: &StandIns) -> Vec<Problem> {
    let mut text = String::new();
    // Where each part of the text ends, with its block, its key and its line in the original.
    let mut parts = Vec::new();

    for block in blocks {
        text += &block.head();
        parts.push((text.len(), block, "", None));

        for item @ Item { key, lines, .. } in &block.items {
            // The elements of a list begin in its second row.
            for (number, row) in format!("{item}\n").split_inclusive('\n').enumerate() {
                text += row;
                parts.push((text.len(), block, key.path, lines.get(number.saturating_sub(1))));
            }
        }
    }

    let Err(problems) = load(&text, "the result", source) else { return Vec::new() };
    let locate = |evenkeel_config::Problem { span, message, .. }| {
        let at = parts.partition_point(|(end, ..)| *end <= span.start);
        match parts.get(at).filter(|_| !span.is_empty()) {
            Some((_, block, key, line)) => Problem {
                origin: block.origin.clone(),
                key,
                line: line.or(block.line.as_ref()).cloned(),
                message,
            },
            None => Problem { message, ..Problem::default() },
        }
    };
    problems.list.into_iter().map(locate).collect()
}

/// A listener's certificates become an empty folder, which is valid beside `tls.automatic`.
fn without_private_keys(mut block: Block) -> Block {
    block.items.retain(|item| !WITH_PRIVATE_KEY.contains(&item.key.path));

    let is_automatic = block.items.iter().any(|item| item.key.is_within(key!("tls.automatic")));
    if let Some(item) = block.items.iter_mut().find(|item| item.key.path == CERTIFICATES) {
        item.value = [inline_table([(key!("directory"), "stand-in")])].into();
        item.row_comments = None;

        if !is_automatic {
            block.items.push(Item::new(key!("tls.automatic"), true));
        }
    }
    block
}

/// Returns whether a listener has changed.
fn dissolve_sites(draft: &mut DraftConfig, problems: &[Problem]) -> bool {
    let mut has_changed = false;

    for problem in problems {
        if let Origin::Site { listener, .. } | Origin::Routes { listener, site: Some(_), .. } =
            problem.origin
        {
            has_changed |= draft.listeners[listener].dissolve_sites();
        }
    }
    has_changed
}

/// Returns whether the draft has changed.
fn close_routes(draft: &mut DraftConfig, problems: &[Problem]) -> bool {
    let mut has_changed = false;

    for Problem { origin, line, message, .. } in problems {
        let why = format!("its route would be invalid: {message}");
        let mut close_all = |routes: &mut [Route]| {
            for route in routes {
                has_changed |= close(route, line.as_ref(), &why);
            }
        };

        match origin.clone() {
            Origin::Routes { listener, site: None, routes } => {
                close_all(&mut draft.listeners[listener].routes[routes]);
            }
            Origin::Routes { listener, site: Some(site), routes } => {
                close_all(&mut draft.listeners[listener].sites[site].routes[routes]);
            }
            // Its keys may be those of all its routes.
            Origin::Site { listener, site } => {
                close_all(&mut draft.listeners[listener].sites[site].routes);
            }
            Origin::Pool(name) => has_changed |= remove_pool(draft, &name, line.as_ref(), message),
            Origin::Process | Origin::Listener | Origin::Other => {}
        }
    }
    has_changed
}

/// Closes the routes that need the pool. Returns whether it was still there.
fn remove_pool(draft: &mut DraftConfig, name: &str, line: Option<&Line>, message: &str) -> bool {
    let Some(at) = draft.pools.iter().position(|pool| pool.name == name) else { return false };
    draft.pools.remove(at);

    let why = format!("its pool would be invalid: {message}");
    line.inspect(|line| line.note(Status::Closed, &why));

    for route in draft.listeners.iter_mut().flat_map(Listener::routes_mut) {
        let paths = [key!("pool"), key!("forward_auth.pool")];
        if paths.iter().any(|path| route.table.string(path) == Some(name)) {
            close(route, line, &why);
        }
    }
    true
}

/// Returns whether the route has changed.
fn close(route: &mut Route, line: Option<&Line>, why: &str) -> bool {
    let Some(line) = line.or(route.table.source()) else { return false };
    let closed = Table::closed(line, why);

    let has_changed = closed != route.table;
    route.table = closed;
    has_changed
}
