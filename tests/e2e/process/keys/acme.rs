//! The keys of automatic certificates. `tests/e2e/acme` shows their effects.

use super::{Backends, CERTIFICATES, KeyCase, ReloadEffect};

impl Backends {
    pub(super) fn automatic(&self, key: &str) -> Option<KeyCase> {
        let with = |keys: &str| {
            let config = self.base().top_level("state_dir = '{dir}/state'");
            config.listener(format!("tls = {{ {keys} }}"))
        };
        let before = "automatic = { names = 'a.test', on_demand = { names = '*.b.test', ask = { pool = 'app', path = '/a' } } }";
        let (old, new) = match key {
            "automatic" | "automatic.names" => ("'a.test'", "'c.test'"),
            "automatic.issuers" => ("on_demand", "issuers = 'local', on_demand"),
            "automatic.on_demand.names" => ("*.b", "*.c"),
            "automatic.on_demand.agents" => ("ask", "agents = true, ask"),
            "automatic.on_demand.rate" => ("ask", "rate = '1/h', ask"),
            "automatic.on_demand.ask.pool" => ("app", "other"),
            "automatic.on_demand.ask.path" => ("/a", "/b"),
            "redirect_from" => {
                let after = with(&format!("{before}, redirect_from = '127.0.0.1:0'"));
                return Some(super::from(with(before), after, |world| {
                    world.proxy.admin.listeners().iter().any(|one| one.name == "web-redirect")
                }));
            }
            _ => return None,
        };
        Some(KeyCase {
            before: with(before),
            after: with(&before.replace(old, new)),
            effect: ReloadEffect::Reported,
        })
    }

    pub(super) fn issuer(&self, key: &str) -> Option<KeyCase> {
        self.tls.files.write("mac", "c2VjcmV0");
        let file = self.tls.files.expand("secret.file = '{dir}/mac'");
        let env = "secret.env = 'MAC_KEY'";
        let eab = |keys: &str| format!("eab = {{ id = 'a', {keys} }}");
        let update =
            |keys: &str| format!("dns = {{ update = '127.0.0.1:1', key_name = 'a', {keys} }}");
        let token = "token.env = 'MAC_KEY'";
        let provider = |keys: &str| {
            format!("dns = {{ provider = 'desec', endpoint = 'https://127.0.0.1:1', {keys} }}")
        };
        let login =
            |user: &str| provider(&format!("user = '{user}', {env}")).replace("desec", "httpreq");
        let (before, after) = match key {
            "directory" => (String::new(), "directory = 'https://127.0.0.1:1/'".into()),
            "ca" => (String::new(), format!("ca = '{CERTIFICATES}/ca.crt'")),
            "names" => (String::new(), "names = 'a.example'".into()),
            "email" => (String::new(), "email = 'a@a.test'".into()),
            "profile" => (String::new(), "profile = 'a'".into()),
            "challenges" => (String::new(), "challenges = 'http-01'".into()),
            "eab.id" => (eab(env), eab(env).replace("'a'", "'b'")),
            "eab.secret.env" | "eab.secret.file" => (eab(env), eab(&file)),
            "dns.listener" => (update(env), "dns.listener = 'ns'".into()),
            "dns.update" => (update(env), update(env).replace(":1", ":2")),
            "dns.key_name" => (update(env), update(env).replace("'a'", "'b'")),
            "dns.secret.env" | "dns.secret.file" => (update(env), update(&file)),
            "dns.algorithm" => (update(env), update(&format!("{env}, algorithm = 'hmac-sha512'"))),
            "wildcards" => (update(env), format!("{}\nwildcards = '*.a.example'", update(env))),
            "dns.provider" => (provider(token), provider(token).replace("desec", "duckdns")),
            "dns.token.env" | "dns.token.file" => {
                (provider(token), provider(&file.replace("secret", "token")))
            }
            "dns.endpoint" => (provider(token), provider(token).replace(":1", ":2")),
            "dns.ca" => {
                (provider(token), provider(&format!("{token}, ca = '{CERTIFICATES}/ca.crt'")))
            }
            "dns.user" => (login("a"), login("b")),
            "dns.command" => (update(env), "dns.command = 'true'".into()),
            "dns.propagation_timeout" => {
                (update(env), update(&format!("{env}, propagation_timeout = '1s'")))
            }
            "dns.propagation_delay" => {
                (update(env), update(&format!("{env}, propagation_delay = '1s'")))
            }
            "dns.on_demand_delay" => {
                (update(env), update(&format!("{env}, on_demand_delay = '1s'")))
            }
            "accept_terms" => {
                let after = self.base().append("[issuer.a]\naccept_terms = true");
                return Some(self.observable(after, |world| {
                    world.proxy.admin.config().contains("accept_terms")
                }));
            }
            _ => return None,
        };
        // No listener uses the issuer, so no CA is contacted.
        let with = |keys: String| {
            self.base().append(format!(
                "[issuer.a]\naccept_terms = true\n{keys}\n[listener.ns]\nbind = '127.0.0.1:0'\nprotocol = 'dns'\n\
                 dns = {{ zones = 'a.test', nameservers = 'b.test', names = {{}} }}"
            ))
        };
        Some(KeyCase { before: with(before), after: with(after), effect: ReloadEffect::Reported })
    }
}
