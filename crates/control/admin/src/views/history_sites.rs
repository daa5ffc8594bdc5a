//! What the configuration says about the names under which the stored history counts requests.

use std::collections::HashMap;

use evenkeel_config::{Action, Config, Route};
use evenkeel_history::KnownSite;
use evenkeel_state::history_name;

const REDIRECT_FROM_ENDING: &str = "_redirect_from";
/// How the names of the redirects end that a site implies.
const REDIRECT_ENDINGS: [&str; 2] = ["_to_https", REDIRECT_FROM_ENDING];
/// The redirect that all sites on port 443 share.
const SHARED_REDIRECT: &str = "to_https";

/// Sites, routes without a site, and listeners.
pub(crate) fn known_sites(config: &Config) -> HashMap<String, KnownSite> {
    let mut sites = HashMap::new();
    let mut add = |name: &str, pools: Vec<String>, is_internal: bool| {
        let empty = || KnownSite { pools: Vec::new(), is_internal: true };
        let site = sites.entry(name.to_owned()).or_insert_with(empty);
        site.pools.extend(pools);
        site.is_internal &= is_internal;
    };

    for listener in &config.listeners {
        let Some(http) = listener.http() else { continue };
        let name = listener.name.as_str();

        // Without a pool, a listener itself gets only the requests that match no route.
        add(name, http.pool.iter().map(ToString::to_string).collect(), http.pool.is_none());
        for route in listener.routes() {
            let pools = route.action.pools().map(ToString::to_string).collect();
            add(history_name(Some(route), name), pools, is_implied_redirect(route));
        }
    }
    sites
}

/// Whether a site has this host, or redirects from it.
pub(crate) fn is_own_host(config: &Config, site: &str, host: &str) -> bool {
    let mut routes = config.listeners.iter().flat_map(|listener| listener.routes());
    routes.any(|route| {
        let is_of_site = route.site.as_ref().is_some_and(|own| own.name.as_str() == site)
            || route.label.strip_suffix(REDIRECT_FROM_ENDING) == Some(site);
        is_of_site && route.when.host.as_ref().is_some_and(|pattern| pattern.matches(host))
    })
}

/// Whether a route is one of the redirects that sites imply.
pub fn is_implied_redirect(route: &Route) -> bool {
    let label = &*route.label;
    let has_name =
        label == SHARED_REDIRECT || REDIRECT_ENDINGS.iter().any(|ending| label.ends_with(ending));
    has_name && matches!(route.action, Action::Redirect { .. })
}

#[cfg(test)]
mod tests {
    use evenkeel_config::{EmptySource, load};

    use super::*;

    #[test]
    fn a_site_owns_its_aliases_and_the_hosts_that_redirect_to_it() {
        let text = "site.'a.localhost' = { respond.status = 200, aliases = 'm.a.localhost', redirect_from = 'www.a.localhost' }\n\
                    site.'b.localhost'.respond.status = 200\n";
        let config = load(text, "", &EmptySource).unwrap();

        let hosts = ["a.localhost", "m.a.localhost", "www.a.localhost", "b.localhost"];
        let is_own = hosts.map(|host| is_own_host(&config, "a.localhost", host));
        assert_eq!(is_own, [true, true, true, false]);
    }

    #[test]
    fn listeners_and_redirects_that_sites_imply_are_internal() {
        let text = "listener.api = { bind = ':81', protocol = 'http', pool = 'app' }\n\
                    pool.app.targets = ['10.0.0.1:80']\n\
                    site.'a.localhost' = { pool = 'app', redirect_from = 'www.a.localhost' }\n\
                    site.'old.localhost'.redirect.to = 'https://a.localhost'\n";
        let sites = known_sites(&load(text, "", &EmptySource).unwrap());

        let names = |is_internal: bool| {
            let found = sites.iter().filter(|(_, site)| site.is_internal == is_internal);
            let mut names: Vec<_> = found.map(|(name, _)| name.as_str()).collect();
            names.sort_unstable();
            names
        };
        assert_eq!(names(false), ["a.localhost", "api", "old.localhost"]);
        assert_eq!(names(true), ["a.localhost_redirect_from", "http", "https", "to_https"]);
    }
}
