//! Reads what an `.htaccess` keeps from clients, and decides which routes treat that as missing.

use std::cell::{Cell, LazyCell, RefCell};
use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use evenkeel_route::{HostPattern, Request, RouteTable, canonical_text};
use evenkeel_types::Regex;

use crate::model::description::{Comparison, Role};
use crate::policies::action::tables::files::PhpFolders;
use crate::route_keys::Policies;
use crate::routes::Route;
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::read::ReadContext;

/// How many entries of folders are looked at, so that many large sites do not slow down a reload.
const MAX_ENTRIES_PER_ROOT: usize = 20_000;
const MAX_ENTRIES: usize = 200_000;

/// What an `.htaccess` keeps from clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Protects {
    Scripts,
    /// Everything but the files that it allows by name.
    MostFiles,
    Everything,
}

/// The access rules in an `.htaccess`, as far as they apply to a whole folder.
#[derive(Debug, Default)]
pub struct Htaccess {
    protects: Option<Protects>,
    /// It opens its folder again.
    grants_all: bool,
    /// Regular expressions for the names that it allows, in lower case.
    allowed_names: Vec<String>,
}

impl Htaccess {
    /// Whether it denies access to a file or folder with this name; `None` if it leaves that to the
    /// folder above.
    pub fn denies(&self, name: &str, is_script: bool) -> Option<bool> {
        let name = name.to_ascii_lowercase();
        let is_allowed = |pattern: &String| {
            Regex::anywhere(pattern).is_ok_and(|pattern| pattern.matches(name.as_bytes()))
        };
        match self.protects {
            Some(Protects::Everything) => Some(true),
            _ if self.allowed_names.iter().any(is_allowed) => Some(false),
            Some(Protects::MostFiles) => Some(true),
            Some(Protects::Scripts) if is_script => Some(true),
            _ => self.grants_all.then_some(false),
        }
    }
}

/// Lets the routes serve private files for which an application or the operator has decided that.
pub(crate) fn exempt(cx: &ReadContext<'_>, routes: &mut [Arc<Route>]) {
    for route in routes {
        let Some(files) = &route.policies.files else { continue };
        let obeys_htaccess = !route.serves_guarded_paths() && !is_guarded(route);
        let is_chosen_by_application = route.policies.internal && !PhpFolders::has_php(cx);
        let hides_script_names = files.hides_script_names && !is_chosen_by_application;

        if (files.obeys_htaccess, files.hides_script_names) != (obeys_htaccess, hides_script_names)
            && let Some(files) = &mut Arc::make_mut(route).policies.files
        {
            let files = Arc::make_mut(files);
            (files.obeys_htaccess, files.hides_script_names) = (obeys_htaccess, hides_script_names);
        }
    }
}

/// The protected folders of one root, each with a final slash.
type Folders = Rc<[(String, Protects)]>;

/// What has been found in the configuration that is being read.
#[derive(Default)]
struct Searched {
    roots: RefCell<HashMap<PathBuf, Folders>>,
    entries: Cell<usize>,
    reported: RefCell<HashSet<(PathBuf, String, Option<String>)>>,
}

/// `positions` has one entry per route.
pub(crate) fn hint(cx: &ReadContext<'_>, routes: &[Arc<Route>], positions: &[Position]) {
    let searched = cx.shared::<Searched>();
    let table = LazyCell::new(|| RouteTable::build(routes.iter().map(|own| &own.when)));

    for (index, route) in routes.iter().enumerate() {
        let Some(files) = &route.policies.files else { continue };
        if !files.obeys_htaccess || route.policies.serve_guarded.is_some() {
            continue;
        }
        let prefix = route.policies.rewrite.strip_prefix.as_deref().unwrap_or_default();
        let hosts = route.when.host.iter().flat_map(HostPattern::entries);
        let host = hosts.map(|host| host.to_string().replace('*', "a")).next().unwrap_or_default();

        let mut closed: Vec<&str> = Vec::new();
        let folders = searched.folders(cx, &files.folder);
        for (folder, protects) in folders.iter() {
            let name = if *protects == Protects::Scripts { "file.php" } else { "file" };
            let Some(url) = canonical_text(&format!("{}/{folder}", prefix.trim_end_matches('/')))
            else {
                continue;
            };

            // Another route to the same files may take the request, and gets the hint instead.
            let taken = table.find(&Probe { host: &host, path: &format!("{url}{name}") });
            let is_open = taken == Some(index)
                && (*protects != Protects::Scripts
                    || (route.policies.php.is_some() && files.runs(&format!("{folder}{name}"))));
            if !is_open || closed.iter().any(|outer| folder.starts_with(outer)) {
                continue;
            }
            closed.extend((*protects == Protects::Everything).then_some(folder.as_str()));

            let key = (
                files.folder.clone(),
                folder.clone(),
                route.site.as_ref().map(|site| site.name.to_string()),
            );
            if searched.reported.borrow_mut().insert(key) {
                cx.hint(&positions[index], describe(*protects, folder, &url), advice(&url));
            }
        }
    }
}

/// Whether the route is for a part of its host, and has an access rule of its own.
fn is_guarded(route: &Route) -> bool {
    let nothing = Policies::default();
    let taken = route.main_route().map_or(&nothing, |main| &main.policies);
    let comparison = Comparison { taken, other: &route.policies, listener_jwt: None };
    !route.when.matches_any_path() && comparison.is_weaker_in(Role::Guard)
}

fn describe(protects: Protects, folder: &str, url: &str) -> String {
    let files = match protects {
        Protects::Everything => "the files",
        Protects::MostFiles => "most files",
        Protects::Scripts => "the scripts",
    };
    format!("{files} in {url} are treated as missing, because {folder}.htaccess denies access")
}

fn advice(url: &str) -> String {
    format!(
        "set serve_guarded = false to confirm this; to serve them, add a route for \"{url}**\" with a \
         guard, or with serve_guarded = true"
    )
}

impl Searched {
    fn folders(&self, cx: &ReadContext<'_>, root: &Path) -> Folders {
        let search = || {
            let allowed = MAX_ENTRIES_PER_ROOT.min(MAX_ENTRIES - self.entries.get());
            let mut left = allowed;
            let files = cx.source().htaccess_files(root, &mut left);
            self.entries.set(self.entries.get() + allowed - left);

            files
                .into_iter()
                .filter_map(|(folder, text)| Some((folder, Htaccess::parse(&text).protects?)))
                .collect()
        };
        Rc::clone(self.roots.borrow_mut().entry(root.to_owned()).or_insert_with(search))
    }
}

impl Htaccess {
    /// Understands the usual ways to close a folder in Apache 2.2 and 2.4.
    pub fn parse(text: &str) -> Self {
        let mut found = None;
        // What each open section narrows its lines to; `None` for other files or methods.
        let mut sections: Vec<Option<Protects>> = Vec::new();
        let mut has_condition = false;
        let mut rules = Self::default();
        // The names that the last `<Files>` or `<FilesMatch>` is for.
        let mut names = None;

        for line in text.to_ascii_lowercase().lines() {
            let line = line.replace(['"', '\'', '>'], " ");
            let words: Vec<_> = line.split_whitespace().collect();
            let scope = sections.iter().copied().min().unwrap_or(Some(Protects::Everything));

            let protects = match words[..] {
                [end, ..] if end.starts_with("</") => sections.pop().and(None),
                ["<files" | "<filesmatch", .., pattern] => {
                    let is_regex = words[0] == "<filesmatch" || words.contains(&"~");
                    names =
                        Some(if is_regex { pattern.to_owned() } else { regex_of_glob(pattern) });
                    sections.push(scope_of(pattern));
                    None
                }
                [begin, ..] if begin.starts_with('<') => {
                    sections.push((!begin.starts_with("<limit")).then_some(Protects::Everything));
                    None
                }
                ["allow", "from", "all"] | ["require", "all", "granted"] => {
                    if scope == Some(Protects::Everything) {
                        rules.grants_all = true;
                    } else {
                        rules.allowed_names.extend(names.clone());
                    }
                    None
                }
                ["deny", "from", "all"] | ["require", "all", "denied"] => scope,
                ["require", "valid-user" | "user" | "group" | "ip" | "local", ..] => scope,
                ["php_flag" | "php_admin_flag", "engine", "off" | "0"] => Some(Protects::Scripts),
                ["redirectmatch", "403" | "404", pattern] => scope.min(scope_of(pattern)),
                ["rewriterule", pattern, _, flags] if !has_condition && is_forbidding(flags) => {
                    scope.min(scope_of(pattern))
                }
                _ => None,
            };
            found = found.max(protects);

            if let [name @ ("rewritecond" | "rewriterule"), ..] = words[..] {
                has_condition = name == "rewritecond";
            }
        }

        let has_exception = !rules.allowed_names.is_empty();
        Self {
            protects: if has_exception { found.min(Some(Protects::MostFiles)) } else { found },
            ..rules
        }
    }
}

/// Characters other than `*` and `?` stand for themselves.
fn regex_of_glob(glob: &str) -> String {
    let parts = glob.bytes().map(|byte| match byte {
        b'*' => ".*".to_owned(),
        b'?' => ".".to_owned(),
        _ => format!(r"\x{byte:02x}"),
    });
    format!("^{}$", parts.collect::<String>())
}

fn scope_of(pattern: &str) -> Option<Protects> {
    if pattern.chars().all(|own| "^$.*+()/".contains(own)) {
        return Some(Protects::Everything);
    }

    // A pattern for one script, such as `config.php`, begins with its name.
    let is_general = !pattern.trim_start_matches('^').starts_with(char::is_alphanumeric);
    (is_general && pattern.contains("ph")).then_some(Protects::Scripts)
}

fn is_forbidding(flags: &str) -> bool {
    flags.split(['[', ',', ']']).any(|flag| matches!(flag, "f" | "forbidden" | "r=403" | "r=404"))
}

/// A request of anyone for a file.
struct Probe<'p> {
    host: &'p str,
    path: &'p str,
}

impl Request for Probe<'_> {
    fn host(&self) -> &str {
        self.host
    }

    fn path(&self) -> &str {
        self.path
    }

    fn query(&self) -> &'static str {
        ""
    }

    fn method(&self) -> &'static str {
        "GET"
    }

    fn has_header(&self, _: &str, _: &dyn Fn(&[u8]) -> bool) -> bool {
        false
    }

    fn client(&self) -> Option<IpAddr> {
        Some([198, 51, 100, 1].into())
    }
}

#[cfg(test)]
mod tests {
    use super::Protects::{Everything, MostFiles, Scripts};
    use super::*;

    #[test]
    fn the_usual_ways_to_close_a_folder_are_understood() {
        for (text, expected) in [
            ("Deny from all", Some(Everything)),
            ("<IfVersion >= 2.3>\r\n  Require all denied\r\n</IfVersion>", Some(Everything)),
            ("<Files \"*\">\n<IfModule a>\ndeny from ALL\n</IfModule>\n</Files>", Some(Everything)),
            ("AuthType Basic\nRequire valid-user", Some(Everything)),
            ("RewriteEngine on\nRewriteRule ^(.*)$ - [F,L]", Some(Everything)),
            ("<Files a.txt>\n</Files>\nRequire all denied", Some(Everything)),
            ("<FilesMatch \"\\.(php|phtml)$\">\nRequire all denied\n</FilesMatch>", Some(Scripts)),
            ("<Files *.php>\ndeny from all\n</Files>", Some(Scripts)),
            ("<IfModule php_module>\nphp_flag engine off\n</IfModule>", Some(Scripts)),
            (
                "Deny from all\n<FilesMatch \"^a\\.css$\">\nAllow from all\n</FilesMatch>",
                Some(MostFiles),
            ),
            ("<Files config.php>\nRequire all denied\n</Files>", None),
            ("<Limit PUT>\nDeny from all\n</Limit>", None),
            ("RewriteCond %{HTTP_REFERER} a\nRewriteRule .* - [F]", None),
            ("# Deny from all\nOptions -Indexes\nRequire all granted", None),
        ] {
            assert_eq!(Htaccess::parse(text).protects, expected, "{text}");
        }
    }

    #[test]
    fn allowed_names_and_open_subfolders_are_exceptions() {
        let closed = Htaccess::parse(
            "Require all denied\n<FilesMatch \"\\.(css|js)$\">\nRequire all granted\n</FilesMatch>\n\
             <Files logo-*.png>\nAllow from all\n</Files>",
        );
        for (name, is_denied) in
            [("a.CSS", false), ("logo-1.png", false), ("logo-1xpng", true), ("db.sqlite", true)]
        {
            assert_eq!(closed.denies(name, false), Some(is_denied), "{name}");
        }

        let uploads = Htaccess::parse("php_flag engine off");
        assert_eq!(
            [uploads.denies("a.php", true), uploads.denies("a.png", false)],
            [Some(true), None]
        );
        assert_eq!(Htaccess::parse("Require all granted").denies("a", false), Some(false));
    }
}
