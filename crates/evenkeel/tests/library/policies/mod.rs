//! Runs every policy of the model through sites, path spellings, rewrites, shadowing, contributions, the
//! cache and reloads. A new policy joins with a line in `samples.rs`.

mod inheritance;
mod next_routes;
mod samples;
mod world;

use evenkeel::contribute::{ContributedRoute, Contribution};
use evenkeel_config::Role;
use evenkeel_config::contribution::GuardPrecedence;

use self::samples::{is_rejection, samples_of};
use self::world::{Content, World, site};

/// Other spellings of `/secret/file`.
const SPELLINGS: &[&str] =
    &["/secret%2Ffile", "/secret;a/file", "/open/..%2Fsecret/file", "/secret%252Ffile"];

/// A site whose secret paths have `secret_keys`, beside routes whose rewrites lead there.
fn site_with_detours(content: Content, site_keys: &str, secret_keys: &str) -> String {
    let mut routes = vec![
        ["/secret/**", secret_keys],
        ["/secret.php", secret_keys],
        ["/docs/index.html", secret_keys],
        ["/two/**", "rewrite.strip_prefix = '/two'"],
        ["/alias/**", "rewrite.regex = { match = '^/alias', to = '/secret' }"],
    ];
    if content == Content::Files {
        routes.push(["/app/**", "rewrite.strip_prefix = '/app'\nfiles.fallback = '/secret/file'"]);
        routes.push(["/inner/**", "rewrite.strip_prefix = '/inner'\nfiles.root = 'public/secret'"]);
        routes.push(["/outer/**", "rewrite.strip_prefix = '/outer'\nfiles.root = '.'"]);
    }
    site(content, site_keys, &routes)
}

/// The requests for which such a site serves something secret.
fn secret_paths(content: Content) -> Vec<&'static str> {
    let common = [
        "/secret/file",
        "/%73ecret/file",
        "//secret/file",
        "/two/secret/file",
        "/two//secret/file",
        "/alias/file",
    ];
    let own: &[&str] = match content {
        Content::Pool => &["/two/secret%2Ffile", "/two/secret;a/file"],
        Content::Files => {
            &["/docs/", "/two/docs/", "/app/missing", "/inner/file", "/outer/public/secret/file"]
        }
        Content::Php => &[
            "/secret/page",
            "/secret.php/x",
            "/index.php/secret/page",
            "/two/secret.php",
            "/two/secret.php/x",
            "/two/secret/run.php",
            "/two/secret/page",
            "/two/index.php/secret/page",
            "/two/docs/",
        ],
    };
    [&common, own].concat()
}

#[tokio::test]
async fn no_path_leads_past_a_guard() {
    let mut world = World::new();
    let guards = samples_of(&[Role::Guard]).into_iter().map(|sample| sample.value);
    let guards: Vec<_> = guards.chain(["respond.status = 403", "respond.status = 410"]).collect();

    for content in Content::ALL {
        // Without a guard, every one of these requests is served, and stored if it can be.
        world.serve(&site_with_detours(content, "cache = true", "")).await;
        for path in secret_paths(content) {
            assert_eq!(world.get(path, "").status, 200, "{content:?} {path}");
        }

        for guard in &guards {
            world.serve(&site_with_detours(content, "cache = true", guard)).await;
            for path in secret_paths(content).iter().chain(SPELLINGS) {
                let status = world.get(path, "").status;
                assert!(is_rejection(guard, status), "{content:?} {guard}: {path} got {status}");
            }
            for path in ["/open", "/two/open"] {
                assert_eq!(world.get(path, "").status, 200, "{content:?} {guard}: {path}");
            }
        }
    }
}

#[tokio::test]
async fn no_rewrite_runs_a_script_in_a_folder_that_is_served_without_php() {
    let mut world = World::new();
    world.serve(&site_with_detours(Content::Php, "", "files.root = 'public'")).await;

    for path in ["/two/secret/run.php", "/two/secret/run.php/x", "/alias/run.php", "/two/secret/"] {
        assert_eq!(world.get(path, "").status_and_reason(), (403, "rewrite-forbidden"), "{path}");
    }
    assert_eq!(world.get("/two/secret/file", "").text(), "secret/file");
    assert_eq!(world.get("/two/index.php", "").status, 200);
}

#[tokio::test]
async fn no_spelling_avoids_a_limit() {
    let mut world = World::new();
    for sample in samples_of(&[Role::Limit]) {
        world.serve(&site_with_detours(Content::Pool, "", sample.value)).await;
        let expected = if sample.key == "challenge" { 503 } else { 200 };
        assert_eq!(world.get("/secret/file", "").status, expected, "{}", sample.key);
        for path in SPELLINGS {
            assert_eq!(
                world.get(path, "").status_and_reason(),
                (400, "bad-target"),
                "{} {path}",
                sample.key
            );
        }
    }
}

#[tokio::test]
async fn no_path_leads_to_the_response_of_another_user() {
    let mut world = World::new();
    let values = samples_of(&[Role::Privacy]).into_iter().map(|sample| sample.value);

    for value in values.chain(["cache = false"]) {
        for content in [Content::Pool, Content::Php] {
            let mut paths = secret_paths(content);
            paths.retain(|path| {
                content == Content::Pool || !(path.ends_with("file") || path.ends_with('/'))
            });
            paths.extend(["/secret%2Fpage", "/secret;a/page", "/index.php/secret/page"]);
            paths.extend((content == Content::Pool).then_some("/app.php/secret/page"));

            // The pages that are stored before the reload must not be served after it either.
            world.serve(&site_with_detours(content, "cache = true", "")).await;
            for path in &paths {
                assert!(world.shares(path), "{content:?} {path} is never stored");
            }

            world.serve(&site_with_detours(content, "cache = true", value)).await;
            for path in &paths {
                assert!(!world.shares(path), "{content:?} {value}: {path}");
                assert_eq!(world.get(path, "").status, 200, "{content:?} {value}: {path}");
            }
            for path in ["/page", "/two/page", "/a%2Fpage", "/index.php/page"] {
                assert!(world.shares(path), "{content:?} {value}: {path} is no longer stored");
            }
        }
    }
}

#[tokio::test]
async fn a_cached_route_stores_no_page_of_the_listeners_own_pool() {
    let mut world = World::new();
    world
        .serve("pool = 'app'\nroute = [{ when.path = '/static/**', pool = 'app', cache = true }]")
        .await;

    assert!(world.shares("/static/logo"));
    assert!(!world.shares("/static/..%2Faccount"));
}

#[tokio::test]
async fn the_host_and_scheme_in_forwarded_have_their_own_responses() {
    let mut world = World::new();
    world.serve(&site(Content::Pool, "cache = true", &[])).await;
    let get = |path: &str, value: &str| world.get(path, &format!("forwarded: {value}\r\n")).text();

    let values = [
        "host=other.test",
        "for=192.0.2.1;Host=\"other.test\"",
        "for=a, proto=other",
        "for=\"a;host=other\"",
    ];
    for (number, value) in values.iter().enumerate() {
        let path = format!("/{number}");
        assert!(get(&path, value).contains("other"));
        assert!(!get(&path, "for=192.0.2.2").contains("other"), "{value}");
    }

    // The address of the client alone makes no difference.
    get("/shared", "for=192.0.2.1;proto=https");
    assert!(get("/shared", "for=\"[2001:db8::1]:80\";proto=https").contains("192.0.2.1"));
}

#[tokio::test]
async fn a_route_can_serve_guarded_paths_on_purpose() {
    const KEY: &str = "listener.NAME.route.serve_guarded";
    let mut world = World::new();

    for (value, status, reason) in [(false, 403, "rewrite-forbidden"), (true, 200, "-")] {
        let keys = format!("rewrite.strip_prefix = '/two'\nserve_guarded = {value}");
        let index_keys = format!("serve_guarded = {value}");
        let routes = [
            ["/secret/**", "respond.status = 404"],
            ["/docs/index.html", "respond.status = 403"],
            ["/docs/", &index_keys],
            ["/two/**", &keys],
        ];
        world.serve(&site(Content::Files, "", &routes)).await;

        assert_eq!(
            world.get("/two/secret/file", "").status_and_reason(),
            (status, reason),
            "{KEY}"
        );
        assert_eq!(world.get("/docs/", "").status, status, "{KEY}");
        assert_eq!(world.get("/secret/file", "").status, 404);
    }
}

#[tokio::test]
async fn a_rewrite_into_another_application_does_not_meet_the_guards_of_the_site() {
    let mut world = World::new();
    let routes = [
        ["/secret/**", "respond.status = 403"],
        ["/api/**", "rewrite.strip_prefix = '/api'\npool = 'app'"],
        [
            "/docs/**",
            "rewrite.regex = { match = '.*', to = '/index.html' }\nfiles.root = 'public/docs'",
        ],
        ["/index.html", "respond.status = 403"],
    ];
    world.serve(&site(Content::Files, "", &routes)).await;

    assert_eq!(world.get("/api/secret/file", "").status, 200);
    assert_eq!(world.get("/docs/x", "").status, 200);
}

/// A route with this policy, which any route with a host outranks.
fn shadowed(value: &str) -> String {
    format!("[[listener.main.route]]\nwhen.path = '/secret/**'\npool = 'app'\n{value}\n")
}

#[test]
fn a_route_that_shadows_a_protection_gets_a_hint() {
    let world = World::new();
    for sample in samples::samples().iter().filter(|sample| sample.role != Role::Action) {
        let open = "[[listener.main.route]]\nwhen.host = 'site.test'\npool = 'app'\ncache = true";
        let (_, hints) = world.load(&(shadowed(sample.value) + open)).unwrap();

        let outcomes =
            [format!("skip its `{}`", sample.key), format!("its `{}` applies", sample.key)];
        let has_hint = outcomes.iter().any(|outcome| hints.contains(outcome));
        assert_eq!(has_hint, sample.role != Role::Edit, "{}: {hints}", sample.key);
    }
}

#[tokio::test]
async fn a_contributed_route_takes_no_request_from_a_protection() {
    let mut world = World::new();
    for sample in samples_of(&[Role::Guard, Role::Privacy]) {
        world.serve(&shadowed(sample.value)).await;

        let open =
            ContributedRoute::new("open", "main").host("site.test").pool("app").set("cache", true);
        let mut objects = Contribution::new();
        objects.add_route(open.guard_precedence(GuardPrecedence::default()));
        world.server.as_ref().unwrap().source("test").unwrap().set(objects).await.unwrap();

        assert_eq!(world.get("/open", "").status, 200, "{}", sample.key);
        assert_eq!(
            world.get("/secret/file", "").status_and_reason(),
            (503, "route-invalid"),
            "{}",
            sample.key
        );
    }
}

#[tokio::test]
async fn an_invalid_protection_rejects_its_requests() {
    let mut world = World::new();
    world.serve("pool = 'app'").await;
    let source = world.server.as_ref().unwrap().source("test").unwrap();

    for sample in samples::samples() {
        let route = ContributedRoute::new("broken", "main").path_prefix("/secret").pool("app");
        let mut objects = Contribution::new();
        objects.add_route(route.set(sample.key, vec![vec![-1]]));
        assert_eq!(source.set(objects).await.unwrap().len(), 1, "{}", sample.key);

        // Another route could send the source of a script.
        let runs_scripts = ["php", "fastcgi"].contains(&sample.key);
        let restricts = matches!(sample.role, Role::Guard | Role::Limit | Role::Privacy);
        // A limit on speed keeps nobody out.
        let protects = restricts && sample.key != "bandwidth" || runs_scripts;
        assert_eq!(
            world.get("/secret/file", "").status,
            if protects { 503 } else { 200 },
            "{}",
            sample.key
        );
    }
}

#[tokio::test]
async fn a_guard_holds_in_a_label_and_so_does_a_snippet_that_a_label_cannot_use() {
    let mut world = World::new();
    world.serve("pool = 'app'\n[snippet.office]\nallow = '192.0.2.1'").await;
    let source = world.server.as_ref().unwrap().source("test").unwrap();

    for (key, word, status) in [("allow", "192.0.2.1", 403), ("snippets", "office", 503)] {
        let route = ContributedRoute::new("office", "main").path_prefix("/secret").pool("app");
        let mut objects = Contribution::new();
        objects.add_route(route.set_word(key, word));
        source.set(objects).await.unwrap();

        assert_eq!(world.get("/secret/file", "").status, status, "{key}");
        assert_eq!(world.get("/open", "").status, 200, "{key}");
    }
}
