//! `return`, `rewrite`, `if`, and variables.

use super::directives::RuleResult;
use super::locations::{self, path_regex};
use super::syntax::url;
use crate::conditions::{Conditions, Field};
use crate::networks::network;
use crate::pattern::Pattern;
use crate::routes::RequestCase;
use crate::statement::{Line, LineStatus};
use crate::table::Table;
use crate::values::{number, replacement, text, verbatim};

const STATEMENTS: &str = "return, rewrite, if, break";

/// Runs the directives of nginx's rewrite module.
pub(super) struct RewriteInterpreter<'a> {
    pub(super) case: &'a mut RequestCase,
    pub(super) server: &'a Line,
    pub(super) is_tls: bool,
    /// Whether nginx takes the client's address from a header.
    pub(super) has_real_ip: bool,
    /// The expression that `$1` refers to.
    pub(super) groups: Option<Pattern>,
}

impl RewriteInterpreter<'_> {
    /// Runs the rewrite directives of a block. Returns how the path is rewritten for targets.
    pub(super) fn run(&mut self, block: &Line) -> RuleResult<Table> {
        if block.is("location") {
            self.groups =
                locations::pattern(block).filter(|pattern| matches!(pattern, Pattern::Regex(_)));
        }
        let mut lines = block.all(STATEMENTS).into_iter().peekable();
        while let Some(line) = lines.next() {
            let closed = |why| Table::closed(line, why);
            match line.words()[..] {
                ["break"] => break,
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
                    self.groups = None;
                    if !is_all
                        && !self.case.holds(&[Conditions::text(Field::Path, pattern.clone())], line)
                    {
                        continue;
                    }
                    if redirects {
                        self.groups = Some(pattern);
                        return Err(self
                            .rewrite_redirect(line)
                            .unwrap_or_else(|| closed("this address cannot be expressed")));
                    }
                    let to = template(to, self.server, true).filter(|_| stays);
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

    fn branch(&mut self, line: &Line) -> RuleResult {
        if line.children().iter().all(|inner| inner.is("set")) {
            line.note(LineStatus::Missing, "variables are not translated");
            return Ok(());
        }
        if !self
            .condition(line)
            .ok_or_else(|| Table::closed(line, "routes do not support this condition"))?
        {
            return Ok(());
        }
        self.case.cite(line);
        if let Some(other) =
            line.children().iter().find(|inner| !inner.is("return, rewrite, set, add_header"))
        {
            return Err(Table::closed(other, "this is not translated within `if`"));
        }
        line.all("add_header").iter().for_each(|inner| {
            inner.note(LineStatus::Missing, "this is not translated within `if`; see `cors`");
        });
        self.run(line).map(drop)
    }

    fn condition(&mut self, line: &Line) -> Option<bool> {
        let mut words = line.rest(1);
        *words.first_mut()? = words.first()?.strip_prefix('(')?;
        *words.last_mut()? = words.last()?.strip_suffix(')')?;
        words.retain(|word| !word.is_empty());
        let variable = words.first()?.strip_prefix('$')?;
        let operator = *words.get(1)?;
        let value = *words.get(2).unwrap_or(&"");
        let (mut is_negated, operator) =
            operator.strip_prefix('!').map_or((false, operator), |plain| (true, plain));
        let ignore_case = operator == "~*" || variable == "host";
        let pattern = match operator {
            "=" if value.contains('$') => return None,
            "=" if value.is_empty() => {
                is_negated = !is_negated;
                Pattern::search("^.+$", false)?
            }
            "=" => Pattern::exact(value, ignore_case),
            // A missing value is empty for nginx, but matches nothing for us.
            "~" | "~*" => Pattern::search(value, ignore_case)
                .filter(|regex| !regex.covers(&Pattern::exact("", false)))?,
            _ => return None,
        };
        self.groups.take_if(|_| operator != "=");
        let of = |field| vec![Conditions::text(field, pattern.clone())];
        let sets = match variable {
            "scheme" => {
                return Some(
                    pattern
                        .covers(&Pattern::exact(if self.is_tls { "https" } else { "http" }, false))
                        != is_negated,
                );
            }
            "request_method" => {
                let names = if operator == "=" {
                    value
                } else {
                    value.strip_prefix("^(")?.strip_suffix(")$")?
                };
                let are_names =
                    !names.is_empty() && names.chars().all(|c| c.is_ascii_uppercase() || c == '|');
                are_names.then(|| Conditions::methods(&names.split('|').collect::<Vec<_>>()))?
            }
            "remote_addr" if operator == "=" && !self.has_real_ip && !value.contains('/') => {
                Conditions::networks(&[network(value)?])
            }
            "host" => of(Field::Host),
            "uri" if operator == "=" && !value.chars().all(locations::is_unreserved) => {
                return None;
            }
            "uri" => path_regex(value, ignore_case).map(|_| of(Field::Path))?,
            _ if let Some(name) = variable.strip_prefix("http_") => {
                of(Field::Header(name.to_ascii_lowercase().replace('_', "-")))
            }
            _ if let Some(name) = variable.strip_prefix("arg_")
                && !value.contains(['%', '+']) =>
            {
                of(Field::Query(name.to_owned()))
            }
            _ => of(Field::Cookie(variable.strip_prefix("cookie_")?.to_owned())),
        };
        Some(self.case.holds(&sets, line) != is_negated)
    }

    fn response(&self, line: &Line) -> Option<Table> {
        match (number(line.word(1)), line.word(2)) {
            (None, _) => self.redirect(302, line.word(1), line),
            (Some(status @ (301..=303 | 307 | 308)), to) => self.redirect(status, to, line),
            (Some(444), _) => {
                line.note(LineStatus::Changed, "the request is rejected with 403");
                Some(Table::response(403, line))
            }
            (Some(status), body) => {
                let mut table = Table::response(status, line);
                if !body.is_empty() {
                    table.set("respond.body", text(body), line);
                }
                (!body.contains('$')).then_some(table)
            }
        }
    }

    /// The redirect of a `rewrite`, which keeps the query unless it ends with `?`.
    fn rewrite_redirect(&self, line: &Line) -> Option<Table> {
        let to = match line.word(2) {
            to if let Some(to) = to.strip_suffix('?') => to.to_owned(),
            to if to.contains('?') => return None,
            to => format!("{to}$is_args$args"),
        };
        self.redirect(if line.word(3) == "permanent" { 301 } else { 302 }, &to, line)
    }

    fn redirect(&self, status: u64, to: &str, line: &Line) -> Option<Table> {
        let has_groups =
            self.groups.is_some() && self.groups.as_ref() == self.case.when.texts.get(&Field::Path);
        // A group at the start could name another site, which `redirect` does not allow.
        let is_relative = to.starts_with("$1")
            && self.groups.as_ref().is_some_and(|path| path.regex().starts_with('('));
        let origin = if is_relative { "$scheme://$http_host" } else { "" };
        let to = template(&format!("{origin}{to}"), self.server, has_groups)?
            .replace("{scheme}", if self.is_tls { "https" } else { "http" });
        let mut table = Table::default();
        table.set("redirect", format!("{{ to = {}, status = {status} }}", text(to)), line);
        Some(table)
    }
}

/// A text with variables as one of our templates.
pub(super) fn template(value: &str, server: &Line, has_groups: bool) -> Option<String> {
    let value = value.replace("$is_args$args", "${?args}");
    let mut parts = value.split('$');
    let mut out = verbatim(parts.next()?);
    for part in parts {
        let (name, plain) = variable(part)?;
        out.push_str(&match name {
            "host" | "scheme" | "request_id" => format!("{{{name}}}"),
            "remote_addr" => "{client_ip}".to_owned(),
            "remote_port" => "{client_port}".to_owned(),
            "request_method" => "{method}".to_owned(),
            "request_uri" => "{path}{query}".to_owned(),
            "uri" => "{path}".to_owned(),
            "?args" => "{query}".to_owned(),
            "ssl_server_name" => "{tls_server_name}".to_owned(),
            "server_name" => {
                verbatim(server.all("server_name").first()?.word(1).trim_start_matches('.'))
            }
            _ if has_groups && number(name).is_some() => format!("${{{name}}}"),
            _ => format!("{{header:{}}}", name.strip_prefix("http_")?.replace('_', "-")),
        });
        out.push_str(&verbatim(plain));
    }
    Some(out)
}

/// Splits what follows a `$` into the name of the variable, and the rest.
pub(super) fn variable(part: &str) -> Option<(&str, &str)> {
    Some(match part.strip_prefix('{') {
        Some(inner) => inner.split_once('}')?,
        None if part.starts_with(|c: char| c.is_ascii_digit()) => part.split_at(1),
        None => part.split_at(
            part.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(part.len()),
        ),
    })
}
