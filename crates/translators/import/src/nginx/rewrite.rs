//! `return`, `rewrite`, `if` and `set`.

use std::rc::Rc;

use super::content::error_pages::passing_line;
use super::locations::{self, parts};
use super::scope::Scope;
use super::syntax::{condition_words, url};
use super::uri::NewUri;
use super::variables::Variables;
use crate::pattern::path_regex;
use crate::statement::{Line, Status};
use crate::table::{RuleResult, Table};
use crate::values::{number, replacement};

const ALLOWED_WITHIN_IF: &str = "return, rewrite, break, set, add_header, proxy_pass, fastcgi_pass, expires, gzip, access_log, limit_rate*, error_page";

/// Runs the directives of nginx's rewrite module.
pub(super) struct RewriteInterpreter<'a, 'l> {
    pub(super) variables: Variables<'a, 'l>,
    /// The last `if` that has held. In a location, its directives replace the location's.
    pub(super) branch: Option<&'l Line>,
    /// The URI has changed, and its location is still to be found.
    pub(super) needs_search: bool,
    /// A last `rewrite` for the target, which the route itself applies where it matches.
    pub(super) untested_rewrite: Table,
    /// The status of a `return` without a body, to which `error_page` applies.
    pub(super) returned: Option<u64>,
    /// This run assumes that the requested file is missing in so many places, and exists in the next.
    missing_files: usize,
    pub(super) file_tests: Vec<FileTest<'l>>,
}

/// The first test of whether the requested file exists in one place.
#[derive(Clone, Copy)]
pub(super) struct FileTest<'l> {
    pub(super) line: &'l Line,
    /// The `root` or `alias`.
    pub(super) folder: &'l Line,
    /// How many tests of the request, and how many rewrites, preceded it.
    pub(super) position: usize,
    rewrites: usize,
    /// The entry of `try_files` that names the file, unless that is the file of the URI.
    name: Option<&'l str>,
}

#[derive(PartialEq)]
enum Flow {
    Continue,
    NoMatch,
    Stop,
}

impl<'a, 'l> RewriteInterpreter<'a, 'l> {
    pub(super) fn new(variables: Variables<'a, 'l>, missing_files: usize) -> Self {
        Self {
            variables,
            branch: None,
            needs_search: false,
            untested_rewrite: Table::default(),
            returned: None,
            missing_files,
            file_tests: Vec::new(),
        }
    }

    /// Runs the directives of the innermost block.
    pub(super) fn run(&mut self, scope: &Scope<'l>) -> RuleResult {
        let block = scope.innermost();
        self.branch = None;
        self.returned = None;
        self.needs_search = false;
        self.variables.enter(scope);
        if block.is("location") {
            let is_regex = parts(block).0.starts_with('~');
            self.variables.groups = is_regex.then(|| locations::pattern(block)).flatten();
        }
        self.run_block(scope, block).map(drop)
    }

    /// Whether the file for the current URI exists. A last resort with a fixed name is taken to.
    pub(super) fn file_exists(
        &mut self,
        scope: &Scope<'l>,
        name: Option<&'l str>,
        line: &'l Line,
    ) -> RuleResult<bool> {
        let Some(folder) = scope.last("root, alias") else { return Ok(false) };
        let is_last_resort = |uri: &NewUri| uri.fixed_path().is_some() && !uri.line.is("rewrite");
        if self.variables.uri.as_ref().is_some_and(is_last_resort) {
            return Ok(true);
        }

        let case = &self.variables.case;
        let test = FileTest {
            line,
            folder,
            position: case.position(),
            rewrites: case.rewrites.len(),
            name,
        };
        let is_same_place = |earlier: &FileTest<'_>| {
            earlier.folder.words() == folder.words()
                && earlier.rewrites == test.rewrites
                && earlier.name == name
        };
        if let Some(place) = self.file_tests.iter().position(is_same_place) {
            return Ok(place == self.missing_files);
        }
        if self.successful_test().is_some() {
            return Err(Table::closed(line, "a route looks for a file in one place"));
        }

        self.file_tests.push(test);
        Ok(self.successful_test().is_some())
    }

    /// The test in which this run has found the file.
    pub(super) fn successful_test(&self) -> Option<FileTest<'l>> {
        self.file_tests.get(self.missing_files).copied()
    }

    fn run_block(&mut self, scope: &Scope<'l>, block: &'l Line) -> RuleResult<Flow> {
        let lines = scope.site.rewrite_statements(block);
        let mut search = self.variables.case.search(0..lines.len());
        while let Some(at) = search.next(self.variables.case) {
            let line = &block.children()[lines[at]];
            // A `rewrite` that does not match only clears the groups, as the next one does too.
            let precedes_rewrite =
                lines.get(at + 1).is_some_and(|next| block.children()[*next].is("rewrite"));
            let flow = match line.word(0) {
                "break" => {
                    self.variables.case.cite(line);
                    self.needs_search = false;
                    Flow::Stop
                }
                "set" => {
                    self.variables.assign(line, None);
                    Flow::Continue
                }
                "return" => {
                    self.returned = number(line.word(1)).filter(|_| line.word(2).is_empty());
                    self.returned.inspect(|_| self.variables.case.cite(line));
                    return Err(self.response(line).unwrap_or_else(|| {
                        Table::closed(line, "this response cannot be expressed")
                    }));
                }
                "if" => self.branch(scope, line)?,
                _ if at + 1 == lines.len()
                    && self.rewrite_untested(scope, block, line).is_some() =>
                {
                    Flow::Stop
                }
                _ => self.rewrite(scope, line)?,
            };
            if flow == Flow::Stop {
                return Ok(flow);
            }
            if flow != Flow::NoMatch || !precedes_rewrite {
                search = self.variables.case.search(at + 1..lines.len());
            }
        }
        Ok(Flow::Continue)
    }

    /// Our rewriting leaves other paths alone, too: they need no route of their own if nothing else
    /// happens to them.
    fn rewrite_untested(&mut self, scope: &Scope<'_>, block: &Line, line: &Line) -> Option<()> {
        let pass = block.all("proxy_pass").pop()?;
        let reads_uri =
            scope.all("proxy_set_header").iter().any(|header| header.word(2).contains("$uri"));
        let is_plain =
            line.word(3) == "break" && !redirects(line) && url(pass.word(1)).2.is_empty();
        if !is_plain || reads_uri || self.variables.uri.is_some() || !block.is("location") {
            return None;
        }

        let pattern =
            path_regex(line.word(1), false).filter(|it| it.regex() == it.with_groups())?;
        self.variables.groups = None;
        let to = self
            .variables
            .template(line.word(2), true)
            .filter(|to| !to.contains('?') && !to.contains("{query}"))?;
        let rewrite = replacement(&format!("^{}$", pattern.regex()), &to);
        self.untested_rewrite.set(key!("rewrite.regex"), rewrite, line);
        Some(())
    }

    fn rewrite(&mut self, scope: &Scope<'_>, line: &Line) -> RuleResult<Flow> {
        let closed = |why| Table::closed(line, why);
        let pattern = scope
            .site
            .rewrite_pattern(line)
            .ok_or_else(|| closed("routes cannot match exactly these paths"))?;
        self.variables.groups = None;
        if !self.variables.case.has_path(&pattern, line) {
            return Ok(Flow::NoMatch);
        }

        self.variables.groups = Some(pattern);
        if redirects(line) {
            return Err(self
                .rewrite_redirect(line)
                .unwrap_or_else(|| closed("this address cannot be expressed")));
        }
        if self
            .variables
            .uri
            .as_ref()
            .is_some_and(|uri| Rc::ptr_eq(&uri.line, line) && uri.fixed_path().is_none())
        {
            line.note(Status::Required, "a path that this would rewrite twice gets 404");
            return Err(Table::response(404, line));
        }

        self.variables
            .change_uri(line.word(2), line)
            .ok_or_else(|| closed("this new path cannot be expressed"))?;
        self.needs_search = line.word(3) != "break";
        Ok(if line.word(3).is_empty() { Flow::Continue } else { Flow::Stop })
    }

    fn branch(&mut self, scope: &Scope<'l>, line: &'l Line) -> RuleResult<Flow> {
        let words = condition_words(line).unwrap_or_default();
        let tests_file = words.first().is_some_and(|word| word.starts_with(['-', '!']));
        self.variables
            .groups
            .take_if(|_| words.get(1).is_some_and(|operator| operator.contains('~')));
        if self.branch.is_none()
            && !tests_file
            && line.children().iter().all(|inner| inner.is("set"))
        {
            line.children().iter().for_each(|set| self.variables.assign(set, Some(line)));
            return Ok(Flow::Continue);
        }

        self.variables.has_inexact_test = false;
        let holds = if tests_file {
            self.file_condition(scope, &words, line)?
        } else {
            self.variables.condition(line)
        };
        let is_passed_on = |own: &&Line| {
            number(own.word(1)).is_some_and(|status| passing_line(scope, status).is_some())
        };
        if self.variables.has_inexact_test
            && !line.all("return 4*, return 5*").iter().all(is_passed_on)
        {
            return Err(Table::closed(
                line,
                "routes do not read queries, cookies and joined variables exactly like nginx, so clients could avoid the rejection",
            ));
        }
        if !holds.ok_or_else(|| Table::closed(line, "routes do not support this condition"))? {
            return Ok(Flow::Continue);
        }

        self.variables.case.cite(line);
        if let Some(other) = line.children().iter().find(|inner| !inner.is(ALLOWED_WITHIN_IF)) {
            return Err(Table::closed(other, "this is not translated within `if`"));
        }
        if let ["$uri" | "$request_uri", operator @ ("~" | "~*"), regex] = words[..] {
            self.variables.groups = path_regex(regex, operator == "~*");
        }
        self.branch = Some(line);
        self.run_block(scope, line)
    }

    /// `-f`, `-d` and `-e`, or their negations.
    fn file_condition(
        &mut self,
        scope: &Scope<'l>,
        words: &[&str],
        line: &'l Line,
    ) -> RuleResult<Option<bool>> {
        let [operator, path] = *words else { return Ok(None) };
        let kind = operator.trim_start_matches('!');
        let root = scope.last("root, alias").map_or("$", |folder| folder.word(1));
        let fixed = self.variables.expand(path).map(|path| path.replace("${document_root}", root));

        let exists = match (kind, path) {
            ("-f" | "-e", "$request_filename" | "$document_root$uri" | "$document_root/$uri")
                if scope.last("fastcgi_pass").is_none() || line.all("return 404").is_empty() =>
            {
                self.file_exists(scope, None, line)?
            }
            // `php` runs only scripts that exist.
            ("-f" | "-e", "$request_filename" | "$document_root$fastcgi_script_name")
                if !line.all("return 404").is_empty() =>
            {
                line.children().iter().for_each(|inner| self.variables.case.cite(inner));
                true
            }
            ("-f" | "-d" | "-e", _)
                if let Some(path) = fixed
                    .as_ref()
                    .filter(|path| path.starts_with('/') && !path.contains(['$', '*'])) =>
            {
                line.note(
                    Status::Required,
                    "this file was looked for once, by the import; see docs/guides/maintenance.md",
                );
                match scope.site.source.is_folder(path) {
                    true => kind != "-f",
                    false => {
                        kind != "-d"
                            && !scope.site.source.files(path).is_ok_and(|found| found.is_empty())
                    }
                }
            }
            ("-f" | "-d" | "-e", _) if root == "$" && path.starts_with("$document_root") => false,
            _ => return Ok(None),
        };
        Ok(Some(exists == (kind == operator)))
    }

    fn response(&mut self, line: &Line) -> Option<Table> {
        match (number(line.word(1)), line.word(2)) {
            (None, _) => self.redirect(302, line.word(1), line),
            (Some(status @ (301..=303 | 307 | 308)), to) => self.redirect(status, to, line),
            (Some(444), _) => {
                line.note(Status::Changed, "the request is rejected with 403");
                Some(Table::response(403, line))
            }
            (Some(status), body) => {
                let body = self.variables.expand(body).filter(|body| !body.contains('$'))?;
                let mut table = Table::response(status, line);
                if !body.is_empty() {
                    table.set(key!("respond.body"), body, line);
                }
                Some(table)
            }
        }
    }

    /// The redirect of a `rewrite`, which keeps the query unless it ends with `?`.
    fn rewrite_redirect(&mut self, line: &Line) -> Option<Table> {
        let to = match line.word(2) {
            to if let Some(to) = to.strip_suffix('?') => to.to_owned(),
            to if to.contains('?') => format!("{to}&$args"),
            to => format!("{to}$is_args$args"),
        };
        self.redirect(if line.word(3) == "permanent" { 301 } else { 302 }, &to, line)
    }

    /// Whether `to` ends with the last group of a test of `$request_uri`, which includes the query.
    fn ends_with_query(&self, to: &str) -> bool {
        let Some((words, groups)) =
            self.branch.and_then(condition_words).zip(self.variables.groups.as_ref())
        else {
            return false;
        };
        let last = (1..=9).rfind(|number: &u8| groups.group_index(&number.to_string()).is_some());
        words.first() == Some(&"$request_uri")
            && [".*)", ".+)"].iter().any(|end| groups.with_groups().ends_with(end))
            && last.is_some_and(|last| to.ends_with(&format!("${{{last}}}")))
    }

    fn redirect(&mut self, status: u64, to: &str, line: &Line) -> Option<Table> {
        let before_query = to.strip_suffix("&$args").or(to.strip_suffix("&$query_string"));
        let mut to = self.variables.route_template(before_query.unwrap_or(to))?;
        if before_query.is_some() {
            to.push_str("{appended_query}");
        }
        if to.contains("/{path}") {
            line.note(Status::Changed, "the path gets no second slash");
            to = to.replace("/{path}", "{path}");
        }
        if self.ends_with_query(&to) {
            to.push_str("{query}");
        }

        // A group at the start could name another site, which `redirect` does not allow.
        let is_relative =
            to.starts_with("${1}")
                && self.variables.groups.as_ref().is_some_and(|path| {
                    path.with_groups().trim_start_matches("(?i)").starts_with('(')
                });
        if is_relative {
            to = self.variables.template("$scheme://$http_host", false)? + &to;
        }
        if !["/", "{path}", "http://", "https://"].iter().any(|start| to.starts_with(start)) {
            return None;
        }
        Some(Table::redirect(&to, status, line))
    }
}

fn redirects(rewrite: &Line) -> bool {
    matches!(rewrite.word(3), "redirect" | "permanent")
        || ["http://", "https://", "$scheme"].iter().any(|url| rewrite.word(2).starts_with(url))
}
