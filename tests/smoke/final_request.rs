//! Guards protect what the target finally receives.
//!
//! The oracle knows nothing of how the balancer decides. It first serves a random site in which one route
//! only marks its responses, and records what the target receives through that route. Once the route has a
//! guard, no URL may deliver one of those requests, or be rewritten to a path that the route names. All
//! others must arrive as before.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::ops::Range;

use evenkeel_testkit::{Client, Config, Evenkeel, Response, ScriptedServer, TempDir};
use evenkeel_tests::common::process::{run_in, start};
use evenkeel_types::SplitMix64;

const GUARD: &str = "allow = '192.0.2.1'";
const MARK: &str = "headers.response.set.x-protected = 'yes'";

const SITE_REWRITES: &[&str] = &["", "rewrite.add_prefix = '/app'", "rewrite.strip_prefix = '/v1'"];
const PROTECTED_ROUTES: &[&str] = &[
    "when.path = '/admin/**'",
    "when.path = '/app/**'",
    "when.path = '/v1/admin/**'",
    "when.query.page = 'admin'",
    "when = { path = '/admin/**', query.page = 'admin' }",
    "when.path = '/admin/**', rewrite.add_prefix = '/panel'",
    "when.path = '/admin/**', rewrite = { strip_prefix = '/admin', add_prefix = '/app/panel' }",
];
const OPEN_ROUTES: &[&str] = &[
    "when.path = '/two/**', rewrite = { strip_prefix = '/two', add_prefix = '/app' }",
    "when.path = '/raw/**', rewrite.strip_prefix = '/raw'",
    "when.path = '/alias/**', rewrite.regex = { match = '^/alias', to = '/app/admin' }",
    "when.path = '/p/**', rewrite = { strip_prefix = '/p', query.set.page = 'admin' }",
    "when.path = '/lua/**', rewrite = {}, scripts = 'strip'",
];
const DRAFTS: &str =
    "when.path = '/drafts/**', rewrite.strip_prefix = '/drafts', rewrite.add_prefix = '/posts'";
const SCRIPT: &str = "function envoy_on_request(h)
    h:headers():replace(':path', h:headers():get(':path'):sub(5))
end";

/// A balancer in front of a server that responds with the URL and the cookie that it has received.
struct World {
    server: ScriptedServer,
    dir: TempDir,
    proxy: Evenkeel,
}

impl World {
    fn new() -> Self {
        let server = ScriptedServer::start(|connection| {
            let mut wire = connection.into_reader();
            while let Ok(head) = wire.head() {
                let body = format!("{}{}", head.word(1), head.header("cookie").unwrap_or_default());
                let fields =
                    format!("cache-control: public, max-age=600\r\ncontent-length: {}", body.len());
                let _ = wire
                    .stream()
                    .write_all(format!("HTTP/1.1 200 OK\r\n{fields}\r\n\r\n{body}").as_bytes());
            }
        });
        let dir = TempDir::new();
        dir.write("strip.lua", SCRIPT);

        let proxy = start(Config::http().target(&server));
        Self { server, dir, proxy }
    }

    fn config(&self, site: &str, routes: &[&str]) -> Config {
        let routes: Vec<_> = routes.iter().map(|keys| format!("{{ {keys} }}")).collect();
        let tables = format!(
            "[script.strip]\nfile = '{{dir}}/strip.lua'\n\
             [snippet.guarded]\n{GUARD}\n\
             [snippet.uncached]\ncache = false\n\
             [site.'a.test']\nlistener = 'web'\n{site}\nroute = [{}]",
            routes.join(",\n")
        );
        Config::http().target(&self.server).append(self.dir.expand(&tables))
    }

    fn serve(&self, site: &str, routes: &[&str]) -> Browser {
        self.proxy.reload(self.config(site, routes));
        Browser(Client::connect(self.proxy.web()))
    }

    fn hints(&self, routes: &[&str]) -> String {
        self.hints_of_site("pool = 'app'", routes)
    }

    fn hints_of_site(&self, site: &str, routes: &[&str]) -> String {
        self.dir.write("a.toml", &self.config(site, routes).to_string());
        let (is_valid, printed) = run_in(self.dir.path(), &["check", "a.toml"]);
        assert!(is_valid, "{printed}");
        printed
    }
}

struct Browser(Client);

impl Browser {
    fn send(&mut self, url: &str, fields: &str) -> Response {
        self.0.send(format!("GET {url} HTTP/1.1\r\nhost: a.test\r\n{fields}\r\n"));
        self.0.response("GET")
    }

    /// What the target has received; `None` if the request is forbidden.
    fn delivers(&mut self, url: &str) -> Option<String> {
        let response = self.send(url, "");
        assert!([200, 403].contains(&response.status), "{url}: {response:?}");
        (response.status == 200).then(|| response.text())
    }

    /// Whether the second of two users gets the page of the first.
    fn shares(&mut self, url: &str) -> bool {
        self.send(url, "cookie: user=anna\r\n");
        self.send(url, "cookie: user=ben\r\n").text().contains("anna")
    }
}

fn pick<'a>(random: &mut SplitMix64, all: &[&'a str]) -> &'a str {
    all[random.below(all.len() as u64) as usize]
}

fn random_url(random: &mut SplitMix64, page: u64) -> String {
    let mut url = pick(random, &["", "", "/two", "/raw", "/alias", "/p", "/lua"]).to_owned();
    for _ in 0..random.below(4) {
        url += pick(random, &["/app", "/app", "/admin", "/admin", "/panel", "/v1"]);
    }
    format!("{url}/{page}{}", pick(random, &["", "", "?page=admin", "?page=home"]))
}

/// Whether some URL delivers this request through the marked route. Tries every end of its path behind every
/// prefix that such a route strips.
fn is_marked(browser: &mut Browser, delivered: &str) -> bool {
    let ends = delivered.match_indices('/').map(|(at, _)| &delivered[at..]);
    let mut urls =
        ends.flat_map(|end| ["", "/admin", "/v1"].map(|prefix| format!("{prefix}{end}")));
    urls.any(|url| {
        let response = browser.send(&url, "");
        response.header("x-protected").is_some() && response.text() == delivered
    })
}

fn check_random_sites(seeds: Range<u64>) {
    let world = World::new();
    let mut outcomes = BTreeSet::new();

    for seed in seeds {
        let random = &mut SplitMix64::new(seed);
        let rewrite = SITE_REWRITES[seed as usize % SITE_REWRITES.len()];
        let protected = PROTECTED_ROUTES[seed as usize % PROTECTED_ROUTES.len()];
        let open: Vec<_> = OPEN_ROUTES.iter().copied().filter(|_| random.below(5) > 0).collect();
        let serve = |site_keys: &str, keys: &str| {
            let route = format!("{protected}, {keys}");
            world.serve(
                &format!("pool = 'app'\n{rewrite}\n{site_keys}"),
                &[&open[..], &[&*route]].concat(),
            )
        };

        let mut browser = serve("", MARK);
        let mut expected = BTreeMap::new();
        for _ in 0..40 {
            let url = random_url(random, seed);
            let delivered = browser.delivers(&url).unwrap();
            let closes_site = rewrite.contains("'/app'") && protected.contains("'/app/**'");
            let is_own_url = protected.contains("path")
                && browser.send(&delivered, "").header("x-protected").is_some();
            let is_open = !is_marked(&mut browser, &delivered) && (closes_site || !is_own_url);
            outcomes.insert(is_open);
            expected.insert(url, is_open.then_some(delivered));
        }

        let site = format!("seed {seed}: {rewrite}; {protected}");
        let mut browser = serve("", pick(random, &[GUARD, "snippets = 'guarded'"]));
        for (url, delivered) in &expected {
            // A route for a path outranks one for a query, but does not lift its guard.
            let is_own_query = protected.starts_with("when.query") && url.ends_with("?page=admin");
            let delivered = if is_own_query { &None } else { delivered };
            assert_eq!(browser.delivers(url), *delivered, "{url} with {site}");
        }

        // The responses behind a script are kept apart in any case.
        let mut browser =
            serve("cache = true", pick(random, &["cache = false", "snippets = 'uncached'"]));
        for (url, delivered) in &expected {
            if delivered.is_none() || !url.starts_with("/lua") {
                assert_eq!(browser.shares(url), delivered.is_some(), "{url} with {site}");
            }
        }
    }
    assert_eq!(outcomes.len(), 2);
}

#[test]
fn exactly_the_protected_requests_are_kept_from_the_target() {
    check_random_sites(0..7);
}

#[test]
fn exactly_the_protected_requests_are_kept_from_the_target_of_many_sites() {
    check_random_sites(7..63);
}

#[test]
fn a_guard_follows_the_prefix_of_its_site_in_any_spelling() {
    let world = World::new();
    for guard in [GUARD, "respond.status = 403"] {
        let guarded = format!("when.path = '/admin/**', {guard}");
        let routes = [&guarded, OPEN_ROUTES[0], OPEN_ROUTES[1]];
        let mut browser = world.serve("pool = 'app'\nrewrite.add_prefix = '/app'", &routes);

        for url in ["/two/admin/x", "/raw/app%2Fadmin/x", "/raw/app;a/admin", "/raw//app//admin"] {
            assert_eq!(browser.delivers(url), None, "{url}");
        }
        assert_eq!(browser.delivers("/raw/other/x").unwrap(), "/other/x");
    }
}

#[test]
fn a_guard_on_the_name_of_the_prefix_leaves_the_site_open() {
    let world = World::new();
    for guard in [GUARD, "respond.status = 403", &format!("{GUARD}, rewrite = {{}}")] {
        let guarded = format!("when.path = '/app/**', {guard}");
        let mut browser = world.serve("pool = 'app'\nrewrite.add_prefix = '/app'", &[&guarded]);

        assert_eq!(browser.delivers("/x").as_deref(), Some("/app/x"), "{guard}");
        assert_eq!(browser.delivers("/app/x"), None);
    }
}

#[test]
fn a_regex_for_the_name_of_the_prefix_leaves_the_site_open() {
    let world = World::new();
    for regex in ["/app/.*", "/app/.+", "/app(/.+)?", r"/app\b.*", "/app/(.*)/?"] {
        let guarded = format!("when.path = '~{regex}', {GUARD}");
        let mut browser = world.serve("pool = 'app'\nrewrite.add_prefix = '/app'", &[&guarded]);

        assert_eq!(browser.delivers("/x").as_deref(), Some("/app/x"), "{regex}");
        assert_eq!(browser.delivers("/app/x"), None, "{regex}");
    }
}

#[test]
fn a_guard_on_the_name_of_a_next_routes_prefix_protects_what_that_route_delivers() {
    let world = World::new();
    let routes = [
        &format!("when.path = '/app/**', {GUARD}"),
        "name = 'next', when.handed_over = true, pool = 'app', rewrite.add_prefix = '/app'",
        "when.path = '/raw/**', pool = 'app', rewrite.strip_prefix = '/raw'",
    ];
    let mut browser = world.serve("files.root = '{dir}'\nnext_route.404 = 'next'", &routes);

    assert_eq!(browser.delivers("/x").as_deref(), Some("/app/x"));
    assert_eq!(browser.delivers("/raw/app/x").as_deref(), Some("/app/x"));
    assert_eq!(browser.delivers("/raw/app/app/x"), None);
}

#[test]
fn a_guard_protects_its_written_path_behind_a_next_route() {
    let world = World::new();
    let routes = [
        &format!("when.path = '/app/admin/**', {GUARD}"),
        "name = 'next', when.handed_over = true, pool = 'app', rewrite.add_prefix = '/app'",
        "when.path = '/raw/**', pool = 'app', rewrite.strip_prefix = '/raw'",
    ];
    let mut browser = world.serve("files.root = '{dir}'\nnext_route.404 = 'next'", &routes);

    assert_eq!(browser.delivers("/x").as_deref(), Some("/app/x"));
    for url in ["/admin/x", "/admin%2Fx", "/raw/app/admin/x"] {
        assert_eq!(browser.delivers(url), None, "{url}");
    }
}

#[test]
fn a_second_url_for_another_pool_protects_only_what_it_delivers() {
    let world = World::new();
    let api = "when.path = '/api/**', pool = 'app', rewrite.strip_prefix = '/api'";

    for rewrite in ["strip_prefix = '/admin', add_prefix = '/ui'", "add_prefix = '/ui'"] {
        let guarded =
            format!("when.path = '/admin/**', pool = 'app', rewrite = {{ {rewrite} }}, {GUARD}");
        let mut browser = world.serve("files.root = '{dir}'", &[&guarded, api]);

        assert_eq!(browser.delivers("/api/admin/users").as_deref(), Some("/admin/users"));
        assert_eq!(browser.delivers("/api/ui/admin/users"), None, "{rewrite}");
    }
}

#[test]
fn a_regex_for_the_whole_site_still_protects_its_other_paths() {
    let world = World::new();
    let routes = [
        &format!("when.path = '~/(app|admin)/.+', {GUARD}"),
        "when.path = '/raw/**', rewrite.strip_prefix = '/raw'",
    ];
    let mut browser = world.serve("pool = 'app'\nrewrite.add_prefix = '/app'", &routes);

    assert_eq!(browser.delivers("/x").as_deref(), Some("/app/x"));
    assert_eq!(browser.delivers("/raw/app/x").as_deref(), Some("/app/x"));
    assert_eq!(browser.delivers("/raw/admin/x"), None);
}

#[test]
fn a_guard_on_the_prefix_that_the_sites_next_route_strips_leaves_the_site_open() {
    let world = World::new();
    for path in ["/app/**", "~/app/.+"] {
        let routes = [
            &format!("when.path = '{path}', {GUARD}"),
            "name = 'next', when.handed_over = true, pool = 'app', rewrite.strip_prefix = '/app'",
        ];
        let mut browser = world.serve("files.root = '{dir}'\nnext_route.404 = 'next'", &routes);

        assert_eq!(browser.delivers("/x").as_deref(), Some("/x"), "{path}");
        assert_eq!(browser.delivers("/app/x"), None, "{path}");
    }
}

#[test]
fn check_announces_no_rejection_for_a_guard_on_exactly_the_prefix() {
    let world = World::new();
    let site = "pool = 'app'\nrewrite.add_prefix = '/app'";
    let guarded = format!("when.path = '/app', {GUARD}");

    assert_eq!(world.serve(site, &[&guarded]).delivers("/").as_deref(), Some("/app/"));
    let hints = world.hints_of_site(site, &[&guarded]);
    assert!(!hints.contains("responds with 403"), "{hints}");
}

#[test]
fn rules_for_a_query_apply_to_the_one_that_a_rewrite_or_a_front_script_makes() {
    let world = World::new();
    world.dir.write("index.php", "<?php");
    let php = ScriptedServer::fastcgi(|request| {
        format!("cache-control: public, max-age=600\r\n\r\n{}", request.param("HTTP_COOKIE"))
    });
    let php_site = format!("files.root = '{{dir}}'\nphp = '{php}'");

    for (site, keys) in [
        ("pool = 'app'", "rewrite = { regex = { match = '.*', to = '/' }, query.set.page = '$1' }"),
        (&php_site, "fastcgi.script = '/index.php?page=$1'"),
    ] {
        let pages = format!("when.path = '~/p/(.*)', {keys}");
        let mut browser =
            world.serve(site, &[&pages, &format!("when.query.page = 'admin', {GUARD}")]);
        assert_eq!(browser.delivers("/p/admin"), None, "{keys}");
        assert_eq!(browser.delivers("/p/admin?page=admin"), None, "{keys}");
        assert!(browser.delivers("/p/home").is_some(), "{keys}");

        let routes = [&pages, "when.query.page = 'admin', cache = false"];
        let mut browser = world.serve(&format!("{site}\ncache = true"), &routes);
        assert!(!browser.shares("/p/admin") && browser.shares("/p/home"), "{keys}");

        let mut browser = world.serve(&format!("{site}\ncache.bypass_query = 'page'"), &[&pages]);
        assert!(!browser.shares("/p/admin") && browser.shares("/other"), "{keys}");
    }
}

#[test]
fn check_prints_what_requests_get() {
    let world = World::new();
    let second_url = format!("when.path = '/staff/**', rewrite.strip_prefix = '/staff', {GUARD}");
    let mut rows = BTreeMap::new();
    let mut hinted = 0;

    for seed in 0..21 {
        let random = &mut SplitMix64::new(seed);
        let site = format!("pool = 'app'\n{}", SITE_REWRITES[seed as usize % SITE_REWRITES.len()]);
        let guarded =
            format!("{}, {GUARD}", PROTECTED_ROUTES[seed as usize % PROTECTED_ROUTES.len()]);
        let mut routes: Vec<_> =
            OPEN_ROUTES[..4].iter().copied().filter(|_| random.below(5) > 0).collect();
        routes.extend([&*guarded, &second_url]);

        let mut browser = world.serve(&site, &routes);
        let hints = world.hints_of_site(&site, &routes);
        let (_, report) = run_in(world.dir.path(), &["check", "--guards", "a.toml"]);

        let mut heading = "";
        for line in report.lines() {
            if line.starts_with("  These") {
                heading = line;
            } else if line.starts_with("    /") && line.contains("leads to") {
                let url = line.split_whitespace().next().unwrap();
                let is_closed = heading.contains("403");

                let delivered = browser.delivers(&url.replace("**", "page"));
                assert_eq!(delivered.is_none(), is_closed, "{line}\n{site}\n{routes:#?}");
                if is_closed {
                    assert!(hints.contains(url), "{url}: {hints}");
                    hinted += 1;
                }
                *rows.entry(is_closed).or_insert(0) += 1;
            }
        }
        assert!(report.contains("  allow\n") && report.contains("  nothing\n"), "{report}");
    }
    assert!(rows[&true] > 20 && rows[&false] > 0 && hinted > 10, "{rows:?}, {hinted}");
}

#[test]
fn a_guarded_second_url_closes_nothing_and_gets_a_hint() {
    let world = World::new();
    let to_api = |prefix| {
        format!(
            "when.path = '{prefix}/**', rewrite = {{ strip_prefix = '{prefix}', add_prefix = '/api' }}"
        )
    };
    let staff = format!("when.path = '/staff/**', rewrite.strip_prefix = '/staff', {GUARD}");
    let routes = [&*staff, &to_api("/v1"), &format!("{}, {GUARD}", to_api("/v2"))];

    let mut browser = world.serve("pool = 'app'", &routes);
    assert_eq!(browser.delivers("/x").unwrap(), "/x");
    assert_eq!(browser.delivers("/v1/x").unwrap(), "/api/x");
    assert_eq!(browser.delivers("/api/x"), None);

    assert!(world.hints(&routes[..1]).contains("a second URL"));
    assert!(world.hints(&routes[2..]).contains("responds with 403 for the same content"));
}

#[test]
fn check_says_that_a_guard_cannot_follow_a_regular_expression() {
    let world = World::new();
    let hint = "guards cannot follow `rewrite.regex`";

    assert!(world.hints(&[&format!("{}, {GUARD}", OPEN_ROUTES[2])]).contains(hint));
    assert!(!world.hints(&[OPEN_ROUTES[2]]).contains(hint));

    for keys in [GUARD, "serve_guarded = true"] {
        let remedy = format!("when.path = '/app/admin/**', {keys}");
        assert!(!world.hints(&[&format!("{}, {GUARD}", OPEN_ROUTES[2]), &remedy]).contains(hint));
    }
}

#[test]
fn files_and_listings_respect_a_guarded_route_for_a_folder_within_the_root() {
    let world = World::new();
    std::fs::create_dir(world.dir.path().join("reports")).unwrap();
    world.dir.write("reports/a.txt", "secret");
    let guarded = format!(
        "when.path = '/r/**', rewrite.strip_prefix = '/r', files.root = '{{dir}}/reports', {GUARD}"
    );
    world.dir.write("open.txt", "open");

    let mut browser =
        world.serve("files = { root = '{dir}', listing = true }", &[&guarded, OPEN_ROUTES[1]]);
    for prefix in ["", "/raw"] {
        assert_eq!(browser.delivers(&format!("{prefix}/reports/a.txt")), None);

        let listing = browser.delivers(&format!("{prefix}/")).unwrap();
        assert!(listing.contains("open.txt") && !listing.contains("reports"), "{listing}");
    }
}

#[test]
fn a_guard_protects_only_the_host_and_the_parameters_that_its_route_sets() {
    let world = World::new();
    world.dir.write("strip.lua", "function envoy_on_response(h) h:headers():add('x-a', 'a') end");

    for (keys, expected) in [
        (GUARD.to_owned(), [false, false]),
        (format!("{GUARD}, rewrite.query.set.draft = '1'"), [true, false]),
        (format!("{GUARD}, rewrite.host = 'other.test'"), [true, true]),
        ("scripts = 'strip'".to_owned(), [true, true]),
    ] {
        let routes = [&format!("{DRAFTS}, {keys}"), "when.path = '/posts/**', compress = true"];
        let mut browser = world.serve("pool = 'app'", &routes);

        let arrives = ["/posts/1", "/posts/1?draft=1"].map(|url| browser.delivers(url).is_some());
        assert_eq!(arrives, expected, "{keys}");
    }
}

#[test]
fn an_exception_to_one_listed_path_is_no_exception_to_the_others() {
    let world = World::new();
    let guarded = format!("when.path = ['/admin/**', '/api/**'], {GUARD}");
    let public = "when.path = '/api/public/**', rewrite.strip_prefix = '/api/public'";

    let mut browser = world.serve("pool = 'app'", &[&guarded, public]);
    assert_eq!(browser.delivers("/api/public/admin/x"), None);
    assert_eq!(browser.delivers("/api/public/admin%2Fx"), None);
    assert_eq!(browser.delivers("/api/public/x").unwrap(), "/x");

    // The page behind a front script is checked in the same way.
    world.dir.write("index.php", "<?php");
    let php = ScriptedServer::fastcgi(|_| "status: 200\r\n\r\npage".to_owned());
    let guarded = format!("when.path = ['/admin/**', '~.*[.]php.*'], {GUARD}");
    let site = format!("files.root = '{{dir}}'\nphp = '{php}'");

    let mut browser = world.serve(&site, &[&guarded, "when.path = '/index.php/**'"]);
    assert_eq!(browser.delivers("/index.php/admin/x"), None);
    assert_eq!(browser.delivers("/index.php/x").unwrap(), "page");
}

#[test]
fn a_guard_also_protects_its_written_path_at_the_target() {
    let world = World::new();
    let site = "pool = 'app'\nrewrite.add_prefix = '/app'";

    for guard in [GUARD, "respond.status = 403"] {
        let guarded = format!("when.path = ['/app/admin/**', '/app/**'], {guard}");
        for (key, is_served) in
            [("", false), ("serve_guarded = false", false), ("serve_guarded = true", true)]
        {
            let site = format!("{site}\n{key}");
            let mut browser = world.serve(&site, &[&guarded]);

            assert_eq!(browser.delivers("/admin/x").is_some(), is_served, "{guard}, {key}");
            assert_eq!(browser.delivers("/app/admin/x"), None);
            assert_eq!(browser.delivers("/x").unwrap(), "/app/x");

            let hints = world.hints_of_site(&site, &[&guarded]);
            assert_eq!(hints.contains("responds with 403 for /admin"), key.is_empty(), "{hints}");
        }

        let guarded = format!("when.path = '/admin/**', {guard}");
        let routes = [&guarded, OPEN_ROUTES[1]];
        assert_eq!(world.serve(site, &routes).delivers("/raw/admin/x"), None);
        assert!(world.hints_of_site(site, &routes).contains("403 for /raw/admin"));
        assert!(!world.hints_of_site(site, &routes[..1]).contains("serve_guarded"));

        let guarded = format!("when.path = '/*/*/edit', {guard}");
        assert!(world.hints_of_site(site, &[&guarded]).contains("403 for /x/edit"));
    }
}

#[test]
fn a_second_url_with_a_header_protects_only_requests_with_that_header() {
    let world = World::new();
    let preview = format!("{DRAFTS}, {GUARD}, headers.request.set.x-preview = '1'");

    for (site, expected) in [
        ("", [200, 403]),
        ("headers.request.remove = ['x-preview']", [200, 200]),
        ("headers.request.set.x-preview = '1'", [403, 403]),
    ] {
        let mut browser = world.serve(&format!("pool = 'app'\n{site}"), &[&preview]);
        let statuses = ["", "x-preview: 1\r\n"].map(|field| browser.send("/posts/1", field).status);
        assert_eq!(statuses, expected, "{site}");
    }

    let twin = preview.replace("drafts", "team");
    let routes = [&*preview, &twin, &format!("when.method = 'POST', {GUARD}")];
    assert!(world.hints(&routes).contains("`headers.request`"));

    let mounted = preview.replace("x-preview", "x-forwarded-prefix");
    assert_eq!(world.serve("pool = 'app'", &[&mounted]).delivers("/posts/1"), None);

    let private = preview.replace(GUARD, "cache = false");
    assert!(!world.serve("pool = 'app'\ncache = true", &[&private]).shares("/posts/1"));
}

#[test]
fn a_second_url_with_a_listing_protects_only_the_listing() {
    let world = World::new();
    std::fs::create_dir(world.dir.path().join("posts")).unwrap();
    world.dir.write("posts/a.txt", "post");
    let site = "files.root = '{dir}'";
    let listing = format!("{DRAFTS}, {GUARD}, files.listing = true");

    let mut browser = world.serve(site, &[&listing]);
    assert_eq!(browser.delivers("/posts/a.txt").unwrap(), "post");
    assert_eq!(browser.delivers("/drafts/"), None);
    assert!(world.hints_of_site(site, &[&listing]).contains("only the listing is protected"));

    let mut browser = world.serve(&format!("{site}\nfiles.listing = true"), &[&listing]);
    assert_eq!(browser.delivers("/posts/"), None);
}

#[test]
fn a_second_url_closes_the_first_only_for_clients_that_it_could_reject() {
    let world = World::new();

    for (keys, code, is_served) in [
        ("deny = '192.0.2.1'", "", true),
        ("deny = '127.0.0.1'", "", false),
        ("allow = '127.0.0.1'", "", true),
        ("scripts = 'strip'", "h:headers():add('x-a', 'a')", true),
        ("scripts = 'strip', allow = '192.0.2.1'", "h:headers():add('x-a', 'a')", false),
        ("scripts = 'strip'", "h:respond({ [':status'] = '401' }, '')", false),
    ] {
        world.dir.write("strip.lua", &format!("function envoy_on_request(h) {code} end"));
        let mut browser = world.serve("pool = 'app'", &[&format!("{DRAFTS}, {keys}")]);

        assert_eq!(browser.delivers("/posts/1").is_some(), is_served, "{keys}: {code}");
    }
}

#[test]
fn a_route_for_all_paths_takes_the_requests_of_its_site() {
    let world = World::new();

    for paths in ["'/**'", "['/a', '/**']"] {
        let guarded = format!("when.path = {paths}, {GUARD}");
        let routes = [&guarded, "when.path = '/public/**'", "when.query.public = '1'"];
        let mut browser = world.serve("pool = 'app'", &routes);

        assert_eq!(browser.delivers("/x"), None, "{paths}");
        assert_eq!(browser.delivers("/public/x").unwrap(), "/public/x");
        assert_eq!(browser.delivers("/x?public=1").unwrap(), "/x?public=1");
        assert!(!world.hints(&routes).contains("never reached"));
    }

    let hints = world.hints(&["when.path = '/**', cache.ttl = '1m'"]);
    assert!(hints.contains("takes all requests"), "{hints}");
}

#[test]
fn a_route_for_all_paths_skips_the_guards_of_its_site_only_with_a_rank() {
    let world = World::new();
    let site = format!("pool = 'app'\n{GUARD}");

    for (rank, is_served) in [("", false), (", rank = 1", true)] {
        let route = format!("when.path = '/**', skip_guards = 'allow'{rank}");

        assert_eq!(world.serve(&site, &[&route]).delivers("/x").is_some(), is_served);
        assert_eq!(world.hints_of_site(&site, &[&route]).contains("never reached"), !is_served);
    }

    let methods =
        ["when.method = ['PUT', 'POST']", "when = { path = '/**', method = ['POST', 'PUT'] }"];
    assert!(world.hints(&methods).contains("never reached"));
}

#[test]
fn a_hand_over_keeps_the_work_of_the_first_routes_guards() {
    let world = World::new();
    let backup = evenkeel_testkit::Origin::start("backup");
    let closed = evenkeel_testkit::reserve_port();
    // Anna's password is "secret".
    world.dir.write("users", "anna:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=\n");
    world.dir.write(
        "strip.lua",
        "function envoy_on_request(h) h:headers():remove('x-debug') end
        function envoy_on_response(h) h:body(true):setBytes('redacted') end",
    );

    let site = format!("targets = ['{closed}']\nnext_route = {{ 502 = 'next', 503 = 'next' }}");
    let routes = [
        &format!("name = 'next', when.handed_over = true, targets = ['{backup}']"),
        "when.path = '/script', scripts = 'strip'",
        "when.path = '/admin', basic_auth = { users = '{dir}/users', user_header = 'x-user' }, \
         headers.request = { remove = 'authorization', set.x-role = 'guest' }",
    ];
    let mut browser = world.serve(&site, &routes);
    let received = |names: [&str; 4]| {
        let head = backup.journal().last().unwrap().head.unwrap();
        names.map(|name| head.header(name).map(str::to_owned))
    };

    let fields = "authorization: Basic YW5uYTpzZWNyZXQ=\r\nx-role: admin\r\nx-debug: 1\r\n";
    let names = ["authorization", "x-role", "x-debug", "x-user"];
    assert_eq!(browser.send("/admin", fields).status, 200);
    assert_eq!(received(names), [None, None, Some("1".into()), Some("anna".into())]);

    assert_eq!(browser.send("/script", fields).text(), "redacted");
    assert_eq!(received(names).map(|value| value.is_some()), [true, true, false, false]);

    // A script of both routes needs the client's value again.
    world.dir.write(
        "strip.lua",
        "function envoy_on_request(h)
            h:headers():replace('x-role', (h:headers():get('x-role') or 'none') .. '!')
        end
        function envoy_on_response(h) for chunk in h:bodyChunks() do end end",
    );
    let mut browser = world.serve(&format!("{site}\nscripts = 'strip'"), &routes[..1]);
    assert_eq!(browser.send("/", fields).status, 200);
    assert_eq!(received(names)[1].as_deref(), Some("admin!"));
}

#[test]
fn check_names_the_exceptions_that_a_next_route_loses() {
    let world = World::new();
    let site = format!(
        "files.root = '{{dir}}'\nnext_route.404 = 'next'\nmax_body_bytes = '1KiB'\n{GUARD}"
    );
    let next = "name = 'next', when.handed_over = true, pool = 'app'";

    for (keys, is_lost) in [
        ("max_body_bytes = '1MiB'", true),
        ("max_body_bytes = '100B'", false),
        ("skip_guards = ['allow']", true),
        ("timeouts.response = '5m'", true),
    ] {
        let hints = world.hints_of_site(&site, &[next, &format!("when.path = '/a', {keys}")]);
        assert_eq!(
            hints.contains("has no effect on the requests that it hands over"),
            is_lost,
            "{hints}"
        );
    }
}

#[test]
fn check_names_the_credentials_that_a_next_route_loses() {
    let world = World::new();
    world.dir.write("strip.lua", "function envoy_on_request(h) h:headers():remove('Cookie') end");

    for (of_first, of_next, lost) in [
        ("headers.request.remove = 'cookie'", "", Some("`cookie`")),
        ("headers.request.set.authorization = 'Bearer a'", "", Some("`authorization`")),
        ("scripts = 'strip'", "", Some("`cookie`")),
        ("scripts = 'strip'", ", scripts = 'strip'", None),
        (
            "headers.request.remove = 'cookie'",
            ", headers.request.set.cookie = '{header:cookie}'",
            None,
        ),
        ("headers.request.remove = 'x-debug'", "", None),
    ] {
        let hints = world.hints(&[
            &format!("when.path = '/a', next_route.404 = 'next', {of_first}"),
            &format!("name = 'next', when.handed_over = true{of_next}"),
        ]);
        let named = hints
            .split_once("does not get the client's ")
            .and_then(|(_, rest)| rest.split(' ').next());
        assert_eq!(named, lost, "{hints}");
    }
}

#[test]
fn check_names_a_limit_by_a_header_that_a_script_removes() {
    let world = World::new();
    world
        .dir
        .write("strip.lua", "function envoy_on_request(h) h:headers():remove(\"X-Api-Key\") end");
    let limit = |key: &str| format!("rate_limit = {{ rate = '5/s', key = '{key}' }}");

    for (of_site, of_route, has_hint) in [
        (limit("header:x-api-key"), "scripts = 'strip'".to_owned(), true),
        ("scripts = 'strip'".to_owned(), limit("header:x-api-key"), true),
        ("scripts = 'strip'".to_owned(), limit("header:x-api"), false),
        (limit("client-ip"), format!("scripts = 'strip', {}", limit("header:x-api-key")), false),
    ] {
        let route = format!("when.path = '/a', {of_route}");
        let hints = world.hints_of_site(&format!("pool = 'app'\n{of_site}"), &[&route]);
        assert_eq!(
            hints.contains("also counts by address"),
            has_hint,
            "{of_site} {route}: {hints}"
        );
    }
}

#[test]
fn the_hint_at_a_removed_header_knows_the_limit_and_the_scripts_of_the_listener() {
    let dir = TempDir::new();
    dir.write("strip.lua", "function envoy_on_request(h) h:headers():remove(\"X-Api-Key\") end");
    let by_header = "rate_limit = { rate = '5/s', key = 'header:x-api-key' }";
    let by_address = "rate_limit = { rate = '5/s' }";
    let script = "scripts = 'strip'";

    for (of_listener, of_route, hints) in [
        (&[by_header, script][..], &[][..], 1),
        (&[by_header, script], &[script], 1),
        (&[by_header], &[script], 1),
        (&[script], &[by_header], 1),
        (&[by_address], &[by_header, script], 0),
    ] {
        let config = format!(
            "[script.strip]\nfile = 'strip.lua'\n\
             [pool.app]\ntargets = ['127.0.0.1:9']\n\
             [listener.web]\nbind = '127.0.0.1:8080'\nprotocol = 'http'\npool = 'app'\n{}\n\
             [[listener.web.route]]\nwhen.path = '/a'\npool = 'app'\n{}",
            of_listener.join("\n"),
            of_route.join("\n")
        );
        dir.write("a.toml", &config);

        let (is_valid, printed) = run_in(dir.path(), &["check", "a.toml"]);
        assert!(is_valid, "{printed}");
        assert_eq!(printed.matches("also counts by address").count(), hints, "{config}: {printed}");
    }
}
