//! A script as a guard, beside sites, other guards and the cache.

use super::*;

const USERS: &str = "basic_auth.hashes.a = '{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M='";
const DENY: &str = "h:respond({ [':status'] = 403 })";

#[test]
fn no_spelling_of_a_path_avoids_the_rules_of_a_script() {
    let (origin, scripts) = (Origin::start("a"), Scripts::new());
    let rule = format!(
        "if h:headers():get(':path'):find('^/admin/') then {DENY} end h:headers():add('x-n', 1)"
    );
    let table = scripts.table("own", &rule, "");

    let proxy = start(through(&origin, &table));
    for path in ["/admin/a", "/%61dmin/a", "//admin/a", "/admin%2Fa", "/x/../admin/a", "/admin;x/a"]
    {
        assert_eq!(get(&proxy, path, "").status_and_reason(), (403, "-"), "{path}");
    }
    assert!(origin.journal().is_empty());

    assert_eq!(get(&proxy, "/open%2Fa", "").status, 200);
    let head = origin.journal().last().unwrap().head.unwrap();
    assert_eq!(head.headers.iter().filter(|(name, _)| name == "x-n").count(), 1);
    assert_eq!(head.word(1), "/open%2Fa");

    proxy.reload(through(&origin, &format!("{table}path_variants = false")));
    assert_eq!(get(&proxy, "/admin%2Fa", "").status, 200);
}

#[test]
fn a_rewritten_path_does_not_avoid_the_guards_of_other_routes() {
    let (origin, scripts) = (Origin::start("a"), Scripts::new());
    let table = scripts.table("own", "h:headers():replace(':path', h:headers():get('to'))", "");

    for site in ["", "site = 's'"] {
        let main = if site.is_empty() { String::new() } else { format!("name = 's'\n{site}") };
        let config = |keys: &str| {
            Config::http()
                .target(&origin)
                .route("host = 'a.test'", format!("pool = 'app'\n{main}"))
                .route(
                    "host = 'a.test', path = '/open/**'",
                    format!("pool = 'app'\nscripts = 'own'\n{site}\n{keys}"),
                )
                .route(
                    "host = 'a.test', path = '/admin/**'",
                    format!("pool = 'app'\n{USERS}\n{site}"),
                )
                .append(&table)
        };

        let proxy = start(config(""));
        for (to, expected) in [
            ("/other?a", (200, "-")),
            ("/admin/a", (403, "rewrite-forbidden")),
            ("/%61dmin%2Fa", (403, "rewrite-forbidden")),
            ("/a/../admin/a", (400, "bad-target")),
        ] {
            assert_eq!(
                get(&proxy, "/open/a", &format!("to: {to}")).status_and_reason(),
                expected,
                "{to} {site}"
            );
        }

        proxy.reload(config("serve_guarded = true"));
        assert_eq!(get(&proxy, "/open/a", "to: /admin/a").status, 200);
    }
}

#[test]
fn the_cache_follows_a_script_and_never_replaces_it() {
    let [app, other] = ["app", "other"].map(Origin::start);
    for origin in [&app, &other] {
        origin.set(|it| it.headers = vec![("cache-control".into(), "public, max-age=600".into())]);
    }

    let scripts = Scripts::new();
    let on_request = format!(
        "local f = h:headers() if f:get('deny') then {DENY} end
        if f:get('user') then f:replace('x-user', f:get('user')) end
        if f:get('pool') then h:setPool('other') end
        if f:get('to') then f:replace(':path', f:get('to')) end"
    );
    let on_response =
        "calls = (calls or 0) + 1 local body = h:body() if body then body:setBytes(calls) end";
    let table = scripts.table("own", &on_request, on_response) + "pools = 'other'";
    let config = through(&app, &table).add_pool("other", [&other], "");
    let proxy = start(config.route("path = '/**'", "pool = 'app'\ncache = true"));

    let mut calls = 0;
    for fields in ["", "user: anna", "user: ben", "pool: 1", "to: /b"] {
        for expected in ["fwd=", "hit"] {
            let response = get(&proxy, "/a", fields);
            calls += 1;
            assert!(response.header("cache-status").unwrap().contains(expected), "{fields}");
            assert_eq!(response.text(), calls.to_string());
        }
    }
    assert_eq!(get(&proxy, "/a", "deny: 1").status, 403);
    assert_eq!((app.journal().len(), other.journal().len()), (4, 1));
}

#[test]
fn scripts_run_once_in_order_and_only_behind_the_other_guards() {
    let (origin, scripts) = (Origin::start("a"), Scripts::new());
    let table = |name: &str| {
        let add =
            format!("h:headers():replace('x-way', (h:headers():get('x-way') or '') .. '{name} ')");
        let on_request = format!("{add} if h:headers():get('stop') == '{name}' then {DENY} end");
        scripts.table(name, &on_request, &add)
    };

    let site = format!(
        "[site.'a.test']\nlistener = 'web'\npool = 'app'\nscripts = ['own', 'site']\nroute = [
            {{ when.path = '/a', scripts = ['route', 'site'] }},
            {{ when.path = '/b', skip_guards = 'scripts' }},
            {{ when.path = '/c', {USERS} }},
        ]"
    );
    let proxy = start(through(&origin, &["own", "site", "route"].map(table).concat()).append(site));

    for (path, fields, status, way) in [
        ("/a", "", 200, Some("routesiteown")),
        ("/a", "stop: site", 403, Some("routesiteown")),
        ("/b", "", 200, Some("own")),
        ("/c", "", 401, None),
    ] {
        let response = get(&proxy, path, fields);
        assert_eq!((response.status, response.header("x-way")), (status, way), "{path}");
    }
    let seen: Vec<_> = origin
        .journal()
        .entries()
        .iter()
        .map(|it| it.header("x-way").unwrap().to_owned())
        .collect();
    assert_eq!(seen, ["ownsiteroute", "own"]);
}

#[test]
fn a_script_guards_and_edits_files_but_cannot_move_them() {
    let (folder, scripts) = (TempDir::new(), Scripts::new());
    folder.write("a.txt", "text");
    let on_request = format!(
        "if h:headers():get('deny') then {DENY} end
        if h:headers():get('to') then h:headers():replace(':path', '/b.txt') end"
    );
    let table = scripts.table(
        "own",
        &on_request,
        "local b = h:body(true) b:setBytes(b:getBytes(0, b:length()):upper())",
    );

    let routes = [("/**", &folder), ("/own.lua", &scripts.0)];
    let config = routes.iter().fold(through("127.0.0.1:9", &table), |config, (path, root)| {
        config
            .route(format!("path = '{path}'"), format!("files.root = '{}'", root.path().display()))
    });
    let proxy = start(config);

    assert_eq!(get(&proxy, "/a.txt", "").text(), "TEXT");
    assert_eq!(get(&proxy, "/a.txt", "deny: 1").status, 403);
    assert_eq!(get(&proxy, "/a.txt", "to: 1").status_and_reason(), (503, "script-failed"));
    assert_eq!(
        get(&proxy, "/a.txt", "range: bytes=0-1").status_and_reason(),
        (503, "script-failed")
    );
    assert_eq!(get(&proxy, "/own.lua", "").status, 404);
}

#[test]
fn a_script_sees_the_certificate_of_its_client() {
    use evenkeel_testkit::{Stream, TestCa, TlsClient, read_response};

    let (authority, scripts) = (TestCa::new("Test"), Scripts::new());
    scripts.0.write("ca.pem", &authority.pem());
    authority.issue(&["a.test"]).write(&scripts.0.path().join("a.pem"));

    let describe = "local s = h:connection():ssl() h:respond({ [':status'] = 200 }, table.concat({
        s:tlsVersion(), h:streamInfo():requestedServerName(), s:dnsSansPeerCertificate()[2],
        #s:sha256PeerCertificateDigest(), h:headers():get(':scheme'), h:streamInfo():downstreamLocalAddress() }, ' '))";
    let tls =
        scripts.0.expand("tls = { certificates = '{dir}/a.pem', client_ca = '{dir}/ca.pem' }");
    let proxy = start(through("127.0.0.1:9", &scripts.table("own", describe, "")).listener(tls));

    let client =
        TlsClient::trusting(&authority).with_certificate(&authority.issue(&["b.test", "c.test"]));
    let mut session = client
        .connect(Stream::connect(&proxy.web().into(), WAIT_TIMEOUT).unwrap(), "a.test")
        .unwrap();
    std::io::Write::write_all(&mut session, b"GET / HTTP/1.1\r\nhost: a.test\r\n\r\n").unwrap();

    let text = read_response(&mut session, "GET").unwrap().text();
    assert_eq!(text, format!("TLSv1.3 a.test c.test 64 https {}", proxy.web()));
}

#[test]
fn a_header_that_a_script_sets_is_in_the_key_even_if_the_client_sent_the_same() {
    let (origin, scripts) = (Origin::start("a"), Scripts::new());
    origin.set(|it| it.headers = vec![("cache-control".into(), "public, max-age=600".into())]);
    let table = scripts.table("own", "h:headers():replace('X-User', h:headers():get('key'))", "");
    let proxy = start(through(&origin, &table).route("path = '/**'", "pool = 'app'\ncache = true"));

    for fields in ["key: anna | X-User: anna", "key: ben | X-User: ben", "key: anna | x: y"] {
        assert_eq!(get(&proxy, "/", fields).status, 200);
    }
    assert_eq!(origin.journal().len(), 2);
}

#[test]
fn a_streamed_body_does_not_get_past_a_guard() {
    let (origin, scripts) = (Origin::start("a"), Scripts::new());
    let rule = format!(
        "local is_closed = h:headers():get(':path') == '/admin'
        for _ in h:bodyChunks() do end if is_closed then {DENY} end"
    );
    let proxy = start(through(&origin, &(scripts.table("own", &rule, "") + "on_error = 'pass'")));
    let put = |path: &str| {
        let body = "2\r\nab\r\n0\r\n\r\n";
        send(&proxy, &format!("PUT {path}"), "transfer-encoding: chunked", body).status
    };

    assert_eq!([put("//admin"), put("/admin")], [403, 503]);
    assert_logged(&proxy, "respond() comes too late");
    assert!(origin.journal().entries().iter().all(|request| request.body_bytes == 0));

    assert_eq!(put("//open"), 200);
    assert_eq!(origin.journal().last().unwrap().body_bytes, 2);
}

#[test]
fn a_rate_limit_counts_the_header_that_a_script_has_set() {
    let (origin, scripts) = (Origin::start("a"), Scripts::new());
    let table = scripts.table("own", "h:headers():replace('x-user', h:headers():get(':path'))", "");
    let keys = |name| {
        format!(
            "pool = 'app'\nscripts = 'own'\nrate_limit = {{ rate = '2/h', key = 'header:{name}' }}"
        )
    };
    let config = Config::http().target(&origin).route("path = '/**'", keys("x-user"));
    let proxy = start(config.route("path = '/key'", keys("x-key")).append(table));
    let status = |path, field: String| get(&proxy, path, &field).status;

    let forged =
        ["/ben", "/ben", "other"].map(|user| status("/anna", format!("x-user: {user}\r\n")));
    assert_eq!(forged, [200, 200, 429]);
    assert_eq!([0; 3].map(|_| status("/ben", String::new())), [200, 200, 429]);

    // A header that the script leaves alone still has the client's value.
    let by_key = ["a", "a", "a", "b"].map(|key| status("/key", format!("x-key: {key}\r\n")));
    assert_eq!(by_key, [200, 200, 429, 200]);
}

#[test]
fn a_rate_limit_by_a_header_stops_guesses_before_the_service_sees_them() {
    let (origin, scripts) = (Origin::start("a"), Scripts::new());
    let service = Origin::start("auth");
    service.set(|service| service.status = 401);

    let keys = "pool = 'app'\nscripts = 'own'\nforward_auth.pool = 'auth'\n\
        rate_limit = { rate = '5/h', key = 'header:x-account' }";
    let config = Config::http()
        .target(&origin)
        .route("path = '/**'", keys)
        .append(format!("[pool.auth]\ntargets = ['{service}']"));
    let proxy = start(config.append(scripts.table("own", "h:headers():get('x-account')", "")));
    assert!(proxy.admin.reload().hints.concat().contains("`rate_limit.key`"));

    for (field, guesses) in [("x-account: anna\r\n", 5), ("x-account: ben\r\n", 10), ("", 15)] {
        let statuses = [0; 7].map(|_| get(&proxy, "/", field).status);

        assert_eq!(statuses, [401, 401, 401, 401, 401, 429, 429], "{field}");
        assert_eq!(service.journal().len(), guesses, "{field}");
    }
}
