//! `add_header`, `expires`, and the directives that edit a target's redirects and cookies.

use evenkeel_types::Regex;
use regex_syntax::escape;

use super::locations::{canonical, parts};
use super::scope::Scope;
use super::syntax::url;
use super::upstream::Destination;
use super::variables::Variables;
use crate::statement::{Line, Status};
use crate::table::{HeaderChange, Side, Table};
use crate::values::{milliseconds, verbatim};

const MAX_AGE_SECONDS: u64 = 315_360_000;

/// Adds the headers of a complete route.
pub(super) fn add(scope: &Scope<'_>, variables: &mut Variables<'_, '_>, route: &mut Table) {
    // The side for the headers that errors do not get.
    let success = match route.status() {
        Some(200 | 201 | 204 | 206 | 304) => Some(Side::Response),
        Some(_) => None,
        None if route.has(key!("redirect")) => Some(Side::Response),
        None => Some(Side::Success),
    };
    if let Some((line, side)) = scope.last("expires").zip(success) {
        expires(line, side, variables, route);
    }

    let mut added: Vec<(Side, String, String, &Line)> = Vec::new();
    for line in scope.all("add_header") {
        let Some(side) = (if line.word(3) == "always" { Some(Side::Response) } else { success })
        else {
            continue;
        };
        let name = line.word(1).to_ascii_lowercase();
        if line.word(2) == "$upstream_cache_status" {
            line.note(Status::Changed, "the header `Cache-Status` replaces it");
            continue;
        }
        let Some(value) = variables.route_template(line.word(2)) else {
            line.note(Status::Required, "there is no such variable");
            continue;
        };

        // Several lines of a field mean the same as a list (RFC 9110 §5.3).
        match added
            .iter_mut()
            .find(|known| known.0 == side && known.1 == name && name != "set-cookie")
        {
            _ if value.is_empty() => {}
            Some((_, _, list, _)) => {
                route.cite(line);
                *list = format!("{list}, {value}");
            }
            None => added.push((side, name, value, line)),
        }
    }

    for (side, name, value, line) in added {
        let change = if name == "content-type" { HeaderChange::Set } else { HeaderChange::Add };
        route.header(side, &name, change(value), line);
    }
}

fn expires(line: &Line, side: Side, variables: &mut Variables<'_, '_>, route: &mut Table) {
    let seconds = |time: &str| milliseconds(time, 1_000).map(|ms| ms / 1_000);
    let value = match variables.expand(line.word(1)).as_deref() {
        Some("off") => return route.cite(line),
        Some("max") => format!("max-age={MAX_AGE_SECONDS}"),
        Some(time) if time == "epoch" || time.starts_with('-') => "no-cache".to_owned(),
        Some(time) if let Some(seconds) = seconds(time.trim_start_matches('+')) => {
            format!("max-age={seconds}")
        }
        Some(time) if time.starts_with('@') => {
            line.note(
                Status::Changed,
                "responses expire after an hour, and not at this time of day",
            );
            "max-age=3600".to_owned()
        }
        _ => return line.note(Status::Required, "only a fixed time can be translated"),
    };

    line.note(Status::Changed, "this sets `Cache-Control`, and no `Expires`");
    route.header(side, "cache-control", HeaderChange::Set(value), line);
}

/// `proxy_redirect`. By default, nginx maps the destination of `proxy_pass` to the location.
pub(super) fn map_redirects(
    to: &Destination<'_>,
    scope: &Scope<'_>,
    variables: &mut Variables<'_, '_>,
    route: &mut Table,
) {
    let mut lines = scope.all("proxy_redirect");
    if let Some(off) = lines.iter().find(|line| line.is("* off")) {
        return route.cite(off);
    }
    if lines.is_empty() && !to.has_variables() {
        lines.push(to.line);
    }

    for (at, line) in lines.into_iter().enumerate() {
        let rule = match (line.is("proxy_pass, * default"), url(&to.url).2) {
            (true, "") => Some((format!("^{}/", escape(&to.url)), "/".to_owned())),
            (true, _) => Some((
                format!("^{}", escape(&to.url)),
                verbatim(&canonical(parts(scope.innermost()).1)),
            )),
            (false, _) => redirect_regex(line, variables)
                .zip(variables.template(line.word(2), line.is("* ~*"))),
        };
        let Some((regex, mut public)) = rule else {
            line.note(Status::Required, "this cannot be expressed; see `headers.response.replace`");
            continue;
        };

        if public.starts_with('/')
            && scope.last("absolute_redirect").is_none_or(|line| line.is("* on"))
        {
            public.insert_str(0, "{scheme}://{header:host}");
        }
        if at > 0 {
            line.note(Status::Changed, "this also applies to what an earlier rule has made");
        }
        route.replace_in_response("location", &regex, &public, line);
    }
}

fn redirect_regex(line: &Line, variables: &mut Variables<'_, '_>) -> Option<String> {
    // An expression replaces the whole value.
    if let Some(regex) = line.word(1).strip_prefix('~') {
        let (flag, regex) = regex.strip_prefix('*').map_or(("", regex), |regex| ("i", regex));
        return Some(format!("^.*?(?{flag}:{regex}).*"))
            .filter(|regex| Regex::anywhere(regex).is_ok());
    }

    let mut regex = format!("^{}", escape(&variables.expand(line.word(1))?));
    for (variable, any) in [(escape("${host}"), "[^/:]+"), (escape("${http_host}"), "[^/]+")] {
        if regex.contains(&variable) {
            line.note(Status::Changed, "the variable matches any host");
            regex = regex.replace(&variable, any);
        }
    }
    Some(regex).filter(|regex| !regex.contains('$'))
}

pub(super) fn map_cookies(scope: &Scope<'_>, variables: &mut Variables<'_, '_>, route: &mut Table) {
    for name in ["proxy_cookie_domain", "proxy_cookie_path", "proxy_cookie_flags"] {
        for (at, line) in scope.all(name).into_iter().filter(|line| !line.is("* off")).enumerate() {
            match cookie_rule(line, variables).filter(|_| at == 0) {
                Some((regex, to)) => route.replace_in_response("set-cookie", &regex, &to, line),
                None => line.note(Status::Required, "only one plain rule of this kind is translated; see `headers.response.replace`"),
            }
        }
    }
}

fn cookie_rule(line: &Line, variables: &mut Variables<'_, '_>) -> Option<(String, String)> {
    let from =
        variables.expand(line.word(1)).filter(|from| from == "~" || !from.contains(['$', '~']))?;
    let to = variables.template(&line.rest(2).join("; "), false)?;

    Some(match line.word(0) {
        "proxy_cookie_path" => (format!("(?i:(; *path=)){}", escape(&from)), format!("${{1}}{to}")),
        "proxy_cookie_domain" => (
            format!(r"(?i)(; *domain=\.?){}(;|$)", escape(from.trim_start_matches('.'))),
            format!("${{1}}{}${{2}}", to.trim_start_matches('.')),
        ),
        _ if line.rest(2).iter().any(|flag| flag.starts_with("no")) => return None,
        _ if from == "~" => ("$".to_owned(), format!("; {to}")),
        _ => (format!("(?i)^{}=.*", escape(&from)), format!("${{0}}; {to}")),
    })
}
