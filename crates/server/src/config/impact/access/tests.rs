use evenkeel_config::{Files, Source, guard_keys, load};

use super::*;

const HASH: &str = "'$2y$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW'";
const OTHER_HASH: &str = "'$2y$04$abcdefghijklmnopqrstuu3r9OfJnfCsdneAXAGHnS4UpFFP8WIrW'";
const ROUTE: &str = "\n[[listener.web.route]]\n";

/// Has every variable and script.
struct Machine;

impl Source for Machine {
    fn include(&self, _: &str) -> Result<Files<'_>, String> {
        Err("no files".into())
    }

    fn env(&self, _: &str) -> Option<String> {
        Some("s".repeat(40))
    }

    fn secret_file(&self, _: &str) -> Result<String, String> {
        Ok("function envoy_on_request(h) h:respond({[':status'] = '403'}, '') end".into())
    }
}

/// The findings for two versions of what follows the listener's first keys. `@` begins a route.
#[track_caller]
fn found(old: &str, new: &str) -> Vec<String> {
    let [old, new] = [old, new].map(|keys| {
        let keys = keys.replace('@', ROUTE).replace("OTHER_HASH", OTHER_HASH).replace("HASH", HASH);
        let text = format!(
            "pool.app.targets = []\npool.other.targets = []\nscript.s.file = 's.lua'
             firewall.f.pool = 'other'
             login.l = {{ openid = 'http://127.0.0.1:1', client_id = 'a', secret.env = 'A' }}
             [listener.web]\nbind = ':80'\nprotocol = 'http'\n{keys}"
        );
        load(&text, "a.toml", &Machine).unwrap_or_else(|problems| panic!("{problems}"))
    });

    let lines = wider_access(&old, &new);
    lines.iter().map(|line| line.replace("listener web: ", "")).collect()
}

#[track_caller]
fn found_in_route(old: &str, new: &str) -> String {
    let [old, new] = [old, new].map(|keys| format!("@name = 'a'\npool = 'app'\n{keys}"));
    found(&old, &new).join("\n").replace("route a: ", "")
}

#[test]
fn the_removal_of_any_guard_is_reported_and_its_addition_is_not() {
    let samples = [
        "allow = '10.0.0.0/8'",
        "deny = '10.0.0.0/8'",
        "basic_auth.hashes.anna = HASH",
        "jwt.secret.env = 'A'",
        "login.provider = 'l'\nlogin.require.group = 'a'",
        "forward_auth = { pool = 'other', path = '/' }",
        "firewall.name = 'f'",
        "external = { pool = 'other', path = '/' }",
        "scripts = 's'",
        "internal = true",
        "maintenance = true",
    ];

    // Only a program that embeds the library has `filters`.
    for key in guard_keys().into_iter().filter(|key| *key != "filters") {
        let sample = samples.iter().find(|sample| sample.starts_with(key)).expect(key);
        let expected = format!("everyone may enter, because `{key}` no longer applies");
        assert_eq!(found_in_route(sample, ""), expected);
        assert_eq!(found_in_route("", sample), "");
        assert_eq!(found_in_route(sample, &format!("{sample}\ncompress = true")), "");
    }
}

#[test]
fn a_changed_guard_is_reported_only_if_it_may_admit_more() {
    let anna = "basic_auth.hashes.anna = HASH";
    let both = "basic_auth.hashes = { anna = HASH, ben = HASH }";
    let with_tokens = &format!("{anna}\njwt.secret.env = 'A'");
    let office = "allow = '10.0.0.0/8'";

    for (narrow, wide, cause) in [
        (anna, both, "`basic_auth` changes"),
        (anna, with_tokens, "`jwt` is accepted too"),
        ("allow = '10.1.0.0/16'", office, "`allow` changes"),
        ("deny = '10.0.0.0/8'", "deny = '10.1.0.0/16'", "`deny` changes"),
        (&format!("{anna}\n{office}"), office, "`basic_auth` no longer applies"),
    ] {
        let expected = format!("more clients may enter, because {cause}");
        assert_eq!(found_in_route(narrow, wide), expected);
        assert_eq!(found_in_route(wide, narrow), "", "{wide}");
    }
    assert_eq!(found_in_route(anna, "basic_auth.hashes.anna = OTHER_HASH"), "");
}

#[test]
fn the_guards_of_a_listener_count() {
    assert_eq!(
        found("pool = 'app'\nallow = '10.0.0.0/8'", "pool = 'app'"),
        ["more clients may enter, because `allow` no longer applies"]
    );

    let routes = "pool = 'app'@name = 'a'\nwhen.path = '/a'\npool = 'app'";
    assert_eq!(
        found(&format!("jwt.secret.env = 'A'\n{routes}"), routes),
        [
            "route a: everyone may enter, because `jwt` no longer applies",
            "the listener's pool: everyone may enter, because `jwt` no longer applies"
        ]
    );
}

#[test]
fn requests_that_move_to_a_route_with_fewer_guards_are_reported() {
    let main = "@name = 'main'\npool = 'app'";
    let admin = "@name = 'admin'\nwhen.path = '/admin/**'\npool = 'app'\nallow = '10.0.0.0/8'";
    let guarded = &format!("{main}{admin}");
    let moved = |to: &str, cause: &str| {
        [format!(
            "requests that move from route admin to {to}: everyone may enter, because {cause}"
        )]
    };
    let lost = "`allow` no longer applies";

    assert_eq!(found(guarded, main), moved("route main", lost));
    assert_eq!(found(guarded, &guarded.replace("/admin/", "/a/")), moved("route main", lost));
    assert_eq!(
        found(&format!("pool = 'app'{admin}"), "pool = 'app'"),
        moved("the listener's pool", lost)
    );

    let exception = format!("{guarded}@name = 'open'\nwhen.path = '/admin/a'\npool = 'app'");
    assert_eq!(found(guarded, &exception), moved("route open", lost));

    let closed = format!("{main}@name = 'admin'\nwhen.path = '/admin/**'\nrespond.status = 403");
    assert_eq!(found(&closed, main), moved("route main", "`respond` no longer rejects them"));

    let first = "@name = 'admin'\nwhen.header.a = '1'\npool = 'app'\nallow = '10.0.0.0/8'";
    let second = "@name = 'open'\nwhen.header.b = '1'\npool = 'app'";
    assert_eq!(
        found(&format!("{first}{second}"), &format!("{second}{first}")),
        moved("route open", lost)
    );
}

#[test]
fn requests_that_reach_no_guarded_content_are_not_reported() {
    let private = "@name = 'a'\nwhen.host = 'a.test'\npool = 'app'\nallow = '10.0.0.0/8'";
    let public = "@name = 'b'\nwhen.host = 'b.test'\npool = 'other'";

    for (old, new) in [
        (private.to_owned(), format!("{private}{public}")),
        (format!("{private}{public}"), public.to_owned()),
        (format!("pool = 'other'{private}"), "pool = 'other'".to_owned()),
        (private.to_owned(), private.replace("'a'", "'renamed'")),
        (private.to_owned(), private.replace("'a.test'", "['a.test', 'c.test']")),
        ("@respond.status = 403".to_owned(), format!("@respond.status = 403{public}")),
    ] {
        assert_eq!(found(&old, &new), [""; 0], "{new}");
    }
}
