//! Filters that change the request line, the pool or the status, beside sites, guards and the cache.

use std::collections::HashSet;

use evenkeel::extend::*;
use evenkeel_testkit::{Origin, TempDir, TestCa, WAIT_TIMEOUT, command, need, wait_until};

use crate::helpers::{EmbeddedProxy, builder};

const USERS: &str = "basic_auth.hashes.a = '{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M='";

/// Does what the request's headers `do-*` say.
struct Obedient;

impl AsyncFilter for Obedient {
    async fn request(&self, request: &mut AsyncRequest<'_>) -> Result<Decision, BoxError> {
        let steps = request.headers.iter().filter_map(|(name, value)| {
            Some((
                name.strip_prefix("do-")?.to_owned(),
                String::from_utf8_lossy(value).into_owned(),
            ))
        });

        for (step, value) in steps.collect::<Vec<_>>() {
            match step.as_str() {
                "method" => request.set_method(&value)?,
                "path" => request.set_path(&value)?,
                "query" => request.set_query(Some(&value))?,
                "user" => request.headers.set(&"x-user".parse()?, value),
                "pool" => request.set_pool(&value)?,
                "hash" => request.set_hash_key(value),
                "log" => request.set_log_field("note", value)?,
                "status" => {
                    let status = value.parse()?;
                    request.on_response(move |response| response.set_status(status).unwrap());
                }
                "respond" => {
                    return Ok(request.respond(LocalResponse::new(value.parse()?, [0, 255])));
                }
                "forget" => drop(request.respond(LocalResponse::new(403, ""))),
                "describe" => {
                    let body = format!("{} {:?}", request.is_secure(), request.tls());
                    return Ok(Decision::Respond { status: 200, body });
                }
                _ => {}
            }
        }
        Ok(Decision::Pass)
    }
}

/// `tables` may name the pools `main` and `other`.
async fn start(main: &[&Origin], other: &Origin, listener: &str, tables: &str) -> EmbeddedProxy {
    let builder = builder(main).extensions(Extensions::new().async_filter("obey", Obedient));
    let builder = builder.listener(format!("filters = 'obey'\n{listener}"));
    EmbeddedProxy::start(builder.toml(format!("{tables}\n[pool.other]\ntargets = ['{other}']")))
        .await
}

fn route(keys: &str) -> String {
    format!("[[listener.main.route]]\n{keys}\n")
}

/// The site `a.test`, whose further routes have these keys.
fn site(own: &str, routes: &[&str]) -> String {
    let first =
        route(&format!("name = 's'\nsite = 's'\nwhen.host = 'a.test'\npool = 'main'\n{own}"));
    routes
        .iter()
        .fold(first, |all, keys| all + &route(&format!("site = 's'\npool = 'main'\n{keys}")))
}

#[tokio::test]
async fn an_edited_request_does_not_evade_the_guards_of_its_site() {
    let [main, other] = ["main", "other"].map(Origin::start);
    let guarded = ["when.path = '/admin/**'", "when.method = 'DELETE'", "when.query.debug = '1'"];
    let guarded = guarded.map(|condition| format!("{condition}\n{USERS}"));
    let program =
        start(&[&main], &other, "", &site("", &guarded.each_ref().map(String::as_str))).await;

    for (steps, expected) in [
        ("do-method: PUT | do-path: /%62 | do-query: x=1", Ok("PUT /b?x=1")),
        ("do-path: /admin/users", Err((403, "rewrite-forbidden"))),
        ("do-path: /%61dmin%2Fusers", Err((403, "rewrite-forbidden"))),
        ("do-path: /admin/users | do-pool: main", Err((403, "rewrite-forbidden"))),
        ("do-method: DELETE", Err((403, "rewrite-forbidden"))),
        ("do-query: debug=1", Err((403, "rewrite-forbidden"))),
        ("do-path: /files/../admin", Err((400, "bad-target"))),
        ("do-method: HEAD", Err((503, "filter-failed"))),
    ] {
        let response = program.send("GET /a?q", steps);
        let seen = main.journal().take().pop().map(|seen| format!("{} {}", seen.method, seen.path));

        assert_eq!(seen.as_deref(), expected.ok(), "{steps}");
        assert_eq!(response.status_and_reason(), expected.err().unwrap_or((200, "-")), "{steps}");
    }
}

#[tokio::test]
async fn an_edit_out_of_an_exception_or_into_another_pool_meets_the_guard() {
    let [main, other] = ["main", "other"].map(Origin::start);
    let open = "when.method = 'GET'\nskip_guards = 'basic_auth'";
    let program = start(&[&main], &other, "", &site(USERS, &[open])).await;
    assert_eq!(
        ["", "do-method: DELETE"].map(|steps| program.send("GET /x", steps).status),
        [200, 403]
    );

    let api = route("site = 's'\nwhen.path = '/api/**'\npool = 'other'");
    let program = start(
        &[&main],
        &other,
        "",
        &(site("", &[&format!("when.path = '/admin/**'\n{USERS}")]) + &api),
    )
    .await;
    assert_eq!(program.send("GET /api/x", "do-path: /admin/x | do-pool: main").status, 403);
}

#[tokio::test]
async fn a_chosen_pool_hashes_by_its_own_inputs() {
    let [main, a, b, c] = ["main", "a", "b", "c"].map(Origin::start);
    let shards = format!(
        "[pool.shards]\ntargets = ['{a}', '{b}', '{c}']\nalgorithm = 'rendezvous'\nhash_by = 'query'"
    );
    let program =
        start(&[&main], &main, "", &(route("when.path = '/direct'\npool = 'shards'") + &shards))
            .await;

    for key in 0..20 {
        let direct = program.send(&format!("GET /direct?{key}"), "");
        assert_eq!(
            program.send(&format!("GET /?{key}"), "do-pool: shards").origin(),
            direct.origin()
        );
    }
}

#[tokio::test]
async fn a_chosen_pool_gets_no_forged_identity_and_no_substitute() {
    let [main, other] = ["main", "other"].map(Origin::start);
    let guarded = route(&format!(
        "when.path = '/staff'\npool = 'other'\n{USERS}\nbasic_auth.user_header = 'x-user'"
    ));
    let split = route("when.path = '/split'\nsplit = { main = 1, other = 1 }");
    let fixed = route("when.path = '/fixed'\nrespond.status = 404");
    let program =
        start(&[&main], &other, "", &format!("{guarded}{split}{fixed}[pool.empty]\ntargets = []"))
            .await;

    for path in ["/", "/split", "/fixed"] {
        assert_eq!(
            program.send(&format!("GET {path}"), "do-pool: other | X_User: root").origin(),
            "other"
        );
        assert_eq!(other.journal().last().unwrap().header("x_user"), None, "{path}");
    }

    for (pool, expected) in [("empty", (503, "no-target")), ("missing", (503, "filter-failed"))] {
        assert_eq!(
            program.send("GET /split", &format!("do-pool: {pool}")).status_and_reason(),
            expected
        );
    }
    assert_eq!(main.journal().len(), 0);
}

#[tokio::test]
async fn the_cache_keeps_edited_requests_apart() {
    let [main, other] = ["main", "other"].map(Origin::start);
    for origin in [&main, &other] {
        origin.set(|origin| {
            origin.headers = vec![("cache-control".into(), "public, max-age=60".into())];
        });
    }
    let program = start(
        &[&main],
        &other,
        "",
        &site("cache.bypass_query = 'preview'", &["when.path = '/account'\ncache = false"]),
    )
    .await;

    for (steps, fetches) in [
        ("", 1),
        ("do-path: /other", 1),
        ("do-pool: other", 1),
        ("do-user: anna\r\nx-user: anna", 1),
        ("do-user: ben\r\nx-user: ben", 1),
        ("do-method: POST", 2),
        // That method has removed the stored page.
        ("", 1),
        ("do-path: /account", 2),
        ("do-query: preview", 2),
    ] {
        for _ in 0..2 {
            assert_eq!(program.send("GET /page", steps).status, 200, "{steps}");
        }
        assert_eq!(main.journal().take().len() + other.journal().take().len(), fetches, "{steps}");
    }
}

#[tokio::test]
async fn a_hash_key_chooses_the_target() {
    let origins = ["a", "b", "c"].map(Origin::start);
    let builder =
        builder(&origins.each_ref()).extensions(Extensions::new().async_filter("obey", Obedient));
    let program =
        EmbeddedProxy::start(builder.listener("filters = 'obey'").pool("algorithm = 'rendezvous'"))
            .await;

    let target = |key: usize| program.send("GET /", &format!("do-hash: {key}")).origin().to_owned();
    let first: Vec<_> = (0..40).map(target).collect();
    assert_eq!((0..40).map(target).collect::<Vec<_>>(), first);
    assert!(first.iter().collect::<HashSet<_>>().len() > 1);
}

#[tokio::test]
async fn a_route_with_files_rejects_edits_that_would_have_no_effect() {
    let [main, other] = ["main", "other"].map(Origin::start);
    let dir = TempDir::new();
    dir.write("page.txt", "text");
    let program = start(&[&main], &other, "", &route(&dir.expand("files.root = '{dir}'"))).await;

    assert_eq!(program.send("GET /page.txt", "do-status: 203").status, 203);
    for steps in ["do-path: /other.txt", "do-pool: other"] {
        assert_eq!(
            program.send("GET /page.txt", steps).status_and_reason(),
            (503, "filter-failed")
        );
    }
}

#[tokio::test]
async fn the_log_has_the_fields_and_the_status_of_a_filter() {
    let [main, other] = ["main", "other"].map(Origin::start);
    let dir = TempDir::new();
    let log = dir.expand("[access_log]\npath = '{dir}/log'\nformat = 'json'\nheaders = ['x-a']");
    let program = start(&[&main], &other, "", &log).await;

    assert_eq!(program.send("GET /1", "do-log: \"a\" | do-status: 418 | x-a: b").status, 418);
    let own = program.send("GET /2", "do-log: own | do-respond: 201");
    assert_eq!((own.status, &own.body[..]), (201, &[0, 255][..]));
    for steps in ["do-respond: 101", "do-forget: 1"] {
        assert_eq!(
            program.send("GET /3", steps).status_and_reason(),
            (503, "filter-failed"),
            "{steps}"
        );
    }

    let read = || std::fs::read_to_string(dir.path().join("log")).unwrap_or_default();
    wait_until("the log", WAIT_TIMEOUT, || read().matches('\n').count() == 4);
    let lines: Vec<serde_json::Value> =
        read().lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    for (path, expected) in [("/1", r#"418 "\"a\"" "b""#), ("/2", r#"201 "own" null"#)] {
        let line = lines.iter().find(|line| line["path"] == path).unwrap();
        assert_eq!(
            format!("{} {} {}", line["status"], line["filter_note"], line["header_x_a"]),
            expected
        );
    }
}

#[tokio::test]
async fn a_filter_sees_the_tls_session_and_edits_http2() {
    need!("curl");
    let [main, other] = ["main", "other"].map(Origin::start);
    let dir = TempDir::new();
    TestCa::new("ca").issue(&["a.test"]).write_separately(dir.path(), "tls");
    let tls = dir.expand("tls.certificates = { cert = '{dir}/tls.pem', key = '{dir}/tls.key' }");
    let program = start(&[&main], &other, &tls, "").await;

    let address = program.server.address().unwrap();
    let send = |header: &str| {
        let args = [
            "-ski",
            "-m",
            "30",
            "--noproxy",
            "*",
            "--connect-to",
            &format!("::{address}"),
            "-H",
            header,
        ];
        String::from_utf8(
            command("curl").args(args).arg("https://a.test/").output().unwrap().stdout,
        )
        .unwrap()
    };

    let expected = r#"true Some(Tls { version: "1.3", server_name: Some("a.test"), protocol: Some("h2"), has_client_certificate: false })"#;
    assert!(send("do-describe: 1").ends_with(expected), "{}", send("do-describe: 1"));
    assert!(send("do-status: 418").starts_with("HTTP/2 418"));
}

/// `Headers` borrows its head mutably, which rules out `UnwindSafe`.
#[test]
fn headers_are_ref_unwind_safe_as_released() {
    const fn assert_ref_unwind_safe<T: std::panic::RefUnwindSafe>() {}
    assert_ref_unwind_safe::<evenkeel::extend::Headers<'_>>();
}
