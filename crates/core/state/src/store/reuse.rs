//! Finds what a changed listener can keep from its last compilation, so that one changed route
//! among thousands does not recompile the others.

use std::collections::HashMap;
use std::sync::Arc;

use evenkeel_config::{HttpService, Listener, Route};
use evenkeel_route::RouteTable;

use super::CompiledListener;

/// The last compilation of a listener whose routes inherit the same settings as before.
pub(super) struct UnchangedRoutes<'o> {
    /// The listener as it was compiled.
    pub(super) old: &'o CompiledListener,
    /// The index of each old route, by its label.
    indices: HashMap<&'o str, usize>,
}

impl<'o> UnchangedRoutes<'o> {
    /// `None` if a setting that all routes inherit has changed.
    pub(super) fn find(config: &Listener, old: &'o CompiledListener) -> Option<Self> {
        (inherited_settings(config) == inherited_settings(&old.config)).then(|| {
            let labels = old.config.routes().iter().map(|route| &*route.label);
            Self { old, indices: labels.zip(0..).collect() }
        })
    }

    /// The index that a route had, if its policies are the same.
    pub(super) fn index_of(&self, route: &Route) -> Option<usize> {
        let index = *self.indices.get(&*route.label)?;
        let old = &*self.old.config.routes()[index];
        (std::ptr::eq(old, route) || (old.policies == route.policies && old.site == route.site))
            .then_some(index)
    }
}

/// The table for a listener's routes: the old one, with the conditions that differ replaced.
pub(super) fn route_table(
    config: &Listener,
    old: Option<(&Listener, &Arc<RouteTable>)>,
) -> Arc<RouteTable> {
    let conditions = || config.routes().iter().map(|route| &route.when);
    match old {
        None => Arc::new(RouteTable::build(conditions())),
        Some((old, table)) if old.routes().iter().map(|route| &route.when).eq(conditions()) => {
            Arc::clone(table)
        }
        Some((_, table)) => Arc::new(table.updated(conditions())),
    }
}

/// Everything outside a route that its filters are compiled from.
fn inherited_settings(listener: &Listener) -> impl PartialEq + '_ {
    let http = listener.http().map(|http| {
        // No `..`: a new setting must be compared, unless no filter depends on it.
        let HttpService {
            rate_limit,
            policies,
            jwt,
            settings,
            pool: _,
            routes: _,
            idle_timeout: _,
        } = http;
        (rate_limit, policies, jwt, settings)
    });
    let verifies_clients = listener.tls.as_ref().map(|tls| tls.clients.is_some());
    (http, listener.jwt(), verifies_clients, &listener.http3, listener.bandwidth.is_some())
}

#[cfg(test)]
pub(super) mod tests {
    use std::time::Duration;

    use evenkeel_config::{Action, Config, EmptySource, Service, load};
    use evenkeel_tls::TokenKey;
    use tokio::sync::mpsc;

    use super::*;
    use crate::ListenerView;
    use crate::store::{ChangeOrigin, Command, RoutingState};

    /// A listener with these keys, and a route with a policy for each of `paths`.
    fn config(listener: &str, paths: impl IntoIterator<Item = usize>) -> Config {
        let route = |path| {
            format!(
                "[[listener.web.route]]\nwhen.path = '/{path}'\npool = 'app'\nmax_requests = 9\n"
            )
        };
        let routes: String = paths.into_iter().map(route).collect();
        let text = format!(
            "[listener.web]\nbind = ':80'\nprotocol = 'http'\n{listener}\n{routes}\
             [pool.app]\ntargets = []"
        );
        load(&text, "test", &EmptySource).unwrap()
    }

    fn edited(config: &Config, edit: impl FnOnce(&mut Vec<Arc<Route>>)) -> Config {
        let mut config = config.clone();
        let Service::Http(http) = &mut Arc::make_mut(&mut config.listeners[0]).service else {
            panic!("not an HTTP listener");
        };
        edit(&mut Arc::make_mut(http).routes);
        config
    }

    /// Gives every route filters of its own.
    pub(crate) fn empty_chain(_: &crate::FilterInput<'_>) -> Option<crate::RouteFilters> {
        Some(crate::RouteFilters { chain: Box::new(()), exports: crate::FilterExports::default() })
    }

    /// The listener before and after a reload.
    fn reload(before: Config, after: Config) -> [Arc<ListenerView>; 2] {
        let now = Duration::ZERO;
        let mut store = RoutingState::new(
            1,
            before,
            1,
            mpsc::channel(1).0,
            TokenKey::of(b""),
            empty_chain,
            now,
        );
        let before = Arc::clone(&store.last().listeners["web"]);
        store.handle(Command::Apply(Arc::new(after)), ChangeOrigin::Operator, now).unwrap();
        [before, Arc::clone(&store.last().listeners["web"])]
    }

    /// The labels of the routes whose filters were compiled by the reload.
    fn recompiled([before, after]: &[Arc<ListenerView>; 2]) -> Vec<&str> {
        let filters = |plan: &crate::RoutePlan| Arc::as_ptr(plan.filters.as_ref().unwrap());
        let known: std::collections::HashSet<_> = before.routes.iter().map(filters).collect();
        let routes = after.config.routes().iter().zip(&after.routes);
        let new = routes.filter(|(_, plan)| !known.contains(&filters(plan)));
        new.map(|(route, _)| &*route.label).collect()
    }

    #[test]
    #[ignore = "takes long"]
    fn one_changed_route_among_ten_thousand_is_compiled_alone() {
        let before = config("", 0..10_000);
        let after = edited(&before, |routes| {
            Arc::make_mut(&mut routes[5_000]).policies.access_control.max_requests = Some(1);
            Arc::make_mut(&mut routes[7]).action =
                Action::Respond { status: 204, body: "".into(), file: None };
        });
        let views = reload(before, after);
        assert_eq!(recompiled(&views), ["path=/5000"]);
        assert!(Arc::ptr_eq(&views[0].table, &views[1].table));
        assert!(views[1].routes[7].action.pool(0).is_none());
    }

    #[test]
    fn routes_keep_their_filters_when_others_are_added_removed_or_reordered() {
        let views = reload(config("", [1, 2, 3]), config("", [4, 3, 1]));
        assert_eq!(recompiled(&views), ["path=/4"]);
        assert!(!Arc::ptr_eq(&views[0].table, &views[1].table));
    }

    #[test]
    fn only_an_inherited_setting_recompiles_all_routes() {
        for (key, expected) in [
            ("max_connections = 5", 0),
            ("pool = 'app'", 0),
            ("http.request_id = true", 2),
            ("security_headers = true", 2),
            ("rate_limit = { rate = '1/h' }", 2),
        ] {
            let views = reload(config("", [1, 2]), config(key, [1, 2]));
            assert_eq!(recompiled(&views).len(), expected, "{key}");
        }
    }
}
