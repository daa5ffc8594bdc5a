//! The features together: two nodes with sites in separate files, PHP behind a password and the cache, an
//! agent and HTTP/3, through an upgrade, a deployment and reloads under load.
//!
//! With `cargo xtask compat`, the nodes start as the last release.

use evenkeel_testkit::{
    Client, Config, Evenkeel, Launcher, Load, LoadPlan, Origin, TempDir, WAIT_TIMEOUT, need,
    reconcile, wait_until,
};

use crate::agents::helpers::{listener, port, spawn};
use crate::http::http3::{Site, run};
use crate::pair::helpers::{install, previous_binary, upgrade};
use crate::pair::machines::{Machines, wait_peers};
use crate::process::helpers::run_cli_on;
use crate::real::php::PhpFpm;
use crate::support::binary;

const USERS: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../crates/configuration/config/tests/golden/tls/users");
const PASSWORD: (&str, &str) = ("authorization", "Basic YW5uYTpzZWNyZXQ=");

/// What the last release understands.
fn base_config(https: &Site, app: &Origin) -> Config {
    Config::http().target(app).append(listener("")).append(format!(
        "[listener.secure]\nprotocol = 'http'\npool = 'app'\nbind = '{}'\nhttp3 = true\ntls.certificates = '{}'",
        https.address,
        https.certificate().display()
    ))
}

fn write_sites(dir: &TempDir, php: &PhpFpm) {
    php.write("index.php", "<?php echo uniqid('', true);");
    let blog = format!(
        "[site.'a.test']\nlistener = 'secure'\nfiles.root = '{}'\nphp = '{}'\nbasic_auth.users = '{USERS}'\n\
         cache = {{ ttl = '1h', store_despite = 'credentials' }}",
        php.root().display(),
        php.address
    );
    dir.write("blog.toml", &blog);
    dir.write("home.toml", "[site.'home.test']\nlistener = 'web'\ndiscover.agents = 'home'");
}

/// The page that a user gets over HTTP/3. It differs each time that PHP makes it.
fn blog_page(https: &Site) -> Vec<u8> {
    let mut page = Vec::new();
    run(async {
        let client = https.connect().await;
        let (status, _, body) = client.get("/news", &[PASSWORD]).await.unwrap();
        assert_eq!(status, 200);
        assert_eq!(client.get("/news", &[]).await.unwrap().0, 401);

        page = body;
        client.close().await;
    });
    page
}

fn serves_home(node: &Evenkeel) -> bool {
    let mut client = Client::connect(node.web());
    client.send("GET / HTTP/1.1\r\nhost: home.test\r\n\r\n");
    client.response("GET").origin() == "home"
}

#[test]
#[ignore = "needs php-fpm"]
fn nothing_is_lost_and_every_guard_holds() {
    need!("php-fpm");
    let [old, new, home] = ["old", "new", "home"].map(Origin::start);
    let php = PhpFpm::start();
    let dir = TempDir::new();
    let program = dir.path().join("evenkeel");
    install(&previous_binary(), &program);

    let machines = Machines::new();
    let https = [Site::new(), Site::new()];
    let configs = [0, 1].map(|own| machines.pair_config(&base_config(&https[own], &old), own));
    let nodes = configs
        .each_ref()
        .map(|config| Launcher::new(&program, config).env("SECRET", &"secret".repeat(6)).start());
    let plan = LoadPlan { connections: 2, rate: 50, ..LoadPlan::default() };
    let loads = nodes.each_ref().map(|node| Load::start(node.web(), plan.clone()));

    // One node after the other is upgraded, and then gets the sites.
    install(binary().as_ref(), &program);
    write_sites(&dir, &php);
    let configs = configs.map(|config| config.top_level(dir.expand("include = ['{dir}/*.toml']")));
    let _processes = [0, 1].map(|own| {
        loads[own].wait_responses(10);
        let process = upgrade(&nodes[own]);
        nodes[own].wait_exit(6 * WAIT_TIMEOUT);
        nodes[own].reload(&configs[own]);

        let agent = spawn(&format!("agent http home {home} --connect {}", port(&nodes[own])));
        wait_until("the agent", WAIT_TIMEOUT, || serves_home(&nodes[own]));
        (process, agent)
    });
    let pages = https.each_ref().map(blog_page);

    for (index, (node, config)) in nodes.iter().zip(&configs).enumerate() {
        let result = run_cli_on(node, &["deploy", "app", &new.to_string()]);
        assert_eq!(result.code, Some(0), "{result:?}");
        // The second node still uses the old server.
        assert!(index > 0 || result.stderr.contains(" running for "), "{result:?}");

        node.reload(config.clone().listener("security_headers = true"));
        assert_eq!(Client::connect(node.web()).get("/").origin(), "new");
        assert!(serves_home(node));
    }
    assert_eq!(https.each_ref().map(blog_page), pages);

    wait_peers(&nodes, 1.0);
    wait_until("the purge", WAIT_TIMEOUT, || {
        run_cli_on(&nodes[0], &["cache", "purge", "a.test/news"]).code == Some(0)
    });
    assert!(https.iter().map(blog_page).all(|page| !pages.contains(&page)));

    for load in loads {
        load.wait_responses(10);
        reconcile(&load.stop(), &[old.journal(), new.journal()])
            .assert_all_succeeded("all changes");
    }
}
