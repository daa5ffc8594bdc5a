//! The directives of a block with their matchers, in the order in which they run.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::matchers::{Matcher, SiteFacts, conditions};
use super::order::{DirectiveOrder, SortKey};
use super::syntax::arguments;
use crate::request_set::Field;
use crate::routes::Alternative;
use crate::statement::Status::{Missing, Required, Unneeded};
use crate::statement::{Error, Line, NoteRule};

/// Of each of these, a block runs only the first that matches.
pub(super) const EXCLUSIVE: [&str; 3] = ["handle", "rewrite", "root"];
const TERMINAL: [&str; 5] = ["redir", "respond", "reverse_proxy", "abort", "error"];

/// Directives that concern the whole site.
const SITE_DIRECTIVES: &str = "@*, bind, tls, log, handle_errors";

/// Directives that decide nothing about a request.
const REMARKS: &[NoteRule] = &[
    (Missing, "log_append, log_name, log_skip, skip_log", "see `[access_log]`"),
    (Missing, "tracing", "see `[tracing]`"),
    (Required, "cache", "this plug-in is not translated; see docs/guides/cache.md"),
    (Unneeded, "push", "browsers do not accept pushed responses"),
];

pub(super) struct Handler<'l> {
    pub(super) line: &'l Line,
    /// `handle_path` counts as `handle`.
    pub(super) directive: &'l str,
    pub(super) matcher: Rc<Matcher>,
    pub(super) block: Vec<Step<'l>>,
}

pub(super) enum Step<'l> {
    Single(Handler<'l>),
    /// Handlers of one directive, of which the path selects at most one. One test for all of them keeps
    /// a long list fast.
    ByPath(Vec<Handler<'l>>, Vec<Alternative<usize>>),
}

/// The named matchers of a block.
struct Scope<'s, 'l> {
    matchers: BTreeMap<&'l str, (&'l Line, Rc<Matcher>)>,
    outer: Option<&'s Scope<'s, 'l>>,
}

pub(super) struct Compiler<'a> {
    pub(super) order: &'a DirectiveOrder<'a>,
    pub(super) facts: &'a SiteFacts<'a>,
}

impl Compiler<'_> {
    pub(super) fn site<'l>(&self, block: &'l Line) -> Result<Vec<Step<'l>>, Error> {
        self.block(block, None)
    }

    fn block<'l>(
        &self,
        block: &'l Line,
        outer: Option<&Scope<'_, 'l>>,
    ) -> Result<Vec<Step<'l>>, Error> {
        let named =
            |line: &'l Line| (line.word(0), (line, Rc::new(Matcher::named(line, self.facts))));
        let scope = Scope { matchers: block.all("@*").into_iter().map(named).collect(), outer };

        let mut handlers = Vec::new();
        for line in block.children() {
            if !line.is(SITE_DIRECTIVES) && line.remark(REMARKS).is_none() && !line.remark_timeout()
            {
                handlers.push(self.handler(line, &scope)?);
            }
        }
        if outer.is_none() || !block.is("route") {
            self.order.sort(&mut handlers);
        }

        let mut steps = Vec::new();
        handlers.into_iter().for_each(|(_, handler)| append(&mut steps, handler));
        Ok(steps)
    }

    fn handler<'l>(
        &self,
        line: &'l Line,
        scope: &Scope<'_, 'l>,
    ) -> Result<(SortKey<'l>, Handler<'l>), Error> {
        let directive = if line.is("handle_path") { "handle" } else { line.word(0) };
        let (token, _) = arguments(line);

        let (matcher, path) = match token {
            Some(name) if name.starts_with('@') => {
                let mut scopes = std::iter::successors(Some(scope), |scope| scope.outer);
                let found = scopes.find_map(|scope| scope.matchers.get(name));
                let (definition, matcher) =
                    found.ok_or_else(|| line.error("this matcher is not defined"))?;
                (Rc::clone(matcher), single_path(definition))
            }
            // For a plug-in, it may as well name a file.
            Some(path) if DirectiveOrder::is_standard(directive) => {
                (Rc::new(Matcher::path(path)), Some(path))
            }
            _ => (Rc::new(Matcher::Constant(true)), None),
        };

        let has_directives = matches!(directive, "handle" | "route" | "invoke");
        let block = if has_directives { self.block(line, Some(scope))? } else { Vec::new() };
        Ok((
            SortKey { directive, has_matcher: token.is_some(), path },
            Handler { line, directive, matcher, block },
        ))
    }
}

fn single_path(definition: &Line) -> Option<&str> {
    let all = conditions(definition.rest(1), definition);
    let mut paths = all.iter().filter_map(|(words, _)| words.strip_prefix(&["path"])).flatten();
    paths.next().copied().filter(|_| paths.next().is_none())
}

fn append<'l>(steps: &mut Vec<Step<'l>>, handler: Handler<'l>) {
    let is_final = EXCLUSIVE.contains(&handler.directive) || TERMINAL.contains(&handler.directive);
    let sets = match &*handler.matcher {
        Matcher::Sets(sets)
            if is_final && sets.iter().all(|when| when.texts.keys().eq([&Field::Path])) =>
        {
            sets.clone()
        }
        _ => return steps.push(Step::Single(handler)),
    };

    if !matches!(steps.last(), Some(Step::ByPath(earlier, _)) if earlier[0].directive == handler.directive)
    {
        steps.push(Step::ByPath(Vec::new(), Vec::new()));
    }
    if let Some(Step::ByPath(handlers, alternatives)) = steps.last_mut() {
        let value = handlers.len();
        alternatives.extend(sets.into_iter().map(|when| Alternative {
            when,
            line: handler.line.clone(),
            value,
        }));
        handlers.push(handler);
    }
}
