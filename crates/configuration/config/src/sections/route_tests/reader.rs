//! The names and labels of routes.

use crate::{EmptySource, load};

fn labels(routes: &[&str]) -> Result<Vec<String>, String> {
    let routes: String = routes
        .iter()
        .map(|keys| format!("[[listener.web.route]]\npool = 'app'\n{keys}\n"))
        .collect();
    let text = format!(
        "[listener.web]\nbind = ':80'\nprotocol = 'http'\npool = 'app'\n{routes}[pool.app]\ntargets = []"
    );
    let config = load(&text, "x", &EmptySource).map_err(|problems| problems.lines().join("\n"))?;
    Ok(config.listeners[0].routes().iter().map(|route| route.label.to_string()).collect())
}

#[test]
fn a_route_is_called_by_its_name_or_by_its_conditions() {
    let long = format!("when = {{ query = {{ q = '{}' }} }}", "é".repeat(99));
    let labels = labels(&[
        "name = 'checkout'\nwhen = { path = '/buy' }",
        "when = { host = 'A.example', path = '/v1/**', method = ['GET', 'PUT'], header = { X-Canary = '1' } }",
        "when = { path = '~/users/\\d+', from = '10.0.0.0/8' }",
        &long,
        &long.replace("é'", "x'"),
        "",
        "when = { cookie = { a = '1 b=2' } }",
    ]);
    let labels = labels.unwrap();
    let [cut, other] = [&labels[3], &labels[4]];
    assert!(cut.starts_with("query.q=éé") && cut.contains('…') && cut.len() < 130, "{cut}");
    assert_ne!(cut, other);
    let expected = [
        "checkout",
        "host=a.example path=/v1/** method=GET,PUT header.x-canary=1",
        "path=~/users/\\d+ from=10.0.0.0/8",
        cut,
        other,
        "*",
        "cookie.a=\"1 b=2\"",
    ];
    assert_eq!(labels, expected);
}

#[test]
fn names_are_unique_and_not_reserved() {
    let rejected = |names: [&str; 2]| {
        let [a, b] = names.map(|name| format!("name = '{name}'"));
        labels(&[
            &format!("when = {{ path = '/a' }}\n{a}"),
            &format!("when = {{ path = '/b' }}\n{b}"),
        ])
        .unwrap_err()
    };
    assert!(
        rejected(["a", "a"]).contains("x:12:8: this listener already has a route \"a\" (see x:8)")
    );
    assert!(rejected(["a", "other"]).contains("a route cannot be called \"other\""));
    assert!(rejected(["a", "b c"]).contains("a name is made of letters"));
}
