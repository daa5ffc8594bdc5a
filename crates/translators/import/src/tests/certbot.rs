//! certbot goes on renewing after a switch.

use super::{AnyFolder, Files};
use crate::Dialect::{self, Haproxy, Nginx};
use crate::{Authenticator, KeptOriginal, Source, SourceConfig};

/// What certbot's plug-in leaves of a site, and a site with an ACME client of its own.
const SITES: &str = "\
server { server_name shop.test; listen 80; ssl_certificate /etc/letsencrypt/live/shop/fullchain.pem; if ($host = shop.test) { return 301 https://$host$request_uri; } return 404; }
server { server_name mail.test; listen 80; location / { proxy_pass http://mail; } }";

const CERTIFICATE: &str = "ssl_certificate /etc/letsencrypt/live/shop/fullchain.pem;";

/// What an earlier switch has set.
const SWITCHED: &str = "authenticator = webroot\nwebroot_path = /var/lib/letsencrypt,";

/// Has certificates for shop.test, whose settings `|` separates.
struct Certbot(&'static str);

impl Source for Certbot {
    fn files(&self, pattern: &str) -> Result<Vec<(String, String)>, Box<dyn std::error::Error>> {
        let head = "fullchain = /etc/letsencrypt/live/shop/fullchain.pem\n[renewalparams]";
        let file = |settings| ("shop.conf".to_owned(), format!("{head}\n{settings}"));
        Ok(self
            .0
            .split('|')
            .map(file)
            .filter(|_| pattern == "/etc/letsencrypt/renewal/*.conf")
            .collect())
    }

    fn certificate_names(&self, _: &str, _: &str) -> Vec<String> {
        vec!["shop.test".to_owned()]
    }

    fn absolute(&self, path: &str) -> String {
        Files.absolute(path)
    }

    fn is_folder(&self, path: &str) -> bool {
        Files.is_folder(path)
    }

    fn env(&self, name: &str) -> Option<String> {
        Files.env(name)
    }
}

fn import(dialect: Dialect, text: &str, settings: &'static str) -> KeptOriginal {
    let original =
        SourceConfig { dialect, name: "f", text, source: &Certbot(settings), left_out: &[] };
    let kept = original.keep_original("").unwrap();

    let toml = &kept.translation.brief_toml;
    evenkeel_config::load(toml, "result", &AnyFolder).unwrap_or_else(|why| panic!("{toml}\n{why}"));
    assert!(kept.translation.notes.iter().all(|note| !note.status.needs_decision()), "{toml}");
    kept
}

fn challenge_routes(kept: &KeptOriginal) -> usize {
    kept.translation.brief_toml.matches("files.root = \"/var/lib/letsencrypt\"").count()
}

#[test]
fn the_hosts_of_a_certificate_serve_its_challenges() {
    let webroot = Authenticator::Webroot {
        folder: "/var/lib/letsencrypt".to_owned(),
        port: 80,
        names: vec!["shop.test".to_owned()],
    };
    let forwarded = SITES.replacen("listen 80;", "listen 80; sub_filter a b;", 1);

    for (dialect, text, settings) in [
        (Nginx, SITES, "authenticator = nginx\ninstaller = nginx"),
        (Nginx, &forwarded, "authenticator = nginx"),
        (Nginx, SITES, SWITCHED),
    ] {
        let kept = import(dialect, text, settings);
        assert_eq!(kept.renewals[0].authenticator, webroot, "{settings}");
        assert_eq!(challenge_routes(&kept), 1, "{}", kept.translation.brief_toml);
    }
}

#[test]
fn other_hosts_keep_their_own_challenges() {
    let text = format!(
        "server {{ listen 80; server_name mail.test; {CERTIFICATE} location / {{ proxy_pass http://mail; }} }}"
    );

    let toml = import(Nginx, &text, "authenticator = nginx").translation.brief_toml;
    let mut routes = toml.split("\n\n").filter(|table| table.contains("/var/lib/letsencrypt"));
    assert!(
        routes.clone().count() == 1 && routes.all(|table| table.contains("shop.test")),
        "{toml}"
    );
}

#[test]
fn standalone_gives_way_to_the_route_if_its_hooks_only_stop_nginx() {
    let hooks = "authenticator = standalone\npre_hook = systemctl stop nginx\npost_hook = service nginx start";
    let kept = import(Nginx, SITES, hooks);
    assert!(matches!(kept.renewals[0].authenticator, Authenticator::Webroot { .. }));
    assert!(kept.renewals[0].has_obsolete_hooks && challenge_routes(&kept) == 1);

    let more = "authenticator = standalone\npre_hook = systemctl stop nginx; ufw allow 80\npost_hook = service nginx start";
    assert_eq!(import(Nginx, SITES, more).renewals[0].authenticator, Authenticator::Unrouted(80));
}

#[test]
fn other_renewals_get_no_route() {
    let elsewhere = SITES.replace("listen 80", "listen 8080");
    let of_another_client = SITES.replace("letsencrypt/live", "acme");
    let relay = "listen web\nmode tcp\nbind :80\nserver a a:80";

    for (dialect, text, settings, expected) in [
        (Nginx, &*elsewhere, "authenticator = nginx", Some(Authenticator::Standalone)),
        (
            Nginx,
            SITES,
            "authenticator = dns-route53\ninstaller = nginx",
            Some(Authenticator::Unchanged),
        ),
        (Nginx, SITES, "authenticator = webroot\nwebroot_path = /srv,", None),
        (Nginx, SITES, "authenticator = standalone\nhttp01_port = 8888", None),
        (
            Nginx,
            SITES,
            "authenticator = nginx|authenticator = webroot\nwebroot_path = /srv,",
            Some(Authenticator::Unrouted(80)),
        ),
        (
            Nginx,
            &of_another_client,
            "authenticator = standalone",
            Some(Authenticator::Unrouted(80)),
        ),
        (Nginx, &of_another_client, "authenticator = nginx", Some(Authenticator::Unrouted(80))),
        (Haproxy, relay, "authenticator = nginx\ninstaller = nginx", None),
        (Nginx, &of_another_client, SWITCHED, Some(Authenticator::Unrouted(80))),
        (Nginx, SITES, "authenticator = standalone", Some(Authenticator::Unrouted(80))),
        (Haproxy, relay, "authenticator = standalone", Some(Authenticator::Unrouted(80))),
        (Haproxy, relay, SWITCHED, None),
    ] {
        let kept = import(dialect, text, settings);
        assert_eq!(challenge_routes(&kept), 0, "{settings}");
        assert_eq!(kept.renewals.first().map(|own| own.authenticator.clone()), expected);
    }
}
