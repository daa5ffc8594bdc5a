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

#[test]
fn a_reload_that_switches_a_site_off_is_no_reason_to_roll_back() {
    let mut world = World::healthy();
    world.reload("app");
    for number in 0..90 {
        let progress = ended(503, Reason::Maintenance);
        world.add(RequestSample { progress, weight: 9, ..visit(client(number), "/", 0) });
        world.tick();
        assert_eq!(world.alerts(), [""; 0]);
    }

    let text = world.only_problem();
    assert!(text.contains("`maintenance`") && !text.contains("rollback"), "{text}");
}
