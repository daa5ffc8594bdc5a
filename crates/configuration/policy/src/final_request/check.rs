//! The part of the check that depends on the request: its own URL, method, query, headers and client.

use std::net::IpAddr;

use evenkeel_route::{Request, RequestPath, split_at_script};

use super::mapping::{Extent, Guard, Mapping, Origin};
use super::mount::Mount;
use super::{RoutedRequest, Served, ServedKind};
use crate::Route;
use crate::model::description::Role;
use crate::path_entry::PathEntry;

/// The search for a route that is stricter in one role.
pub(super) struct Check<'c, R> {
    pub(super) routed: &'c RoutedRequest<'c, R>,
    pub(super) served: Served<'c>,
    pub(super) role: Role,
    /// If set, no other route counts.
    pub(super) only: Option<&'c Route>,
}

impl<R: Request> Check<'_, R> {
    pub(super) fn finds_stricter_route(&self) -> bool {
        let RoutedRequest { routes, table, request, taken, .. } = *self.routed;
        if self.role == Role::Privacy
            && routes.has_private_variant(table, request, taken, self.served.client_path)
        {
            return true;
        }
        if self.served.client_path.is_some_and(|path| self.is_protected_before_rewrite(path)) {
            return true;
        }

        if self.role == Role::Guard && taken.serves_guarded_paths() {
            return false;
        }
        self.any_script_reading(self.served.path, &|path| self.is_in_table(path))
    }

    /// Under the client's own path, any route counts, wherever it leads.
    fn is_protected_before_rewrite(&self, client_path: &str) -> bool {
        let is_protected = |path: &str| {
            let is_as_routed =
                path == self.routed.request.path() && !self.has_new_method_or_query();
            !is_as_routed
                && self.has_route(path, &|Guard { entry: other, .. }| {
                    let counts =
                        self.served.kind == ServedKind::Link || !self.is_exception_to(other);
                    counts && self.is_stricter(&other, path)
                })
        };

        // For guards, routing has already tried the readings of a script's path.
        match self.role {
            Role::Privacy => self.any_script_reading(client_path, &is_protected),
            _ => is_protected(client_path),
        }
    }

    /// Looks `path` up once, and once more for each prefix or folder that a guard has at this destination.
    fn is_in_table(&self, path: &str) -> bool {
        let own = self.mount();
        let mappings = || self.routed.guards.mappings(self.routed.taken, own.action);

        let mut has_direct = false;
        for mapping in mappings() {
            if !self.is_concerned_by(mapping) {
                continue;
            }
            let Some(mount) = mapping.mount_unless_direct(own) else {
                has_direct = true;
                continue;
            };

            let is_protected =
                |url: &str| self.has_route(url, &|guard| self.protects(guard, mapping, url, path));
            if mount.any_url(own, path, &is_protected) {
                return true;
            }
        }

        let protects_directly = |guard: Guard<'_>| {
            let mut direct = mappings().filter(|one| one.mount_unless_direct(own).is_none());
            direct.any(|one| self.is_concerned_by(one) && self.protects(guard, one, path, path))
        };
        has_direct && self.has_route(path, &protects_directly)
    }

    /// Whether the request can have come to the paths of `mapping` without the guards of their URLs.
    fn is_concerned_by(&self, mapping: &Mapping) -> bool {
        let taken = self.routed.taken;
        let is_rewritten =
            || self.served.kind == ServedKind::EditedPage || !taken.policies.rewrite.keeps_path();

        match &mapping.origin {
            Origin::SecondUrl(route) => {
                self.is_in_scope(route) && route.may_deliver(taken, self.served.query)
            }
            Origin::Route | Origin::Site(_) => {
                is_rewritten() || self.has_new_method_or_query() || taken.has_own_mount()
            }
            Origin::WrittenAtRoute | Origin::WrittenAtSite(_) => is_rewritten(),
            Origin::NextRoute(_) => true,
            Origin::WrittenAtNextRoute(next) => {
                taken.changes_prefixes() && Mount::of(&next.route).is_at(self.mount())
            }
        }
    }

    /// Whether `guard`, which has `url`, keeps the destination's `path` from this request.
    fn protects(&self, guard: Guard<'_>, mapping: &Mapping, url: &str, path: &str) -> bool {
        let taken = self.routed.taken;
        let other = guard.entry;

        let is_protected = match mapping.extent(guard, taken) {
            None => false,
            Some(Extent::All) => true,
            Some(Extent::IfMarked) => other.is_marked_in(self.served.query) == Some(true),
            Some(Extent::BesidePrefix) => mapping.is_beside_prefix(url, taken),
        };
        if !is_protected || !self.restricts(other, path) {
            return false;
        }

        let is_alias = || other.is_second_url_for_route(self.taken_entry(), self.served.query);
        let is_at_destination = || Mount::of(&other).is_at(self.mount());
        match mapping.origin {
            Origin::SecondUrl(_) => self.applies_from_second_url(&other, path) && !is_alias(),
            Origin::Route if other.action.serves_path() => is_at_destination(),
            Origin::Route => other.has_method_or_query() || taken.has_method_or_query(),
            Origin::Site(_) => !is_alias(),
            Origin::WrittenAtRoute => {
                is_at_destination()
                    && !(self.role == Role::Guard && other.has_own_prefixes_elsewhere())
            }
            Origin::WrittenAtSite(_) | Origin::NextRoute(_) | Origin::WrittenAtNextRoute(_) => true,
        }
    }

    /// Whether the rules of a route with prefixes or a folder of its own concern this request.
    fn applies_from_second_url(&self, other: &Route, path: &str) -> bool {
        let RoutedRequest { routes, request, taken, .. } = *self.routed;
        if self.role == Role::Privacy || self.disables_script(other, path) {
            return true;
        }

        let comparison = routes.compare(&taken.policies, &other.policies);
        other.offers_same_as(taken, request) && comparison.lacks_guard_against(request.client())
    }

    fn taken_entry(&self) -> PathEntry<'_> {
        self.routed.taken.entry_for(self.routed.request.path())
    }

    fn mount(&self) -> Mount<'_> {
        let mut mount = Mount::of(self.routed.taken);
        mount.action = self.served.chosen_pool.unwrap_or(mount.action);
        mount
    }

    fn has_new_method_or_query(&self) -> bool {
        let request = self.routed.request;
        self.served.method != request.method() || self.served.query != request.query()
    }

    /// Tries the path, the script that it names, and the page behind that script: to many frameworks,
    /// `/index.php/account` is `/account`.
    fn any_script_reading(&self, path: &str, is_protected: &dyn Fn(&str) -> bool) -> bool {
        if is_protected(path) {
            return true;
        }

        let taken = self.routed.taken;
        let tries_any_script =
            self.role == Role::Privacy || self.served.kind == ServedKind::EditedPage;
        let Some((script, rest)) = split_at_script(path) else { return false };
        if rest.is_empty() || !(tries_any_script || taken.runs_scripts()) {
            return false;
        }

        let mut folder = script.strip_suffix(taken.policies.front_script().unwrap_or("/index.php"));
        if folder.is_none() && tries_any_script {
            folder = script.rsplit_once('/').map(|(folder, _)| folder);
        }
        is_protected(script)
            || folder.is_some_and(|folder| is_protected(&format!("{folder}{rest}")))
    }

    /// Whether the served request, under any reading of this URL, takes another route that is wanted.
    fn has_route(&self, url: &str, is_wanted: &dyn Fn(Guard<'_>) -> bool) -> bool {
        let RoutedRequest { routes, table, request, taken, .. } = *self.routed;
        let Ok(url) = RequestPath::parse(url, true) else { return true };
        // The final slash after `add_prefix` is ours, so a rule for the bare prefix does not close `/`.
        let is_home_page =
            request.path() == "/" && url.strip_suffix('/') == Some(self.mount().add_prefix);

        table.is_guarded_at(&EditedRequest { request, served: self.served }, &url, |index| {
            let other = &routes.routes[index];
            other.label != taken.label
                && self.only.is_none_or(|only| only.label == other.label)
                && other.any_entry_for(&url, &|entry| {
                    (!is_home_page || entry.matches(&url)) && is_wanted(Guard { index, entry })
                })
        })
    }

    /// Whether `other` has a rule that the request's route lacks, and is meant to apply to that route.
    fn restricts(&self, other: PathEntry<'_>, path: &str) -> bool {
        self.is_in_scope(&other)
            && !self.is_exception_to(other)
            && (self.is_stricter(&other, path) || self.disables_script(&other, path))
    }

    /// Outside a site, rewriting a path is a way to publish it, as in nginx and Kubernetes.
    fn is_in_scope(&self, other: &Route) -> bool {
        other.is_in_site_of(self.routed.taken)
            || self.role == Role::Privacy
            || self.served.kind == ServedKind::EditedPage
            || (!other.when.query.is_empty() && self.may_have_set_query())
    }

    fn may_have_set_query(&self) -> bool {
        self.served.kind == ServedKind::ScriptQuery
            || !self.routed.taken.policies.rewrite.query.set.is_empty()
    }

    /// Whether the request's route has deliberately taken it from `other`.
    fn is_exception_to(&self, other: PathEntry<'_>) -> bool {
        let RoutedRequest { request, taken, .. } = *self.routed;
        let is_edited = self.served.kind == ServedKind::EditedPage;

        if !other.matches(request.path())
            || (self.has_new_method_or_query() && !other.when.matches(request))
            || (is_edited && (taken.has_method_or_query() || other.has_method_or_query()))
        {
            return false;
        }
        if !other.has_method_or_query() {
            return true;
        }

        // `/two/**` outranks a guard on `?page=admin` without meaning to. And a client must not get past
        // that guard by sending the parameter that a rewrite sets anyway.
        let is_specific = taken.has_method_or_query() || self.taken_entry().is_exact();
        is_specific && (other.when.query.is_empty() || !self.may_have_set_query())
    }

    fn is_stricter(&self, other: &Route, path: &str) -> bool {
        let RoutedRequest { routes, taken, .. } = *self.routed;
        if self.served.kind == ServedKind::ScriptQuery && other.when.query.is_empty() {
            return false;
        }
        if self.role == Role::Privacy {
            return routes.compare(&taken.policies, &other.policies).is_weaker_in(Role::Privacy);
        }

        let is_blocked = match self.served.kind {
            // A 404 for an index file commonly only removes a duplicate URL.
            ServedKind::Substitute => false,
            ServedKind::IndexScript => {
                let runs_alike = other.policies.php.is_some() && other.action == taken.action;
                !runs_alike && Some(path) != taken.policies.front_script()
            }
            _ => other.action.rejects_all(),
        };
        is_blocked || routes.is_stricter(other, taken)
    }

    /// A route with only `files` keeps the scripts in its folder from running, such as uploads.
    fn disables_script(&self, other: &Route, path: &str) -> bool {
        let taken = self.routed.taken;
        let is_static = other.policies.files.is_some() && !other.runs_scripts();
        let may_run =
            taken.runs_scripts() && (path.ends_with('/') || split_at_script(path).is_some());
        self.role == Role::Guard && is_static && may_run && other.is_in_site_of(taken)
    }
}

/// The client's request with the method and the query that are served.
struct EditedRequest<'r, R> {
    request: &'r R,
    served: Served<'r>,
}

impl<R: Request> Request for EditedRequest<'_, R> {
    fn host(&self) -> &str {
        self.request.host()
    }

    fn path(&self) -> &str {
        self.served.path
    }

    fn query(&self) -> &str {
        self.served.query
    }

    fn method(&self) -> &str {
        self.served.method
    }

    fn has_header(&self, name: &str, fits: &dyn Fn(&[u8]) -> bool) -> bool {
        self.request.has_header(name, fits)
    }

    fn client(&self) -> Option<IpAddr> {
        self.request.client()
    }

    fn random(&self) -> u32 {
        self.request.random()
    }
}
