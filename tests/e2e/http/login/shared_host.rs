//! `login.NAME.host`: one redirect address, or one form, for all hosts of a wildcard site.

use super::passwords::{Team, post};
use super::*;

const HOST: &str = "host = 'wiki.test'";
const PREVIEW: &str = "https://one.pr.test";

/// The browser at another origin, without the cookies of the first.
fn at(origin: &'static str, browser: &Browser) -> Browser {
    Browser { origin, ..Browser::new(browser.proxy) }
}

fn world() -> World {
    let world = World::new(EDITORS);
    let route = |when| format!("\n[[listener.web.route]]\n{when}\npool = 'app'\n{EDITORS}");
    let routes = [route("when.host = '*.pr.test'"), route("when.path = '/any-host'")];
    world.reload(HOST, &(EDITORS.to_owned() + &routes.concat()));
    world
}

#[test]
fn one_redirect_address_serves_a_wildcard_site() {
    let world = world();
    let mut shared = world.browser();
    let mut preview = at(PREVIEW, &shared);

    let at_provider = preview.step("/a?b=c");
    let callback = preview.step(&at_provider);
    assert!(callback.starts_with("https://wiki.test/_login/staff/callback?"), "{callback}");
    let passed_on = shared.step(&callback);
    assert!(shared.cookies.is_empty());

    // Neither another host nor another browser gets a session from it.
    let mut sibling = Browser { origin: "https://two.pr.test", ..preview.clone() };
    let response = sibling.open(&passed_on.replace("one.", "two."));
    assert_eq!(response.status_and_reason(), (400, "login-mismatch"));
    assert!(at(PREVIEW, &shared).step(&passed_on).starts_with(&world.provider.issuer()));

    assert_eq!(preview.step(&passed_on), "https://one.pr.test/a?b=c");
    assert_eq!(preview.fetch("/").status, 200);
    sibling.cookies.clone_from(&preview.cookies);
    assert_eq!(sibling.fetch("/").status, 401);
    assert_eq!(shared.visit("/").status, 200);
}

#[test]
fn a_client_cannot_choose_where_the_code_goes() {
    let world = world();
    let mut shared = world.browser();

    // The provider rejects such an address, since it is not registered.
    let mut stranger = at("https://evil.test", &shared);
    let at_provider = stranger.step("/any-host");
    assert!(stranger.step(&at_provider).starts_with("https://evil.test/"));

    // The stranger has begun with another port, and has then put in the registered address.
    let mut stranger = at("https://one.pr.test:8443", &shared);
    let at_provider = stranger.step("/");
    let callback = stranger.step(&at_provider).replace(":8443", "");
    assert!(shared.step(&callback).starts_with("https://one.pr.test/_login/"));

    world.reload(HOST, EDITORS);
    assert_eq!(shared.open(&callback).status_and_reason(), (400, "login-mismatch"));
}

#[test]
fn one_form_serves_a_wildcard_site() {
    let team = Team::new(HOST, "login.provider = 'team'");
    let mut shared = team.browser();
    let [mut first, mut second] =
        [PREVIEW, "https://two.pr.test"].map(|origin| at(origin, &shared));
    let same_origin = "sec-fetch-site: same-origin\r\n";

    // A preview never has the form.
    let posted = post(&mut first, "/_login/team/start?/", "anna", "secret", same_origin);
    assert_eq!(posted.status, 400);

    let form = first.step("/a?b=c").replace(shared.origin, "");
    assert_eq!(shared.open(&form).status, 200);
    let done = post(&mut shared, &form, "anna", "secret", same_origin);
    let ticket = done.header("location").unwrap();

    // Only this browser can use the ticket, and only at this host.
    let mut other = at(PREVIEW, &shared);
    assert!(other.step(ticket).starts_with("https://wiki.test/_login/team/authorize?"));
    assert_eq!(other.fetch("/").status, 401);
    let mut sibling = Browser { origin: second.origin, ..first.clone() };
    assert_eq!(sibling.open(&ticket.replace("one.", "two.")).status, 400);

    assert_eq!(first.step(ticket), "https://one.pr.test/a?b=c");
    assert_eq!(first.fetch("/").status, 200);
    sibling.cookies.clone_from(&first.cookies);
    assert_eq!(sibling.fetch("/").status, 401);

    // The second preview needs no password.
    let ticket = shared.step(&second.step("/"));
    assert_eq!(second.visit(&ticket).status, 200);

    shared.visit(&second.step("/_login/team/logout"));
    assert_eq!([second.fetch("/").status, shared.fetch("/").status], [401; 2]);
}
