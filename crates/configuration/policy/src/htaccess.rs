//! Decides which routes treat what an `.htaccess` keeps from clients as missing.

mod conditions;
mod names;
mod rules;

use std::cell::{Cell, LazyCell, RefCell};
use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use evenkeel_route::{HostPattern, Request, RouteTable, canonical_text};

pub use self::names::HtaccessPath;
use self::rules::Protects;
pub use self::rules::{Htaccess, NearerRules};
use crate::model::description::{Comparison, Role};
use crate::policies::action::tables::files::PhpFolders;
use crate::route_keys::Policies;
use crate::routes::Route;
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::read::ReadContext;

/// How many entries of folders are looked at, so that many large sites do not slow down a reload.
const MAX_ENTRIES_PER_ROOT: usize = 20_000;
const MAX_ENTRIES: usize = 200_000;

/// Lets the routes serve private files for which an application or the operator has decided that.
pub(crate) fn exempt(cx: &ReadContext<'_>, routes: &mut [Arc<Route>]) {
    for route in routes {
        let Some(files) = &route.policies.files else { continue };
        let obeys_htaccess = !route.serves_guarded_paths() && !is_guarded(route);
        let is_chosen_by_application = route.policies.internal && !PhpFolders::has_php(cx);
        let hides_script_names = files.hides_script_names && !is_chosen_by_application;
        let prefix = url_prefix(route).to_owned();

        let before = (files.obeys_htaccess, files.hides_script_names, &files.url_prefix);
        if before != (obeys_htaccess, hides_script_names, &prefix)
            && let Some(files) = &mut Arc::make_mut(route).policies.files
        {
            let files = Arc::make_mut(files);
            (files.obeys_htaccess, files.hides_script_names) = (obeys_htaccess, hides_script_names);
            files.url_prefix = prefix;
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
        let hosts = route.when.host.iter().flat_map(HostPattern::entries);
        let host = hosts.map(|host| host.to_string().replace('*', "a")).next().unwrap_or_default();

        let mut closed: Vec<&str> = Vec::new();
        let folders = searched.folders(cx, &files.folder);
        for (folder, protects) in folders.iter() {
            let name = if *protects == Protects::Scripts { "file.php" } else { "file" };
            let Some(url) = canonical_text(&format!("{}/{folder}", url_prefix(route))) else {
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

fn url_prefix(route: &Route) -> &str {
    route.policies.rewrite.strip_prefix.as_deref().unwrap_or_default().trim_end_matches('/')
}

/// Whether the route is for a part of its host, and has an access rule of its own.
fn is_guarded(route: &Route) -> bool {
    let nothing = Policies::default();
    let taken = route.main_route().map_or(&nothing, |main| &main.policies);
    let comparison =
        Comparison { taken, other: &route.policies, listener_jwt: None, listener_body_bytes: None };
    !route.when.matches_any_path() && comparison.is_weaker_in(Role::Guard)
}

fn describe(protects: Protects, folder: &str, url: &str) -> String {
    let files = match protects {
        Protects::Everything => "the files",
        Protects::MostFiles => "most files",
        Protects::NamedFiles | Protects::Scripts => "the scripts",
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
                .filter_map(|(folder, text)| Some((folder, Htaccess::parse(&text).protects()?)))
                .collect()
        };
        Rc::clone(self.roots.borrow_mut().entry(root.to_owned()).or_insert_with(search))
    }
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
