//! A plan in a few sentences for the owner of the sites.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use evenkeel_admin::is_implied_redirect;
use evenkeel_config::edit::{RouteKeys, redirect_route_name};
use evenkeel_config::{
    Action, BasicAuth, Change, ChangeSubject, Config, Pool, Route, RouteLogin, route_texts,
};

/// Further sentences about sites are only counted.
const MAX_SENTENCES: usize = 8;
/// Further names in one sentence are only counted.
const MAX_NAMES: usize = 4;

/// The keys of a route that have sentences of their own.
const DESCRIBED_KEYS: [&str; 5] = ["pool", "redirect", "maintenance", "basic_auth", "allow"];

/// The guards of a site that have users of their own.
#[derive(PartialEq)]
struct Passwords<'c> {
    prompt: Option<&'c BasicAuth>,
    login: Option<&'c RouteLogin>,
    hashes: &'c [(String, String)],
}

/// A site with everything that belongs to it.
#[derive(PartialEq)]
struct Site<'c> {
    main: &'c Route,
    further_routes: Vec<&'c Route>,
    /// The route for `redirect_from`.
    redirect: Option<&'c Route>,
    /// Those of the main route.
    pools: Vec<&'c Pool>,
}

/// By their name and their listener.
type Sites<'c> = BTreeMap<(&'c str, &'c str), Site<'c>>;

/// `changes` are the differences between the two configurations.
pub(crate) fn summary(old: &Config, new: &Config, changes: &[Change]) -> Vec<String> {
    let [before, after] = [old, new].map(sites);

    let mut sentences = Vec::new();
    for (key, site) in &after {
        match before.get(key) {
            None => sentences.push(site.addition()),
            Some(old) if old != site => sentences.extend(site.changes_since(old)),
            Some(_) => {}
        }
    }
    let removed = before.keys().filter(|key| !after.contains_key(key));
    sentences.extend(removed.map(|(name, _)| format!("Removes {name}.")));

    if sentences.len() > MAX_SENTENCES + 1 {
        let more = sentences.drain(MAX_SENTENCES..).count();
        sentences.push(format!("Makes {more} further changes to sites."));
    }

    sentences.extend(new_issuers(old, new));
    sentences.extend(new_addresses(old, new));

    let all_sites: Vec<_> = before.values().chain(after.values()).collect();
    let others = other_subjects(old, new, &all_sites, changes);
    if !others.is_empty() {
        let verb = if sentences.is_empty() { "Changes" } else { "Also changes" };
        sentences.push(format!("{verb} {}.", listed(others)));
    }
    sentences
}

impl Site<'_> {
    fn addition(&self) -> String {
        let name = &self.main.label;
        let guards = &self.main.policies.access_control;

        let mut conditions = Vec::new();
        if self.passwords().is_some() {
            conditions.push(self.password());
        }
        if guards.login.as_ref().is_some_and(|login| !login.provider.is_inline) {
            conditions.push("with a login".to_owned());
        }
        if let Some(allowed) = &guards.access.allow {
            conditions.push(format!("only for {}", listed(allowed)));
        }

        let conditions: String = conditions.iter().flat_map(|text| [", ", text]).collect();
        format!("Adds {name}{conditions}. It {}.", self.destination())
    }

    fn changes_since(&self, old: &Self) -> Vec<String> {
        let name = &self.main.label;
        let mut sentences = Vec::new();

        match (old.main.policies.maintenance, self.main.policies.maintenance) {
            (false, true) => sentences.push(format!("Switches {name} off.")),
            (true, false) => sentences.push(format!("Switches {name} on.")),
            _ => {}
        }

        let is_moved = self.destination() != old.destination();
        if is_moved {
            sentences.push(format!("{name} then {}.", self.destination()));
        }

        let [allowed_before, allowed] =
            [old, self].map(|site| &site.main.policies.access_control.access.allow);
        if allowed != allowed_before {
            sentences.push(match allowed {
                Some(networks) => format!("Limits {name} to {}.", listed(networks)),
                None => format!("No longer limits {name} to some networks."),
            });
        }
        sentences.extend(self.password_changes_since(old));

        let mut parts = self.other_parts_changed_since(old);
        if is_moved {
            parts.retain(|part| !["`files`", "`php`", "`fastcgi`"].contains(&part.as_str()));
        }
        if !parts.is_empty() {
            sentences.push(format!("Changes {} of {name}.", listed(parts)));
        }
        if sentences.is_empty() {
            sentences.push(format!("Changes the settings of {name}."));
        }
        sentences
    }

    fn password_changes_since(&self, old: &Self) -> Vec<String> {
        let name = &self.main.label;
        let (before, after) = match [old.passwords(), self.passwords()] {
            [Some(before), Some(after)] if before != after => (before, after),
            [None, Some(_)] => return vec![format!("Protects {name} {}.", self.password())],
            [Some(_), None] => return vec![format!("Removes the password from {name}.")],
            _ => return Vec::new(),
        };

        let mut known: BTreeMap<_, _> =
            before.hashes.iter().map(|(user, hash)| (user, hash)).collect();
        let mut sentences = Vec::new();
        for (user, hash) in after.hashes {
            match known.remove(user) {
                None => sentences.push(format!("Adds the user {user} to {name}.")),
                Some(old) if old != hash => {
                    sentences.push(format!("Changes the password of {user} at {name}."));
                }
                Some(_) => {}
            }
        }
        sentences.extend(known.keys().map(|user| format!("Removes the user {user} from {name}.")));

        match [before.login, after.login] {
            [None, Some(_)] => sentences.push(format!("Gives {name} a login page.")),
            [Some(_), None] => sentences.push(format!("Removes the login page from {name}.")),
            _ => {}
        }
        if sentences.is_empty() {
            sentences.push(format!("Changes how {name} asks for passwords."));
        }
        sentences
    }

    fn other_parts_changed_since(&self, old: &Self) -> Vec<String> {
        let [before, after] = [old.main, self.main].map(RouteKeys::of);
        let mut keys: BTreeSet<_> = before.json().keys().chain(after.json().keys()).collect();
        keys.retain(|key| before.json().get(*key) != after.json().get(*key));
        keys.retain(|key| !DESCRIBED_KEYS.contains(&key.as_str()));

        let has_own_users = |site: &Self| {
            site.main
                .policies
                .access_control
                .login
                .as_ref()
                .is_none_or(|login| login.provider.is_inline)
        };
        if has_own_users(old) && has_own_users(self) {
            keys.retain(|key| *key != "login");
        }

        let key_text = |key: &String| match key.as_str() {
            "when" => "the hosts".to_owned(),
            "deny" => "the denied networks".to_owned(),
            _ => format!("`{key}`"),
        };
        let mut parts: Vec<_> = keys.into_iter().map(key_text).collect();

        let route_keys = |site: &Self| {
            site.further_routes.iter().map(|route| RouteKeys::of(route)).collect::<Vec<_>>()
        };
        let has_other_probes =
            self.pools.iter().zip(&old.pools).any(|(new, old)| new.health != old.health);
        let has_other_tls = self.pools.iter().zip(&old.pools).any(|(new, old)| new.tls != old.tls);
        for (is_changed, part) in [
            (self.redirect != old.redirect, "the redirecting hosts"),
            (route_keys(self) != route_keys(old), "the routes"),
            (has_other_probes, "the probe"),
            (has_other_tls, "the TLS to the servers"),
        ] {
            parts.extend(is_changed.then(|| part.to_owned()));
        }
        parts
    }

    fn passwords(&self) -> Option<Passwords<'_>> {
        let guards = &self.main.policies.access_control;
        let prompt = guards.basic_auth.as_ref();
        let login = guards.login.as_deref().filter(|login| login.provider.is_inline);

        let hashes =
            login.map(|login| &login.provider.hashes).or(prompt.map(|auth| &auth.hashes))?;
        Some(Passwords { prompt, login, hashes })
    }

    fn password(&self) -> String {
        let hashes = self.passwords().map(|own| own.hashes).unwrap_or_default();
        let users: Vec<_> = hashes.iter().map(|(user, _)| user).collect();

        if users.is_empty() {
            "with a password".to_owned()
        } else {
            format!("with a password for {}", listed(users))
        }
    }

    /// What the site does, as the end of a sentence about it.
    fn destination(&self) -> String {
        let targets = self.pools.iter().flat_map(|pool| &pool.targets);
        let addresses: Vec<_> = targets.map(|target| &target.address).collect();
        let files = self.main.policies.files.as_ref();
        let folder = files.map(|files| format!("serves the folder {}", files.folder.display()));

        match (&self.main.action, folder) {
            (Action::Redirect { to, .. }, _) => format!("redirects to {to}"),
            (Action::Respond { status, .. }, _) => format!("responds with status {status}"),
            (_, Some(folder)) if addresses.is_empty() => folder,
            (_, Some(folder)) => format!("{folder}, and forwards to {}", listed(addresses)),
            (_, None) if addresses.is_empty() => {
                format!("forwards to {}", route_texts(self.main).1)
            }
            (_, None) => format!("forwards to {}", listed(addresses)),
        }
    }
}

fn sites(config: &Config) -> Sites<'_> {
    let pools: HashMap<_, &Pool> = config.pools.iter().map(|pool| (&pool.name, &**pool)).collect();

    let mut sites = Sites::new();
    for listener in &config.listeners {
        let key = |name| (name, listener.name.as_str());

        // The main route of a site comes before its others.
        for route in listener.routes() {
            let Some(member) = &route.site else { continue };
            if let Some(site) = sites.get_mut(&key(member.name.as_str())) {
                site.further_routes.push(route);
                continue;
            }

            let pools = route.action.pools().filter_map(|name| pools.get(name).copied()).collect();
            let site = Site { main: route, further_routes: Vec::new(), redirect: None, pools };
            sites.insert(key(member.name.as_str()), site);
        }

        // The route for `redirect_from` counts as a site, but is a part of its own.
        let mains = listener.routes().iter().filter(|route| route.is_site());
        let by_name: HashMap<_, &Route> = mains.map(|route| (&*route.label, &**route)).collect();
        for name in by_name.keys() {
            if let Some(redirect) = by_name.get(redirect_route_name(name).as_str())
                && let Some(site) = sites.get_mut(&key(name))
            {
                site.redirect = Some(redirect);
                sites.remove(&key(&redirect.label));
            }
        }
    }
    sites
}

fn new_issuers(old: &Config, new: &Config) -> Vec<String> {
    let added = new.issuers.iter().filter(|one| old.issuers.iter().all(|old| old.name != one.name));
    let names = added.map(|issuer| match issuer.name.as_str() {
        "letsencrypt" => "Let's Encrypt",
        name => name,
    });
    names.map(|name| format!("Gets certificates from {name}, and accepts its terms.")).collect()
}

fn new_addresses(old: &Config, new: &Config) -> Option<String> {
    let known: HashSet<_> = old.listeners.iter().flat_map(|listener| &listener.bind).collect();
    let all = new.listeners.iter().flat_map(|listener| &listener.bind);

    let texts = all.filter(|address| !known.contains(address)).map(|address| {
        address.port().map_or_else(|| address.to_string(), |port| format!("port {port}"))
    });
    let texts: BTreeSet<_> = texts.collect();
    (!texts.is_empty()).then(|| format!("Begins to listen on {}.", listed(texts)))
}

/// What changes apart from the sites, and from the listeners and redirects that come and go with them.
fn other_subjects(
    old: &Config,
    new: &Config,
    sites: &[&Site<'_>],
    changes: &[Change],
) -> BTreeSet<String> {
    let listeners = || old.listeners.iter().chain(&new.listeners);
    let routes = listeners().flat_map(|listener| listener.routes());
    let of_sites = routes.filter(|route| route.site.is_some() || is_implied_redirect(route));

    let site_routes: HashSet<_> = of_sites.map(|route| &*route.label).collect();
    let site_pools: HashSet<_> = sites.iter().flat_map(|site| site.main.action.pools()).collect();
    let comes_with_sites = |name: &str| {
        let mut versions = listeners().filter(|listener| listener.name.as_str() == name);
        let (Some(only), None) = (versions.next(), versions.next()) else { return false };
        only.pool().is_none()
            && only.routes().iter().any(|route| site_routes.contains(&*route.label))
    };
    let has_only_new_issuers = old.issuers.iter().all(|issuer| new.issuers.contains(issuer));

    let subject = |change: &Change| match (&change.subject, route_of(change)) {
        (_, Some(label)) if site_routes.contains(label) => None,
        (ChangeSubject::Listener(name), None) if comes_with_sites(name.as_str()) => None,
        (ChangeSubject::Pool(name), _) if site_pools.contains(name) => None,
        (ChangeSubject::Process, _)
            if has_only_new_issuers && change.what.starts_with("issuer") =>
        {
            None
        }
        (ChangeSubject::Process, _) => Some("general settings".to_owned()),
        (ChangeSubject::Listener(name), _) => Some(format!("listener {name}")),
        (ChangeSubject::Pool(name), _) => Some(format!("pool {name}")),
        (ChangeSubject::Router(name), _) => Some(format!("virtual router {name}")),
    };
    changes.iter().filter_map(subject).collect()
}

/// A change in the content of a route's file names the route only in its text.
fn route_of(change: &Change) -> Option<&str> {
    let in_text = || Some(change.what.strip_prefix("route ")?.split_once(": ")?.0);
    change.route().map(|label| &**label).or_else(in_text)
}

/// Such as `a, b and c`.
fn listed(items: impl IntoIterator<Item = impl ToString>) -> String {
    let mut texts: Vec<_> = items.into_iter().map(|item| item.to_string()).collect();
    if texts.len() > MAX_NAMES {
        let more = texts.drain(MAX_NAMES - 1..).count();
        texts.push(format!("{more} more"));
    }

    match texts.split_last() {
        None => "nobody".to_owned(),
        Some((only, [])) => only.clone(),
        Some((last, others)) => format!("{} and {last}", others.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_config::{Files, Source, diff, load};
    use evenkeel_testkit::TestCa;

    use super::*;

    const HASH: &str = "'$2y$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW'";
    const PLAIN: &str = "listener.db = { bind = ':5432', protocol = 'tcp', pool = 'db' }\npool.db.targets = ['10.0.0.9:5432']\n";
    const NAS: &str = "[site.'nas.localhost']\ntargets = ['10.0.0.1:80']\n";

    /// Has only the authorities of the system, which an issuer needs.
    struct Machine;

    impl Source for Machine {
        fn include(&self, _: &str) -> Result<Files<'_>, String> {
            Err("no files".into())
        }

        fn env(&self, _: &str) -> Option<String> {
            None
        }

        fn secret_file(&self, _: &str) -> Result<String, String> {
            Err("no files".into())
        }

        fn authorities(&self, _: Option<&str>) -> Result<String, String> {
            Ok(TestCa::new("System").pem())
        }
    }

    fn sentences(old: &str, new: &str) -> String {
        let config = |text: &str| load(&text.replace("HASH", HASH), "", &Machine).unwrap();
        let [old, new] = [old, new].map(config);
        summary(&old, &new, &diff(&old, &new)).join(" ")
    }

    #[test]
    fn a_first_site_names_its_guards_its_issuer_and_its_ports() {
        let site = "[site.'nas.example.com']\ntargets = ['10.0.0.1:80']\nredirect_from = 'www.example.com'\n\
                    basic_auth.hashes.anna = HASH\n[issuer.letsencrypt]\naccept_terms = true";
        assert_eq!(
            sentences(PLAIN, &format!("{PLAIN}{site}")),
            "Adds nas.example.com, with a password for anna. It forwards to 10.0.0.1:80. \
             Gets certificates from Let's Encrypt, and accepts its terms. Begins to listen on port 443 and port 80."
        );
        assert_eq!(sentences(&format!("{PLAIN}{NAS}"), PLAIN), "Removes nas.localhost.");
    }

    #[test]
    fn each_change_of_a_site_has_a_sentence_and_no_other_change_is_hidden() {
        let anna = "basic_auth.hashes.anna = HASH";
        for (before, after, expected) in [
            ("", "", ""),
            ("", "maintenance = true", "Switches nas.localhost off."),
            ("", "allow = ['10.0.0.0/8']", "Limits nas.localhost to 10.0.0.0/8."),
            ("", anna, "Protects nas.localhost with a password for anna."),
            (anna, "", "Removes the password from nas.localhost."),
            (anna, "login.hashes.anna = HASH", "Gives nas.localhost a login page."),
            (
                "login.hashes.anna = HASH",
                "login.hashes = { anna = HASH, bo = HASH }",
                "Adds the user bo to nas.localhost.",
            ),
            (
                anna,
                "basic_auth.hashes.bo = HASH",
                "Adds the user bo to nas.localhost. Removes the user anna from nas.localhost.",
            ),
            (
                "",
                "health = '/'\naliases = 'b.localhost'",
                "Changes the hosts and the probe of nas.localhost.",
            ),
            ("", "algorithm = 'maglev'", "Changes the settings of nas.localhost."),
            ("", "[pool.spare]\ntargets = []", "Changes pool spare."),
        ] {
            assert_eq!(sentences(&format!("{NAS}{before}"), &format!("{NAS}{after}")), expected);
        }

        assert_eq!(
            sentences(NAS, &format!("grace = '1s'\n{}", NAS.replace(":80", ":81"))),
            "nas.localhost then forwards to 10.0.0.1:81. Also changes general settings."
        );
    }
}
