//! `challenge`: who gets a puzzle, and what its solution earns.

use std::time::Duration;

use evenkeel_auth::challenge::{NUMBERS, solves};
use evenkeel_test_harness::http_proxy::{
    Message, OK_RESPONSE, Peer, SINGLE_SLOT_TARGET, accept, connect, run_scenario,
};
use evenkeel_test_support::memory::{Simulation, settle};
use tokio::time::Instant;

const BROWSER: &str = "accept: text/html\r\nsec-fetch-dest: document\r\n";
const CHALLENGED: (u16, &str) = (503, "challenged");
const PASSWORD_KEYS: &str = "basic_auth.hashes.anna = '{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M='";

/// `keys` are those of the route for the host `a`, whose `/open` has none.
fn config(keys: &str) -> String {
    format!(
        "{SINGLE_SLOT_TARGET}\nlimits.fair = true\n\
         [listener.front.http]\ntrust_forwarded = ['0.0.0.0/0']\n\
         [[listener.front.route]]\nwhen.host = 'a'\npool = 'app'\n{keys}\n\
         [[listener.front.route]]\nwhen = {{ host = 'a', path = '/open' }}\npool = 'app'\n\
         [[listener.front.route]]\nname = 'sorry'\nwhen.handed_over = true\nrespond.body = 'sorry'\nrespond.status = 200"
    )
}

/// `line` is like `GET a/path`.
async fn send(world: &Simulation, network: u8, line: &str, fields: &str) -> Peer {
    let (method, url) = line.split_once(' ').unwrap();
    let (host, path) = url.split_once('/').unwrap();
    let fields = format!("host: {host}\r\nx-forwarded-for: 198.51.{network}.1\r\n{fields}");

    let client = connect(world);
    client.send(format!("{method} /{path} HTTP/1.1\r\n{fields}\r\n")).await;
    settle().await;
    client
}

async fn ask(world: &Simulation, network: u8, line: &str, fields: &str) -> Message {
    send(world, network, line, fields).await.read_response().await
}

/// Returns the request as the target has got it.
async fn forward(world: &Simulation, network: u8, line: &str, fields: &str) -> Message {
    let mut client = send(world, network, line, fields).await;
    let mut target = accept(world).await;
    let request = target.read_request().await;

    target.send("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n").await;
    assert_eq!(client.read_response().await.status(), 200);
    request
}

/// Does what the page's script does, and returns the field with the cookie.
async fn solve(world: &Simulation, page: &Message) -> String {
    let html = str::from_utf8(&page.body).unwrap();
    let puzzle = html.split("data-puzzle=\"").nth(1).unwrap().split('"').next().unwrap();
    let numbers = (0..).filter(|number| solves(puzzle, *number)).take(NUMBERS);
    let solution = numbers.fold(puzzle.to_owned(), |text, number| format!("{text}.{number}"));

    let wrong =
        ask(world, 9, "GET a/", &format!("x-evenkeel-solution: {puzzle}.1.2.3.4\r\n")).await;
    assert_eq!((wrong.status_and_reason(), wrong.field("set-cookie")), (CHALLENGED, None));

    let response = ask(world, 9, "GET a/", &format!("x-evenkeel-solution: {solution}\r\n")).await;
    assert_eq!(response.status_and_reason(), (200, "challenge-solved"));
    assert_eq!(response.field("cache-control"), Some("no-store"));

    let (cookie, attributes) = response.field("set-cookie").unwrap().split_once("; ").unwrap();
    assert!(attributes.contains("HttpOnly"));
    format!("cookie: theme=dark; {cookie}\r\n")
}

#[test]
fn a_strangers_browser_gets_a_puzzle_in_place_of_a_wait_and_then_goes_first() {
    for keys in ["", "cache.ttl = '1m'", "next_route.503 = 'sorry'"] {
        run_scenario(&config(&format!("challenge.when = 'busy'\n{keys}")), async |world| {
            // A calm site shows none.
            forward(world, 1, "GET a/calm", BROWSER).await;

            let _first = send(world, 2, "GET a/first", "").await;
            let mut target = accept(world).await;
            target.read_request().await;

            let begun = Instant::now();
            let page = ask(world, 3, "GET a/page", BROWSER).await;
            assert_eq!(page.status_and_reason(), CHALLENGED, "{keys}");
            assert!((250..300).contains(&begun.elapsed().as_millis()));
            assert_eq!(page.field("cache-control"), Some("no-store"));

            // The pass holds at another address.
            let cookie = solve(world, &page).await;
            let _stranger = send(world, 4, "GET a/stranger", "").await;
            let _visitor = send(world, 5, "GET a/page", &format!("{BROWSER}{cookie}")).await;
            tokio::time::sleep(Duration::from_millis(500)).await;

            for path in ["/page", "/stranger"] {
                target.send(OK_RESPONSE).await;
                let request = target.read_request().await;
                assert!(request.head.starts_with(&format!("GET {path} ")), "{keys}: {request:?}");
                assert!(!request.head.contains("evenkeel-pass"));
            }
            target.send(OK_RESPONSE).await;
        });
    }
}

#[test]
fn all_other_clients_of_a_busy_site_wait_in_the_queue() {
    let keys = "challenge = { except = '198.51.7.0/24' }";
    run_scenario(&config(keys), async |world| {
        forward(world, 1, "GET a/", "").await;
        let _first = send(world, 2, "GET a/", "").await;
        let mut target = accept(world).await;
        target.read_request().await;

        for (network, line, fields) in [
            (1, "GET a/", BROWSER),
            (7, "GET a/", BROWSER),
            (3, "POST a/", BROWSER),
            (3, "GET a/", "accept: text/html\r\n"),
            (3, "GET a/", "sec-fetch-dest: image\r\n"),
            (3, "GET a/", "accept: text/html\r\nsec-fetch-dest: iframe\r\n"),
            (3, "GET a/open", BROWSER),
        ] {
            let begun = Instant::now();
            let response = ask(world, network, line, fields).await;

            assert!(
                response.status_and_reason().1.starts_with("queue-"),
                "{network} {line} {fields}"
            );
            assert!(begun.elapsed() >= Duration::from_secs(1));
        }
        target.send(OK_RESPONSE).await;
    });
}

#[test]
fn always_needs_a_pass_which_no_target_of_its_host_sees() {
    let keys = "challenge = { when = 'always', except = '198.51.7.0/24' }\n\
                headers.response.set = { cache-control = 'max-age=60', content-security-policy = 'a' }";
    run_scenario(&config(keys), async |world| {
        let program = ask(world, 1, "GET a/", "").await;
        assert_eq!(program.status_and_reason(), CHALLENGED);
        assert_eq!(program.field("content-type"), Some("application/json"));

        let page = ask(world, 1, "GET a/", BROWSER).await;
        assert_eq!(page.field("cache-control"), Some("no-store"));
        assert_eq!(page.field("content-security-policy"), None);

        let cookie = solve(world, &page).await;
        for url in ["GET a/", "GET a/open"] {
            assert_eq!(forward(world, 1, url, &cookie).await.field("cookie"), Some("theme=dark"));
        }
        assert!(forward(world, 1, "GET other/", &cookie).await.head.contains("evenkeel-pass"));

        let forged = cookie.replace("=A", "=B");
        assert_eq!(ask(world, 1, "GET a/", &forged).await.status_and_reason(), CHALLENGED);
        forward(world, 7, "GET a/", "").await;
        forward(world, 1, "POST a/", "").await;
    });
}

#[test]
fn header_rules_remove_neither_the_pass_nor_the_permission_for_the_script() {
    let keys = "challenge.when = 'always'\nheaders.response.set.content-security-policy = 'a'";

    run_scenario(
        &config(&format!("{keys}\nheaders.response.remove = 'set-cookie'")),
        async |world| {
            let cookie = solve(world, &ask(world, 1, "GET a/", BROWSER).await).await;
            forward(world, 1, "GET a/", &cookie).await;
        },
    );
    run_scenario(&config(&format!("{keys}\nheaders.response.remove = 'x-*'")), async |world| {
        assert_eq!(ask(world, 1, "GET a/", BROWSER).await.field("content-security-policy"), None);
    });
}

#[test]
fn guards_run_first() {
    run_scenario(&config(&format!("challenge.when = 'always'\n{PASSWORD_KEYS}")), async |world| {
        for fields in [BROWSER, "x-evenkeel-solution: a\r\n"] {
            assert_eq!(
                ask(world, 1, "GET a/", fields).await.status_and_reason(),
                (401, "credentials-missing")
            );
        }
    });
}

#[test]
fn only_a_browsers_request_for_a_manifest_needs_no_pass() {
    const MANIFEST: &str = "sec-fetch-dest: manifest\r\n";

    run_scenario(&config("challenge.when = 'always'"), async |world| {
        for url in ["GET a/site.webmanifest", "GET a/app/manifest.json?v=2"] {
            forward(world, 1, url, MANIFEST).await;
            assert_eq!(ask(world, 1, url, BROWSER).await.status_and_reason(), CHALLENGED);
        }
        for url in ["GET a/log", "GET a/log?manifest.json"] {
            assert_eq!(ask(world, 1, url, MANIFEST).await.status_and_reason(), CHALLENGED);
        }
    });
}
