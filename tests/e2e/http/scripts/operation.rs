//! Failures, reloads, metrics and `explain`.

use evenkeel_testkit::{Load, LoadPlan, command, need, reconcile};

use super::*;
use crate::support::{binary, run_in};

#[test]
fn a_failure_rejects_one_request_and_names_its_line() {
    let (origin, scripts) = (Origin::start("a"), Scripts::new());
    let faults = "local path = h:headers():get(':path') h:logInfo('sees\\n' .. path)
        if path == '/error' then error('on purpose') end
        if path == '/loop' then while true do pcall(function() while true do end end) end end
        if path == '/pattern' then h:headers():get('x'):match('a(.*)(.*)=') end
        if path == '/leak' then kept = { ('x'):rep(300000) } while true do kept[#kept + 1] = kept[1] .. 1 end end";
    let on_response = "assert(h:requestHeaders():get(':path') ~= '/response', 'late')";
    let table = scripts.table("own", faults, on_response) + "memory = '2MiB'\ncpu_time = '200ms'\n";
    let proxy = start(through(&origin, &table));

    let mut client = Client::connect(proxy.web());
    for (path, message) in [
        ("/error", "own.lua:1: on purpose"),
        ("/loop", "own.lua:1: out of CPU time; `cpu_time` is 200ms"),
        ("/pattern", "out of CPU time"),
        ("/leak", "own.lua:1: out of memory"),
        ("/response", "own.lua:2: late"),
    ] {
        client.send(format!("GET {path} HTTP/1.1\r\nhost: a\r\nx: {}\r\n\r\n", "a".repeat(8_000)));
        assert_eq!(client.response("GET").status_and_reason(), (503, "script-failed"), "{path}");
        assert_logged(&proxy, message);
        assert_eq!(client.get("/").status, 200);
    }
    assert_logged(&proxy, "so it is loaded again");
    assert!(!proxy.stderr().lines().any(|line| line.starts_with('/')), "a message has two lines");

    let metric = |name: &str, label: &str| {
        proxy.admin.metric(&format!("evenkeel_script_{name}_total"), &[label])
    };
    let failures =
        ["error", "cpu-time", "memory"].map(|kind| metric("failures", &format!("kind=\"{kind}\"")));
    assert_eq!((failures, metric("calls", "phase=\"request\"")), ([2.0, 2.0, 1.0], 10.0));
    assert!(metric("seconds", "script=\"own\"") >= 0.39);

    proxy.reload(through(&origin, &format!("{table}on_error = 'pass'")));
    assert_eq!([client.get("/error").status, client.get("/response").status], [200, 200]);
    assert_eq!(metric("failures", "kind=\"error\""), 4.0);
}

#[test]
#[ignore = "takes long"]
fn reloads_replace_a_script_without_losing_a_request() {
    let ([origin, service], scripts) = (["a", "s"].map(Origin::start), Scripts::new());
    let table = |version: u32| {
        let on_request = format!(
            "h:streamInfo():dynamicMetadata():set('a', 'version', {version})
            h:httpCall('service', {{ [':method'] = 'GET', [':path'] = '/', [':authority'] = 's' }})"
        );
        let on_response = format!(
            "assert(h:streamInfo():dynamicMetadata():get('a').version == {version})
            h:headers():add('x-version', {version})"
        );
        scripts.table("own", &on_request, &on_response) + "pools = 'service'"
    };
    let config =
        |version| through(&origin, &table(version)).workers(16).add_pool("service", [&service], "");

    let proxy = start(config(0));
    let load =
        Load::start(proxy.web(), LoadPlan { connections: 8, rate: 400, ..LoadPlan::default() });
    for version in 1..=5 {
        load.wait_responses(20);
        let plan = proxy.reload(config(version));
        assert!(format!("{plan:?}").contains("script.own: its code changed"), "{plan:?}");
        assert_eq!(get(&proxy, "/", "").header("x-version"), Some(&*version.to_string()));
    }

    scripts.0.write("own.lua", "\nfunction envoy_on_request(");
    let rejected = proxy.admin.request("POST", "/api/v1/reload", "");
    assert!(
        rejected.status >= 400 && rejected.text().contains("own.lua:2: "),
        "{}",
        rejected.text()
    );
    assert_eq!(get(&proxy, "/", "").header("x-version"), Some("5"));

    let journal = load.stop();
    let loaded = evenkeel_testkit::OriginJournal::default();
    origin
        .journal()
        .entries()
        .into_iter()
        .filter(|it| !it.id.is_empty())
        .for_each(|it| loaded.push(it));
    reconcile(&journal, &[&loaded]).assert_all_succeeded("reloads of a script");
}

#[test]
fn variables_survive_a_reload_that_leaves_their_script_alone() {
    let (origin, scripts) = (Origin::start("a"), Scripts::new());
    let table = scripts.table(
        "own",
        "count = (count or 0) + 1 h:respond({ [':status'] = 200 }, count)",
        "",
    );
    let proxy = start(through(&origin, &table));

    assert_eq!(get(&proxy, "/", "").text(), "1");
    proxy.reload(through(&origin, &table).listener("security_headers = true"));
    proxy.admin.set_route(
        "web",
        "added",
        r#"{"when": {"path": "/x"}, "pool": "app", "scripts": ["own"]}"#,
    );
    assert_eq!(get(&proxy, "/x", "").text(), "2");
}

#[test]
fn check_names_each_mistake() {
    let scripts = Scripts::new();
    let table = scripts.table("own", "h:headers():get(':path')", "");
    for (route, script, is_valid, expected) in [
        ("scripts = 'onw'", "", false, "did you mean \"own\"?"),
        ("scripts = 'own'", "pools = 'none'", false, "there is no pool \"none\""),
        ("scripts = 'own'", "metadata = '[1]'", false, "is not a JSON object"),
        ("scripts = 'two'", "[script.two]\nfile = 'none.lua'", false, "there is no such file"),
        ("", "", true, "no listener or route uses the script"),
        (
            "scripts = 'own'\nrewrite.strip_prefix = '/a'",
            "",
            true,
            "sees the path after this `rewrite`",
        ),
    ] {
        let config = Config::http()
            .target("127.0.0.1:9")
            .route("path = '/a/**'", format!("pool = 'app'\n{route}"));
        scripts.0.write(
            "evenkeel.toml",
            &scripts.0.expand(&config.append(table.clone() + script).to_string()),
        );

        let (succeeded, printed) = run_in(scripts.0.path(), &["check"]);
        assert!(succeeded == is_valid && printed.contains(expected), "{printed}");
    }
}

#[test]
fn explain_runs_the_scripts_of_a_file_and_sends_nothing() {
    let (service, scripts) = (Origin::start("s"), Scripts::new());
    let on_request = "local head, body = h:httpCall('service', { [':method'] = 'GET', [':path'] = '/who', [':authority'] = 's' })
        if head[':status'] ~= '200' then h:respond({ [':status'] = 401 }, 'no') end
        h:logWarn('user ' .. body) h:headers():replace('x-user', body) h:headers():replace(':path', '/b')
        h:body():setBytes('new') h:setPool('service')";
    let table = scripts.table(
        "own",
        on_request,
        "h:headers():add('x-status', h:headers():get(':status') .. (h:headers():get('x-b') or ''))",
    );
    let config =
        through("127.0.0.1:9", &(table + "pools = 'service'")).add_pool("service", [&service], "");
    scripts.0.write("evenkeel.toml", &scripts.0.expand(&config.to_string()));

    let explain = |options: &[&str]| {
        run_in(scripts.0.path(), &[&["explain", "PUT", "http://a.test/a"], options].concat()).1
    };
    for (options, lines) in [
        (
            &["--call-response", "200 anna", "--body", "old", "--response", "201"][..],
            &[
                "own: calls GET /who in the pool service; assumed 200",
                "own: logs warn: user anna",
                "own: request + PUT /b HTTP/1.1",
                "own: request + x-user: anna",
                "own: request body \"new\"",
                "pool         service",
                "x-status: 201",
            ][..],
        ),
        (
            &["--call-response", "200 a", "--body", "a", "--response-header", "X-B: c"],
            &["x-status: 200c"],
        ),
        (&["--call-response", "404"], &["responds with 401", "NO: own: responds with 401: \"no\""]),
        (&[], &["rejected: 503 script-failed", "own.lua:1: attempt to concatenate a nil value"]),
    ] {
        let printed = explain(options);
        assert!(lines.iter().all(|line| printed.contains(line)), "{printed}");
    }

    let live = start(config)
        .admin
        .request("POST", "/api/v1/explain", r#"{"request": "GET http://a.test/a"}"#)
        .text();
    assert!(
        live.contains("explain runs it only for a file") && service.journal().is_empty(),
        "{live}"
    );
}

#[test]
fn a_rollback_restores_the_code_until_the_next_reload() {
    let (origin, scripts) = (Origin::start("a"), Scripts::new());
    let config = |version: &str| {
        scripts.0.write("version.lua", &format!("return '{version}'"));
        let respond = "h:respond({ [':status'] = 200 }, require('version'))";
        through(&origin, &scripts.table("own", respond, ""))
    };
    let proxy = start(config("old"));
    proxy.reload(config("new"));

    scripts.0.write("own.lua", "broken(");
    assert_eq!(proxy.admin.request("POST", "/api/v1/rollback", "").status, 200);
    assert_eq!(get(&proxy, "/", "").text(), "old");

    proxy.admin.set_route("web", "added", r#"{"when": {"path": "/x"}, "pool": "app"}"#);
    assert_eq!(get(&proxy, "/x", "").text(), "old");

    proxy.reload(config("new"));
    assert_eq!(get(&proxy, "/", "").text(), "new");
}

#[test]
fn the_memory_of_waiting_calls_is_not_taken_for_a_leak() {
    let (origin, scripts) = (Origin::start("a"), Scripts::new());
    let hold = "local held = ('x'):rep(500000) h:logInfo('holds' .. h:headers():get('n')) h:body()";
    let proxy = start(through(&origin, &(scripts.table("own", hold, "") + "memory = '2MiB'")));

    let mut waiting = Vec::new();
    while !proxy.stderr().contains("out of memory; `memory` is 2MiB") {
        let (mut client, number) = (Client::connect(proxy.web()), waiting.len());
        client
            .send(format!("PUT / HTTP/1.1\r\nhost: a\r\nn: {number}\r\ncontent-length: 1\r\n\r\n"));
        wait_until("the call", WAIT_TIMEOUT, || {
            let log = proxy.stderr();
            log.contains(&format!("holds{number}")) || log.contains("out of memory")
        });
        waiting.push(client);
    }

    waiting[0].send("x");
    assert_eq!(waiting[0].response("PUT").status, 200);
    assert!(!proxy.stderr().contains("loaded again"), "{}", proxy.stderr());
}

#[test]
fn only_the_responses_of_targets_have_a_service_time() {
    let (origin, scripts) = (Origin::start("a"), Scripts::new());
    origin.set(|own| own.headers = vec![("cache-control".into(), "public, max-age=60".into())]);
    let respond = "if h:headers():get('x-own') then h:respond({ [':status'] = 200 }) end";
    let note = "h:headers():add('x-type', type(h:headers():get('x-envoy-upstream-service-time')))";
    let config = through(&origin, &scripts.table("own", respond, note))
        .route("path = '/cached'", "pool = 'app'\ncache = true")
        .route("path = '/buffered'", "pool = 'app'\nbuffer = true")
        .route("path = '/fixed'", "respond.status = 200")
        .route("path = '/down'", "pool = 'down'")
        .append("[pool.down]\ntargets = []");
    let proxy = start(config);

    for path in ["/", "/cached", "/cached", "/buffered"] {
        assert_eq!(get(&proxy, path, "").header("x-type"), Some("string"), "{path}");
    }
    for (path, fields) in [("/", "x-own: 1"), ("/fixed", ""), ("/down", "")] {
        assert_eq!(get(&proxy, path, fields).header("x-type"), Some("nil"), "{path}");
    }
}

#[test]
fn check_names_what_a_script_uses_and_evenkeel_lacks() {
    let scripts = Scripts::new();
    let harmless = "--[[ h:stats() ]] local own = { route = function() end } own:route('io.open()')
        h:headers():get('x-envoy-upstream-service-time')";
    let lacking = "h:streamInfo():filterState() os.execute('a') h:headers():get('X-Envoy-Internal')
        local all = h:streamInfo():dynamicMetadata() all:get('envoy.filters.http.ext_authz')
        print(all:get('envoy.filters.http.jwt_authn').keycloak)";
    let config = through("127.0.0.1:1", &scripts.table("own", harmless, lacking));
    scripts.0.write("evenkeel.toml", &config.to_string());

    let (is_ok, text) = crate::support::run_in(scripts.0.path(), &["check", "evenkeel.toml"]);
    assert!(is_ok && !text.contains("own.lua:1"), "{text}");
    for subject in [
        "filterState()",
        "os.execute()",
        "the header x-envoy-internal",
        "the metadata envoy.filters.http.ext_authz",
        "another key of jwt_authn",
    ] {
        assert!(text.contains(&format!("own.lua:2 uses {subject}")), "{subject}: {text}");
    }
}

#[test]
#[ignore = "needs valgrind"]
fn the_cpu_time_of_a_script_is_limited_under_valgrind() {
    need!("valgrind");
    let folder = TempDir::new();
    folder.write("own.lua", "while true do end");
    let config = through("127.0.0.1:9", "[script.own]\nfile = 'own.lua'");
    let path = folder.write("evenkeel.toml", &config.to_string());

    let mut valgrind = command("valgrind");
    let output = valgrind.arg("--tool=none").arg(binary()).arg("check").arg(path).output().unwrap();

    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(errors.contains("own.lua:1: out of CPU time"), "{errors}");
}
