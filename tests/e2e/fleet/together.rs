//! The features together: two balancers become a fleet in an upgrade under load. They then serve a
//! login with a script and the cache, PHP with an address list, and a site from the dashboard, all
//! with one wildcard certificate, through a canary and another upgrade.
//!
//! The balancers start as the release in `EVENKEEL_PREVIOUS_BINARY`, if that is set.

use evenkeel_testkit::{
    ChildProcess, Client, Evenkeel, Launcher, Load, LoadPlan, NewProcess, Origin, ReservedPort,
    Response, WAIT_TIMEOUT, command, need, reconcile, reserve_port, signal, wait_until,
};
use serde_json::json;

use super::Etcd;
use super::{shared, start_fleet};
use crate::acme::helpers::{certificates, visit_at, wait_state};
use crate::acme::pebble::providers::mock::Mock;
use crate::acme::pebble::{DIRECTORY, USUAL, World, with_pebble};
use crate::http::login::browser::Browser;
use crate::http::login::provider::{CLIENT_SECRET, Provider};
use crate::pair::helpers::{install, previous_binary, upgrade};
use crate::pair::machines::wait_peers;
use crate::process::helpers::run_cli_on;
use crate::real::php::PhpFpm;
use crate::support::binary;

const WILDCARD: &str = "*.example.com";
const WIKI: &str = "https://wiki.example.com";
const BLOG: &str = "https://blog.example.com";

const SCRIPT: &str = "function envoy_on_request(handle)
  handle:headers():replace('x-greeting', 'hello ' .. handle:headers():get('x-user'))
end";

/// It differs each time that PHP makes it. It is personal, but claims to be public.
const PAGE: &str = "<?php header('cache-control: public, max-age=3600');
    echo $_SERVER['HTTP_X_GREETING'] ?? '', ' ', uniqid('', true);";

/// Everything that the nodes depend on.
struct Services<'a> {
    world: &'a World,
    etcd: Etcd,
    dns: Mock,
    provider: Provider,
    php: PhpFpm,
    old: Origin,
    new: Origin,
    sync_ports: [ReservedPort; 2],
}

impl<'a> Services<'a> {
    fn start(world: &'a World) -> Self {
        let php = PhpFpm::start();
        php.write("wiki/index.php", PAGE);
        php.write("blog/index.php", PAGE);
        php.write("blog/style.css", "p {}");

        world.dir.write("client-secret", CLIENT_SECRET);
        world.dir.write("sync-secret", &"secret".repeat(6));
        world.dir.write("greet.lua", SCRIPT);
        world.dir.write("blocked.txt", "192.0.2.0/24\n");

        Self {
            world,
            etcd: Etcd::start(),
            dns: Mock::start("httpreq"),
            provider: Provider::start(),
            php,
            old: Origin::start("old"),
            new: Origin::start("new"),
            sync_ports: [reserve_port(), reserve_port()],
        }
    }

    /// The file of a node, with further tables. The last release understands the rest.
    fn own_config(&self, own: usize, tables: &str) -> String {
        let peers = self.sync_ports.each_ref().map(ToString::to_string);
        let folder = self.world.dir.path().display();
        format!(
            "state_dir = '{{dir}}/state'\nworkers.count = 1\nresolver.nameservers = '127.0.0.1:53'\n\
             sync = {{ bind = '{}', peers = {peers:?}, secret.file = '{folder}/sync-secret' }}\n\
             [listener.web]\nbind = '127.0.0.1:0'\nprotocol = 'http'\n{tables}",
            peers[own]
        )
    }

    fn fleet_tables(&self, own: usize) -> String {
        self.world.dir.expand(&format!(
            "[listener.secure]\nbind = '127.0.0.1:0'\nprotocol = 'http'\n\
             tls.automatic.names = '{WILDCARD}'\n\
             [issuer.pebble]\ndirectory = '{DIRECTORY}'\nca = '{{dir}}/ca.pem'\naccept_terms = true\n\
             wildcards = '{WILDCARD}'\n{}\n\
             [fleet]\n{}\nnode = 'lb{own}'\ntrial = '300ms'\nphp = true\n\
             files = ['{{dir}}/client-secret', '{{dir}}/greet.lua', '{{dir}}/blocked.txt', '{}', '{}']\n",
            self.dns.keys(&self.world.dir),
            self.etcd.keys(),
            self.php.root().display(),
            self.php.address.to_string().trim_start_matches("unix:"),
        ))
    }

    fn shared_config(&self) -> String {
        let root = self.php.root();
        let root = root.display();
        let common = format!("listener = 'secure'\nphp = '{}'\ncache = true", self.php.address);

        self.world.dir.expand(&format!(
            "{}[script.greet]\nfile = '{{dir}}/greet.lua'\n\
             [list.blocked]\nfile = '{{dir}}/blocked.txt'\n\
             [login.staff]\nopenid = '{}'\nclient_id = 'lb'\nclient_secret.file = '{{dir}}/client-secret'\n\
             [site.'wiki.example.com']\n{common}\nfiles.root = '{root}/wiki'\nscripts = ['greet']\n\
             login = {{ provider = 'staff', require.groups = 'editors', headers.x-user = 'email' }}\n\
             [site.'blog.example.com']\n{common}\nfiles.root = '{root}/blog'\ndeny = ['list:blocked']\n",
            shared(&[&self.old]),
            self.provider.issuer(),
        ))
    }

    /// A browser without cookies.
    fn browser(&self, node: &Evenkeel, origin: &'static str) -> Browser {
        let tls = Some(self.world.client.clone());
        Browser { origin, tls, ..Browser::new(node.listener_addr("secure")) }
    }

    fn log_in(&self, node: &Evenkeel, email: &'static str) -> User {
        self.provider.edit(json!({ "claims": { "sub": email, "email": email } }));

        let mut browser = self.browser(node, WIKI);
        assert_eq!(browser.visit("/").status_and_reason(), (200, "-"));
        User { email, browser }
    }
}

struct User {
    email: &'static str,
    browser: Browser,
}

impl User {
    /// Does not follow redirects, so only the existing session admits the user.
    fn fetch(&self, node: &Evenkeel, path: &str) -> Response {
        Browser { proxy: node.listener_addr("secure"), ..self.browser.clone() }.fetch(path)
    }
}

/// Moves the application from the nodes' own files to the shared configuration.
fn join_fleet(
    services: &Services<'_>,
    nodes: &[Evenkeel; 2],
    loads: &[Load; 2],
) -> [NewProcess; 2] {
    // An upgrade needs a shared configuration, so a temporary node stores the first one.
    let [temporary] = start_fleet(&services.etcd, &shared(&[&services.old]));
    let process = temporary.process.as_ref().unwrap();
    process.signal(signal::SIGTERM);
    process.wait_exit(6 * WAIT_TIMEOUT);

    let processes = [0, 1].map(|own| {
        loads[own].wait_responses(10);
        nodes[own].write_config(services.own_config(own, &services.fleet_tables(own)));
        let process = upgrade(&nodes[own]);
        nodes[own].wait_exit(6 * WAIT_TIMEOUT);
        process
    });

    wait_peers(nodes, 1.0);
    run_cli_on(&nodes[0], &["fleet", "forget", "n0"]).expect_success();
    processes
}

/// Makes the request of the dashboard's editor, since a fleet has no form for new sites.
fn add_site(services: &Services<'_>, nodes: &[Evenkeel; 2]) {
    let site = "[site.'shop.example.com']\nlistener = 'secure'\npool = 'app'\n";
    let config = services.shared_config() + site;
    let fields = [("host", "localhost"), ("content-type", "application/toml")];
    let response =
        nodes[1].admin.request_with("PUT", "/api/v1/fleet/config", &fields, config.as_bytes());
    assert_eq!(response.status, 200, "{}", response.text());

    for node in nodes {
        let status = || services.browser(node, "https://shop.example.com").fetch("/").status;
        wait_until("the new site", 2 * WAIT_TIMEOUT, || status() == 200);
    }
}

/// Asserts that the nodes have no certificate but the same wildcard, and returns it.
fn only_certificate(services: &Services<'_>, nodes: &[Evenkeel; 2]) -> Vec<u8> {
    let visit = |node: &Evenkeel, host| {
        visit_at(node.listener_addr("secure"), &services.world.client, host).unwrap()
    };
    let certificate = visit(&nodes[0], "shop.example.com");

    for node in nodes {
        assert_eq!(visit(node, "shop.example.com"), certificate);
        let all = certificates(node);
        assert!(all.iter().all(|one| one.names == [WILDCARD]), "{all:#?}");
    }
    certificate
}

fn assert_pages_are_personal(services: &Services<'_>, node: &Evenkeel, users: &[User; 2]) {
    let pages = users.each_ref().map(|user| user.fetch(node, "/news").text());
    for (user, page) in users.iter().zip(pages) {
        assert!(page.starts_with(&format!("hello {} ", user.email)), "{page}");
        assert_eq!(user.fetch(node, "/news").text(), page, "it is not from the cache");
    }

    let forged = format!("x-user: {}\r\n", users[0].email);
    let response = services.browser(node, WIKI).send("GET /news", &forged);
    assert_eq!(response.status_and_reason(), (401, "login-required"));
}

/// The statuses of a cached page, a page that is not cached, and a static file.
fn blog_statuses(services: &Services<'_>, node: &Evenkeel) -> [u16; 3] {
    let mut browser = services.browser(node, BLOG);
    ["GET /", "POST /index.php", "GET /style.css"].map(|line| browser.send(line, "").status)
}

fn block_client(services: &Services<'_>, nodes: &[Evenkeel; 2]) {
    for node in nodes {
        assert_eq!(blog_statuses(services, node), [200; 3]);
    }

    services.world.dir.write("blocked.txt", "192.0.2.0/24\n127.0.0.0/8\n");
    for node in nodes {
        wait_until("the list", 2 * WAIT_TIMEOUT, || blog_statuses(services, node) == [403; 3]);
    }
}

fn origin_of(node: &Evenkeel) -> String {
    Client::connect(node.web()).get("/").origin().to_owned()
}

/// The first canary lasts until both nodes have used it, and is cancelled. The second one passes.
fn deploy_canary(services: &Services<'_>, nodes: &[Evenkeel; 2]) {
    let target = services.new.to_string();
    let deploy =
        |time| ["deploy", "app", &target, "--canary=50", "--min-requests=1", "--for", time];

    let mut endless = command(binary());
    endless.args(deploy("1h")).args(["--api", &nodes[0].admin.addr().to_string()]);
    let endless = ChildProcess::spawn(endless).unwrap();
    for node in nodes {
        wait_until("the canary", 2 * WAIT_TIMEOUT, || origin_of(node) == "new");
        wait_until("the old version", WAIT_TIMEOUT, || origin_of(node) == "old");
    }

    endless.signal(signal::SIGINT);
    endless.wait_exit(6 * WAIT_TIMEOUT);
    for node in nodes {
        wait_until("the rollback", 2 * WAIT_TIMEOUT, || node.admin.targets("app").len() == 1);
        assert_eq!(origin_of(node), "old");
    }

    run_cli_on(&nodes[1], &deploy("1s")).expect_success();
    assert_eq!(nodes.each_ref().map(origin_of), ["new"; 2]);
}

fn run(services: &Services<'_>) {
    let program = services.world.dir.path().join("evenkeel");
    install(&previous_binary(), &program);
    let nodes = [0, 1].map(|own| {
        Launcher::new(&program, services.own_config(own, &shared(&[&services.old]))).start()
    });
    let plan = LoadPlan { connections: 2, rate: 50, ..LoadPlan::default() };
    let loads = nodes.each_ref().map(|node| Load::start(node.web(), plan.clone()));

    install(binary().as_ref(), &program);
    let _first_processes = join_fleet(services, &nodes, &loads);

    let file = services.world.dir.write("shared.toml", &services.shared_config());
    run_cli_on(&nodes[0], &["fleet", "apply", file.to_str().unwrap()]).expect_success();
    for node in &nodes {
        wait_state(node, WILDCARD, "valid");
    }

    add_site(services, &nodes);
    let certificate = only_certificate(services, &nodes);

    // Each user logs in at one node, and then uses both.
    let users =
        [services.log_in(&nodes[0], "anna@a.test"), services.log_in(&nodes[1], "ben@a.test")];
    for node in &nodes {
        assert_pages_are_personal(services, node, &users);
    }

    deploy_canary(services, &nodes);
    block_client(services, &nodes);

    // The sessions, the list, the deployment and the certificate survive another upgrade.
    let _second_processes = nodes.each_ref().map(upgrade);
    for node in &nodes {
        assert_pages_are_personal(services, node, &users);
        assert_eq!(blog_statuses(services, node), [403; 3]);
        assert_eq!(origin_of(node), "new");
    }
    assert_eq!(only_certificate(services, &nodes), certificate);

    for load in loads {
        load.wait_responses(10);
        reconcile(&load.stop(), &[services.old.journal(), services.new.journal()])
            .assert_all_succeeded("all changes");
    }
}

#[test]
#[ignore = "needs etcd, pebble and php-fpm"]
fn a_pair_becomes_a_fleet_and_keeps_every_guard() {
    need!("etcd", "php-fpm", "python3");
    with_pebble(&USUAL, |world| run(&Services::start(world)));
}
