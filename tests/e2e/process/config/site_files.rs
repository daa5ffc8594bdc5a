//! Sites and whole files that are changed through the admin API.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};

use evenkeel_admin_api::{ConfigFile, FilePlan, SavedSite, Site};
use evenkeel_testkit::{AdminClient, Config, Evenkeel, Response, WAIT_TIMEOUT, reserve_port};

use crate::process::helpers::run_cli_on;
use crate::support::{run_in, start};

const SITES: &str = "/api/v1/sites";
const SHOP: &str = "/api/v1/sites/shop.test";
const FILES: &str = "/api/v1/config/files";
const SHOP_FILE: &str = "/api/v1/config/files/sites%2Fshop.toml";

const SHOP_TEXT: &str = r#"# The shop.
[site."shop.test"]
listener = "web"
aliases = ["a.shop.test"]
redirect_from = "www.shop.test"
targets = ["127.0.0.1:1"] # blue
allow = ["127.0.0.0/8"]
route = [{ when.path = "/open", skip_guards = ["allow"] }]
"#;

const NEW_SITE: &str =
    r#"{"address": "new.test", "keys": {"listener": "web", "respond": {"status": 204}}}"#;

fn start_with_shop(config: Config) -> Evenkeel {
    let proxy = start(config.top_level("include = 'sites/*.toml'"));
    fs::create_dir(proxy.dir().join("sites")).unwrap();
    fs::write(proxy.dir().join("sites/shop.toml"), SHOP_TEXT).unwrap();
    proxy.admin.reload();
    proxy
}

fn config() -> Config {
    Config::http().target("127.0.0.1:9")
}

fn read(proxy: &Evenkeel, name: &str) -> Option<String> {
    fs::read_to_string(proxy.dir().join(name)).ok()
}

fn change(proxy: &Evenkeel, method: &str, path: &str, body: &str) -> FilePlan {
    serde_json::from_slice(&proxy.admin.change(method, path, body).body).unwrap()
}

fn put_file(admin: &AdminClient, path: &str, etag: &str, text: &str) -> Response {
    let headers = [("host", "localhost"), ("content-type", "application/toml"), ("if-match", etag)];
    admin.request_with("PUT", path, &headers, text.as_bytes())
}

#[test]
fn the_list_says_where_a_site_leads_and_who_may_enter() {
    let proxy = start_with_shop(config());
    let sites: Vec<Site> = proxy.admin.read(SITES);
    let [shop] = &sites[..] else { panic!("{sites:?}") };

    let port = proxy.listener_addr("web").port();
    assert_eq!(shop.url, Some(format!("http://shop.test:{port}/")));
    assert_eq!(shop.hosts, ["shop.test", "a.shop.test"]);
    assert_eq!(shop.redirect_from, ["www.shop.test"]);
    assert_eq!(shop.targets, ["127.0.0.1:1"]);
    assert_eq!((&*shop.guards[0].key, &*shop.guards[0].values[0]), ("allow", "127.0.0.0/8"));
    assert_eq!(shop.exempt_routes, ["shop.test_open"]);
}

#[test]
fn a_new_site_gets_its_own_file_which_goes_with_it() {
    let proxy = start_with_shop(config());

    let planned = change(&proxy, "POST", &format!("{SITES}?dry_run=1"), NEW_SITE);
    assert_eq!(planned.file, "sites/new.test.toml");
    assert!(planned.plan.changes[0].contains("route new.test → respond 204"), "{planned:?}");
    assert_eq!(read(&proxy, &planned.file), None);

    let added = change(&proxy, "POST", SITES, NEW_SITE);
    assert_eq!(added.plan.changes, planned.plan.changes);
    let expected = "[site.\"new.test\"]\nlistener = \"web\"\nrespond.status = 204\n";
    assert_eq!(read(&proxy, &added.file).unwrap(), expected);
    assert_eq!(proxy.admin.reload().changes, [""; 0]);
    assert_eq!(proxy.admin.request("POST", SITES, NEW_SITE).status, 409);

    let removed = change(&proxy, "DELETE", &format!("{SITES}/new.test"), "");
    assert_eq!(removed.plan.changes, ["listener web: route new.test removed"]);
    assert_eq!(read(&proxy, &added.file), None);
}

#[test]
fn without_a_folder_for_sites_a_new_one_goes_into_the_main_file() {
    let proxy = start(config());
    let before = fs::read_to_string(proxy.config_path()).unwrap();

    let added = change(&proxy, "POST", SITES, NEW_SITE);
    assert!(read(&proxy, &added.file).unwrap().starts_with(before.trim_end()));
    assert_eq!(proxy.admin.reload().changes, [""; 0]);
    assert_eq!(proxy.admin.read::<Vec<Site>>(SITES).len(), 1);
}

#[test]
fn an_edit_changes_only_its_keys_in_the_file_the_plan_and_the_log() {
    let proxy = start_with_shop(config());
    let saved: SavedSite = proxy.admin.read(SHOP);
    assert_eq!((&*saved.file, &*saved.address), ("sites/shop.toml", "shop.test"));

    let edited = change(&proxy, "PATCH", SHOP, r#"{"allow": ["127.0.0.0/8", "10.0.0.0/8"]}"#);
    let line = "listener web: route shop.test: allow 10.0.0.0/8 added";
    assert_eq!(edited.plan.changes, [line]);
    assert!(proxy.wait_stderr(line, WAIT_TIMEOUT).is_some(), "{}", proxy.stderr());

    let expected = SHOP_TEXT.replace("/8\"]", "/8\", \"10.0.0.0/8\"]");
    assert_eq!(read(&proxy, &saved.file).unwrap(), expected);
    assert_eq!(proxy.admin.reload().changes, [""; 0]);
}

#[test]
fn a_rejected_change_leaves_the_files_and_the_process_as_they_are() {
    let proxy = start_with_shop(config());
    let generation = proxy.admin.status().generation;
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    let on_taken_port =
        format!(r#"{{"address": "http://b.test:{port}", "keys": {{"pool": "app"}}}}"#);

    for (method, path, body, status) in [
        ("PATCH", SHOP, r#"{"allow": ["nonsense"]}"#, 422),
        ("PATCH", SHOP, r#"{"tragets": []}"#, 422),
        ("PATCH", SHOP, r#"{"allow": [null]}"#, 400),
        ("PATCH", SHOP, r#"{"health": {"check": "exec", "command": ["/bin/true"]}}"#, 422),
        ("PATCH", "/api/v1/sites/shop.test_open", "{}", 404),
        ("POST", SITES, &NEW_SITE.replace("new.test", "../new"), 400),
        ("POST", SITES, &NEW_SITE.replace("new.test", "a.shop.test"), 422),
        ("POST", SITES, &on_taken_port, 409),
    ] {
        let response = proxy.admin.request(method, path, body);
        assert_eq!(response.status, status, "{body}: {}", response.text());
    }

    assert_eq!(read(&proxy, "sites/shop.toml").unwrap(), SHOP_TEXT);
    assert_eq!(fs::read_dir(proxy.dir().join("sites")).unwrap().count(), 1);
    let status = proxy.admin.status();
    assert_eq!(status.generation, generation);
    assert!(!format!("{:?}", status.problems).contains("Reload"), "{:?}", status.problems);
}

#[test]
fn a_plan_warns_that_unsaved_changes_are_undone() {
    let proxy = start_with_shop(config());
    proxy.admin.add_target("app", "127.0.0.1:8");

    let plan = change(&proxy, "PATCH", &format!("{SHOP}?dry_run=1"), "{}").plan;
    assert_eq!(plan.changes, ["pool app: target 127.0.0.1:8 removed"]);
    assert!(plan.warnings.concat().contains("not saved"), "{plan:?}");
}

#[test]
fn a_file_is_replaced_only_by_a_valid_text_that_is_based_on_it() {
    let proxy = start_with_shop(config());
    let files: Vec<ConfigFile> = proxy.admin.read(FILES);
    assert_eq!((&*files[1].name, files[1].text.as_deref()), ("sites/shop.toml", Some(SHOP_TEXT)));

    let etag = files[1].etag.as_deref().unwrap();
    let edited = SHOP_TEXT.replace(":1\"] # blue", ":2\"] # green");
    assert_eq!(put_file(&proxy.admin, SHOP_FILE, etag, "[site").status, 422);
    assert_eq!(put_file(&proxy.admin, &format!("{FILES}/other.toml"), "*", "").status, 404);
    assert_eq!(put_file(&proxy.admin, SHOP_FILE, etag, &edited).status, 200);
    assert_eq!(put_file(&proxy.admin, SHOP_FILE, etag, SHOP_TEXT).status, 412);

    assert_eq!(read(&proxy, "sites/shop.toml").unwrap(), edited);
    assert_eq!(proxy.admin.targets("shop.test")[0].address, "127.0.0.1:2");
}

#[test]
fn an_unknown_caller_cannot_use_the_rights_of_the_process() {
    let port = reserve_port();
    let bind = &*port.to_string();
    let config = config().append(format!("[admin]\nbind = '{bind}'")).add_pool("api", [bind], "");
    let proxy = start_with_shop(config.add_listener("relay", "tcp", "api", ""));
    let relayed = AdminClient::new(proxy.listener_addr("relay"), None);

    let folder = r#"{"files": {"root": "/usr/share"}}"#;
    for keys in [folder, r#"{"targets": ["${HOME}"]}"#, r#"{"max_requests": 5}"#] {
        assert_eq!(relayed.request("PATCH", SHOP, keys).status, 403, "{keys}");
    }
    assert_eq!(proxy.admin.request("PATCH", SHOP, folder).status, 200);

    assert_eq!(relayed.request("GET", FILES, "").status, 403);
    assert!(proxy.admin.read::<Vec<ConfigFile>>(FILES)[1].text.is_some());
    assert_eq!(put_file(&relayed, SHOP_FILE, "*", SHOP_TEXT).status, 403);
}

#[test]
fn a_plan_is_outdated_by_a_change_of_anything_that_it_has_read() {
    let proxy = start_with_shop(config());
    let write = |name: &str, text: &str| fs::write(proxy.dir().join(name), text).unwrap();
    let other =
        "[site.'other.test']\nlistener = 'web'\nrespond = { status = 200, file = 'page.txt' }\n";
    write("page.txt", "one");
    write("sites/other.toml", &format!("{other}allow = []"));
    proxy.admin.reload();

    let patch = r#"{"max_requests": 5}"#;
    let plan = || proxy.admin.change("PATCH", &format!("{SHOP}?dry_run=1"), patch);
    let save = |plan: &Response| {
        let etag = plan.header("etag").unwrap();
        let headers =
            [("host", "localhost"), ("content-type", "application/json"), ("if-match", etag)];
        proxy.admin.request_with("PATCH", SHOP, &headers, patch.as_bytes()).status
    };
    let status_of_other = || {
        let mut client = evenkeel_testkit::Client::connect(proxy.web());
        client.send("GET / HTTP/1.1\r\nhost: other.test\r\n\r\n");
        client.response("GET").status
    };

    let changes: [&dyn Fn(); 5] = [
        &|| write("sites/other.toml", other),
        &|| write("sites/new.toml", "[pool.new]\ntargets = []"),
        &|| write("page.txt", "two"),
        &|| write("page.txt", "three"),
        &|| proxy.admin.add_target("app", "127.0.0.1:8"),
    ];
    for change in changes {
        let shown = plan();
        change();
        assert_eq!((save(&shown), status_of_other()), (412, 403));
        assert_eq!(read(&proxy, "sites/shop.toml").unwrap(), SHOP_TEXT);
    }
    assert_eq!((save(&plan()), status_of_other()), (200, 200));
}

#[test]
fn each_way_of_saving_writes_utf8_and_keeps_the_owner_and_the_links_of_a_file() {
    let proxy = start_with_shop(config());
    let path = proxy.dir().join("sites/shop.toml");
    // Only root can give a file away.
    let _ = chown(&path, Some(1234), Some(5678));
    fs::set_permissions(&path, PermissionsExt::from_mode(0o640)).unwrap();
    let access =
        || path.metadata().map(|file| (file.uid(), file.gid(), file.mode(), file.nlink())).unwrap();

    let encodings: [fn(&str) -> Vec<u8>; 3] = [
        |text| format!("\u{feff}{text}").replace('\n', "\r\n").into(),
        |text| text.replace('\n', "\r").into(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
    ];
    for (round, encode) in encodings.into_iter().enumerate() {
        fs::write(&path, encode(SHOP_TEXT)).unwrap();
        let before = access();

        change(&proxy, "PATCH", SHOP, r#"{"max_requests": 5}"#);
        run_cli_on(&proxy, &["target", "add", "shop.test", "127.0.0.1:2", "--save"])
            .expect_success();
        run_cli_on(&proxy, &["route", "set", "web", "shop.test", "max_requests=6", "--save"])
            .expect_success();

        let expected = SHOP_TEXT.replace(":1\"]", ":1\", \"127.0.0.1:2\"]") + "max_requests = 6\n";
        let line_end = if round == 0 { "\r\n" } else { "\n" };
        assert_eq!(fs::read_to_string(&path).unwrap(), expected.replace('\n', line_end), "{round}");
        assert_eq!(access(), before);
        fs::hard_link(&path, proxy.dir().join(format!("link-{round}"))).unwrap();
    }
}

#[test]
fn the_only_site_of_a_file_with_another_name_can_be_removed() {
    let proxy = start_with_shop(config());
    change(&proxy, "DELETE", SHOP, "");
    assert_eq!(proxy.admin.reload().changes, [""; 0]);
}

#[test]
fn check_reads_the_file_of_targets() {
    let dir = evenkeel_testkit::TempDir::new();
    dir.write("main.toml", "[site.'http://a.test']\ndiscover.file = 'targets.toml'");
    assert!(run_in(dir.path(), &["check", "main.toml"]).0);

    for (text, is_valid, message) in [
        ("targets = ['a:1'", false, "targets.toml: line 1: this is not TOML"),
        ("\ntargets\u{a0}= []", false, "targets.toml: line 2: this is a no-break space"),
        ("targets = ['a:1', 'b']", true, "this entry is skipped"),
        ("", true, "targets.toml is empty"),
        ("\u{feff}# Generated later.\r\n \r\n", true, "targets.toml is empty"),
    ] {
        dir.write("targets.toml", text);
        let (has_passed, output) = run_in(dir.path(), &["check", "main.toml"]);
        assert!(has_passed == is_valid && output.contains(message), "{output}");
    }
}

#[test]
fn saving_a_key_of_a_route_neither_undoes_an_edit_nor_saves_a_temporary_change() {
    let proxy = start_with_shop(config());
    let set = |words: &[&str]| {
        run_cli_on(&proxy, &[&["route", "set", "web", "shop.test"], words].concat())
    };
    set(&["allow="]).expect_success();
    let edited = format!(
        "{SHOP_TEXT}deny = '192.0.2.1'\nheaders.response.set = {{ X-A = '1', X-B = '2' }}\n"
    );
    fs::write(proxy.dir().join("sites/shop.toml"), &edited).unwrap();

    set(&["max_requests=6", "--save"]).expect_success();
    let expected = edited + "max_requests = 6\n";
    assert_eq!(read(&proxy, "sites/shop.toml").unwrap(), expected);

    proxy.admin.reload();
    set(&["headers.response.set.X-A=", "--save"]).expect_success();
    assert!(set(&["snippets=[]", "--save"]).stderr.contains("only be changed in the file"));
    assert_eq!(read(&proxy, "sites/shop.toml").unwrap(), expected.replace("X-A = '1', ", ""));
    assert_eq!(proxy.admin.reload().changes, [""; 0]);
}
