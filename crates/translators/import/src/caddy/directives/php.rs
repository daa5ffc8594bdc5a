//! `php_fastcgi`, and `reverse_proxy` with `transport fastcgi`.

use super::{proxy, rewrites, upstreams};
use crate::caddy::request::{Action, Flow, Request, unsupported};
use crate::pattern::Pattern;
use crate::statement::{Line, Status};
use crate::table::{Key, Table};
use crate::values::SCRIPT_PATHS;

/// Looks for the file, runs it if it is a script, and leaves any other to later directives.
pub(in crate::caddy) fn php_fastcgi(
    addresses: &[&str],
    line: &Line,
    request: &mut Request<'_>,
) -> Flow {
    let index = line.all("index").pop().map_or("index.php", |option| option.word(1));
    let in_folder = format!("{{path}}/{index}");
    let candidates = line
        .all("try_files")
        .pop()
        .map_or(vec!["{path}", &in_folder, index], |option| option.rest(1));

    match candidates[..] {
        _ if index == "off" => {}
        [only] if !only.contains('{') => rewrites::rewrite(&[only], line, request)?,
        _ => rewrites::try_files(&candidates, None, line, request)?,
    }

    if is_script(line, request) { transport(addresses, line, request) } else { Ok(()) }
}

pub(in crate::caddy) fn transport(
    addresses: &[&str],
    line: &Line,
    request: &mut Request<'_>,
) -> Flow {
    if !is_script(line, request) {
        return Err(Table::closed(line, "only paths with a `.php` script are translated").into());
    }

    let mut upstreams = upstreams::read(addresses, line, request)?;
    let own: Vec<_> = upstreams
        .other_options
        .extract_if(.., |option| option.is("root, env, split, index, try_files"))
        .collect();
    let mut route = proxy::route(&upstreams, line, request)?;

    let root = request.root(None, line).ok_or_else(|| unsupported(line))?;
    route.set(key!("fastcgi.root"), &root, line);
    for option in own {
        setting(option, request, &mut route).ok_or_else(|| unsupported(option))?;
    }

    let script = if request.uri.names_file() {
        request.uri.note_kept_query();
        let script = format!("{}?{}", request.uri.path, request.uri.parameters.join("&"));
        request
            .uri
            .for_route(script.trim_end_matches('?'), request.case)
            .ok_or_else(|| unsupported(line))?
    } else {
        route.set(key!("files.root"), root, line);
        route.set(key!("php"), true, line);
        "none".to_owned()
    };
    route.set(key!("fastcgi.script"), script, line);

    line.note(Status::Changed, "for the parameters that scripts get, see docs/guides/php.md");
    Err(Action::Script(route))
}

pub(super) fn is_script(line: &Line, request: &mut Request<'_>) -> bool {
    if request.uri.names_file() {
        return request.uri.path.contains(".php");
    }
    Pattern::search(SCRIPT_PATHS, false).is_some_and(|paths| request.case.has_path(&paths, line))
}

fn setting(line: &Line, request: &mut Request<'_>, route: &mut Table) -> Option<()> {
    match line.words()[..] {
        ["root", folder] => {
            route.set(key!("fastcgi.root"), request.root(Some(folder), line)?, line);
        }
        ["env", name, value] => route.set(
            Key::named(key!("fastcgi.params.NAME"), name),
            request.template(value, line)?,
            line,
        ),
        ["split", ".php"] | ["index" | "try_files", ..] => route.cite(line),
        _ => return None,
    }
    Some(())
}
