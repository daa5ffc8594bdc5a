//! Which directives apply to a block.

pub(crate) mod real_ip;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use evenkeel_config::Value;

use self::real_ip::{FORGEABLE_NOTE, skips_clients};
use super::directives::note_untranslated;
use super::locations::{IndexFolder, Locations, index_folders, parts};
use super::map::MapTest;
use crate::networks::{AccessRules, network};
use crate::pattern::{Pattern, path_regex};
use crate::statement::{Line, Source, Status, UNKNOWN_DIRECTIVE_NOTE, flattened};
use crate::table::{RuleResult, Table};
use crate::values::{list, milliseconds};

/// An `http` or `stream` block, with indexes of what each request looks up in it.
pub(super) struct Site<'l> {
    pub(super) top: &'l Line,
    pub(super) source: &'l dyn Source,
    /// By their names in lower case.
    pub(super) upstreams: BTreeMap<String, &'l Line>,
    /// `map` and `geo`, by the names of their variables in lower case, with the `$`.
    pub(super) maps: BTreeMap<String, &'l Line>,
    /// The first unknown directive of each block, by the block's address.
    unknown: BTreeMap<usize, Line>,
    locations: RefCell<BTreeMap<usize, Rc<Locations>>>,
    /// By the address of the server, and the name of the page.
    index_folders: RefCell<BTreeMap<(usize, String), Vec<IndexFolder>>>,
    rewrite_patterns: RefCell<BTreeMap<usize, Option<Pattern>>>,
    rewrite_statements: RefCell<BTreeMap<usize, Rc<[usize]>>>,
    map_tests: RefCell<BTreeMap<usize, Rc<[MapTest]>>>,
    /// The addresses of [`Scope::accel_locations`], by that of their server.
    accel_locations: RefCell<BTreeMap<usize, Rc<BTreeSet<usize>>>>,
}

impl<'l> Site<'l> {
    pub(super) fn new(top: &'l Line, source: &'l dyn Source) -> Self {
        let by_last_word = |names| {
            let name = |block: &Line| block.words().pop().unwrap_or_default().to_ascii_lowercase();
            top.all(names).into_iter().map(|block| (name(block), block)).collect()
        };
        let mut unknown = BTreeMap::new();
        note_untranslated(top, &mut unknown);
        Self {
            top,
            source,
            upstreams: by_last_word("upstream"),
            maps: by_last_word("map, geo"),
            unknown,
            locations: RefCell::default(),
            index_folders: RefCell::default(),
            rewrite_patterns: RefCell::default(),
            rewrite_statements: RefCell::default(),
            map_tests: RefCell::default(),
            accel_locations: RefCell::default(),
        }
    }

    pub(super) fn index_folders(&self, server: &Line, name: &str) -> Vec<IndexFolder> {
        let mut known = self.index_folders.borrow_mut();
        let key = (Rc::as_ptr(server).addr(), name.to_owned());
        known.entry(key).or_insert_with(|| index_folders(server, name)).clone()
    }

    /// The positions of the directives of the rewrite module in a block.
    pub(super) fn rewrite_statements(&self, block: &Line) -> Rc<[usize]> {
        let lines = block.children();
        let positions =
            (0..lines.len()).filter(|at| lines[*at].is("return, rewrite, if, break, set"));

        let mut known = self.rewrite_statements.borrow_mut();
        Rc::clone(known.entry(Rc::as_ptr(block).addr()).or_insert_with(|| positions.collect()))
    }

    pub(super) fn map_tests(&self, map: &Line) -> Rc<[MapTest]> {
        let mut known = self.map_tests.borrow_mut();
        Rc::clone(known.entry(Rc::as_ptr(map).addr()).or_insert_with(|| MapTest::all(map).into()))
    }

    pub(super) fn rewrite_pattern(&self, rewrite: &Line) -> Option<Pattern> {
        let mut known = self.rewrite_patterns.borrow_mut();
        known
            .entry(Rc::as_ptr(rewrite).addr())
            .or_insert_with(|| path_regex(rewrite.word(1), false))
            .clone()
    }

    pub(super) fn locations(&self, server: &Line) -> Rc<Locations> {
        let mut known = self.locations.borrow_mut();
        let address = Rc::as_ptr(server).addr();
        Rc::clone(known.entry(address).or_insert_with(|| Rc::new(Locations::new(server))))
    }
}

/// Nested blocks, beginning with `http` or `stream`.
#[derive(Clone)]
pub(super) struct Scope<'l> {
    pub(super) site: &'l Site<'l>,
    blocks: Vec<&'l Line>,
    /// The listener's `http.trust_forwarded`.
    pub(super) trusted_by_listener: Option<&'l Value>,
}

impl<'l> Scope<'l> {
    pub(super) fn new(site: &'l Site<'l>, server: &'l Line) -> Self {
        Self { site, blocks: vec![site.top, server], trusted_by_listener: None }
    }

    pub(super) fn server(&self) -> &'l Line {
        self.blocks[1]
    }

    pub(super) fn innermost(&self) -> &'l Line {
        self.blocks[self.blocks.len() - 1]
    }

    pub(super) fn enter(&mut self, block: &'l Line) {
        self.blocks.push(block);
    }

    /// The scope of other locations of the same server, the outermost first.
    pub(super) fn sibling(&self, locations: &[&'l Line]) -> Self {
        Self { blocks: [&self.blocks[..2], locations].concat(), ..*self }
    }

    /// The scope of a named location, such as `@app`.
    pub(super) fn named(&self, name: &str) -> Option<Self> {
        let mut locations = self.server().all("location").into_iter();
        Some(self.sibling(&[locations.find(|location| location.word(1) == name)?]))
    }

    /// The scope in which nginx processes an internal request for this path.
    pub(super) fn of_path(&self, path: &str) -> Option<Self> {
        Some(self.sibling(&self.site.locations(self.server()).of_path(self.server(), path)?))
    }

    /// These directives in the innermost block that has any of them.
    pub(super) fn all(&self, phrases: &str) -> Vec<&'l Line> {
        let mut found = self.blocks.iter().rev().map(|block| block.all(phrases));
        found.find(|lines| !lines.is_empty()).unwrap_or_default()
    }

    pub(super) fn last(&self, name: &str) -> Option<&'l Line> {
        self.all(name).pop()
    }

    /// The innermost block that has one of these directives.
    pub(super) fn owner(&self, phrases: &str) -> Option<&'l Line> {
        self.blocks.iter().rev().copied().find(|block| !block.all(phrases).is_empty())
    }

    /// The addresses of the server's `internal` locations that the configuration itself has no use for,
    /// so that they must be for `X-Accel-Redirect`.
    pub(super) fn accel_locations(&self) -> Rc<BTreeSet<usize>> {
        let find = || {
            let lines = flattened(self.server().children());
            let users = lines.iter().copied().chain(self.site.top.all("auth_request, error_page"));
            let users = users.filter(|line| line.is("auth_request, error_page, mirror"));
            let paths: BTreeSet<_> = users.filter_map(|line| line.words().pop()).collect();
            let used: Vec<_> = paths
                .into_iter()
                .filter_map(|path| Some(Rc::as_ptr(self.of_path(path)?.innermost())))
                .collect();

            let internal = lines.into_iter().filter(|line| {
                !line.all("internal").is_empty() && line.all("fastcgi_pass").is_empty()
            });
            let addresses = internal.filter(|line| parts(line).0 != "@").map(Rc::as_ptr);
            Rc::new(
                addresses
                    .filter(|location| !used.contains(location))
                    .map(<*const _>::addr)
                    .collect(),
            )
        };
        Rc::clone(
            self.site
                .accel_locations
                .borrow_mut()
                .entry(Rc::as_ptr(self.server()).addr())
                .or_insert_with(find),
        )
    }

    /// Whether both have a guard of one kind, and not the same.
    pub(super) fn conflicts_with(&self, other: &Scope<'_>) -> bool {
        self.guards()
            .iter()
            .zip(other.guards())
            .any(|(own, theirs)| !own.is_empty() && !theirs.is_empty() && *own != theirs)
    }

    /// The directive, unless it says `off`.
    pub(super) fn on(&self, name: &str) -> Option<&'l Line> {
        self.last(name).filter(|line| line.word(1) != "off")
    }

    pub(super) fn time_ms(&self, name: &str) -> Option<(u64, Line)> {
        let line = self.last(name)?;
        let ms = milliseconds(line.word(1), 1_000).filter(|ms| *ms > 0);
        if ms.is_none() {
            // No request fails because its connection stays open.
            let status =
                if name == "keepalive_timeout" { Status::Missing } else { Status::Required };
            line.note(status, "this time cannot be expressed; the default applies");
        }
        Some((ms?, line.clone()))
    }

    pub(super) fn has_guards(&self) -> bool {
        self.guards().iter().any(|words| !words.is_empty())
    }

    /// Whether it may deny a request that `other` admits.
    pub(super) fn adds_guards_to(&self, other: &Scope<'_>) -> bool {
        self.guards()
            .iter()
            .zip(other.guards())
            .any(|(own, theirs)| !own.is_empty() && *own != theirs)
    }

    /// The words of the address rules, the password file and the subrequest that are in effect.
    fn guards(&self) -> [Vec<&'l str>; 3] {
        let mut rules = self.all("allow, deny");
        if !rules.iter().any(|line| line.is("deny")) {
            rules.clear();
        }
        let users = self.on("auth_basic").and(self.last("auth_basic_user_file"));
        [rules, Vec::from_iter(users), Vec::from_iter(self.on("auth_request"))]
            .map(|lines| lines.into_iter().flat_map(|line| line.words()).collect())
    }

    /// Returns a rejection if any directive in scope is not understood.
    pub(super) fn check_known(&self) -> RuleResult {
        let unknown =
            self.blocks.iter().find_map(|block| self.site.unknown.get(&Rc::as_ptr(block).addr()));
        unknown.map_or(Ok(()), |line| Err(Table::closed(line, UNKNOWN_DIRECTIVE_NOTE)))
    }

    /// The networks of `set_real_ip_from` as a list, if `real_ip_header` names this source.
    pub(super) fn proxies(&self, source: &str) -> Option<Value> {
        let default = if self.site.top.is("http") { "x-real-ip" } else { "proxy_protocol" };
        let own = self.last("real_ip_header").map_or(default, |line| line.word(1));
        // Cloudflare also appends this address to `X-Forwarded-For`.
        let own =
            if own.eq_ignore_ascii_case("cf-connecting-ip") { "x-forwarded-for" } else { own };
        let lines = self.all("set_real_ip_from");
        let networks: Vec<_> =
            lines.iter().map(|line| network(line.word(1))).collect::<Option<_>>()?;
        (own.eq_ignore_ascii_case(source) && !networks.is_empty()).then(|| list(networks))
    }

    /// The directive by which nginx takes the addresses of clients from a header, unless the
    /// listener does the same.
    pub(super) fn real_ip(&self) -> Option<&'l Line> {
        let from = self.last("set_real_ip_from")?;
        let header = self.last("real_ip_header");
        let is_header =
            self.site.top.is("http") && header.is_none_or(|line| line.word(1) != "proxy_protocol");
        let is_translated = self.trusted_by_listener.is_some()
            && self.proxies("x-forwarded-for").as_ref() == self.trusted_by_listener;
        (is_header && !is_translated).then(|| header.unwrap_or(from))
    }

    /// Whether a rule about the client's address would see the same address as in nginx.
    pub(super) fn knows_client(&self) -> bool {
        self.real_ip().is_none() && !skips_clients(&self.blocks)
    }

    pub(super) fn access(&self) -> RuleResult<AccessRules> {
        let mut access = AccessRules::default();
        let is_from_header = self.real_ip().is_some();
        let is_forgeable = skips_clients(&self.blocks);
        for line in self.all("allow, deny") {
            match (line.word(1), network(line.word(1))) {
                ("all", _) => access.push(line.is("allow"), None, line),
                _ if is_from_header => {
                    return Err(Table::closed(
                        line,
                        "this rule tests a client address that comes from a header; see \
                         `http.trust_forwarded`",
                    ));
                }
                _ if is_forgeable => return Err(Table::closed(line, FORGEABLE_NOTE)),
                (_, Some(network)) => access.push(line.is("allow"), Some(&[network]), line),
                (_, None) => return Err(Table::closed(line, "this is not a network")),
            }
        }
        Ok(access)
    }
}
