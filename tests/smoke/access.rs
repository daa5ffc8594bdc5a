//! Access control: passwords, tokens, an authentication service, logins and rate limits.

use evenkeel_testkit::{Config, Origin};
use evenkeel_tests::common::browser::Browser;
use evenkeel_tests::common::cli::run_cli_on;
use evenkeel_tests::common::firewall::{MockFirewall, WORD};
use evenkeel_tests::common::guards::{
    PASSWORD, USERS, WRONG_PASSWORD, auth_service, bearer, get, received, with_jwt, with_routes,
};
use evenkeel_tests::common::process::{launch, start};
use evenkeel_tests::common::provider::{CLIENT_SECRET, Provider};

/// One route for all paths, with these keys.
fn guarded(origin: &Origin, keys: &str) -> Config {
    with_routes(Config::http().without_default_pool().target(origin), &[("/**", keys)])
}

#[test]
fn basic_auth_requires_the_right_password() {
    let origin = Origin::start("a");
    let proxy = start(guarded(&origin, &format!("basic_auth.users = '{USERS}'")));

    assert_eq!(get(&proxy, "/", &[]).status, 401);
    assert_eq!(get(&proxy, "/", &[WRONG_PASSWORD]).status, 401);
    assert_eq!(get(&proxy, "/", &[PASSWORD]).status, 200);
    assert_eq!(origin.journal().len(), 1);
}

#[test]
fn jwt_requires_a_token_for_its_audience() {
    let origin = Origin::start("a");
    let proxy = start(with_jwt(&origin, ""));

    assert_eq!(get(&proxy, "/", &[]).status, 401);
    assert_eq!(get(&proxy, "/", &[&bearer("eve")]).status, 401);
    assert_eq!(get(&proxy, "/", &[&bearer("anna")]).status, 200);
    assert_eq!(origin.journal().len(), 1);
}

#[test]
fn firewall_follows_the_verdict_of_its_service() {
    let origin = Origin::start("a");
    let firewall = MockFirewall::http();
    let proxy =
        start(firewall.add_to(guarded(&origin, "firewall.name = 'main'"), "timeout = '1h'"));

    assert_eq!(get(&proxy, "/", &[]).status, 200);
    assert_eq!(get(&proxy, &format!("/?a={WORD}"), &[]).status, 403);
    assert_eq!(origin.journal().len(), 1);
}

#[test]
fn a_failing_guard_is_not_replaced_by_a_backup_that_admits_everybody() {
    let [app, auth, sorry] = ["app", "auth", "sorry"].map(Origin::start);
    let targets = format!("targets = ['{auth}', {{ address = '{sorry}', priority = 1 }}]");
    let config = guarded(&app, "forward_auth.pool = 'auth'");
    let proxy = start(config.append(format!("[pool.auth]\n{targets}")));
    assert_eq!(get(&proxy, "/", &[]).status, 200);

    auth.set(|origin| origin.status = 500);
    for _ in 0..15 {
        assert_ne!(get(&proxy, "/private", &[]).status, 200);
        std::thread::sleep(std::time::Duration::from_millis(100));
    }
}

#[test]
fn forward_auth_follows_the_decision_of_its_service() {
    let origin = Origin::start("a");
    let service = auth_service();
    let keys = "forward_auth = { pool = 'auth', copy_headers = ['x-auth-user'], timeout = '1h' }";
    let proxy = start(guarded(&origin, keys).add_pool("auth", [&service], ""));

    assert_eq!(get(&proxy, "/", &["x-auth-user: root"]).status, 200);
    assert_eq!(received(&origin, "x-auth-user"), ["anna"]);

    service.set(|behaviour| behaviour.status = 403);
    assert_eq!(get(&proxy, "/", &[]).status, 403);
    assert_eq!(origin.journal().len(), 1);
}

#[test]
fn a_login_leads_through_the_provider_to_the_page() {
    let origin = Origin::start("a");
    let provider = Provider::start();
    let login = format!(
        "[login.staff]\nopenid = '{}'\nclient_id = 'lb'\nclient_secret.env = 'CLIENT_SECRET'",
        provider.issuer()
    );
    let keys = "pool = 'app'\n\
                login = { provider = 'staff', require.groups = 'editors', headers.x-user = 'email' }";
    let config = Config::http()
        .without_default_pool()
        .target(&origin)
        .listener("http.trust_forwarded = true")
        .route("host = 'wiki.test'", keys);
    let proxy = launch(config.append(login)).env("CLIENT_SECRET", CLIENT_SECRET).start();
    let mut browser = Browser::new(proxy.web());

    assert_eq!(browser.fetch("/page").status, 401);
    assert_eq!(browser.visit("/page").status, 200);
    assert_eq!(origin.journal().last().unwrap().path, "/page");
    assert_eq!(received(&origin, "x-user"), ["anna@a.test"]);
}

#[test]
fn a_rate_limit_rejects_requests_beyond_its_burst() {
    let origin = Origin::start("a");
    let proxy = start(guarded(&origin, "rate_limit = { rate = '1/d', burst = 2 }"));

    let statuses: Vec<_> = (0..3).map(|_| get(&proxy, "/", &[]).status).collect();
    assert_eq!(statuses, [200, 200, 429]);
}

#[test]
fn a_plan_says_that_removing_the_last_user_opens_a_site() {
    let hash = "$2y$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW";
    let config = |keys: &str| {
        let site = "[site.'notes.test']\nlistener = 'web'\nrespond.status = 200";
        Config::http().without_default_pool().append(format!("{site}\n{keys}"))
    };
    let proxy = start(config(&format!("basic_auth.hashes = {{ a = '{hash}', b = '{hash}' }}")));

    proxy.write_config(config(&format!("basic_auth.hashes.a = '{hash}'")));
    let plan = run_cli_on(&proxy, &["plan"]).expect_success();
    assert!(plan.contains("hashes.b") && !plan.contains("may enter"), "{plan}");

    proxy.write_config(config(""));
    let plan = run_cli_on(&proxy, &["plan"]).expect_success();
    let expected = "route notes.test: everyone may enter, because `basic_auth` no longer applies";
    assert!(plan.contains(expected), "{plan}");
}
