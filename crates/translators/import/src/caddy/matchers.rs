//! Request matchers.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;

use super::addresses::{host_pattern, wildcard_of};
use super::expression::{self, Expression};
use super::request::Request;
use crate::networks::network;
use crate::pattern::{Pattern, path_regex};
use crate::request_set::{Field, RequestSet};
use crate::statement::{Line, Status};

pub(super) enum Matcher {
    Constant(bool),
    /// The request is in one of these sets.
    Sets(Vec<RequestSet>),
    /// An expression for the path, with the name by which placeholders get its groups.
    Groups(String, Pattern),
    /// One of the candidates exists.
    File {
        candidates: Vec<String>,
        root: Option<String>,
    },
    Not(Box<Self>),
    All(Vec<Self>),
    Any(Vec<Self>),
    Unknown,
}

/// What is known about all requests of a site.
pub(super) struct SiteFacts<'a> {
    /// Empty if the site takes any host.
    pub(super) host: &'a str,
    /// Those of all sites on its listener.
    pub(super) listener_hosts: &'a BTreeSet<&'a str>,
    pub(super) is_tls: bool,
    pub(super) trusts_proxies: bool,
    /// The trusted networks, if Caddy has `trusted_proxies_strict`.
    pub(super) strict_proxies: &'a [IpNet],
}

impl SiteFacts<'_> {
    /// Whether these networks have some of the strict proxies, but not all. If a request names only
    /// trusted addresses, Caddy takes that of the peer, and Evenkeel the first one, which can be forged.
    fn divides_proxies(&self, networks: &[IpNet]) -> bool {
        let networks = IpNet::aggregate(&networks.to_vec());
        let is_covered = |proxy: &IpNet| networks.iter().any(|one| one.contains(proxy));
        let overlaps =
            |proxy: &IpNet| is_covered(proxy) || networks.iter().any(|one| proxy.contains(one));

        self.strict_proxies.iter().any(overlaps) && !self.strict_proxies.iter().all(is_covered)
    }
}

impl Matcher {
    /// `None` if routes cannot decide it for this request.
    pub(super) fn holds(&self, request: &mut Request<'_>, line: &Line) -> Option<bool> {
        match self {
            Self::Constant(value) => Some(*value),
            Self::Sets(sets) => {
                let is_original = sets
                    .iter()
                    .flat_map(|when| when.texts.keys())
                    .all(|field| request.is_original(field));
                is_original.then(|| request.case.holds(sets, line))
            }
            Self::Groups(name, paths) => {
                let holds = request.case.has_path(paths, line);
                if holds {
                    request.captures =
                        request.uri.has_original_path().then(|| (name.clone(), paths.clone()));
                }
                Some(holds)
            }
            Self::File { candidates, root } => request.try_files(candidates, root.as_deref(), line),
            Self::Not(inner) => inner.holds(request, line).map(|holds| !holds),
            Self::All(parts) | Self::Any(parts) => {
                let deciding = matches!(self, Self::Any(_));
                let mut result = Some(!deciding);
                for part in parts {
                    match part.holds(request, line) {
                        Some(holds) if holds == deciding => return Some(deciding),
                        Some(_) => {}
                        None => result = None,
                    }
                }
                result
            }
            Self::Unknown => None,
        }
    }

    pub(super) fn path(glob: &str) -> Self {
        Self::of_paths(&[glob]).unwrap_or(Self::Unknown)
    }

    /// The matcher that a line `@name …` defines.
    pub(super) fn named(definition: &Line, facts: &SiteFacts<'_>) -> Self {
        let name = definition.word(0).trim_start_matches('@');
        Compiler { name, facts, definition }.set(definition.rest(1), definition)
    }

    fn of_paths(globs: &[&str]) -> Option<Self> {
        let patterns =
            globs.iter().map(|glob| Some(RequestSet::text(Field::Path, path_pattern(glob)?)));
        patterns.collect::<Option<_>>().map(Self::Sets)
    }

    fn of_field(field: Field, pattern: Pattern) -> Self {
        Self::Sets(vec![RequestSet::text(field, pattern)])
    }

    fn joined(parts: Vec<Self>, join: fn(Vec<Self>) -> Self) -> Self {
        <[Self; 1]>::try_from(parts).map_or_else(join, |[only]| only)
    }
}

/// The conditions of a set: `words` if there are any, and otherwise the lines in the block.
pub(super) fn conditions<'l>(words: Vec<&'l str>, line: &'l Line) -> Vec<(Vec<&'l str>, &'l Line)> {
    if words.is_empty() {
        return line.children().iter().map(|inner| (inner.words(), inner)).collect();
    }
    vec![(words, line)]
}

struct Compiler<'a> {
    name: &'a str,
    facts: &'a SiteFacts<'a>,
    definition: &'a Line,
}

impl Compiler<'_> {
    /// RequestSet on the same part of a request are alternatives, and all parts must match.
    fn set<'l>(&self, words: Vec<&'l str>, line: &'l Line) -> Matcher {
        let mut parts = BTreeMap::<_, Vec<_>>::new();

        for (at, (words, line)) in conditions(words, line).into_iter().enumerate() {
            drop(line.cite());
            let single_words = match &words[..] {
                ["query", pairs @ ..] if !pairs.is_empty() => {
                    pairs.iter().map(|pair| vec!["query", pair]).collect()
                }
                _ => vec![words],
            };

            for words in single_words {
                let kind = words.first().copied().unwrap_or_default();
                let subject = match words[..] {
                    ["header", name, ..] => name.to_ascii_lowercase(),
                    ["query", pair] => pair.split('=').next().unwrap_or(pair).to_owned(),
                    ["path" | "host" | "method" | "remote_ip" | "client_ip", ..] => String::new(),
                    _ => at.to_string(),
                };
                // The path comes first, so that the others are tested only where they matter.
                let rank = (!kind.starts_with("path"), words.contains(&"file"));
                let matcher = self.single(&words, line).unwrap_or(Matcher::Unknown);
                parts.entry((rank, kind, subject)).or_default().push(matcher);
            }
        }

        Matcher::joined(parts.into_values().map(alternatives).collect(), Matcher::All)
    }

    fn single(&self, words: &[&str], line: &Line) -> Option<Matcher> {
        let header = |name: &str| Field::Header(name.to_ascii_lowercase());
        let anything = || Pattern::around("", "", false);

        Some(match *words {
            ["not", "not", ..] => return None,
            ["not", ref rest @ ..] => Matcher::Not(self.set(rest.to_vec(), line).into()),
            ["file", ref candidates @ ..] => file(candidates, line)?,
            _ if line.block.is_some() => return None,

            ["expression", ref text @ ..] => {
                self.expression(expression::parse(&text.join(" "))?, line)
            }
            ["path_regexp", regex] => {
                Matcher::Groups(self.name.to_owned(), path_regex(regex, false)?)
            }
            ["path_regexp", name, regex] => {
                Matcher::Groups(name.to_owned(), path_regex(regex, false)?)
            }
            ["header_regexp", .., name, regex] => {
                Matcher::of_field(header(name), Pattern::search(regex, false)?)
            }
            _ if words.iter().any(|word| word.contains('{')) => return None,

            ["path", ref globs @ ..] => Matcher::of_paths(globs)?,
            ["host", ref hosts @ ..] => alternatives(
                hosts.iter().map(|host| self.host(&host.to_ascii_lowercase())).collect(),
            ),
            ["method", ref methods @ ..] => Matcher::Sets(RequestSet::methods(methods)),
            ["protocol", scheme @ ("http" | "https")] => {
                Matcher::Constant((scheme == "https") == self.facts.is_tls)
            }
            ["protocol", "grpc"] => Matcher::of_field(
                header("content-type"),
                Pattern::around("application/grpc", "", false),
            ),
            ["header", name] => {
                Matcher::Not(Matcher::of_field(header(name.strip_prefix('!')?), anything()).into())
            }
            ["header", name, value] => Matcher::of_field(header(name), wildcard(value, false)?),
            ["query", pair] => {
                let (name, value) = pair.split_once('=')?;
                let values = if value == "*" { anything() } else { Pattern::exact(value, false) };
                Matcher::of_field(Field::Query(name.to_owned()), values)
            }
            // Routes see only the resolved client.
            ["remote_ip", ..] if self.facts.trusts_proxies => return None,
            ["remote_ip" | "client_ip", ref networks @ ..] => {
                let networks: Vec<_> =
                    networks.iter().map(|word| network(word)).collect::<Option<_>>()?;
                if self.facts.divides_proxies(&networks) {
                    return None;
                }
                Matcher::Sets(RequestSet::networks(&networks))
            }
            _ => return None,
        })
    }

    fn expression(&self, expression: Expression, line: &Line) -> Matcher {
        let each = |all: Vec<_>| all.into_iter().map(|one| self.expression(one, line)).collect();

        match expression {
            Expression::Constant(value) => Matcher::Constant(value),
            Expression::Not(inner) => Matcher::Not(self.expression(*inner, line).into()),
            Expression::All(all) => Matcher::joined(each(all), Matcher::All),
            Expression::Any(all) => alternatives(each(all)),
            Expression::Matcher(words) => {
                if words[0] == "header_regexp" {
                    self.definition
                        .note(Status::Changed, "any value of a repeated header can match");
                }
                let words: Vec<_> = words.iter().map(String::as_str).collect();
                self.single(&words, line).unwrap_or(Matcher::Unknown)
            }
        }
    }

    fn host(&self, wanted: &str) -> Matcher {
        let SiteFacts { host, listener_hosts, .. } = self.facts;
        let Some(hosts) = host_pattern(wanted) else { return Matcher::Unknown };
        if hosts.matches(host) {
            return Matcher::Constant(true);
        }
        if host.starts_with('*') && wanted.trim_start_matches("*.").contains('*') {
            return Matcher::Unknown;
        }

        // A route for a host of another site could take that site's requests.
        let wildcard = wildcard_of(wanted);
        let owner = [wanted, &wildcard].into_iter().find(|name| listener_hosts.contains(name));
        if owner.unwrap_or_default() != *host {
            return Matcher::Constant(false);
        }
        Matcher::of_field(Field::Host, hosts)
    }
}

fn alternatives(all: Vec<Matcher>) -> Matcher {
    let mut sets = Vec::new();
    let mut others = Vec::new();
    for matcher in all {
        match matcher {
            Matcher::Sets(more) => sets.extend(more),
            other => others.push(other),
        }
    }

    others.extend((!sets.is_empty()).then_some(Matcher::Sets(sets)));
    Matcher::joined(others, Matcher::Any)
}

fn file(candidates: &[&str], line: &Line) -> Option<Matcher> {
    let mut candidates: Vec<_> = candidates.iter().map(|name| (*name).to_owned()).collect();
    let mut root = None;

    for option in line.children() {
        drop(option.cite());
        match option.words()[..] {
            ["try_files", ref names @ ..] => {
                candidates.extend(names.iter().map(|name| (*name).to_owned()));
            }
            ["root", folder] => root = Some(folder.to_owned()),
            ["split_path", ".php"] | ["try_policy", "first_exist" | "first_exist_fallback"] => {}
            _ => return None,
        }
    }

    candidates.extend(candidates.is_empty().then(|| "{path}".to_owned()));
    Some(Matcher::File { candidates, root })
}

/// A text with `*` at either end.
fn wildcard(text: &str, ignore_case: bool) -> Option<Pattern> {
    match (text.strip_prefix('*'), text.strip_suffix('*')) {
        (Some(rest), _) if let Some(inner) = rest.strip_suffix('*') => {
            Pattern::search(&regex_syntax::escape(inner), ignore_case)
        }
        (Some(tail), _) => Some(Pattern::around("", tail, ignore_case)),
        (_, Some(head)) => Some(Pattern::around(head, "", ignore_case)),
        (None, None) => Some(Pattern::exact(text, ignore_case)),
    }
}

/// Caddy ignores case. A `*` matches slashes only if the path has none but at its ends.
fn path_pattern(glob: &str) -> Option<Pattern> {
    if glob.contains(['{', '[', '%'])
        || glob.contains("//")
        || glob.contains("**") && glob.starts_with('*')
    {
        return None;
    }

    let inner = glob.strip_prefix('*').unwrap_or(glob);
    let inner = inner.strip_suffix('*').unwrap_or(inner);
    if inner.chars().all(|c| c.is_ascii_alphanumeric() || "/-._~".contains(c)) {
        return wildcard(glob, true);
    }

    let regex = if inner == glob || inner.contains('*') {
        // Only here is a backslash an escape.
        let plain = Some(glob.replace(r"\.", ".")).filter(|plain| !plain.contains('\\'))?;
        regex_syntax::escape(&plain).replace(r"\*", "[^/]*").replace(r"\?", "[^/]")
    } else {
        regex_syntax::escape(glob).replace(r"\*", ".*")
    };
    path_regex(&format!("^{regex}$"), true)
}
