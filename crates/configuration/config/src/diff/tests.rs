use super::*;
use crate::{EmptySource, load};

const BASE: &str = r#"
grace = "30s"

[listener.web]
bind = [":80", ":81"]
protocol = "http"
pool = "app"

[[listener.web.route]]
when = { path = "/a" }
pool = "app"

[[listener.web.route]]
when = { path = "/b" }
pool = "app"

[pool.app]
targets = ["10.0.0.1:80", "10.0.0.2:80"]

[pool.old]
targets = []
"#;

fn config(text: &str) -> Config {
    load(text, "x.toml", &EmptySource).unwrap_or_else(|problems| panic!("{problems}"))
}

#[track_caller]
fn changes(edits: &[(&str, &str)], expected: &[&str]) {
    let mut text = BASE.to_owned();
    for (from, to) in edits {
        assert!(text.contains(from), "{from}");
        text = text.replace(from, to);
    }
    let old = config(BASE);
    let new = config(&text);
    let lines = |changes: Vec<Change>| changes.iter().map(ToString::to_string).collect::<Vec<_>>();
    assert_eq!(lines(diff(&old, &new)), expected);
    assert_eq!(diff(&new, &old).is_empty(), expected.is_empty());
    assert!(diff(&new, &new).is_empty());
}

#[test]
fn equivalent_values_are_no_change() {
    changes(&[("grace = \"30s\"", "grace = \"30000ms\"")], &[]);
    changes(&[("[pool.old]\ntargets = []", "[pool.old]\ntargets = []\nmax_idle = 1024")], &[]);
    changes(&[("\n[pool.app]", "\n[admin]\n[workers]\ncount = \"auto\"\n[pool.app]")], &[]);
}

#[test]
fn target_changes_are_reported_individually() {
    changes(
        &[("\"10.0.0.2:80\"", "\"10.0.0.2:80\", \"10.0.0.3:80\"")],
        &["pool app: target 10.0.0.3:80 added"],
    );
    changes(&[("\"10.0.0.1:80\", ", "")], &["pool app: target 10.0.0.1:80 removed"]);
    changes(
        &[(
            "\"10.0.0.2:80\"",
            "{ address = \"10.0.0.2:80\", weight = 3, priority = 1, max_connections = 9 }",
        )],
        &[
            "pool app: target 10.0.0.2:80 weight 1 → 3",
            "pool app: target 10.0.0.2:80 priority 0 → 1",
            "pool app: target 10.0.0.2:80 max_connections unlimited → 9",
        ],
    );
    changes(
        &[("\"10.0.0.1:80\", \"10.0.0.2:80\"", "\"10.0.0.2:80\", \"10.0.0.1:80\"")],
        &["pool app: targets reordered"],
    );
}

#[test]
fn pools_and_listeners_come_go_and_change() {
    changes(&[("[pool.old]\ntargets = []", "")], &["pool old: removed"]);
    changes(
        &[("[pool.old]", "[pool.new]\ntargets = [\"a:1\"]\n[pool.old]")],
        &["pool new: added with 1 target"],
    );
    changes(
        &[(
            "[pool.old]",
            "[listener.db]\nbind = \":5432\"\nprotocol = \"tcp\"\npool = \"old\"\n[pool.old]",
        )],
        &["listener db: added: tcp on :5432 → pool old"],
    );
    changes(
        &[
            (
                "[pool.app]\n",
                "[pool.app]\nalgorithm = \"maglev\"\nemergency = \"b:1\"\n[pool.app.health]\n[pool.app.limits]\npending = 5\n[pool.old.x]\n",
            ),
            ("[pool.old.x]\n", ""),
            (
                "[pool.app.limits]\npending = 5\ntargets = [\"10.0.0.1:80\", \"10.0.0.2:80\"]",
                "[pool.app.limits]\npending = 5",
            ),
            (
                "emergency = \"b:1\"",
                "emergency = \"b:1\"\ntargets = [\"10.0.0.1:80\", \"10.0.0.2:80\"]",
            ),
        ],
        &[
            "pool app: algorithm round-robin → maglev",
            "pool app: emergency none → b:1",
            "pool app: health added",
            "pool app: limits.pending 1000 → 5",
        ],
    );
    changes(&[("[pool.app]\n", "[pool.app]\npassive = false\n")], &["pool app: passive removed"]);
    changes(
        &[
            ("[\":80\", \":81\"]", "[\":80\", \":82\"]"),
            ("protocol = \"http\"", "protocol = \"http\"\nallow = []\ndeny = \"10.0.0.0/8\""),
        ],
        &[
            "listener web: bind :82 added",
            "listener web: bind :81 removed",
            "listener web: allow none → []",
            "listener web: deny 10.0.0.0/8 added",
        ],
    );
}

#[test]
fn routes_are_identified_by_their_conditions() {
    changes(
        &[(
            "when = { path = \"/b\" }\npool = \"app\"",
            "when = { path = \"/b\" }\nrespond = { status = 403 }",
        )],
        &["listener web: route path=/b: pool app → respond 403"],
    );
    changes(
        &[("when = { path = \"/b\" }", "when = { path = \"/c\" }")],
        &["listener web: route path=/c → pool app added", "listener web: route path=/b removed"],
    );
    changes(
        &[("\"/a\" }", "\"/a\" }\nname = \"a\"")],
        &["listener web: route a → pool app added", "listener web: route path=/a removed"],
    );
    changes(
        &[("\"/a\"", "\"/x\""), ("\"/b\"", "\"/a\""), ("\"/x\"", "\"/b\"")],
        &["listener web: routes reordered"],
    );
}

#[test]
fn a_changed_route_shows_only_the_keys_that_changed() {
    const ROUTE: &str = "[[listener.web.route]]
        name = 'shop'
        when = { host = 'a.test', path = '/shop/**' }
        respond = { status = 200, body = 'hello' }
        allow = ['10.0.0.0/8', '192.168.0.0/16']
        headers.response.set = { x-a = '1', x-b = '2' }
        max_requests = 5";
    let with = |route: &str| config(&format!("{BASE}{route}"));

    for (from, to, expected) in [
        ("= 5", "= 6", &["max_requests 5 → 6"][..]),
        (
            "max_requests = 5",
            "compress = false",
            &["compress unset → false", "max_requests 5 → unset"],
        ),
        ("'2'", "'3'", &["headers.response.set.x-b 2 → 3"]),
        ("200", "404", &["respond.status 200 → 404"]),
        ("/shop", "/buy", &["when.path /shop/** → /buy/**"]),
        ("'a.test'", "['a.test', 'b.test']", &["when.host b.test added"]),
        ("192.168.", "172.16.", &["allow 172.16.0.0/16 added", "allow 192.168.0.0/16 removed"]),
        (
            "respond = { status = 200, body = 'hello' }",
            "pool = 'app'",
            &["respond 200 \"hello\" → pool app"],
        ),
    ] {
        let changes = diff(&with(ROUTE), &with(&ROUTE.replace(from, to)));
        let lines: Vec<_> =
            changes.iter().map(|change| change.what.trim_start_matches("route shop: ")).collect();
        assert_eq!(lines, expected);
    }
}

#[test]
fn only_credentials_are_hidden() {
    for (keys, expected) in [
        ("headers.request.set.x-api-key = '@'", "headers.request.set.x-api-key changed"),
        ("headers.request.set.x-a = 'Bearer @'", "headers.request.set.x-a changed"),
        ("headers.request.set.x-a = '@'", "headers.request.set.x-a 1 → 2"),
        ("timeouts.send = '@s'", "timeouts.send 1s → 2s"),
    ] {
        let route = format!("{BASE}[[listener.web.route]]\nname = 'a'\npool = 'app'\n{keys}");
        let [old, new] = ["1", "2"].map(|value| config(&route.replace('@', value)));

        let lines: Vec<_> = diff(&old, &new).into_iter().map(|change| change.what).collect();
        assert_eq!(lines, [format!("route a: {expected}")]);
    }
}

/// Checks that changes which need a restart are reported as such, now and at every later reload,
/// and that the rest is in force.
#[track_caller]
fn waits_for_a_restart(old: &str, new: &str, reported: &[&str], waiting: &[&str]) {
    let old = config_with_admin(old);
    let new = config_with_admin(new);
    let lines = |changes: &[Change]| changes.iter().map(ToString::to_string).collect::<Vec<_>>();
    assert_eq!(lines(&diff(&old, &new)), reported);
    let now = crate::effective_config(&old, &new);
    assert!(!diff(&old, &now).iter().any(Change::needs_restart));
    let later = diff(&now, &new);
    assert_eq!(lines(&later), waiting);
    assert!(later.iter().all(Change::needs_restart));
}

fn config_with_admin(lines: &str) -> Config {
    struct Token;
    impl crate::Source for Token {
        fn include(&self, _: &str) -> Result<crate::Files<'_>, String> {
            Err("nothing".into())
        }
        fn env(&self, name: &str) -> Option<String> {
            Some(format!("secret-{name}"))
        }
        fn secret_file(&self, _: &str) -> Result<String, String> {
            Err("nothing".into())
        }
    }
    load(&format!("{lines}\n{}", BASE.replace("grace = \"30s\"\n", "")), "x.toml", &Token).unwrap()
}

#[test]
fn restart_only_changes_are_deferred_and_reported_again() {
    let workers = "workers.count auto → 4 (needs a restart)";
    waits_for_a_restart(
        "",
        "grace = \"1m\"\nworkers = { count = 4 }",
        &["grace 30s → 1m", workers],
        &[workers],
    );
    let bind = "admin.bind 127.0.0.1:9900 → 127.0.0.1:9901 (needs a restart)";
    waits_for_a_restart(
        "",
        "[admin]\nbind = \"127.0.0.1:9901\"\nopen_metrics = true",
        &[bind, "admin.open_metrics false → true"],
        &[bind],
    );
    let off = "admin.bind 127.0.0.1:9900 → off (needs a restart)";
    waits_for_a_restart("", "[admin]\nbind = \"off\"", &[off], &[off]);
    let on = "admin.bind off → 127.0.0.1:9900 (needs a restart)";
    waits_for_a_restart("[admin]\nbind = \"off\"", "", &[on], &[on]);
}

#[test]
fn the_api_keeps_the_token_that_its_address_needs() {
    let open = "[admin]\nbind = \"0.0.0.0:9900\"\ntoken = { env = \"A\" }";
    let reported = [
        "admin.bind 0.0.0.0:9900 → 127.0.0.1:9900 (needs a restart)",
        "admin.token { env = \"A\" } → none (needs a restart)",
    ];
    waits_for_a_restart(open, "", &reported, &reported);
    waits_for_a_restart(
        open,
        &open.replace("\"A\"", "\"B\""),
        &["admin.token { env = \"A\" } → { env = \"B\" }"],
        &[],
    );
    let local = open.replace("0.0.0.0", "127.0.0.1");
    waits_for_a_restart(&local, "", &["admin.token { env = \"A\" } → none"], &[]);
}

#[test]
fn a_multiline_value_is_reported_on_one_line() {
    let check = "[pool.old.health]\ncheck = \"http\"\nexpect = { body = \"all\\nis well\" }\n";
    let changes = diff(&config(BASE), &config(&format!("{BASE}{check}")));
    assert_eq!(changes.len(), 1);
    let later = format!("{BASE}{}", check.replace("well", "bad"));
    for change in diff(&config(&format!("{BASE}{check}")), &config(&later)) {
        let line = change.to_string();
        assert!(line.contains("is bad") && !line.contains('\n'), "{line}");
    }
}

#[test]
fn a_changed_secret_is_reported_without_its_value() {
    let with = |value: &str| {
        let mut config = config(BASE);
        let admin = config.admin.as_mut().unwrap();
        admin.token = Some(crate::Secret(value.into()));
        admin.token_from = Some(crate::SecretSource::Env("X".into()));
        config
    };
    let lines: Vec<_> = diff(&with("one"), &with("two")).iter().map(ToString::to_string).collect();
    assert_eq!(lines, ["admin.token changed"]);
}

#[test]
fn another_list_of_capabilities_needs_a_restart() {
    let one = "[privileges]\nkeep = ['CAP_NET_RAW']";
    let two = "[privileges]\nkeep = ['CAP_NET_RAW', 'CAP_NET_BIND_SERVICE']";
    let added = ["privileges.keep CAP_NET_BIND_SERVICE added (needs a restart)"];
    waits_for_a_restart(one, two, &added, &added);
    let removed = ["privileges.keep CAP_NET_BIND_SERVICE removed (needs a restart)"];
    waits_for_a_restart(two, one, &removed, &removed);
}

/// Each file is named after what reads it.
const WITH_FILES: &str = r#"
[tracing]
otlp = "https://10.0.0.1:4318"
ca = "tracing"

[metrics]
otlp = "https://10.0.0.1:4318"
ca = "metrics"

[listener.web]
bind = ":80"
protocol = "http"
pool = "app"
jwt = { jwks = "https://10.0.0.2/keys", ca = "jwt" }

[listener.agents]
bind = ":8001"
protocol = "tunnel"
tunnel.tokens = [{ file = "first" }, { file = "second", endpoints = "shop" }]

[listener.shop]
protocol = "tcp"
pool = "secure"
agent = { connect = "https://10.0.0.3", ca = "agent", proxy = "http://10.0.0.4:3128", proxy_credentials.file = "proxy" }

[pool.app]
discover = { http = "https://10.0.0.5/app", ca = "discover" }
health = { check = "tls", ca = "health" }

[pool.secure]
targets = ["10.0.0.6:443"]
tls = { ca = "pool" }
"#;

/// Provides any file. The one with this name has different content from the rest.
struct RenewedFileSource(&'static str);

impl crate::Source for RenewedFileSource {
    fn include(&self, _: &str) -> Result<crate::Files<'_>, String> {
        Err("nothing".into())
    }
    fn env(&self, _: &str) -> Option<String> {
        None
    }
    fn secret_file(&self, path: &str) -> Result<String, String> {
        Ok(format!("user:{}", path == self.0))
    }
    fn authorities(&self, path: Option<&str>) -> Result<String, String> {
        const OLD: &str = include_str!("../../tests/golden/tls/ca.pem");
        const NEW: &str = include_str!("../../tests/golden/tls/a.pem");
        Ok(if path == Some(self.0) { NEW } else { OLD }.to_owned())
    }
}

#[test]
fn a_renewed_file_is_a_change_wherever_it_is_named() {
    let with = |file| {
        load(WITH_FILES, "x.toml", &RenewedFileSource(file))
            .unwrap_or_else(|problems| panic!("{problems}"))
    };
    let old = with("");
    for (file, reported) in [
        ("tracing", "tracing.ca renewed"),
        ("metrics", "metrics.ca renewed"),
        ("jwt", "listener web: jwt.ca renewed"),
        ("second", "listener agents: tunnel.tokens second changed"),
        ("agent", "listener shop: agent token or certificates changed"),
        ("proxy", "listener shop: agent.proxy_credentials changed"),
        ("discover", "pool app: discover.ca renewed"),
        ("health", "pool app: health.ca renewed"),
        ("pool", "pool secure: tls.ca renewed"),
    ] {
        let lines: Vec<_> = diff(&old, &with(file)).iter().map(ToString::to_string).collect();
        assert_eq!(lines, [reported]);
    }
}
