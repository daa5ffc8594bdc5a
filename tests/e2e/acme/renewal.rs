//! Orders and renewals with a CA that has ARI and profiles, limits us, or is down.

use std::time::Duration;

use evenkeel_testkit::{Client, Origin, TempDir, TestCa, TlsClient, WAIT_TIMEOUT, wait_until};
use serde_json::json;

use super::helpers::{ORDER_TIMEOUT, certificates, site, visit, wait_renewed, wait_state};
use super::scripted_ca::{Call, Reply, ScriptedCa, problem};
use crate::process::helpers::run_cli_on;
use crate::support::start;

const NAME: &str = "names = 'a.example'";

/// Asks for the first certificate to be renewed at once, as before a revocation. It has no
/// `Retry-After`.
fn urgent_window(call: &Call) -> Option<Reply> {
    let window = json!({ "start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z" });
    (call.step == "renewal-info" && call.argument.ends_with(".AIAA"))
        .then(|| Reply::json(&json!({ "suggestedWindow": window })))
}

#[test]
fn a_start_does_not_wait_for_the_ca_but_the_first_handshake_does() {
    let ca = ScriptedCa::start();
    let state = TempDir::new();
    ca.state().held_step = Some("directory");
    let proxy = start(site(&state, NAME).append(ca.issuer("main")));
    wait_state(&proxy, "a.example", "ordering");
    std::thread::scope(|threads| {
        let early = threads.spawn(|| visit(&proxy, &ca.client(), "a.example"));
        wait_until("the client", WAIT_TIMEOUT, || !proxy.admin.connections().is_empty());
        ca.state().held_step = None;
        early.join().unwrap().unwrap();
    });
    assert_eq!(
        proxy.admin.metric("evenkeel_certificate_orders_total", &["result=\"issued\""]),
        1.0
    );
}

#[test]
fn renewal_follows_ari_and_names_the_old_certificate_and_the_profile() {
    // Without ARI, the renewal would come after the test's timeout.
    let ca = ScriptedCa::with_lifetime(130);
    let state = TempDir::new();
    ca.script(urgent_window);
    let proxy = start(site(&state, NAME).append(ca.issuer("main") + "profile = 'shortlived'"));
    let orders = ca.wait_calls("new-order", 2);
    assert_eq!(orders[0].payload.get("replaces"), None);
    assert_eq!(orders[1].payload["replaces"], ca.calls("renewal-info")[0].argument);
    assert_eq!(orders[1].payload["profile"], "shortlived");
    let requests = ca.wait_calls("finalize", 2);
    // The public key is in the first half of a request, before its random signature.
    let [first, second] =
        [0, 1].map(|index| &requests[index].payload["csr"].as_str().unwrap()[40..130]);
    assert_ne!(first, second);
    visit(&proxy, &ca.client(), "a.example").unwrap();
}

/// caddyserver/certmagic#361
#[test]
fn a_refused_replaces_does_not_let_the_certificate_expire() {
    let ca = ScriptedCa::with_lifetime(40);
    let state = TempDir::new();
    ca.script(|call| {
        call.payload
            .get("replaces")
            .map(|_| Reply::error(409, "alreadyReplaced"))
            .or_else(|| urgent_window(call))
    });
    let proxy = start(site(&state, NAME).append(ca.issuer("main")));
    ca.wait_calls("certificate", 2);
    let orders = ca.calls("new-order");
    assert_eq!(
        [0, 1, 2].map(|index| orders[index].payload.get("replaces").is_some()),
        [false, true, false]
    );
    assert_eq!(
        proxy.admin.metric("evenkeel_certificate_orders_total", &["result=\"failed\""]),
        0.0
    );
}

/// cert-manager/cert-manager#9074
#[test]
fn a_change_of_ca_sends_no_replaces_and_serves_the_old_certificate_meanwhile() {
    let [staging, real] = [(); 2].map(|()| ScriptedCa::start());
    let state = TempDir::new();
    let proxy = start(site(&state, NAME).append(staging.issuer("main")));
    let old = visit(&proxy, &staging.client(), "a.example").unwrap();
    proxy.reload(site(&state, NAME).append(staging.issuer("renamed")));
    real.state().held_step = Some("new-order");
    proxy.reload(site(&state, NAME).append(real.issuer("main")));
    assert_eq!(real.wait_calls("new-order", 1)[0].payload.get("replaces"), None);
    assert_eq!(visit(&proxy, &staging.client(), "a.example").unwrap(), old);
    real.state().held_step = None;
    wait_state(&proxy, "a.example", "valid");
    visit(&proxy, &real.client(), "a.example").unwrap();
    assert_eq!(staging.issued().len(), 1);
}

/// NginxProxyManager/nginx-proxy-manager#5483
#[test]
fn a_six_day_certificate_is_neither_renewed_at_once_nor_a_problem() {
    let ca = ScriptedCa::with_lifetime(6 * 86_400);
    let state = TempDir::new();
    let proxy = start(site(&state, NAME).append(ca.issuer("main")));
    let renewal = wait_state(&proxy, "a.example", "valid").automatic.unwrap();
    assert_eq!(renewal.next_attempt_in_s.unwrap().div_ceil(3600), 72);
    assert!(!run_cli_on(&proxy, &["status"]).stdout.contains("a.example"));
    assert!(!proxy.admin.request("GET", "/metrics", "").text().contains("expires_days{"));
}

/// NginxProxyManager/nginx-proxy-manager#2085
#[test]
fn only_our_own_pending_tokens_are_answered() {
    let ca = ScriptedCa::start();
    let state = TempDir::new();
    let origin = Origin::start("app");
    ca.state().held_step = Some("challenge");
    let config = site(&state, NAME).target(&origin).add_listener("plain", "http", "app", "");
    let proxy = start(config.append(ca.issuer("main") + "challenges = 'http-01'"));
    let get = |token: &str| {
        Client::connect(proxy.listener_addr("plain"))
            .get(&format!("/.well-known/acme-challenge/{token}"))
    };
    ca.wait_calls("challenge", 1);
    assert!(get("token-0").text().starts_with("token-0."));
    assert_eq!(get("token-of-the-target").origin(), "app");
    ca.state().held_step = None;
    wait_state(&proxy, "a.example", "valid");
    assert_eq!(get("token-0").origin(), "app");
}

#[test]
fn retry_after_outlasts_a_reload_and_a_restart() {
    let ca = ScriptedCa::start();
    let state = TempDir::new();
    ca.script(|call| {
        (call.step == "new-order").then(|| Reply::error(429, "rateLimited").with("retry-after", 5))
    });
    let config = site(&state, NAME).append(ca.issuer("main"));
    let proxy = start(&config);
    let fault = wait_state(&proxy, "a.example", "missing").fault.unwrap();
    assert_eq!(fault, "a rate limit of the CA is reached (scripted detail)");
    ca.script(|_| None);
    proxy.admin.reload();
    drop(proxy);
    wait_state(&start(&config), "a.example", "valid");
    let orders = ca.calls("new-order");
    assert!(orders[1].at - orders[0].at >= Duration::from_secs(5));
}

#[test]
fn a_failed_validation_is_explained_and_waits_for_a_reload_instead_of_failing_over() {
    let [main, spare] = [(); 2].map(|()| ScriptedCa::start());
    let state = TempDir::new();
    main.state().validation_error = Some(problem("connection"));
    let proxy = start(site(&state, NAME).append(main.issuer("main")).append(spare.issuer("spare")));
    wait_state(&proxy, "a.example", "missing");
    let shown = run_cli_on(&proxy, &["status", "certificates"]).expect_success();
    for text in ["NEXT-ATTEMPT", " in ", "main: tls-alpn-01: the CA cannot connect; check DNS"] {
        assert!(shown.contains(text), "{shown}");
    }
    assert_eq!(proxy.admin.metric("evenkeel_problems", &["kind=\"certificate-missing\""]), 1.0);
    visit(&proxy, &main.client(), "a.example").unwrap_err();
    wait_until("the reason", WAIT_TIMEOUT, || {
        proxy.admin.connections_ended("certificate-missing") == 1
    });
    main.state().validation_error = None;
    proxy.admin.reload();
    wait_until("another order", WAIT_TIMEOUT, || main.issued().len() == 1);
    assert!(spare.calls("directory").is_empty());
}

#[test]
fn a_first_certificate_comes_from_the_second_ca_at_once() {
    let invalid_nonce_url = json!({ "newNonce": "not a URL", "newAccount": "", "newOrder": "" });
    for (step, reply) in [
        ("directory", Reply { status: 503, headers: String::new(), body: "<html>".into() }),
        ("directory", Reply::json(&invalid_nonce_url)),
        ("account", Reply::error(400, "externalAccountRequired")),
        ("new-order", Reply::error(429, "rateLimited").with("retry-after", u64::MAX)),
        ("certificate", Reply::json(&json!("not PEM"))),
    ] {
        let [main, spare] = [(); 2].map(|()| ScriptedCa::start());
        let state = TempDir::new();
        main.script(move |call| (call.step == step).then(|| reply.clone()));
        let proxy =
            start(site(&state, NAME).append(main.issuer("main")).append(spare.issuer("spare")));
        visit(&proxy, &spare.client(), "a.example").unwrap();
        assert_eq!(wait_state(&proxy, "a.example", "valid").automatic.unwrap().issuer, "spare");
        assert_eq!(proxy.admin.status().panics, 0);
    }
}

#[test]
#[ignore = "takes long"]
fn a_ca_that_is_down_never_affects_serving() {
    let main = ScriptedCa::with_lifetime(40);
    let spare = ScriptedCa::start();
    let state = TempDir::new();
    let config = site(&state, NAME).append(main.issuer("main")).append(spare.issuer("spare"));
    let old = visit(&start(&config), &main.client(), "a.example").unwrap();
    main.script(|_| Some(Reply::error(503, "serverInternal")));
    let proxy = start(&config);
    wait_state(&proxy, "a.example", "failing");
    wait_renewed(
        &proxy,
        &TlsClient::trusting_pem(&(main.root() + &spare.root())),
        "a.example",
        &old,
    );
    assert!(
        spare.calls("directory")[0].at - main.calls("finalize")[0].at > Duration::from_secs(28)
    );
}

#[test]
fn an_account_that_the_ca_has_lost_is_replaced() {
    let ca = ScriptedCa::start();
    let state = TempDir::new();
    ca.script(|call| (call.step == "new-order").then(|| Reply::error(400, "accountDoesNotExist")));
    let proxy = start(site(&state, NAME).append(ca.issuer("main") + "email = 'a@a.example'"));
    assert_eq!(ca.wait_calls("account", 2)[1].payload["contact"], json!(["mailto:a@a.example"]));
    ca.script(|_| None);
    wait_state(&proxy, "a.example", "valid");
}

#[test]
fn routes_give_the_names_and_valid_files_and_wildcards_win() {
    let ca = ScriptedCa::start();
    let state = TempDir::new();
    let own = TestCa::new("Own");
    own.issue(&["file.example"]).write(&state.path().join("file.pem"));
    let issuer = ca.issuer("main")
        + "dns = { propagation_delay = '0', command = 'true', propagation_timeout = '0' }";
    let closed = evenkeel_testkit::reserve_port();
    let config =
        evenkeel_testkit::Config::http()
            .top_level(
                state.expand(&format!("state_dir = '{{dir}}'\nresolver.nameservers = '{closed}'")),
            )
            .listener(state.expand(
                "tls = { automatic = true, certificates = '{dir}/file.pem', timeout = '1m' }",
            ))
            .route(
                "host = ['file.example', 'A.example', 'www.w.example', '*.w.example']",
                "respond.status = 200",
            )
            .append(issuer);
    let proxy = start(&config);
    visit(&proxy, &TlsClient::trusting(&own), "file.example").unwrap();
    proxy.reload(config.clone().route("host = 'new.example'", "respond.status = 200"));
    for host in ["new.example", "a.example", "www.w.example"] {
        visit(&proxy, &ca.client(), host).unwrap();
    }
    assert_eq!(ca.issued(), ["*.w.example", "a.example", "new.example"]);
    proxy.reload(config);
    wait_until("the removal", ORDER_TIMEOUT, || certificates(&proxy).len() == 3);
}

#[test]
fn an_unrelated_route_does_not_end_the_back_off() {
    let ca = ScriptedCa::start();
    let state = TempDir::new();
    ca.script(|call| {
        let is_rejected = call.payload["identifiers"][0]["value"] == "a.example";
        is_rejected.then(|| Reply::error(400, "rejectedIdentifier"))
    });
    let config =
        site(&state, "issuers = 'main'").route("host = 'a.example'", "respond.status = 200");
    let proxy = start(config.append(ca.issuer("main")));
    let failures = || wait_state(&proxy, "a.example", "missing").automatic.unwrap().failures;

    // After the second failure, the back-off is longer than any wait of this test.
    assert_eq!(failures(), 1);
    proxy.admin.reload();
    wait_until("a second failure", WAIT_TIMEOUT, || failures() == 2);

    let line = ["route", "add", "web", "b", "when.host=b.example", "respond.status=200"];
    run_cli_on(&proxy, &line).expect_success();
    wait_state(&proxy, "b.example", "valid");
    assert_eq!(failures(), 2);
}
