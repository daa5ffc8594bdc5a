//! `return`, `rewrite`, `if` and `set`.

use super::locations::{self, parts, path_regex};
use super::syntax::{condition_words, url};
use super::variables::Variables;
use crate::conditions::{Conditions, Field};
use crate::statement::{Line, LineStatus};
use crate::table::{RuleResult, Table};
use crate::values::{number, replacement, text};

const STATEMENTS: &str = "return, rewrite, if, break, set";
const ALLOWED_WITHIN_IF: &str =
    "return, rewrite, set, add_header, proxy_pass, expires, gzip, access_log, limit_rate*";

/// Runs the directives of nginx's rewrite module.
pub(super) struct RewriteInterpreter<'a, 'l> {
    pub(super) variables: Variables<'a, 'l>,
    /// The last `if` that has held. In a location, its directives replace the location's.
    pub(super) branch: Option<&'l Line>,
}

impl<'l> RewriteInterpreter<'_, 'l> {
    /// Runs the rewrite directives of a block. Returns how the path is rewritten for targets.
    pub(super) fn run(&mut self, block: &'l Line) -> RuleResult<Table> {
        if block.is("location") {
            let is_regex = parts(block).0.starts_with('~');
            self.variables.groups = is_regex.then(|| locations::pattern(block)).flatten();
        }
        let mut lines = block.all(STATEMENTS).into_iter().peekable();
        while let Some(line) = lines.next() {
            let closed = |why| Table::closed(line, why);
            match line.words()[..] {
                ["break"] => break,
                ["set", ..] => self.variables.assign(line, None),
                ["return", ..] => {
                    return Err(self
                        .response(line)
                        .unwrap_or_else(|| closed("this response cannot be expressed")));
                }
                ["if", ..] => self.branch(line)?,
                _ => {
                    let pattern = path_regex(line.word(1), false)
                        .ok_or_else(|| closed("routes cannot match exactly these paths"))?;
                    let to = line.word(2);
                    let flag = line.word(3);
                    let redirects = matches!(flag, "redirect" | "permanent")
                        || ["http://", "https://", "$scheme"].iter().any(|url| to.starts_with(url));
                    let stays =
                        flag == "break" && block.is("location") && !redirects && !to.contains('?');
                    // Our rewriting leaves other paths alone, too: they need no route of their own
                    // if nothing else happens to them.
                    let is_all = stays
                        && lines.peek().is_none()
                        && block
                            .all("proxy_pass")
                            .iter()
                            .all(|pass| url(pass.word(1)).2.is_empty());
                    self.variables.groups = None;
                    if !is_all
                        && !self
                            .variables
                            .case
                            .holds(&[Conditions::text(Field::Path, pattern.clone())], line)
                    {
                        continue;
                    }
                    if redirects {
                        self.variables.groups = Some(pattern);
                        return Err(self
                            .rewrite_redirect(line)
                            .unwrap_or_else(|| closed("this address cannot be expressed")));
                    }
                    let to = self.variables.template(to, true).filter(|_| stays);
                    let to = to.ok_or_else(|| {
                        closed("only redirects, and `break` with a new path in a location, are translated")
                    })?;
                    let mut table = Table::default();
                    table.set(
                        "rewrite.regex",
                        replacement(&format!("^{}$", pattern.regex()), &to),
                        line,
                    );
                    return Ok(table);
                }
            }
        }
        Ok(Table::default())
    }

    fn branch(&mut self, line: &'l Line) -> RuleResult {
        let words = condition_words(line).unwrap_or_default();
        self.variables
            .groups
            .take_if(|_| words.get(1).is_some_and(|operator| operator.contains('~')));
        if self.branch.is_none() && line.children().iter().all(|inner| inner.is("set")) {
            line.children().iter().for_each(|set| self.variables.assign(set, Some(line)));
            return Ok(());
        }

        self.variables.has_tested_pair = false;
        let holds = self.variables.condition(line);
        if self.variables.has_tested_pair && !line.all("return 4*, return 5*").is_empty() {
            return Err(Table::closed(
                line,
                "nginx tests the first parameter or cookie with this name in any case; a route tests all with exactly this name, so clients could avoid the rejection",
            ));
        }
        if !holds.ok_or_else(|| Table::closed(line, "routes do not support this condition"))? {
            return Ok(());
        }
        self.variables.case.cite(line);
        if let Some(other) = line.children().iter().find(|inner| !inner.is(ALLOWED_WITHIN_IF)) {
            return Err(Table::closed(other, "this is not translated within `if`"));
        }
        self.branch = Some(line);
        self.run(line).map(drop)
    }

    fn response(&mut self, line: &Line) -> Option<Table> {
        match (number(line.word(1)), line.word(2)) {
            (None, _) => self.redirect(302, line.word(1), line),
            (Some(status @ (301..=303 | 307 | 308)), to) => self.redirect(status, to, line),
            (Some(444), _) => {
                line.note(LineStatus::Changed, "the request is rejected with 403");
                Some(Table::response(403, line))
            }
            (Some(status), body) => {
                let body = self.variables.expand(body).filter(|body| !body.contains('$'))?;
                let mut table = Table::response(status, line);
                if !body.is_empty() {
                    table.set("respond.body", text(body), line);
                }
                Some(table)
            }
        }
    }

    /// The redirect of a `rewrite`, which keeps the query unless it ends with `?`.
    fn rewrite_redirect(&mut self, line: &Line) -> Option<Table> {
        let to = match line.word(2) {
            to if let Some(to) = to.strip_suffix('?') => to.to_owned(),
            to if to.contains('?') => return None,
            to => format!("{to}$is_args$args"),
        };
        self.redirect(if line.word(3) == "permanent" { 301 } else { 302 }, &to, line)
    }

    fn redirect(&mut self, status: u64, to: &str, line: &Line) -> Option<Table> {
        let has_groups = self.variables.groups.is_some()
            && self.variables.groups.as_ref() == self.variables.case.when.texts.get(&Field::Path);
        let mut to = self.variables.template(to, has_groups)?;
        // A group at the start could name another site, which `redirect` does not allow.
        let is_relative = to.starts_with("${1}")
            && self.variables.groups.as_ref().is_some_and(|path| path.regex().starts_with('('));
        if is_relative {
            to = self.variables.template("$scheme://$http_host", false)? + &to;
        }
        if !["/", "{path}", "http://", "https://"].iter().any(|start| to.starts_with(start)) {
            return None;
        }
        let mut table = Table::default();
        table.set("redirect", format!("{{ to = {}, status = {status} }}", text(to)), line);
        Some(table)
    }
}
