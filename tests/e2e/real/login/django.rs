//! django-oauth-toolkit, which builds its issuer from `Host`, on the default ports of a namespace.

use std::process::Command;

use evenkeel_testkit::{
    Client, Config, ExternalProcess, Netns, Origin, ReadyCheck, TempDir, TestCa, command, need,
    python_with, skip,
};

use super::FOLDER;
use crate::real::helpers::stdout_of;
use crate::support::start;

#[test]
#[ignore = "needs django-oauth-toolkit"]
fn users_log_in_on_the_default_ports() {
    need!("curl");
    let Some(python) = python_with("oauth2_provider") else {
        skip!("django-oauth-toolkit is not installed")
    };
    let Ok(netns) = Netns::new() else { skip!("no network namespace can be created") };

    netns.enter(|| {
        let dir = TempDir::new();
        let authority = TestCa::new("Provider");
        authority.issue(&["127.0.0.1"]).write_separately(dir.path(), "server");
        dir.write("ca.pem", &authority.pem());
        dir.write("client-secret", "a+secret/with+more/than+32/bytes+in/Base64==");

        let mut provider = Command::new(&python);
        provider.arg(format!("{FOLDER}/django_provider.py")).arg(dir.path());
        let _provider = ExternalProcess::spawn(provider, &ReadyCheck::Prints("listening".into()));

        for keys in [
            "client_id = 'RS256'\nopenid = 'https://127.0.0.1/o'",
            "client_id = 'HS256'\nopenid = 'http://127.0.0.1/o'",
            "client_id = 'RS256'\nopenid = 'https://127.0.0.1:443/o'",
            "client_id = 'RS256'\nopenid = 'http://127.0.0.1/o'\nissuer = 'https://127.0.0.1/o'",
        ] {
            assert_logs_in(&dir, keys);
        }
    });
}

/// `keys` are those of `[login.staff]`.
fn assert_logs_in(dir: &TempDir, keys: &str) {
    let origin = Origin::start("wiki");
    let login =
        "login = { provider = 'staff', require.groups = 'editors', headers.x-user = 'email' }";
    let jwt =
        dir.expand("jwt = { openid = 'https://127.0.0.1/o', audience = 'a', ca = '{dir}/ca.pem' }");
    let files = dir.expand("client_secret.file = '{dir}/client-secret'\nca = '{dir}/ca.pem'");
    let config = Config::http()
        .bind(["127.0.0.1:8080"])
        .target(&origin)
        .route("path = '/page'", format!("pool = 'app'\n{login}"))
        .route("path = '/api'", format!("pool = 'app'\n{jwt}"))
        .append(format!("[login.staff]\n{keys}\n{files}"));
    let proxy = start(config);

    let mut browser = command("curl");
    browser.args(["--silent", "--location", "--max-time", "60", "--noproxy", "*", "--cookie", ""]);
    browser.args(["--header", "accept: text/html", "--cacert", &dir.expand("{dir}/ca.pem")]);
    let page = stdout_of(&browser.arg("http://127.0.0.1:8080/page").output().unwrap());

    let Some(seen) = origin.journal().last() else { panic!("{keys}: {page}\n{}", proxy.stderr()) };
    assert_eq!(seen.header("x-user"), Some("anna@example.com"), "{keys}");

    // Without the provider's keys, the reason would be `keys-missing`.
    let mut client = Client::connect(proxy.web());
    client.send("GET /api HTTP/1.1\r\nhost: a\r\nauthorization: Bearer a.b.c\r\n\r\n");
    assert_eq!(client.response("GET").status_and_reason(), (401, "token-malformed"));
}
