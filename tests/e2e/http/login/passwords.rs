//! A login with users and passwords: its form, its limits, and the end of its sessions.

use std::io::Write as _;
use std::process::{Command, Stdio};

use data_encoding::BASE64;
use evenkeel_testkit::{Response, TempDir, reserve_port, signal};

use super::*;
use crate::support::binary;

/// Of the password `secret`.
pub(super) const HASH: &str = "$2y$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW";
pub(super) const TEAM: &str = "login = { provider = 'team', headers.x-user = 'sub' }";
const FORM: &str = "/_login/team/start?/";
const SAME_ORIGIN: &str = "sec-fetch-site: same-origin\r\n";

/// A balancer with the login `team`, whose file has anna and ben.
pub(super) struct Team {
    dir: TempDir,
    origin: Origin,
    pub(super) proxy: Evenkeel,
    pub(super) config: String,
}

impl Team {
    /// `login` has further keys of `[login.team]`, and `site` those of the site.
    pub(super) fn new(login: &str, site: &str) -> Self {
        let (dir, origin) = (TempDir::new(), Origin::start("wiki"));
        dir.write("users", &format!("anna:{HASH}\nben:{HASH}\n"));

        let main =
            "name = 'wiki'\nsite = 'wiki'\nwhen.host = ['wiki.test', '*.pr.test']\npool = 'app'";
        let tables = format!(
            "[login.team]\nusers = '{{dir}}/users'\n{login}\n[[listener.web.route]]\n{main}\n{site}"
        );
        let config = Config::http().without_default_pool().target(&origin);
        let config = config.listener("http.trust_forwarded = true").append(dir.expand(&tables));
        Self { proxy: start_node(&config), config: config.to_string(), dir, origin }
    }

    pub(super) fn browser(&self) -> Browser {
        Browser::new(self.proxy.web())
    }

    #[track_caller]
    pub(super) fn logged_in(&self, name: &str) -> Browser {
        let mut browser = self.browser();
        assert_eq!(post(&mut browser, FORM, name, "secret", SAME_ORIGIN).status, 302);
        browser
    }

    fn seen(&self, name: &str) -> Option<String> {
        self.origin.journal().last().unwrap().header(name).map(str::to_owned)
    }

    /// Runs `evenkeel password` on the file. Returns whether it succeeds, and what it prints.
    pub(super) fn command(&self, words: &[&str], input: &str) -> (bool, String) {
        let mut command = Command::new(binary());
        command.arg("password").arg(self.dir.path().join("users")).args(words);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());

        let mut child = command.spawn().unwrap();
        // It may have ended already.
        let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
        let output = child.wait_with_output().unwrap();
        (
            output.status.success(),
            String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
        )
    }
}

pub(super) fn post(
    browser: &mut Browser,
    path: &str,
    name: &str,
    password: &str,
    fields: &str,
) -> Response {
    browser.post(path, fields, &format!("username={name}&password={password}"))
}

pub(super) fn basic(name: &str, password: &str) -> String {
    format!("authorization: Basic {}\r\n", BASE64.encode(format!("{name}:{password}").as_bytes()))
}

fn from(address: &str) -> String {
    format!("{SAME_ORIGIN}x-forwarded-for: {address}\r\n")
}

fn text(response: &Response) -> String {
    String::from_utf8_lossy(&response.body).into_owned()
}

#[test]
fn a_user_logs_in_on_the_form_and_the_application_keeps_its_authorization() {
    let team = Team::new("", TEAM);
    let mut browser = team.browser();

    let form = browser.visit("/lab?a=b%20c&d");
    let url = browser.trail.last().unwrap().replace(browser.origin, "");
    assert_eq!((form.status, &*url), (200, "/_login/team/start?/lab?a=b%20c&d"));
    assert_eq!(form.header("cache-control"), Some("no-store"));
    assert!(form.header("content-security-policy").unwrap().contains("frame-ancestors 'none'"));
    assert!(text(&form).contains("autocomplete=\"current-password\""));
    assert!(team.origin.journal().is_empty());

    let done = post(&mut browser, &url, "anna+", "secret", SAME_ORIGIN);
    assert_eq!(done.header("location"), Some("https://wiki.test/lab?a=b%20c&d"));

    for own in ["token abc", "Basic YXBwOmFwcA=="] {
        let fields = format!("authorization: {own}\r\nx-user: root\r\n");
        assert_eq!(browser.send("GET /api", &fields).status, 200);
        let seen = ["authorization", "x-user", "cookie"].map(|name| team.seen(name));
        assert_eq!(seen, [Some(own.into()), Some("anna".into()), None]);
    }

    // A second tab that still shows the form goes on.
    assert_eq!(browser.step(&url), "https://wiki.test/lab?a=b%20c&d");
    assert!(text(&browser.visit("/_login/team/logout")).contains("You are logged out"));
    assert_eq!(browser.fetch("/").status_and_reason(), (401, "login-required"));
}

#[test]
fn the_form_returns_only_within_the_site() {
    let team = Team::new("", TEAM);
    for target in ["//evil.test", "https://evil.test/", ".evil.test/", "@evil.test", "/%5Cevil", ""]
    {
        let path = format!("/_login/team/start?{target}");
        let done = post(&mut team.browser(), &path, "anna", "secret", SAME_ORIGIN);
        assert!(done.header("location").unwrap().starts_with("https://wiki.test/"), "{target}");
    }
}

#[test]
fn a_script_gets_401_and_may_send_the_password() {
    let team = Team::new("", TEAM);
    let mut script = team.browser();
    let challenge = |response: Response| {
        (response.status, response.header("www-authenticate").unwrap()[..5].to_owned())
    };

    assert_eq!(challenge(script.send("GET /", "")), (401, "Basic".into()));
    assert_eq!(challenge(script.send("GET /", &basic("anna", "wrong"))), (401, "Basic".into()));
    assert_eq!(challenge(script.send("GET /", &basic("eve", "secret"))), (401, "Basic".into()));
    // A browser would show a prompt for each of these.
    for fields in ["sec-fetch-site: same-origin\r\n", "user-agent: Mozilla/5.0\r\n"] {
        assert_eq!(challenge(script.send("GET /", fields)), (401, "Cooki".into()));
    }
    assert!(team.origin.journal().is_empty());

    // The second request finds the password in the cache.
    for _ in 0..2 {
        assert_eq!(script.post("/data", &basic("ben", "secret"), "a=b").status, 200);
        assert_eq!([team.seen("x-user"), team.seen("authorization")], [Some("ben".into()), None]);
    }

    let page = format!("accept: text/html\r\nuser-agent: Mozilla/5.0\r\n{}", basic("anna", "old"));
    let location = format!("https://wiki.test{FORM}");
    assert_eq!(script.send("GET /", &page).header("location"), Some(&*location));
}

#[test]
fn rules_and_skip_from_apply_to_users_with_passwords() {
    let site = "login = { provider = 'team', skip_from = '10.0.0.0/8' }";
    let team = Team::new("", &(site.to_owned() + &route("/admin", "login.require.sub = 'anna'")));

    assert_eq!(team.logged_in("anna").fetch("/admin").status, 200);
    assert_eq!(team.logged_in("ben").fetch("/admin").status_and_reason(), (403, "login-denied"));
    for _ in 0..2 {
        let response = team.browser().send("GET /admin", &basic("ben", "secret"));
        assert_eq!(response.status_and_reason(), (403, "login-denied"));
    }

    let own = basic("application", "own");
    assert_eq!(team.browser().send("GET /", &(from("10.0.0.1") + &own)).status, 200);
    assert!(own.contains(&team.seen("authorization").unwrap()));
}

#[test]
fn an_unknown_user_looks_like_a_wrong_password() {
    let team = Team::new("", TEAM);
    let mut browser = team.browser();
    browser.visit("/");

    let [known, unknown] = ["anna", "anne"].map(|name| {
        let mut response = post(&mut browser, FORM, name, "wrong", SAME_ORIGIN);
        response.headers.retain(|(name, _)| name != "date");
        (response.status, response.headers.clone(), text(&response).replace(name, ""))
    });
    assert_eq!(known, unknown);
    assert!(known.0 == 401 && known.2.contains("The user name or the password is wrong."));

    let shown = post(&mut browser, FORM, "%22%3E%3Cscript%3E", "wrong", SAME_ORIGIN);
    assert!(!text(&shown).contains("<script"));
    assert_eq!(post(&mut browser, FORM, &"a".repeat(5_000), "", SAME_ORIGIN).status, 413);
}

#[test]
fn the_form_cannot_be_sent_from_another_site() {
    let team = Team::new("", TEAM);
    let mut browser = team.browser();
    let form = text(&browser.visit("/"));
    let token = form.split("name=\"token\" value=\"").nth(1).unwrap().split('"').next().unwrap();
    let with_token = format!("secret&token={token}");

    for (fields, password) in [
        ("sec-fetch-site: cross-site\r\n", &*with_token),
        ("sec-fetch-site: same-site\r\n", &with_token),
        ("origin: https://evil.test\r\n", &with_token),
        ("origin: https://wiki.test:8443\r\n", &with_token),
        ("origin: null\r\n", "secret"),
        ("", "secret&token=guessed"),
    ] {
        let response = post(&mut browser, FORM, "anna", password, fields);
        assert_eq!(response.status_and_reason(), (403, "login-cross-site"), "{fields}");
        assert_eq!(browser.fetch("/").status, 401, "{fields}");
    }
    assert_eq!(post(&mut team.browser(), FORM, "anna", &with_token, "").status, 403);

    assert_eq!(post(&mut browser.clone(), FORM, "anna", &with_token, "").status, 302);
    assert_eq!(
        post(&mut browser, FORM, "anna", "secret", "origin: https://wiki.test\r\n").status,
        302
    );
}

#[test]
fn guesses_are_limited_and_lock_no_user_out() {
    let team = Team::new("", TEAM);
    let mut laptop = team.logged_in("anna");
    laptop.visit("/_login/team/logout");

    let guess = |address: &str| post(&mut team.browser(), FORM, "anna", "guess", &from(address));
    let limited =
        (0..100).map(|_| guess("192.0.2.1")).find(|response| response.status != 401).unwrap();
    assert!(limited.status == 429 && limited.header("retry-after").is_some());
    assert!(text(&limited).contains("too many wrong passwords"));

    // A further address gets less than the first, and Basic has no budget of its own.
    let further = (0..100).take_while(|_| guess("192.0.2.2").status == 401).count();
    assert!((1..10).contains(&further), "{further}");
    let as_script =
        |_| team.browser().send("GET /", &(from("192.0.2.2") + &basic("anna", "x"))).status;
    assert!((0..3).map(as_script).any(|status| status == 429));

    // Anna gets in from elsewhere, and with her own browser even from the stranger's address.
    assert_eq!(post(&mut team.browser(), FORM, "anna", "secret", &from("192.0.2.3")).status, 302);
    assert_eq!(post(&mut laptop, FORM, "anna", "secret", &from("192.0.2.1")).status, 302);
}

#[test]
fn the_command_ends_only_that_users_sessions_on_all_nodes() {
    let team = Team::new("secret.env = 'SECRET'", TEAM);
    let other = launch(&team.config).env("SECRET", &"s".repeat(32)).start();
    let statuses = |browser: &Browser| {
        [&team.proxy, &other]
            .map(|node| Browser { proxy: node.web(), ..browser.clone() }.fetch("/").status)
    };
    let as_script = |name, password| team.browser().send("GET /", &basic(name, password)).status;

    let [anna, ben] = ["anna", "ben"].map(|name| team.logged_in(name));
    let [mut annas_socket, mut bens_socket] = [&anna, &ben].map(Browser::open_websocket);
    assert_eq!((statuses(&anna), as_script("anna", "secret")), ([200; 2], 200));

    assert_eq!(
        team.command(&["anna"], "new one\r\n"),
        (true, "Changed the password of anna.\n".into())
    );
    wait_until("the end of the session", WAIT_TIMEOUT, || statuses(&anna) == [401; 2]);
    assert_eq!([as_script("anna", "secret"), as_script("anna", "new one")], [401, 200]);
    annas_socket.wait_for_close();
    assert!(statuses(&ben) == [200; 2] && bens_socket.echoes());

    assert_eq!(team.command(&["ben", "--remove"], ""), (true, "Removed the user ben.\n".into()));
    wait_until("the end of the session", WAIT_TIMEOUT, || statuses(&ben) == [401; 2]);
    bens_socket.wait_for_close();
}

#[test]
fn another_port_passes_the_session_cookie_only_to_the_listener_with_the_login() {
    let (origin, port) = (Origin::start("wiki"), reserve_port());
    let config = Config::http()
        .bind([&port])
        .target(&origin)
        .listener("http.trust_forwarded = true")
        .route("host = 'wiki.test'", format!("pool = 'app'\nlogin.hashes.anna = '{HASH}'"))
        .add_pool("inner", [&port], "")
        .add_listener("other", "http", "app", "")
        .add_listener("front", "http", "inner", "http.trust_forwarded = true");
    let proxy = launch(config).start();
    let mut browser = Browser::new(proxy.web());
    post(&mut browser, "/_login/users/start?/", "anna", "secret", SAME_ORIGIN);

    for listener in ["other", "front"] {
        browser.proxy = proxy.listener_addr(listener);
        assert_eq!(browser.fetch("/").status, 200, "{listener}");
        assert_eq!(origin.journal().last().unwrap().header("cookie"), None, "{listener}");
    }

    // The target may be another balancer with a login of its own.
    browser.proxy = proxy.listener_addr("other");
    browser.cookies.insert("evenkeel-login-session-inner".into(), "a".into());
    browser.fetch("/");
    let received = origin.journal().last().unwrap();
    assert_eq!(received.header("cookie"), Some("evenkeel-login-session-inner=a"));
}

#[test]
fn the_command_creates_a_file_and_rejects_bad_input() {
    let team = Team::new("", TEAM);
    let path = team.dir.path().join("users");
    let mut script = team.logged_in("anna");
    std::fs::remove_file(&path).unwrap();
    assert_eq!(team.command(&["Zoë B"], "grün"), (true, "Added the user Zoë B.\n".into()));
    wait_until("the new file", WAIT_TIMEOUT, || script.clone().fetch("/").status == 401);
    assert_eq!(script.send("GET /", &basic("Zoë B", "grün")).status, 200);

    let before = std::fs::read(&path).unwrap();
    for (words, input, message) in [
        (&["a:b"][..], "secret", "colon"),
        (&["anna"], "", "1 to 72 bytes"),
        (&["anna"], "two\nlines", "one line"),
        (&["anna"], &"x".repeat(73), "1 to 72 bytes"),
        (&["anna", "--remove"], "", "there is no user"),
    ] {
        let (is_ok, said) = team.command(words, input);
        assert!(!is_ok && said.contains(message), "{said}");
        assert_eq!(std::fs::read(&path).unwrap(), before);
    }
}

#[test]
fn users_can_be_written_in_the_site_and_outlast_a_restart() {
    let (origin, dir, port) = (Origin::start("wiki"), TempDir::new(), reserve_port());
    let config = |users: &[&str]| {
        let hashes: String =
            users.iter().map(|name| format!("login.hashes.{name} = '{HASH}'\n")).collect();
        let config =
            Config::http().bind([&port]).target(&origin).listener("http.trust_forwarded = true");
        let config = config.route("host = 'wiki.test'", format!("pool = 'app'\n{hashes}"));
        config.top_level(dir.expand("state_dir = '{dir}'"))
    };

    let proxy = launch(config(&["anna"])).start();
    let mut browser = Browser::new(proxy.web());
    post(&mut browser, "/_login/users/start?/", "anna", "secret", SAME_ORIGIN);
    proxy.reload(config(&["anna", "ben"]));
    assert_eq!(browser.fetch("/").status, 200);

    proxy.signal(signal::SIGTERM);
    proxy.wait_exit(WAIT_TIMEOUT);
    let proxy = launch(config(&["anna", "ben"])).start();
    assert_eq!(browser.fetch("/").status, 200);

    proxy.reload(config(&["ben"]));
    assert_eq!(browser.fetch("/").status, 401);
}
