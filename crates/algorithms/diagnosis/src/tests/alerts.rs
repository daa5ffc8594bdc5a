//! Which situations are more than a notice, and what their problems say.

use super::*;

const PAGES: [&str; 6] = ["/a", "/b", "/c", "/d", "/e", "/f"];

fn visit(client: Option<IpAddr>, path: &str, status: u16) -> RequestSample {
    let mut sample = request(path, status, 5);
    sample.facts.client = client;
    sample.facts.page = Some(Page::of(b"shop", &sample.facts.line));
    sample
}

impl World {
    /// The problems that are more than a notice.
    fn alerts(&self) -> Vec<String> {
        let open = self.ledger.open().into_iter().filter(|one| one.severity != Severity::Notice);
        open.map(|one| format!("{} {}: {}", one.severity, one.kind, one.message)).collect()
    }
}

#[test]
fn regular_clients_that_each_lose_another_page_are_a_warning() {
    let mut world = World::default();
    for second in 0..60 {
        for (number, page) in (0..).zip(PAGES) {
            world.add(visit(client(number), page, if second < 30 { 200 } else { 404 }));
        }
        world.tick();
    }
    assert!(
        world.only_problem().starts_with("warning requests-rejected"),
        "{:?}",
        world.ledger.open()
    );
}

fn stranger(number: u64) -> Option<IpAddr> {
    format!("203.0.113.{number}").parse().ok()
}

/// A site whose only client has just been served each of its pages.
fn quiet_site() -> World {
    let mut world = World::default();
    for page in PAGES {
        world.add(visit(client(1), page, 200));
        world.tick();
    }
    world
}

#[test]
fn errors_that_the_state_of_a_site_does_not_count_are_a_notice() {
    const GUESSES: &[&str] = &["/.env", "/cgi-bin/luci", "/actuator/env", "/wp-login.php", "/.git"];
    let owner = |_| client(1);

    type Clients = fn(u64) -> Option<IpAddr>;
    let situations: [(Clients, u64, &[&str], u16, bool); 8] = [
        (stranger, 3, GUESSES, 404, false),
        (stranger, 4, GUESSES, 500, true),
        (stranger, 12, GUESSES, 500, true),
        (stranger, 3, &["/dav"; 5], 501, false),
        (owner, 2, &["/login"; 6], 400, false),
        (stranger, 3, &["/a"; 5], 500, true),
        (stranger, 9, &["/new"; 2], 500, true),
        (owner, 2, &["/new"; 6], 500, true),
    ];
    for (clients, count, paths, status, is_alert) in situations {
        let mut world = quiet_site();
        let mut has_alert = false;
        for second in 0..90 {
            if second % 3 == 0 && second / 3 < count {
                paths.iter().for_each(|path| world.add(visit(clients(second), path, status)));
            }
            world.tick();
            has_alert |= !world.alerts().is_empty();
        }
        assert_eq!(has_alert, is_alert, "{count} clients get {status} for {paths:?}");
    }
}

#[test]
fn a_problem_does_not_say_that_nobody_is_served_while_other_pages_are() {
    for (failing, pool, expected) in [
        (&["/camera"][..], "app", "all requests for some pages end"),
        (&["/camera", "/door"], "camera", "all requests for some pages end"),
        (&["/a", "/b"], "app", "nobody is served"),
    ] {
        let mut world = quiet_site();
        let mut polls = failing.iter().cycle();
        for second in 0..300 {
            if second < 50 && second % 10 == 0 {
                let mut poll = visit(client(1), polls.next().unwrap(), 500);
                poll.scope.pool = pool.parse().ok();
                world.add(poll);
            }
            if pool != "app" && second % 30 == 5 {
                world.add(visit(client(1), "/a", 200));
            }
            world.tick();
        }

        let text = world.only_problem();
        assert!(text.starts_with("critical") && text.contains(expected), "{failing:?}: {text}");
    }
}

#[test]
fn a_loop_is_critical_for_visitors_who_come_twenty_seconds_apart_but_not_for_one_stranger() {
    for (visitors, pages, expected) in [(3, 1, 1), (3, 3, 1), (1, 1, 0)] {
        let mut world = quiet_site();
        (0..9).for_each(|_| world.tick());

        for number in 0..3 {
            let url = number % pages;
            let mut looping = visit(stranger(number % visitors), PAGES[url as usize], 301);
            looping.facts.redirect = Some(Redirect { from: url as u32, to: url as u32 });
            looping.facts.exact_redirect = looping.facts.redirect;

            (0..20).for_each(|_| world.add(looping.clone()));
            (0..if number < 2 { 20 } else { 10 }).for_each(|_| world.tick());
        }

        let alerts = world.alerts();
        assert_eq!(
            alerts,
            vec!["critical redirect-loop: shop: clients are redirected in a loop."; expected]
        );
    }
}

#[test]
fn an_outage_with_two_kinds_of_errors_is_one_problem() {
    let mut world = World::healthy();
    for second in 0..60 {
        world.add(visit(client(second), "/", 500));
        world.add(visit(client(second), "/cart", 400));
        world.tick();
        assert!(world.alerts().len() <= 1, "{:?}", world.alerts());
    }
    assert!(world.only_problem().starts_with("critical"));
}

/// Pages are told apart without their digits.
fn slug(number: u64) -> String {
    number.to_string().bytes().map(|digit| char::from(digit - b'0' + b'a')).collect()
}

#[test]
fn a_broken_section_is_critical_although_each_visitor_asks_for_another_page() {
    for (visits, pause) in [(9, 1), (1, 2)] {
        let mut world = quiet_site();
        let mut numbers = 0..;
        for second in (0..120).step_by(pause) {
            for number in numbers.by_ref().take(visits) {
                let product = format!("/products/{}", slug(number));
                let (path, status) = if number % 5 < 2 { (&*product, 500) } else { ("/a", 200) };
                world.add(visit(stranger(number % 250), path, status));
            }
            (0..pause).for_each(|_| world.tick());

            let is_critical = world.alerts().concat().starts_with("critical requests-failing");
            assert!(is_critical || second < 60, "{visits} visits, after {second} s");
        }
    }
}

#[test]
fn files_that_have_worked_count_although_scanners_try_similar_paths() {
    let mut world = quiet_site();
    for second in 0..60 {
        let image = format!("/wp-content/{}.jpg", slug(second % 20));
        world.add(visit(stranger(second), "/a", 200));
        world.add(visit(stranger(second), &image, if second < 20 { 200 } else { 500 }));
        world.tick();
    }
    assert!(world.only_problem().starts_with("critical requests-failing"));
}

#[test]
fn tabs_that_poll_deleted_documents_are_a_notice_while_other_pages_are_served() {
    for (status, pause) in [(404, 2), (422, 2), (404, 20)] {
        let mut world = World::default();
        for second in 0..90 {
            for (number, page) in (0..3).zip(PAGES) {
                world.add(visit(client(number), page, if second < 15 { 200 } else { status }));
            }
            if second % pause == 0 {
                world.add(visit(client(10 + second % 5), "/", 200));
            }
            world.tick();
            assert_eq!(world.alerts(), [""; 0], "{status} after {second} s");
        }
    }
}

#[test]
fn a_route_in_maintenance_does_not_hide_that_a_reload_has_broken_the_others() {
    let mut world = World::default();
    for second in 0..60 {
        if second == 30 {
            world.reload("app");
        }

        let progress = ended(503, Reason::Maintenance);
        let mut closed = RequestSample { progress, weight: 6, ..visit(client(1), "/old", 0) };
        closed.scope.route = Some("old".into());
        world.add(closed);

        for (number, page) in (0..4).zip(PAGES) {
            world.add(visit(client(number), page, if second < 30 { 200 } else { 404 }));
        }
        world.tick();
    }

    let open = world.ledger.open();
    let fix = open[0].fix.as_deref().unwrap();
    assert!(fix.starts_with("Run `evenkeel rollback`"), "{open:#?}");
}

#[test]
fn a_busy_route_in_maintenance_hides_neither_a_broken_page_nor_a_slowdown() {
    for (closed_from, status, latency_us) in [(30, 500, 1_000), (0, 200, 1_200_000)] {
        let mut world = World::default();
        for second in 0..60 {
            if second == 30 {
                world.reload("app");
            }

            let mut busy = RequestSample { weight: 6, ..visit(client(1), "/old", 200) };
            busy.scope.route = Some("old".into());
            if second >= closed_from {
                busy.progress = ended(503, Reason::Maintenance);
            }
            world.add(busy);

            for (number, page) in (0..4).zip(PAGES) {
                let request = visit(client(number), page, 200);
                let changed = visit(client(number), page, if number == 0 { status } else { 200 });
                world.add(if second < 30 {
                    request
                } else {
                    RequestSample { latency_us, ..changed }
                });
            }
            world.tick();
        }

        let open = world.ledger.open();
        let advises_rollback = |fix: &str| fix.contains("evenkeel rollback");
        assert!(
            open.iter().any(|one| one.fix.as_deref().is_some_and(advises_rollback)),
            "{open:#?}"
        );
    }
}

#[test]
fn a_broken_section_is_critical_below_a_path_of_scanners_and_for_few_clients() {
    for (section, clients) in [("/wp-json", 40), ("/wp-json", 3), ("/api/orders", 3)] {
        let mut world = quiet_site();
        for second in 0..60 {
            world.add(visit(stranger(100 + second), "/a", 200));
            world.add(visit(
                stranger(second % clients),
                &format!("{section}/{}", slug(second)),
                500,
            ));
            world.tick();
        }
        assert!(world.only_problem().starts_with("critical requests-failing"), "{section}");
    }
}

#[test]
fn a_reload_that_leads_all_requests_to_a_closed_route_advises_a_rollback() {
    let mut world = World::default();
    for second in 0..60 {
        if second == 30 {
            world.reload("app");
        }

        for (number, page) in (0..4).zip(PAGES) {
            let mut request = visit(client(number), page, 200);
            if second >= 30 {
                request.progress = ended(503, Reason::Maintenance);
            }
            world.add(request);
        }
        world.tick();
    }

    let open = world.ledger.open();
    let fix = open[0].fix.as_deref().unwrap();
    assert!(fix.starts_with("Run `evenkeel rollback`"), "{open:#?}");
}

#[test]
fn removing_a_route_that_was_in_maintenance_advises_no_rollback() {
    let mut world = World::default();
    for second in 0..60 {
        if second == 30 {
            world.reload("app");
        }

        for (number, page) in (0..4).zip(PAGES) {
            let mut request = visit(client(number), page, 404);
            if second < 30 {
                request.progress = ended(503, Reason::Maintenance);
            }
            world.add(request);
        }
        world.tick();

        let open = world.ledger.open();
        assert!(
            open.iter().all(|one| !one.fix.as_deref().unwrap_or_default().contains("rollback")),
            "{open:#?}"
        );
    }
}
