//! Which routes a path variant bypasses.

use evenkeel_route::PathBypass;

use crate::{EmptySource, load};

#[test]
fn only_checks_that_the_other_route_adds_count_as_bypassed() {
    let open = "pool = 'app'";
    let denying = "pool = 'app'\ndeny = '10.0.0.1'";
    // Each case says whether any path variant bypasses the route, and whether a fallback
    // variant does.
    for (taken, other, expected) in [
        (open, Some(open), [false, false]),
        (open, Some(denying), [true, true]),
        (denying, Some(denying), [false, false]),
        ("respond = { status = 200 }", Some(denying), [false, false]),
        (open, Some("respond = { status = 403 }"), [true, true]),
        (open, Some("respond = { status = 404 }"), [true, false]),
        (open, Some("pool = 'app'\nmax_requests = 1"), [true, false]),
        (open, None, [true, false]),
    ] {
        let route = |path: &str, rest: &str| {
            format!("[[listener.x.route]]\nwhen.path = '{path}'\n{rest}\n")
        };
        let routes = [route("/a", taken), route("/b", other.unwrap_or(open))].concat();
        let text = format!(
            "[listener.x]\nbind = ':1'\nprotocol = 'http'\n{routes}[pool.app]\ntargets = []\n"
        );
        let config = load(&text, "x", &EmptySource).unwrap();
        let evaded = [false, true].map(|is_fallback| {
            config.listeners[0].route_set().is_bypassed_by(PathBypass {
                taken: Some(0),
                other: other.map(|_| 1),
                is_fallback,
                is_more_specific: false,
            })
        });
        assert_eq!(evaded, expected, "{taken} {other:?}");
    }
}

#[test]
fn a_more_specific_route_is_bypassed_only_if_its_guards_or_destination_differ() {
    for (other, expected) in [
        ("pool = 'app'", false),
        ("pool = 'app'\nheaders.response.set.x-a = 'b'", false),
        ("pool = 'app'\nheaders.request.remove = ['x-user']", true),
        ("pool = 'app'\nrewrite.strip_prefix = '/b'", true),
        ("pool = 'app'\ndeny = '10.0.0.1'", true),
        ("pool = 'app'\nmax_requests = 1", true),
        ("pool = 'other'", true),
        ("respond = { status = 200 }", true),
    ] {
        let text = format!(
            "[listener.x]\nbind = ':1'\nprotocol = 'http'\npool = 'app'\n\
                 [[listener.x.route]]\nwhen.path = '/a/**'\npool = 'app'\n\
                 [[listener.x.route]]\nwhen.path = '/b/**'\n{other}\n\
                 [pool.app]\ntargets = []\n[pool.other]\ntargets = []\n"
        );
        let config = load(&text, "x", &EmptySource).unwrap();
        for taken in [None, Some(0)] {
            let bypass =
                PathBypass { taken, other: Some(1), is_fallback: false, is_more_specific: true };
            assert_eq!(config.listeners[0].route_set().is_bypassed_by(bypass), expected, "{other}");
        }
    }
}
