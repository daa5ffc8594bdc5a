//! `rewrite`, `uri` and `try_files`.

use super::headers::with_groups;
use crate::caddy::request::{Flow, Request, unsupported};
use crate::pattern::{Pattern, path_regex};
use crate::statement::{Line, Status};
use crate::table::Table;
use crate::values::{number, verbatim};

pub(in crate::caddy) fn rewrite(
    arguments: &[&str],
    line: &Line,
    request: &mut Request<'_>,
) -> Flow {
    let to = arguments
        .first()
        .and_then(|to| request.expand(to, line))
        .ok_or_else(|| unsupported(line))?;
    request.uri.rewrite(&to, request.case, line);
    request.case.cite(line);
    Ok(())
}

pub(in crate::caddy) fn uri(arguments: &[&str], line: &Line, request: &mut Request<'_>) -> Flow {
    let escaped =
        |text: &str| (!text.contains(['{', '?', '=', '&'])).then(|| regex_syntax::escape(text));

    let done = match *arguments {
        ["strip_prefix", prefix] => request.uri.strip_prefix(prefix, request.case, line),
        ["strip_suffix", suffix] => escaped(suffix)
            .and_then(|suffix| path_regex(&format!("^(.*){suffix}$"), true))
            .and_then(|from| replace(from, "${1}", line, request)),
        ["replace", from, to, ref limit @ ..] if !to.contains(['{', '?']) => {
            // Unlike a folder, a part of a name is likely to occur in the query too.
            let is_one_folder = limit == ["1"] && from.len() > 1 && from.contains('/');
            line.note(
                if is_one_folder { Status::Changed } else { Status::Required },
                "only the first match in the path is replaced, and none in the query",
            );
            escaped(from).and_then(|from| replace_first(&from, &verbatim(to), line, request))
        }
        ["path_regexp", from, to] => replace_beginning(from, to, line, request),
        _ => None,
    };
    Ok(done.ok_or_else(|| unsupported(line))?)
}

fn replace_first(regex: &str, to: &str, line: &Line, request: &mut Request<'_>) -> Option<()> {
    // Later matchers can be followed only through a change of the beginning.
    let at_start = path_regex(&format!("^{regex}(.*)$"), false)?;
    if request.case.has_path(&at_start, line) {
        return replace(at_start, &format!("{to}${{1}}"), line, request);
    }
    replace(
        path_regex(&format!("^(.*?){regex}(.*)$"), false)?,
        &format!("${{1}}{to}${{2}}"),
        line,
        request,
    )
}

/// Without an anchor, Caddy would replace every match.
fn replace_beginning(regex: &str, to: &str, line: &Line, request: &mut Request<'_>) -> Option<()> {
    let inner = regex
        .strip_prefix('^')
        .filter(|inner| evenkeel_types::find_at_top_level(inner, '|').is_none())?;
    let to = with_groups(to, |part| request.expand(part, line))?;
    if inner.ends_with('$') {
        return replace(path_regex(regex, false)?, &to, line, request);
    }

    let from = path_regex(&format!("{regex}(?P<rest>.*)$"), false)?;
    let to = format!("{to}${{{}}}", from.group_index("rest")?);
    replace(from, &to, line, request)
}

fn replace(from: Pattern, to: &str, line: &Line, request: &mut Request<'_>) -> Option<()> {
    if !request.case.has_path(&from, line) {
        return Some(());
    }
    if !request.uri.has_original_path() || request.uri.groups.is_some() {
        return None;
    }

    request.uri.groups = Some(from);
    request.uri.rewrite(to, request.case, line);
    Some(())
}

pub(in crate::caddy) fn try_files(
    candidates: &[&str],
    root: Option<&str>,
    line: &Line,
    request: &mut Request<'_>,
) -> Flow {
    let closed = || {
        Table::closed(
            line,
            "the candidates must be `{path}`, names that extend it, and one fallback",
        )
    };
    if line.is("try_files")
        && !line.children().iter().all(|option| option.is("policy first_exist*"))
    {
        return Err(unsupported(line).into());
    }

    let mut candidates = candidates.to_vec();
    let status =
        candidates.pop_if(|last| last.starts_with('=')).and_then(|last| number(&last[1..]));
    if request.try_files(&candidates, root, line).ok_or_else(closed)? {
        return rewrite(&["{file_match.relative}"], line, request);
    }
    status.map_or(Ok(()), |status| Err(Table::response(status, line).into()))
}
