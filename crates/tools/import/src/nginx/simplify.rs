//! Rewrites directives into simpler ones with the same meaning.

use super::syntax::url;
use crate::statement::{Line, Statement, flattened};

/// In `http`, moves `ssl on` into `listen`, and puts constants into `proxy_pass`.
pub(super) fn simplified(top: &Line) -> Line {
    if !top.is("http") {
        return top.clone();
    }
    let inherited = top.all("ssl").pop();
    map_children(top, |server| {
        if !server.is("server") {
            return server.clone();
        }
        let is_tls = server.all("ssl").pop().or(inherited).is_some_and(|line| line.is("ssl on"));
        map_children(server, |line| {
            if is_tls && line.is("listen") && !line.words().contains(&"ssl") {
                return Statement::new(&line.location, &[line.words(), vec!["ssl"]].concat(), None);
            }
            with_constants(server, line)
        })
    })
}

fn map_children(block: &Line, map: impl FnMut(&Line) -> Line) -> Line {
    Statement::new(
        &block.location,
        &block.words(),
        Some(block.children().iter().map(map).collect()),
    )
}

fn with_constants(server: &Line, location: &Line) -> Line {
    if !location.is("location") {
        return location.clone();
    }
    map_children(location, |line| {
        let has_variables = line.is("proxy_pass") && line.word(1).contains('$');
        match has_variables.then(|| destination(line.word(1), server, location)).flatten() {
            Some(url) => Statement::new(&line.location, &["proxy_pass", &url], None),
            None => with_constants(server, line),
        }
    })
}

/// The URL without variables. It must have no path, which would replace the request's whole path.
fn destination(word: &str, server: &Line, location: &Line) -> Option<String> {
    let is_rewritten = flattened(location.children()).iter().any(|line| line.is("rewrite"));
    let word = word.strip_suffix("$request_uri").filter(|_| !is_rewritten).unwrap_or(word);
    let mut parts = word.split('$');
    let mut out = parts.next()?.to_owned();
    for part in parts {
        let (name, plain) = super::rewrite::variable(part)?;
        out.extend([constant(name, server, location)?, plain]);
    }
    (!out.contains('$') && url(&out).2.is_empty()).then_some(out)
}

/// The value of a variable that no `if` and no other directive changes.
fn constant<'l>(name: &str, server: &'l Line, location: &'l Line) -> Option<&'l str> {
    let sets = |line: &&Line| {
        line.is("set, auth_request_set")
            && line.word(1).strip_prefix('$').is_some_and(|own| own.eq_ignore_ascii_case(name))
    };
    let mut branches = flattened(server.children()).into_iter().filter(|line| line.is("if"));
    if branches.any(|branch| branch.children().iter().any(|line| sets(&line))) {
        return None;
    }
    let last = server.children().iter().chain(location.children()).rfind(sets)?;
    last.is("set").then(|| last.word(2))
}
