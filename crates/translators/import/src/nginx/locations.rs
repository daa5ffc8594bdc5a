//! Selects the server and the location for a request.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use evenkeel_route::canonical_text;

use super::syntax::condition_words;
use crate::pattern::{Pattern, path_regex};
use crate::request_set::{Field, RequestSet};
use crate::routes::{Alternative, RequestCase};
use crate::statement::{Line, flattened};
use crate::table::{RuleResult, Table};

/// The names of some servers, in the order in which nginx matches them.
pub(super) struct ServerNames<'l> {
    /// A name that cannot be translated takes all requests, and is the error.
    names: Vec<Alternative<Result<&'l Line, &'l Line>>>,
    default: &'l Line,
}

struct ServerName<'l> {
    /// `None` if it cannot be translated.
    when: Option<RequestSet>,
    line: &'l Line,
    server: &'l Line,
}

impl<'l> ServerNames<'l> {
    pub(super) fn new(servers: &[&'l Line], default: &'l Line) -> Self {
        let mut ranked = Vec::new();
        for (server, line) in servers
            .iter()
            .flat_map(|server| server.all("server_name").into_iter().map(|line| (*server, line)))
        {
            for name in line.rest(1) {
                let mut add = |kind: u8, length: usize, pattern: Option<Pattern>| {
                    ranked.push((
                        (kind, Reverse(length)),
                        ServerName {
                            when: pattern.map(|host| RequestSet::text(Field::Host, host)),
                            line,
                            server,
                        },
                    ));
                };
                match name {
                    _ if let Some(regex) = name.strip_prefix('~') => {
                        add(3, 0, Pattern::search(regex, true));
                    }
                    _ if let Some(tail) = name.strip_prefix('*') => {
                        add(1, tail.len(), Some(Pattern::around("", tail, true)));
                    }
                    _ if let Some(head) = name.strip_suffix('*') => {
                        add(2, head.len(), Some(Pattern::around(head, "", true)));
                    }
                    _ if let Some(parent) = name.strip_prefix('.') => {
                        add(1, name.len(), Some(Pattern::exact(parent, true)));
                        add(1, name.len(), Some(Pattern::around("", name, true)));
                    }
                    "$hostname" => add(1, usize::MAX, None),
                    "" => add(0, 0, Pattern::search("^(?:)$", false)),
                    _ => add(0, 0, Some(Pattern::exact(name, true))),
                }
            }
        }
        ranked.sort_by_key(|(rank, _)| *rank);
        // The last names need no routes if they lead to the default server anyway.
        while ranked.pop_if(|(_, name)| std::ptr::eq(name.server, default)).is_some() {}
        let alternative = |(_, ServerName { when, line, server })| Alternative {
            value: if when.is_some() { Ok(server) } else { Err(line) },
            when: when.unwrap_or_default(),
            line: Line::clone(line),
        };
        Self { names: ranked.into_iter().map(alternative).collect(), default }
    }

    pub(super) fn server(&self, case: &mut RequestCase) -> RuleResult<&'l Line> {
        let chosen = case.first(&self.names).copied().unwrap_or(Ok(self.default));
        chosen.map_err(|line| Table::closed(line, "routes cannot match this name"))
    }
}

/// The response for a path that lacks the final slash of this location.
pub(super) fn slash_redirect(location: &Line) -> Table {
    Table::redirect(&format!("{}{{query}}", canonical(parts(location).1)), 301, location)
}

/// The modifier of a location, and its path.
pub(super) fn parts(location: &Line) -> (&str, &str) {
    let first = location.word(1);
    if location.words().len() > 2 {
        return (first, location.word(2));
    }
    ["=", "~*", "~", "@"]
        .into_iter()
        .find_map(|kind| Some((kind, first.strip_prefix(kind)?)))
        .unwrap_or(("", first))
}

/// The locations of a block, in the order in which they are tested.
pub(super) struct Locations {
    /// nginx redirects `/app` to a location `/app/` that is proxied.
    without_slash: Vec<Alternative<usize>>,
    early: Vec<Alternative<Location>>,
    regex: Vec<Alternative<Location>>,
    late: Vec<Alternative<Location>>,
}

/// How the search for a location has ended in a block.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Match {
    /// An expression in an outer block may still win.
    Prefix,
    Final,
    /// The path lacks the final slash of the location.
    Redirect,
}

struct Location {
    /// Its position in the block.
    position: usize,
    /// Whether its condition has no more paths than it takes.
    is_exact: bool,
    nested: Locations,
}

impl Locations {
    pub(super) fn new(block: &Line) -> Self {
        let of = |kinds: &[&str]| {
            let all = block.children().iter().enumerate();
            all.filter(|(_, line)| line.is("location") && kinds.contains(&parts(line).0))
                .collect::<Vec<_>>()
        };
        let mut plain = of(&["=", "", "^~"]);
        plain.sort_by_key(|(_, line)| (parts(line).0 != "=", Reverse(parts(line).1.len())));
        let paths: BTreeSet<_> = plain.iter().map(|(_, line)| parts(line).1).collect();
        let proxied = plain
            .iter()
            .filter(|(_, line)| !line.all("proxy_pass, grpc_pass, fastcgi_pass").is_empty());
        let without_slash = proxied.filter_map(|(position, line)| {
            let path = parts(line).1.strip_suffix('/')?;
            (!path.is_empty() && path.chars().all(has_one_spelling) && !paths.contains(path)).then(
                || Alternative {
                    when: RequestSet::text(Field::Path, Pattern::exact(path, false)),
                    line: Line::clone(line),
                    value: *position,
                },
            )
        });
        let without_slash = without_slash.collect();
        // Regular expressions win over plain prefixes. Testing them first avoids combining them with
        // each prefix.
        let is_special =
            |line: &Line| !parts(line).0.is_empty() || !line.all("location").is_empty();
        let prefixes = plain.iter().filter(|(_, line)| is_special(line) && parts(line).0 != "=");
        let special: BTreeSet<_> = prefixes.map(|(_, line)| parts(line).1).collect();
        let (early, late) = plain.into_iter().partition(|(_, line)| {
            let path = parts(line).1;
            is_special(line)
                || (0..path.len())
                    .filter_map(|end| path.get(..end))
                    .any(|start| special.contains(start))
        });
        let alternatives = |lines: Vec<(usize, &Line)>| {
            let alternative = |(position, line)| {
                let pattern = pattern(line);
                Alternative {
                    value: Location {
                        position,
                        is_exact: pattern.is_some(),
                        nested: Self::new(line),
                    },
                    when: RequestSet::text(Field::Path, pattern.unwrap_or_else(|| widened(line))),
                    line: Line::clone(line),
                }
            };
            lines.into_iter().map(alternative).collect()
        };
        Self {
            without_slash,
            early: alternatives(early),
            regex: alternatives(of(&["~", "~*"])),
            late: alternatives(late),
        }
    }

    /// Finds the locations within `block` that take the request, the outermost first.
    pub(super) fn find<'l>(
        &self,
        case: &mut RequestCase,
        block: &'l Line,
    ) -> RuleResult<(Vec<&'l Line>, Match)> {
        if let Some(position) = case.first(&self.without_slash) {
            return Ok((vec![&block.children()[*position]], Match::Redirect));
        }
        let mut first = |all: &[Alternative<Location>]| {
            let Some(Location { position, is_exact, nested }) = case.first(all) else {
                return Ok(None);
            };
            let line = &block.children()[*position];
            if !is_exact {
                return Err(Table::closed(line, "routes cannot match exactly these paths"));
            }
            let (inner, kind) = nested.find(case, line)?;
            Ok(Some(([vec![line], inner].concat(), kind)))
        };

        let early = first(&self.early)?;
        match &early {
            Some((found, Match::Prefix)) if parts(found[0]).0 == "=" => {
                return Ok((found.clone(), Match::Final));
            }
            Some((found, Match::Prefix)) if parts(found[0]).0.is_empty() => {}
            Some(ended) => return Ok(ended.clone()),
            None => {}
        }
        if let Some((found, kind)) = first(&self.regex)? {
            return Ok((found, if kind == Match::Redirect { kind } else { Match::Final }));
        }

        let found = if early.is_some() { early } else { first(&self.late)? };
        Ok(found.unwrap_or((Vec::new(), Match::Prefix)))
    }

    /// The locations of one path.
    pub(super) fn of_path<'l>(&self, block: &'l Line, path: &str) -> Option<Vec<&'l Line>> {
        let mut case = RequestCase::of(RequestSet::text(Field::Path, Pattern::exact(path, false)));
        let (found, kind) = self.find(&mut case, block).ok()?;
        (kind != Match::Redirect).then_some(found)
    }
}

/// A folder whose index page has a location or a rule that does not match the folder itself.
#[derive(Clone)]
pub(super) struct IndexFolder {
    /// With a final slash.
    pub(super) path: String,
    /// Whether the same holds for the folders in it.
    pub(super) has_subfolders: bool,
    /// Whether it may hold for unrelated folders too, as with a regular expression.
    pub(super) is_example: bool,
}

pub(super) fn index_folders(server: &Line, name: &str) -> Vec<IndexFolder> {
    let folder = |pattern: Pattern| {
        let matches = |path: &str| pattern.covers(&Pattern::exact(path, false));
        let example = pattern.example();
        let named = example
            .find('/')
            .zip(example.rfind('/'))
            .map_or("/", |(first, last)| &example[first..=last]);
        (matches(&format!("{named}{name}")) && !matches(named)).then(|| IndexFolder {
            path: named.to_owned(),
            is_example: matches!(pattern, Pattern::Regex(_)),
            has_subfolders: matches(&format!("{named}a/b/{name}")),
        })
    };

    let paths =
        |line: &Line| if line.is("location") { pattern(line) } else { returned_paths(line) };
    let patterns = flattened(server.children()).into_iter().filter_map(paths);
    let mut folders: Vec<_> = patterns.filter_map(folder).collect();
    folders.sort_by_key(|folder| Reverse(folder.path.len()));
    folders
}

/// The paths of an `if ($uri …)` that has a `return`. nginx also applies it to internal requests.
pub(super) fn returned_paths(line: &Line) -> Option<Pattern> {
    match condition_words(line).filter(|_| !line.all("return").is_empty())?[..] {
        ["$uri", "=", path] => Some(Pattern::exact(path, false)),
        ["$uri", operator @ ("~" | "~*"), regex] => path_regex(regex, operator == "~*"),
        _ => None,
    }
}

/// Whether all spellings of a character have one canonical form, so that a route matches it exactly
/// where nginx does. That is not so for `@` and `%40`.
pub(super) fn has_one_spelling(c: char) -> bool {
    if c == '/' || c.is_ascii_alphanumeric() {
        return true;
    }

    let escaped =
        c.to_string().bytes().map(|byte| format!("%{byte:02X}")).collect::<Vec<_>>().concat();
    let plain = canonical_text(&format!("/a{c}"));
    plain.is_some() && plain == canonical_text(&format!("/a{escaped}"))
}

/// A path of the original, as the keys for rewrites and redirects need it.
pub(super) fn canonical(path: &str) -> String {
    canonical_text(path).unwrap_or_else(|| path.to_owned())
}

pub(super) fn pattern(location: &Line) -> Option<Pattern> {
    match parts(location) {
        (kind @ ("~" | "~*"), regex) => path_regex(regex, kind == "~*"),
        (_, path) if !path.starts_with('/') || !path.chars().all(has_one_spelling) => None,
        ("=", path) => Some(Pattern::exact(path, false)),
        (_, path) => Some(Pattern::around(path, "", false)),
    }
}

/// A superset of the paths of a location that has no [`pattern`].
fn widened(location: &Line) -> Pattern {
    let (kind, path) = parts(location);
    if !kind.starts_with('~') {
        return Pattern::around(
            path.split(|c| !has_one_spelling(c)).next().unwrap_or_default(),
            "",
            false,
        );
    }
    // Without a look-ahead, an expression matches more.
    let around =
        path.split_once("(?!").and_then(|(before, rest)| Some((before, rest.split_once(')')?.1)));
    let without = around.filter(|(_, after)| !after.starts_with(['*', '+', '?', '{']));
    without
        .and_then(|(before, after)| path_regex(&format!("{before}{after}"), kind == "~*"))
        .unwrap_or(Pattern::around("", "", false))
}
