//! The same beside Caddy.

use evenkeel_testkit::{ExternalProcess, ReadyCheck, ReservedPort, command, need};
use evenkeel_types::SplitMix64;

use super::{Balancers, PATHS};
use crate::differential::{TestRequest, pick, seeds};
use crate::real::php::PhpFpm;

/// With the password `secret`.
const USERS: &str = "{\nanna $2b$04$5B7Smhv2F.A/59rMySYKt.KtVWk5tl1APu1OBjBvKblytcTUU8K1a\n}";

fn beside_caddy(sites: &[impl AsRef<str>]) -> Balancers {
    let config = |port: &ReservedPort| {
        let mut text = "{\nauto_https off\ndefault_bind 127.0.0.1\n}\n".to_owned();
        for (at, lines) in sites.iter().map(AsRef::as_ref).enumerate() {
            text += &format!(
                "http://{at}.test:{} {{\nroot * {{dir}}/www\n{lines}\n}}\n",
                port.addr().port()
            );
        }
        text.replace("USERS", USERS)
    };

    Balancers::beside("caddy", config, |text, port, dir| {
        // The import would turn off our admin API, too.
        let text = &text.replacen('{', "{\nadmin off", 1);
        let mut caddy = command("caddy");
        caddy.args(["run", "--config"]).arg(dir.write("Caddyfile", text));
        caddy.envs(["XDG_DATA_HOME", "XDG_CONFIG_HOME"].map(|name| (name, dir.path())));
        Box::new(ExternalProcess::spawn(caddy, &ReadyCheck::Accepts(port.addr().into())))
    })
}

#[test]
#[ignore = "needs caddy"]
fn files_and_fallbacks_are_served_alike() {
    need!("caddy");
    for (lines, missing) in [
        ("file_server", 404),
        ("try_files {path} {path}.html {path}/ /a.txt\nfile_server", 200),
        ("@missing not file\nreverse_proxy @missing {app}\nfile_server", 200),
        ("route {\nfile_server {\npass_thru\n}\nreverse_proxy {app}\n}", 200),
    ] {
        let both = beside_caddy(&[lines]);
        both.assert_alike(
            &[("/docs/a.svg", 200), ("/admin/", 200), ("/app", missing), ("/x/y", missing)],
            &[],
        );
    }

    let both = beside_caddy(&[
        "handle_path /f/* {\nheader Cache-Control private\nfile_server {\nhide sub *.txt\n}\n}",
    ]);
    both.assert_alike(
        &[("/F/app.html", 200), ("/f/a.txt", 404), ("/f/admin/sub/", 404)],
        &["cache-control"],
    );
}

#[test]
#[ignore = "needs caddy"]
fn a_hidden_file_is_no_index_page_or_candidate() {
    need!("caddy");
    beside_caddy(&["file_server {\nhide index.html\n}"])
        .assert_alike(&[("/admin/", 404), ("/a.txt", 200)], &[]);
    beside_caddy(&["try_files {path} {path}.html\nfile_server {\nhide app.html\n}"])
        .assert_statuses("/app", [403, 404]);
}

#[test]
#[ignore = "needs caddy"]
fn scripts_run_alike() {
    need!("caddy", "php-fpm");
    let php = PhpFpm::start();
    let pass = format!("php_fastcgi {}", php.address.to_string().replace("unix:", "unix/"));

    for front in [
        "",
        "try_files {path} /run.php?{query}",
        "@page {\nnot file\nnot path *.php*\n}\nrewrite @page /run.php?id={path}&{query}",
    ] {
        let both = beside_caddy(&[format!("{front}\n{pass}\nfile_server\nrespond /admin/* 403")]);
        both.assert_alike(
            &[
                ("/a.txt", 200),
                ("/run.php?a=1", 200),
                ("/post/1?a=1", 200),
                ("/admin/run.php", 403),
            ],
            &[],
        );
    }
    beside_caddy(&[format!("{pass}\nfile_server")])
        .assert_alike(&[("/", 200), ("/run.php/x", 200), ("/docs/", 200)], &[]);

    // Without `file_server`, no file is sent.
    for response in beside_caddy(&[pass]).get("/a.txt", "") {
        assert_ne!(response.text(), "a.txt");
    }
}

#[test]
#[ignore = "needs caddy"]
fn passwords_stay_valid() {
    need!("caddy");
    let both = beside_caddy(&["basic_auth /admin/* USERS\nreverse_proxy {app}"]);
    both.assert_alike(&[("/", 200), ("/Admin/a", 401)], &[]);

    for (credentials, status) in [("YW5uYTpzZWNyZXQ=", 200), ("YW5uYTp3cm9uZw==", 401)] {
        let responses = both.get("/admin/a", &format!("authorization: Basic {credentials}\r\n"));
        assert_eq!(responses.map(|response| response.status), [status; 2]);
    }
}

#[test]
#[ignore = "needs caddy"]
fn the_auth_service_gets_no_header_that_is_meant_for_the_target() {
    need!("caddy");
    let both = beside_caddy(&[
        "forward_auth {auth} {\nuri /\nheader_up Host auth\n}\nreverse_proxy {app} {\nheader_up X-Key secret\n}",
    ]);
    both.assert_alike(&[("/", 401)], &[]);
    assert_eq!(both.get("/", "x-key: secret\r\n").map(|response| response.status), [200; 2]);
}

const NAMED_MATCHERS: &str =
    "@pages path *.html *.htm\n@public not path /admin/*\n@delete method DELETE
    @text path_regexp ^/[^/]+\\.txt$\n@outside not remote_ip 192.0.2.0/24\n@sub path */sub/*\n";
const MATCHERS: &[&str] = &[
    "*",
    "/",
    "/admin*",
    "/admin/*",
    "/admin/a.txt",
    "/*/a.*",
    "/docs/*",
    "/a.txt",
    "/sub/*",
    "/app.html",
    "@pages",
    "@public",
    "@delete",
    "@text",
    "@outside",
    "@sub",
];
const DIRECTIVES: &[&str] = &[
    "respond MATCHER 403",
    "error MATCHER 404",
    "basic_auth MATCHER USERS",
    "forward_auth MATCHER {auth} {\nuri /\nheader_up Host auth\n}",
    "redir MATCHER /login",
    "reverse_proxy MATCHER {app}",
    "reverse_proxy MATCHER {app}",
    "file_server MATCHER",
    "rewrite MATCHER /admin{path}",
    "rewrite MATCHER /a.txt",
    "uri MATCHER strip_prefix /docs",
    "try_files {path} {path}/ /app.html",
    "handle MATCHER {\nBLOCK}",
    "handle MATCHER {\nBLOCK}",
    "handle_path /admin/* {\nBLOCK}",
    "route MATCHER {\nBLOCK}",
];

fn random_block(random: &mut SplitMix64, length: u64) -> String {
    let mut text = String::new();
    for _ in 0..length {
        let directive = pick(random, DIRECTIVES).replace("MATCHER", pick(random, MATCHERS));
        text += &directive.replace("BLOCK", &random_block(random, length / 2));
        text.push('\n');
    }
    text
}

#[test]
#[ignore = "needs caddy"]
fn long_blocks_are_sorted_as_in_caddy() {
    need!("caddy");
    let random = &mut SplitMix64::new(1);
    let matchers =
        ["/admin*", "/admin/*", "/docs/*", "/docs/a*", "/a*", "/a.txt", "@pages", "@text", "*"];

    for length in [19, 21, 45, 90] {
        let lines: String = (0..length)
            .map(|at| format!("respond {} line-{at}\n", pick(random, &matchers)))
            .collect();
        let expected: Vec<_> =
            PATHS.iter().filter(|path| !path.contains('%')).map(|path| (*path, 200)).collect();
        beside_caddy(&[format!("{NAMED_MATCHERS}{lines}")]).assert_alike(&expected, &[]);
    }
}

#[test]
#[ignore = "needs caddy"]
fn nothing_is_served_that_caddy_denies() {
    need!("caddy");
    let mut served = 0;
    let mut failures = Vec::new();

    for seed in seeds(4) {
        let random = &mut SplitMix64::new(seed);
        let sites = [(); 8].map(|()| {
            random_block(random, 4) + pick(random, &["file_server", "reverse_proxy {app}"])
        });
        let both = beside_caddy(&sites.each_ref().map(|site| format!("{NAMED_MATCHERS}{site}")));
        let [ours, theirs] = both.ports.each_ref().map(ReservedPort::addr);

        for (at, site) in sites.iter().enumerate() {
            for _ in 0..100 {
                let request = TestRequest::random(random, &[&format!("{at}.test")], PATHS);
                let response = request.send(ours);
                if response.status != 200 || response.body.is_empty() {
                    continue;
                }

                served += 1;
                // 308 comes from no guard: Caddy adds or removes a slash.
                let status = request.without_dot_segments().send(theirs).status;
                // For `/a.txt/`, Caddy finds the file, and we send the page for missing files.
                let is_public_fallback = || {
                    let missing = TestRequest::get(&format!("{at}.test"), "/missing");
                    response.text() == "app.html" && missing.send(theirs).text() == "app.html"
                };
                if !matches!(status, 200 | 308) && !is_public_fallback() {
                    failures.push(format!(
                        "seed {seed}: {request:?}: {}, but {status} from\n{site}",
                        response.text()
                    ));
                    break;
                }
            }
        }
    }

    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    assert!(served > 300, "rejecting everything proves nothing");
}
