//! `login`, with passwords or a mock provider. `real/login` has a real provider and a real browser.

mod flow;
mod keys;
mod lost_access;
mod passwords;
mod policies;
mod renewal;
mod responses;
mod shared_host;
mod variants;

use evenkeel_testkit::{Config, Evenkeel, Origin, WAIT_TIMEOUT, wait_until};
pub(crate) use evenkeel_tests::common::browser;
pub(crate) use evenkeel_tests::common::provider;
use serde_json::json;

use self::browser::Browser;
use self::provider::{CLIENT_SECRET, Provider};
use crate::support::launch;

const EDITORS: &str =
    "login = { provider = 'staff', require.groups = 'editors', headers.x-user = 'email' }";

/// A balancer behind a proxy that ends TLS, with the login `staff` and one target.
struct World {
    provider: Provider,
    origin: Origin,
    proxy: Evenkeel,
}

impl World {
    /// `site` has the keys of the site `wiki.test`, which may be followed by tables.
    fn new(site: &str) -> Self {
        let (provider, origin) = (Provider::start(), Origin::start("wiki"));
        let proxy = start_node(&config(&provider, &origin, "", site));
        Self { provider, origin, proxy }
    }

    /// `login` has further keys of `[login.staff]`.
    fn reload(&self, login: &str, site: &str) {
        self.proxy.reload(config(&self.provider, &self.origin, login, site));
    }

    fn browser(&self) -> Browser {
        Browser::new(self.proxy.web())
    }

    #[track_caller]
    fn logged_in(&self) -> Browser {
        let mut browser = self.browser();
        assert_eq!(browser.visit("/").status_and_reason(), (200, "-"));
        browser
    }

    /// A header of the last request that the target has got.
    fn seen(&self, name: &str) -> Option<String> {
        let head = self.origin.journal().entries().pop().unwrap().head.unwrap();
        head.header(name).map(str::to_owned)
    }

    fn problems(&self) -> String {
        self.proxy.admin.status().problems.into_iter().map(|problem| problem.message).collect()
    }

    #[track_caller]
    fn assert_logged(&self, text: &str) {
        assert!(self.proxy.wait_stderr(text, WAIT_TIMEOUT).is_some(), "{text}");
    }
}

fn config(provider: &Provider, origin: &Origin, login: &str, site: &str) -> Config {
    let own = [("openid", format!("= '{}'", provider.issuer())), ("client_id", "= 'lb'".into())];
    let own = own.into_iter().chain([("client_secret", ".env = 'CLIENT_SECRET'".into())]);
    let own = own.filter(|(key, _)| {
        !login.lines().any(|line| line.trim_start_matches("# no ").starts_with(key))
    });
    let own: String = own.map(|(key, value)| format!("{key}{value}\n")).collect();

    let main = "name = 'wiki'\nsite = 'wiki'\nwhen.host = ['wiki.test', 'blog.test']\npool = 'app'";
    let config = Config::http().without_default_pool().target(origin);
    let config = config.listener("http.trust_forwarded = true");
    config.append(format!("[login.staff]\n{own}{login}\n[[listener.web.route]]\n{main}\n{site}"))
}

fn start_node(config: &Config) -> Evenkeel {
    launch(config).env("CLIENT_SECRET", CLIENT_SECRET).env("SECRET", &"s".repeat(32)).start()
}

/// A further route of the site.
fn route(path: &str, keys: &str) -> String {
    format!("\n[[listener.web.route]]\nsite = 'wiki'\nwhen.path = '{path}'\n{keys}\n")
}
