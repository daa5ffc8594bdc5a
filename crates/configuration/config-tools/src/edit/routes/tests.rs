use evenkeel_config::edit::{RouteChange, find_route, route_key, tree_with_route};
use evenkeel_config::{Config, EmptySource, load, load_tree};
use serde_json::{Value as Json, json};

use super::*;

const FILE: &str = "\
# the web
[listener.web]
bind = ':80' # public
protocol = 'http'
pool = 'app'

# people pay here
[[listener.web.route]] # careful
name = 'checkout'
when = { path = '/buy/**' } # and below
pool = 'app'

# the old site
[[listener.web.route]]
when.path = '/old/**'
respond.status = 410

# one pool
[pool.app]
targets = [] # none yet
";

fn config(text: &str) -> Config {
    load(text, "x.toml", &EmptySource).unwrap_or_else(|problems| panic!("{problems}\n{text}"))
}

fn keys(words: &[&str]) -> RouteKeys {
    RouteKeys::of_words(words.iter().copied()).unwrap()
}

/// Makes a change as a running process does, and returns the new text.
fn changed(text: &str, route: &str, change: RouteChange) -> Result<String, EditError> {
    let config = config(text);
    let at = find_route(&config, "web", route)?.map(|(at, _)| at);
    match change.result(&config, "web", route)? {
        Some(keys) => set_route(text, "web", at, &keys),
        None => remove_route(text, "web", at.unwrap()),
    }
}

fn labels(text: &str) -> Vec<String> {
    config(text).listeners[0].routes().iter().map(|route| route.label.to_string()).collect()
}

#[test]
fn a_new_route_follows_the_others() {
    let change =
        RouteChange::Add(keys(&["pool=app", "when.path=/new", "order=3", "when.host=a.example"]));
    let text = changed(FILE, "new", change).unwrap();
    let added = "\n[[listener.web.route]]\nname = \"new\"\nwhen = { host = \"a.example\", path = \"/new\" }\norder = 3\npool = \"app\"\n";
    assert_eq!(text, FILE.replace("\n# one pool", &format!("{added}\n# one pool")));
    let again = changed(&text, "new", RouteChange::Add(keys(&["pool=app"])));
    assert_eq!(again, Err(EditError::RouteExists("new".into())));
}

#[test]
fn a_changed_route_keeps_its_place_its_comments_and_its_other_keys() {
    let text =
        changed(FILE, "checkout", RouteChange::Merge(keys(&["respond.status=503"]))).unwrap();
    assert_eq!(
        text,
        FILE.replace(
            "/buy/**' } # and below\npool = 'app'",
            "/buy/**' } # and below\nrespond = { status = 503 }"
        )
    );
    let text = changed(
        FILE,
        "checkout",
        RouteChange::Merge(keys(&["when.method=GET", "security_headers=true"])),
    )
    .unwrap();
    let expected = "when = { path = '/buy/**', method = \"GET\" } # and below\npool = 'app'\nsecurity_headers = true\n";
    assert_eq!(
        text,
        FILE.replace("when = { path = '/buy/**' } # and below\npool = 'app'\n", expected)
    );
    let text = changed(
        &text,
        "checkout",
        RouteChange::Merge(keys(&["when.method=", "security_headers="])),
    )
    .unwrap();
    assert_eq!(text, FILE);
    let whole = changed(&text, "checkout", RouteChange::Put(keys(&["pool=app"]))).unwrap();
    assert_eq!(
        RouteKeys::of(&config(&whole).listeners[0].routes()[0]),
        keys(&["name=checkout", "pool=app"])
    );
}

#[test]
fn a_share_changes_alone_and_another_action_replaces_the_old_one() {
    let split = changed(
        FILE,
        "checkout",
        RouteChange::Merge(keys(&["split.app=95", "split_by=client-ip"])),
    )
    .unwrap();
    let more = changed(&split, "checkout", RouteChange::Merge(keys(&["split.app=90"]))).unwrap();
    let route = |text: &str| RouteKeys::of(&config(text).listeners[0].routes()[0]).lines();
    let line = |key: &str, value: &str| (key.to_owned(), value.to_owned());
    assert_eq!(
        route(&more)[2..],
        [line("split", "{ app = 90 }"), line("split_by", "\"client-ip\"")]
    );
    let pool = changed(&more, "checkout", RouteChange::Merge(keys(&["pool=app"]))).unwrap();
    assert_eq!(route(&pool)[2..], [line("pool", "\"app\"")]);
}

#[test]
fn any_route_can_be_removed_but_only_one_with_a_name_set() {
    let text = changed(FILE, "path=/old/**", RouteChange::Remove).unwrap();
    assert_eq!(labels(&text), ["checkout"]);
    assert!(
        !text.contains("old site") && text.contains("people pay") && text.contains("# one pool"),
        "{text}"
    );
    let none = changed(&text, "checkout", RouteChange::Remove).unwrap();
    assert!(labels(&none).is_empty() && !none.contains("route"), "{none}");
    let first = changed(&none, "a", RouteChange::Put(keys(&["pool=app", "when.path=/a"]))).unwrap();
    assert_eq!(labels(&first), ["a"]);
    let rejected = |route: &str, change| changed(FILE, route, change).unwrap_err();
    assert_eq!(rejected("x", RouteChange::Remove), EditError::NoRoute("x".into()));
    assert_eq!(
        rejected("x", RouteChange::Merge(keys(&["pool=app"]))),
        EditError::NoRoute("x".into())
    );
    let unnamed = rejected("path=/old/**", RouteChange::Merge(keys(&["pool=app"])));
    assert!(unnamed.to_string().contains("give it one in the file"), "{unnamed}");
    assert_eq!(
        rejected("a", RouteChange::Put(keys(&["name=b", "pool=app"]))),
        EditError::NameMismatch("a".into())
    );
    assert_eq!(
        rejected("a", RouteChange::Add(keys(&["when.path="]))),
        EditError::NoValue("when.path".into())
    );
}

#[test]
fn inline_lists_and_listeners_are_supported() {
    let pool = "[pool.app]\ntargets = []\n";
    for (listener, routes) in [
        ("listener.web = { bind = ':80', protocol = 'http', pool = 'app' }\n", 0),
        (
            "[listener.web]\nbind = ':80'\nprotocol = 'http'\nroute = [{ when = { path = '/x' }, pool = 'app' }]\n",
            1,
        ),
        ("[listener]\nweb.bind = ':80'\nweb.protocol = 'http'\nweb.pool = 'app'\n", 0),
    ] {
        let text = format!("{listener}{pool}");
        let text =
            changed(&text, "a", RouteChange::Put(keys(&["pool=app", "when.path=/a"]))).unwrap();
        let text =
            changed(&text, "b", RouteChange::Put(keys(&["pool=app", "when.path=/b"]))).unwrap();
        assert_eq!(labels(&text)[routes..], ["a", "b"], "{text}");
        let text = changed(&text, "a", RouteChange::Put(keys(&["respond.status=204"]))).unwrap();
        let text = changed(&text, "b", RouteChange::Remove).unwrap();
        assert_eq!(labels(&text)[routes..], ["a"], "{text}");
    }
}

#[test]
fn a_number_needs_no_quotes_where_a_text_is_wanted() {
    for (word, expected) in [
        ("when.header.x-v=1", r#"{"when":{"header":{"x-v":"1"}}}"#),
        ("when.query.v=1.10", r#"{"when":{"query":{"v":"1.10"}}}"#),
        ("when.cookie.beta=true", r#"{"when":{"cookie":{"beta":"true"}}}"#),
        ("when.header={a='1'}", r#"{"when":{"header":{"a":"1"}}}"#),
        ("when.method=['GET']", r#"{"when":{"method":["GET"]}}"#),
        ("rewrite.query.remove=7", r#"{"rewrite":{"query":{"remove":"7"}}}"#),
        ("respond.body=123", r#"{"respond":{"body":"123"}}"#),
        ("respond.body='123'", r#"{"respond":{"body":"123"}}"#),
        ("respond.body={}", r#"{"respond":{"body":"{}"}}"#),
        ("respond.body=", r#"{"respond":{"body":null}}"#),
        ("respond.status=200", r#"{"respond":{"status":200}}"#),
        ("split.app=9", r#"{"split":{"app":9}}"#),
    ] {
        assert_eq!(Json::Object(keys(&[word]).json().clone()).to_string(), expected, "{word}");
    }
}

#[test]
fn words_are_toml_or_text() {
    let read = keys(&[
        "a=1",
        "b=x y",
        "c=true",
        "d='7'",
        "e=[\"GET\"]",
        "f.g=/a=b",
        "f.\"h.i\"=10.0.0.0/8",
        "j=",
    ]);
    let expected = r#"{"a":1,"b":"x y","c":true,"d":"7","e":["GET"],"f":{"g":"/a=b","h.i":"10.0.0.0/8"},"j":null}"#;
    assert_eq!(Json::Object(read.json().clone()).to_string(), expected);
    for word in ["pool", "=x", "a b=1", "a.=1"] {
        assert!(
            RouteKeys::of_words([word])
                .unwrap_err()
                .to_string()
                .contains("is not a key with its value"),
            "{word}"
        );
    }
}

#[test]
fn route_keys_round_trip() {
    let text =
        "[listener.web]\nbind = ':1'\nprotocol = 'http'\npool = 'app'\n[pool.app]\ntargets = []\n";
    let rewrite =
        "rewrite={ strip_prefix = '/v1', regex = { match = '^/u/(\\d+)', to = '/users/$1' } }";
    let words = [
        rewrite,
        "when.path=~/v1/(.*)",
        "pool=app",
        "rate_limit.rate=5/s",
        "max_body_bytes=1MiB",
        "cors=true",
    ];
    let set = changed(text, "a", RouteChange::Put(keys(&words))).unwrap();
    let keys = RouteKeys::of(&config(&set).listeners[0].routes()[0]);
    let again = changed(text, "a", RouteChange::Put(keys)).unwrap();
    assert_eq!(config(&again).listeners[0].routes(), config(&set).listeners[0].routes());
}

#[test]
fn a_changed_tree_means_the_same_as_the_changed_text() {
    let new = keys(&["name=new", "when.path=/new", "respond.status=200", "respond.body='\"\n[x]"]);
    for (at, keys, text) in [
        (2, Some(&new), set_route(FILE, "web", None, &new)),
        (0, Some(&new), set_route(FILE, "web", Some(0), &new)),
        (1, None, remove_route(FILE, "web", 1)),
    ] {
        let tree = tree_with_route(&config(FILE), "web", at, keys);
        assert_eq!(load_tree(tree, "x", &EmptySource).unwrap().0, config(&text.unwrap()));
    }
}

#[test]
fn problems_of_a_changed_tree_name_the_keys_of_the_route() {
    let keys = keys(&["name=a b", "when.path=buy", "when.method=['GET', 'x']", "respond.status=1"]);
    let tree = tree_with_route(&config(FILE), "web", 1, Some(&keys));
    let problems = load_tree(tree, "x", &EmptySource).unwrap_err();
    let of_route = |at| -> Vec<_> {
        problems.list.iter().filter_map(|problem| route_key(problem, "web", at)).collect()
    };
    assert_eq!(of_route(1), ["name", "when.path", "when.method", "respond.status"]);
    assert_eq!(of_route(0), [""; 0]);
}

#[test]
fn the_value_of_a_word_cannot_set_other_keys() {
    let keys = keys(&["order=1\npool = 'other'"]);
    assert_eq!(Json::from(keys.json().clone()), json!({ "order": "1\npool = 'other'" }));
}
