//! `fastcgi_pass`. A location that runs the requested script becomes `php`. Where the configuration
//! names the script, the route runs only that.

use evenkeel_route::split_at_script;

use super::files;
use crate::draft::DraftConfig;
use crate::nginx::locations::{parts, pattern};
use crate::nginx::proxy;
use crate::nginx::scope::Scope;
use crate::nginx::upstream::Destination;
use crate::nginx::variables::{Variables, has_group};
use crate::pattern::{Pattern, path_regex};
use crate::request_set::Field;
use crate::statement::{Line, Status};
use crate::table::{Key, RuleResult, Table};
use crate::values::{SCRIPT_PATHS, list};

/// The parameters that we send, each with the value of nginx's variable of that name.
const USUAL_PARAMS: &str = "QUERY_STRING REQUEST_METHOD CONTENT_TYPE CONTENT_LENGTH REQUEST_URI DOCUMENT_URI DOCUMENT_ROOT \
    SERVER_PROTOCOL HTTPS REMOTE_ADDR REMOTE_PORT REMOTE_USER SERVER_ADDR SERVER_PORT HTTP_HOST HTTP_AUTHORIZATION";
const OTHER_USUAL_PARAMS: &str = "* SCRIPT_FILENAME, * SERVER_SOFTWARE, * GATEWAY_INTERFACE, * REDIRECT_STATUS 200, \
    * REQUEST_SCHEME $scheme, * QUERY_STRING $args, * SCRIPT_NAME $fastcgi_script_name, * DOCUMENT_ROOT $realpath_root";
/// These can confine a script, or choose what runs.
const RESTRICTING_PARAMS: &str =
    "* PHP_*, * SCRIPT_*, * PATH_*, * DOCUMENT_*, * REQUEST_URI, * REDIRECT_STATUS";

/// What `SCRIPT_FILENAME` says.
enum ScriptFile {
    /// The requested one, below this folder, and without this prefix of its path.
    Requested {
        root: String,
        prefix: String,
    },
    Fixed {
        root: String,
        script: String,
    },
}

pub(in crate::nginx) fn pass(
    pass: &Line,
    scope: &Scope<'_>,
    variables: &mut Variables<'_, '_>,
    draft: &mut DraftConfig,
    route: &mut Table,
) -> RuleResult {
    if let Some(line) = scope.innermost().all("try_files").pop() {
        route.cite(line);
        if !matches!(line.word(1), "$uri" | "$fastcgi_script_name") {
            return Err(Table::closed(line, "only the requested script can be tried"));
        }
    }

    let uri = variables.uri.clone();
    let named = uri.as_ref().and_then(|uri| named_script(&uri.path));
    let (root, mut script) = match (script_file(pass, scope, variables)?, named) {
        (ScriptFile::Requested { root, .. }, None) => {
            requested_script(pass, &root, scope, variables, route)?;
            (root, "none".to_owned())
        }
        (ScriptFile::Requested { root, prefix }, Some((script, rest))) => {
            if !prefix.is_empty() {
                route.set(key!("rewrite.strip_prefix"), &prefix, pass);
            }
            (root, format!("{}{rest}", script.strip_prefix(&prefix).unwrap_or(script)))
        }
        (ScriptFile::Fixed { root, script }, Some((name, rest))) => {
            if name != script {
                route.set(parameter("SCRIPT_NAME"), name, pass);
            }
            (root, script + rest)
        }
        (ScriptFile::Fixed { root, script }, None) => {
            (root, script + split_path(pass, scope, variables, route)?)
        }
    };

    if let Some(uri) = uri.filter(|_| script != "none") {
        script.extend((!uri.query.is_empty()).then(|| format!("?{}", uri.query)));
        if has_group(&script) && !variables.case.use_groups(&uri.groups) {
            return Err(Table::closed(&uri.line, "a route has the groups of one expression"));
        }
    }
    connect(pass, &root, scope, variables, draft, route)?;
    route.set(key!("fastcgi.script"), script, pass);
    Ok(())
}

/// Lets a route with files run the `index` scripts of its folders. `php` itself refuses those whose own
/// route does not run them, or has further guards.
pub(in crate::nginx) fn index_scripts<'l>(
    scope: &Scope<'l>,
    variables: &mut Variables<'_, 'l>,
    draft: &mut DraftConfig,
    route: &mut Table,
) -> RuleResult {
    let names: Vec<_> = scope.all("index").into_iter().flat_map(|line| line.rest(1)).collect();
    let script = names.iter().find(|name| files::is_script(name));
    let (Some(script), Some(line), None) = (script, scope.last("index"), &variables.uri) else {
        return Ok(());
    };

    // This must not depend on more than the location, or two runs of the rules would make other tests.
    let folder = match parts(scope.innermost()) {
        ("=", path) if !path.ends_with('/') => return Ok(()),
        ("~" | "~*" | "@", _) => "",
        (_, prefix) => prefix.trim_end_matches('/'),
    };
    let inner = scope.of_path(&format!("{folder}/{script}"));
    let Some((pass, inner)) = inner.and_then(|inner| Some((inner.last("fastcgi_pass")?, inner)))
    else {
        line.note(Status::Changed, "an index script is ignored where no `fastcgi_pass` runs it");
        return Ok(());
    };

    let has_folders = |own: &Pattern| !own.excludes(&Pattern::around("", "/", false));
    let own_paths = pattern(scope.innermost());
    if !own_paths.as_ref().is_none_or(has_folders) || has_path(SCRIPT_PATHS, line, variables) {
        return Ok(());
    }
    if inner.adds_guards_to(scope)
        && variables.case.when.texts.get(&Field::Path).is_none_or(has_folders)
    {
        line.note(Status::Required, "a folder whose index script has further guards gets 403");
    }

    inner.check_known()?;
    inner.innermost().all("set").into_iter().for_each(|set| variables.assign(set, None));
    let (ScriptFile::Requested { root, .. } | ScriptFile::Fixed { root, .. }) =
        script_file(pass, &inner, variables)?;
    let listed = names
        .iter()
        .filter(|name| files::is_script(name) || (files::is_page(name) && !name.contains('/')));
    route.set(key!("files.index"), list(listed), line);
    route.set(key!("php"), true, pass);
    connect(pass, &root, &inner, variables, draft, route)?;
    route.set(key!("fastcgi.script"), "none", pass);
    Ok(())
}

fn has_path(regex: &str, line: &Line, variables: &mut Variables<'_, '_>) -> bool {
    Pattern::search(regex, false).is_some_and(|paths| variables.case.has_path(&paths, line))
}

/// The script with which a template for a path begins, and the rest.
fn named_script(path: &str) -> Option<(&str, &str)> {
    let (script, _) = split_at_script(path.split(['$', '{']).next()?)?;
    Some(path.split_at(script.len()))
}

fn script_file(
    pass: &Line,
    scope: &Scope<'_>,
    variables: &mut Variables<'_, '_>,
) -> RuleResult<ScriptFile> {
    let line = scope.all("fastcgi_param").into_iter().rfind(|line| line.is("* SCRIPT_FILENAME"));
    let closed = || {
        Table::closed(
            line.unwrap_or(pass),
            "SCRIPT_FILENAME must be one file, or the requested one in a fixed, absolute folder",
        )
    };
    let written = variables.expand(line.ok_or_else(closed)?.word(2)).ok_or_else(closed)?;
    if let Some(line) = line.filter(|_| written.contains("realpath_root")) {
        line.note(
            Status::Changed,
            "to resolve the links in the root, remove `fastcgi.root`; see docs/guides/php.md",
        );
    }

    let folder = scope.last("root, alias");
    folder.inspect(|line| variables.case.cite(line));
    let root = folder.and_then(|line| variables.expand(line.word(1))).unwrap_or("$".to_owned());
    let root = root.trim_end_matches('/');
    let name = written
        .replace("${document_root}", root)
        .replace("${realpath_root}", root)
        .replace("${request_filename}", &format!("{root}${{uri}}"));

    let requested = ["${fastcgi_script_name}", "${uri}", "${new_uri}"]
        .iter()
        .find_map(|end| name.strip_suffix(end));
    let fixed = requested.unwrap_or(&name);
    if !fixed.starts_with('/') || fixed.contains(['$', '{']) {
        return Err(closed());
    }
    if requested.is_none() {
        let end = if fixed.starts_with(&format!("{root}/")) {
            root.len()
        } else {
            fixed.rfind('/').unwrap_or(0)
        };
        return Ok(ScriptFile::Fixed {
            root: fixed[..end.max(1)].to_owned(),
            script: fixed[end..].to_owned(),
        });
    }

    let alias = scope.owner("alias").filter(|_| folder.is_some_and(|line| line.is("alias")));
    if alias.is_some() && written != "${request_filename}" {
        return Err(closed());
    }
    let prefix = alias.map_or("", |owner| parts(owner).1.trim_end_matches('/'));
    Ok(ScriptFile::Requested {
        root: fixed.trim_end_matches('/').to_owned(),
        prefix: prefix.to_owned(),
    })
}

fn requested_script(
    pass: &Line,
    root: &str,
    scope: &Scope<'_>,
    variables: &mut Variables<'_, '_>,
    route: &mut Table,
) -> RuleResult {
    let split = scope.last("fastcgi_split_path_info");
    if let Some(line) =
        split.filter(|line| !line.is("* ^(*, * (*") || !line.word(1).contains("php)"))
    {
        return Err(Table::closed(line, "a path can only be split after `.php`"));
    }

    // `php` would run the first script in the path, which may be one that the location does not match.
    let needs_whole_path = split.is_none() || !scope.innermost().all("try_files $uri").is_empty();
    if needs_whole_path && has_path(r"\.php/", pass, variables) {
        return Err(Table::response(404, pass));
    }

    if !has_path(SCRIPT_PATHS, pass, variables) {
        // php-fpm refuses other files itself, but not its status page, and fcgiwrap runs any.
        let is_for_php = parts(scope.innermost()).1.to_ascii_lowercase().contains("php")
            || scope.last("fastcgi_index").is_some_and(|line| files::is_script(line.word(1)));
        if !is_for_php {
            pass.note(
                Status::Required,
                "a path that names no `.php` file gets 404; see `fastcgi.script`",
            );
        }

        let index = scope
            .last("fastcgi_index")
            .filter(|line| files::is_script(line.word(1)) && has_path("/$", line, variables));
        let index = index.ok_or_else(|| Table::response(404, pass))?;
        route.set(key!("files.index"), list(index.rest(1)), index);
    }

    files::set_root(scope, "", variables.uri.clone(), variables, route)?;
    if !route.has(key!("files.root")) {
        route.set(key!("files.root"), root, pass);
    }
    if let Some(uri) = &variables.uri {
        uri.write_query(route)?;
    }
    route.set(key!("php"), true, pass);
    Ok(())
}

/// Sets the `SCRIPT_NAME` of a fixed script, and returns its `PATH_INFO`.
fn split_path(
    pass: &Line,
    scope: &Scope<'_>,
    variables: &mut Variables<'_, '_>,
    route: &mut Table,
) -> RuleResult<&'static str> {
    let closed = || Table::closed(pass, "the name of this script cannot be expressed");
    let whole = variables.template("$uri", false).ok_or_else(closed)?;
    route.set(parameter("SCRIPT_NAME"), whole, pass);

    let Some(line) = scope.last("fastcgi_split_path_info") else { return Ok("") };
    let paths = path_regex(line.word(1), false).ok_or_else(closed)?;
    if !variables.case.has_path(&paths, line) {
        return Ok("");
    }
    if variables.uri.is_some() || !variables.case.use_groups(&paths) {
        return Err(closed());
    }
    route.set(parameter("SCRIPT_NAME"), "${1}", line);
    Ok("${2}")
}

fn connect(
    pass: &Line,
    root: &str,
    scope: &Scope<'_>,
    variables: &mut Variables<'_, '_>,
    draft: &mut DraftConfig,
    route: &mut Table,
) -> RuleResult {
    pass.note(
        Status::Changed,
        "a requested script must be a `.php` file that Evenkeel can read, or it gets 404; for the parameters, see docs/guides/php.md",
    );
    proxy::connect(&Destination::new(pass, variables)?, scope, draft, route);
    crate::nginx::cache::translate(pass, scope, variables, route);
    route.set(key!("fastcgi.root"), root, pass);
    scope.last("fastcgi_split_path_info").inspect(|line| route.cite(line));

    // Scripts get no forwarding headers, but behind a TLS proxy they would redirect for ever.
    if !variables.connection.is_tls {
        route.set(parameter("HTTP_X_FORWARDED_PROTO"), "{header:x-forwarded-proto}", pass);
    }

    for line in scope.all("fastcgi_param") {
        let name = line.word(1);
        let is_named = USUAL_PARAMS.split(' ').any(|usual| usual == name)
            && line.word(2) == format!("${}", name.to_ascii_lowercase());
        if is_named || line.is(OTHER_USUAL_PARAMS) {
            // They are too many to quote above each route.
            drop(line.cite());
            continue;
        }

        match (name, variables.expand(line.word(2)).as_deref()) {
            ("PATH_INFO", Some("${fastcgi_path_info}"))
            | ("HTTP_PROXY" | "SERVER_NAME", Some("")) => route.cite(line),
            (_, Some("")) if line.word(3) == "if_not_empty" => route.cite(line),
            ("PATH_TRANSLATED", _) => line.note(Status::Changed, "PHP computes it itself"),
            (_, Some("${proxy_add_x_forwarded_for}")) => {
                line.note(Status::Changed, "the script gets only the client's address");
                route.set(parameter(name), "{client_ip}", line);
            }
            _ => match variables.route_template(&line.word(2).replace("$document_root", root)) {
                Some(value) => route.set(parameter(name), value, line),
                None if line.is(RESTRICTING_PARAMS) => {
                    return Err(Table::closed(line, "this value cannot be expressed"));
                }
                None => {
                    // Without a value, a client could set an `HTTP_*` parameter with a header.
                    line.note(Status::Required, "this value cannot be expressed, so it is empty");
                    route.set(parameter(name), "", line);
                }
            },
        }
    }
    Ok(())
}

fn parameter(name: &str) -> Key {
    Key::named(key!("fastcgi.params.NAME"), name)
}
