//! Routes that name the same file share its content and its cache.

use evenkeel_testkit::{Client, Config, TempDir};

use crate::real::http::credential_files::BCRYPT;
use crate::support::{run_in, start};

fn routes(count: usize, guard: &str) -> Config {
    (0..count).fold(Config::http().workers(1), |config, number| {
        config.route(format!("path = '/{number}'"), format!("respond.status = 200\n{guard}"))
    })
}

#[test]
fn a_thousand_routes_hold_one_copy_of_a_file() {
    let dir = TempDir::new();
    let users: String = (0..1_000).map(|number| format!("user{number}:{BCRYPT}\n")).collect();
    let keys = include_str!("../tokens/one.json").to_owned() + &" ".repeat(100_000);
    let memory = |guard: &str| start(routes(1_000, guard)).memory_bytes() >> 20;
    let base = memory("max_requests = 9");
    let added_mib = [("basic_auth.users", users), ("jwt.jwks", keys)].map(|(key, text)| {
        memory(&format!("{key} = {:?}", dir.write("file", &text))).saturating_sub(base)
    });
    // A copy for each route would take 100 MiB.
    assert!(added_mib.iter().all(|added| *added < 30), "{added_mib:?}");
}

#[test]
fn a_password_is_cached_for_all_routes_until_its_file_changes() {
    const ANNA: &str = "authorization: Basic YW5uYTpzZWNyZXQ=";
    let dir = TempDir::new();
    let guard = |file: &str, user: &str| {
        format!("basic_auth.users = {:?}", dir.write(file, &format!("{user}:{BCRYPT}")))
    };
    let other = format!("respond.status = 200\n{}", guard("others", "otto"));
    let proxy = start(routes(2, &guard("users", "anna")).route("path = '/other'", other));
    let status = |path: &str| {
        let mut client = Client::connect(proxy.web());
        client.send(format!("GET {path} HTTP/1.1\r\nhost: a\r\n{ANNA}\r\n\r\n"));
        client.response("GET").status
    };
    assert_eq!(["/0", "/other"].map(status), [200, 401]);
    let admin = format!("unix:{}/admin.sock", proxy.dir().display());
    let url = format!("http://{}/1", proxy.web());
    let (_, output) =
        run_in(dir.path(), &["explain", "--live", "--api", &admin, "-H", ANNA, "GET", &url]);
    assert!(output.contains("anna has the right password"), "{output}");
    guard("users", "otto");
    proxy.admin.reload();
    assert_eq!(["/0", "/1"].map(status), [401, 401]);
}
