//! Who is admitted, and the login together with other policies.

use std::io::Write as _;

use evenkeel_testkit::ScriptedServer;

use super::provider::now;
use super::*;

#[test]
fn a_rejected_user_sees_who_is_logged_in_and_a_way_out() {
    let world = World::new(EDITORS);
    world.provider.edit(json!({ "claims": { "groups": ["guests"], "email": "<b>@a.test" } }));

    let response = world.browser().visit("/page");
    assert_eq!(response.status_and_reason(), (403, "login-denied"));
    for expected in ["&#60;b&#62;@a.test", "/_login/staff/logout", "/_login/staff/again?/page"] {
        assert!(response.text().contains(expected), "{}", response.text());
    }

    world.provider.edit(json!({ "claims": { "groups": null } }));
    assert_eq!(world.browser().visit("/").status_and_reason(), (403, "login-claim-missing"));
    world.assert_logged("has sent no claim \"groups\"");

    world
        .provider
        .edit(json!({ "claims": { "groups": null }, "userinfo": { "groups": "editors" } }));
    world.logged_in();
}

#[test]
fn an_address_counts_only_if_it_is_verified() {
    let world = World::new("login = { provider = 'staff', emails = ['Ben@b.test', '*@a.test'] }");
    for (email, is_verified, reason) in [
        ("anna@A.test", json!(true), "-"),
        ("ben@b.test", json!("true"), "-"),
        ("carl@b.test", json!(true), "login-denied"),
        ("anna@evil-a.test", json!(true), "login-denied"),
        ("anna@a.test.evil.test", json!(true), "login-denied"),
        ("anna@evil.test@a.test", json!(true), "login-email-unverified"),
        ("anna@a.test", json!(false), "login-email-unverified"),
        ("anna@a.test", json!(null), "login-email-unverified"),
    ] {
        world.provider.edit(json!({ "claims": { "email": email, "email_verified": is_verified } }));
        assert_eq!(world.browser().visit("/").status_and_reason().1, reason, "{email}");
    }

    world.reload("", EDITORS);
    world.logged_in();
    assert_eq!(world.seen("x-user"), None);
    world.assert_logged("targets get no header x-user");
}

#[test]
fn many_groups_cause_no_loop() {
    let groups: Vec<_> = (0..150).map(|number| format!("{number:036}")).collect();
    let member_of = |number| format!("login.require.groups = '{number:036}'");
    let routes = route("/in", &member_of(149)) + &route("/out", &member_of(150));
    let site = format!("login.provider = 'staff'\n{}{routes}", member_of(0));
    let world = World::new(&site);
    world.provider.edit(json!({ "claims": { "groups": groups } }));

    let mut browser = world.logged_in();
    assert!(browser.cookies.values().all(|value| value.len() < 400));
    assert_eq!(["/in", "/out"].map(|path| browser.fetch(path).status), [200, 403]);

    // The session knows nothing about this group.
    world.reload("", &(site + &route("/new", &member_of(7))));
    assert_eq!(["/in", "/new"].map(|path| browser.fetch(path).status), [200, 401]);
    assert_eq!(browser.visit("/new").status, 200);

    world
        .reload("", "login = { provider = 'staff', everyone = true, headers.x-groups = 'groups' }");
    assert_eq!(browser.visit("/").status_and_reason(), (500, "login-too-large"));
    assert!(world.problems().contains("its largest claim is \"groups\""));
}

#[test]
fn a_route_adds_to_the_rules_of_its_site() {
    let site = EDITORS.replace(" }", ", skip_from = '10.0.0.0/8' }")
        + &route("/admin", "login.require.groups = 'admins'")
        + &route("/open", "skip_guards = 'login'");
    let world = World::new(&site);

    world.provider.edit(json!({ "claims": { "groups": ["admins"] } }));
    assert_eq!(world.browser().visit("/admin").status, 403);

    world.provider.edit(json!({}));
    let mut browser = world.logged_in();
    assert_eq!(browser.fetch("/admin").status, 403);

    assert_eq!(browser.send("GET /open", "x-user: root\r\n").status, 200);
    assert_eq!([world.seen("x-user"), world.seen("cookie")], [None, None]);

    let office = "x-forwarded-for: 10.1.2.3\r\nx-user: root\r\n";
    assert_eq!(world.browser().send("GET /admin", office).status, 401);
    assert_eq!((world.browser().send("GET /", office).status, world.seen("x-user")), (200, None));
    browser.send("GET /", office);
    assert_eq!(world.seen("x-user").unwrap(), "anna@a.test");
}

#[test]
fn a_login_on_a_part_of_a_host_gets_its_callback() {
    let closed = format!("{EDITORS}\nallow = '10.0.0.0/8'");
    let site = "basic_auth.hashes.a = '{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M='".to_owned()
        + &route("/office/**", &format!("skip_guards = 'basic_auth'\n{closed}"))
        + &route(
            "/wiki/**",
            &format!("skip_guards = 'basic_auth'\n{EDITORS}\nrewrite.strip_prefix = '/wiki'"),
        );
    let world = World::new(&site);

    let mut browser = world.browser();
    assert_eq!(browser.visit("/wiki/page").status, 200);
    assert_eq!(browser.trail.last().unwrap(), "https://wiki.test/wiki/page");
    assert_eq!(
        ["/", "/office/", "/_login/other/logout"].map(|path| browser.fetch(path).status),
        [401, 403, 401]
    );
}

#[test]
fn a_token_or_a_password_is_accepted_instead() {
    let world = World::new(EDITORS);
    let others = format!(
        "jwt = {{ openid = '{}', audience = 'api', headers.x-user = 'sub' }}\n\
         basic_auth.hashes.a = '{{SHA}}qUqP5cyxm6YcTAhz05Hph5gvu9M='",
        world.provider.issuer()
    );
    world.reload("", &format!("{EDITORS}\n{others}"));

    let claims =
        json!({ "iss": world.provider.issuer(), "aud": "api", "sub": "robot", "exp": now() + 60 });
    let token = format!("authorization: Bearer {}\r\n", world.provider.state().sign(&claims));
    let mut browser = world.logged_in();

    assert_eq!(world.browser().send("GET /", &token).status, 200);
    assert_eq!(
        (browser.send("GET /", &token).status, world.seen("x-user")),
        (200, Some("robot".into()))
    );
    assert_eq!(world.browser().send("GET /", "authorization: Basic YTp0ZXN0\r\n").status, 200);

    // A target must not get credentials that nothing has verified.
    for wrong in ["Bearer a.b.c", "Basic YTpi"] {
        assert_eq!(browser.send("GET /", &format!("authorization: {wrong}\r\n")).status, 401);
    }
    let response = world.browser().fetch("/");
    assert!(response.status == 401 && response.header("www-authenticate").is_some());
}

#[test]
fn the_cache_keeps_users_apart() {
    let world = World::new(EDITORS);
    let app = ScriptedServer::start(|connection| {
        let mut reader = connection.into_reader();
        let head = reader.head().unwrap();
        let (user, rule) = (head.header("x-user").unwrap_or("nobody"), &head.word(1)[1..]);
        let _ = write!(
            reader.stream(),
            "HTTP/1.1 200 OK\r\nconnection: close\r\ncache-control: {rule},max-age=60\r\nx-for: {user}\r\ncontent-length: 0\r\n\r\n"
        );
    });
    let pool = format!("[pool.own]\ntargets = ['{app}']");
    world.reload(
        "",
        &format!(
            "{EDITORS}\ncache = true{}{pool}",
            route("/p*", "pool = 'own'").replace("'/p*'", "['/public', '/plain']")
        ),
    );

    let anna = world.logged_in();
    world.provider.edit(json!({ "claims": { "email": "ben@a.test" } }));
    for (mut browser, user) in [(anna, "anna@a.test"), (world.logged_in(), "ben@a.test")] {
        for path in ["/public", "/plain", "/public"] {
            assert_eq!(browser.fetch(path).header("x-for"), Some(user));
        }
    }
    assert_eq!(world.browser().fetch("/public").status, 401);
}

#[test]
fn no_other_service_gets_the_cookie() {
    let (world, service) = (World::new(EDITORS), Origin::start("auth"));
    let pool = format!("[pool.auth]\ntargets = ['{service}']");
    world.reload(
        "",
        &format!("{EDITORS}\nforward_auth.pool = 'auth'\nmirror.pool = 'auth'\n{pool}"),
    );

    world.logged_in();
    service.wait_requests(2);
    for head in service.journal().entries().into_iter().filter_map(|entry| entry.head) {
        assert_eq!((head.header("cookie"), head.header("x-user")), (None, Some("anna@a.test")));
    }
}

#[test]
fn php_gets_the_user_and_no_cookie() {
    let world = World::new(EDITORS);
    let php = ScriptedServer::fastcgi(|request| {
        format!("\r\n{} [{}]", request.param("HTTP_X_USER"), request.param("HTTP_COOKIE"))
    });
    let pool = format!("[pool.php]\nprotocol = 'fastcgi'\ntargets = ['{php}']");
    let keys = "pool = 'php'\nfastcgi.script = '/srv/index.php'";
    world.reload("", &format!("{EDITORS}{}{pool}", route("/php", keys)));

    assert_eq!(world.browser().visit("/php").text(), "anna@a.test []");
}

#[test]
fn a_corrected_scope_reaches_users_who_have_tried_already() {
    let world = World::new(EDITORS);
    world.provider.edit(json!({ "claims": { "groups": null } }));
    let mut browser = world.browser();
    assert_eq!(browser.visit("/").status_and_reason(), (403, "login-claim-missing"));
    assert!(world.problems().contains("no claim \"groups\""), "{}", world.problems());

    world.provider.edit(json!({ "claims": { "groups": ["editors"] } }));
    world.reload("scopes = ['email', 'groups']", EDITORS);
    assert_eq!((browser.visit("/").status, &*world.problems()), (200, ""));
}

#[test]
fn a_reload_warns_of_mistakes_and_of_sessions_that_end() {
    let world = World::new(EDITORS);
    let with = |login, site: &str| config(&world.provider, &world.origin, login, site);

    let plan = world.proxy.reload(with("secret.env = 'SECRET'", EDITORS));
    assert!(plan.warnings.concat().contains("all sessions end"), "{plan:?}");

    let site = "login = { provider = 'staff', emails = '*@a.test', require.groups = 'a|b', \
                headers = { authorization = 'access_token', email = 'x-user' } }";
    let plan = world.proxy.reload(with("secret.env = 'SECRET'\nscopes = 'profile'", site));
    for hint in ["\"~a|b\"", "scope `email`", "access_token is no claim", "headers.x-user"] {
        assert!(plan.hints.concat().contains(hint), "{hint}: {plan:?}");
    }
    assert!(plan.warnings.is_empty(), "{plan:?}");

    world
        .proxy
        .write_config(with("", &(EDITORS.to_owned() + &route("/a", "login.everyone = true"))));
    assert!(world.proxy.admin.request("POST", "/api/v1/reload", "").text().contains("skip_guards"));
}

#[test]
fn pages_behind_a_login_are_private_for_outside_caches() {
    let world = World::new(EDITORS);
    let mut browser = world.logged_in();
    assert_eq!(browser.fetch("/").header("cache-control"), Some("private"));

    world.origin.set(|origin| origin.headers = vec![("cache-control".into(), "max-age=60".into())]);
    assert_eq!(browser.fetch("/").header("cache-control"), Some("private, max-age=60"));
}

#[test]
fn a_callback_takes_the_limit_of_its_site_but_not_that_of_another_route() {
    for key in ["", ", key = 'header:x-user'"] {
        let limited = format!("{EDITORS}\nrate_limit = {{ rate = '1/h', burst = 1{key} }}");
        let world = World::new(&(route("/export", &limited) + &route("/page", EDITORS)));

        let mut browser = world.browser();
        assert_eq!(
            [world.browser().visit("/page").status, browser.visit("/page").status],
            [200; 2]
        );
        assert_eq!([(); 2].map(|()| browser.fetch("/export").status), [200, 429]);
    }

    let limit = "rate_limit = { rate = '1/h', burst = 1 }";
    for site in [format!("{limit}\n{EDITORS}"), limit.to_owned() + &route("/page", EDITORS)] {
        let world = World::new(&site);
        let statuses = [(); 2].map(|()| world.browser().open("/_login/staff/callback").status);
        assert_eq!(statuses, [400, 429]);
    }
}

#[test]
fn a_host_without_a_login_keeps_the_paths_and_cookies_of_a_balancer_behind() {
    let other_hosts =
        format!("[[listener.web.route]]\nwhen.host = '*.test'\npool = 'app'\n{EDITORS}");
    let world = World::new(&other_hosts);

    let mut guarded = Browser { origin: "https://other.test", ..world.browser() };
    assert_eq!((guarded.visit("/").status, world.seen("cookie")), (200, None));

    let cookie = "__Host-evenkeel-login-browser-staff=inner";
    let response =
        world.browser().send("GET /_login/staff/callback", &format!("cookie: {cookie}\r\n"));
    assert_eq!((response.status, world.seen("cookie")), (200, Some(cookie.to_owned())));
}

#[test]
fn the_access_log_names_the_user_but_no_unverified_address() {
    let log = "[access_log]\npath = '{dir}/access.log'\nfields = ['user']";
    for (format, expected) in [
        ("json", ["\"user\":null", "\"user\":\"anna@a.test\"", "\"user\":\"ben b\""]),
        ("combined", ["1 - - [", "1 - anna@a.test [", "1 - ben_b ["]),
    ] {
        let world = World::new(&format!("{EDITORS}\n{log}\nformat = '{format}'"));
        world.logged_in();

        world.provider.edit(json!({
            "claims": { "sub": "ben b", "email_verified": false, "groups": ["guests"] },
            "userinfo": { "sub": "ben b" },
        }));
        assert_eq!(world.browser().visit("/").status, 403);

        wait_until(format, WAIT_TIMEOUT, || {
            let text = std::fs::read_to_string(world.proxy.dir().join("access.log")).unwrap();
            expected.iter().all(|part| text.contains(part))
        });
    }
}
