//! The main figures and the lists, for any period.

use super::*;
use crate::KnownSite;
use evenkeel_admin_api::Audience;

const FIREFOX: &str = "Mozilla/5.0 (X11; Linux x86_64; rv:143.0) Gecko/20100101 Firefox/143.0";
const READER: Request<'_> = Request { user_agent: FIREFOX, ..PAGE };
const CRAWLER: Request<'_> = Request { user_agent: "Mozilla/5.0 (compatible; GPTBot/1.2)", ..PAGE };

#[test]
fn pages_stand_apart_from_assets_and_people_from_bots() {
    let mut world = World::new(HistoryStorage::default());
    world.add(3, READER);
    world.add(1, Request { path: "/gone", status: 404, ..READER });
    world.add(5, Request { path: "/archive", ..CRAWLER });
    for number in 0..12 {
        world.add(9, Request { path: &format!("/Font-{number}.woff2"), ..READER });
    }
    world.write_after(1);

    let SiteHistory { top, summary, .. } = world.day();
    assert_eq!(counts(&top.requested_pages), [("/archive", 5), ("/", 3), ("/gone", 1)]);
    assert_eq!(top.pages, top.assets, "`pages` has all paths, and assets are the most frequent");
    assert_eq!((counts(&top.viewed_pages), top.assets.len()), (vec![("/", 3)], 10));
    assert_eq!(
        [&top.browsers, &top.systems, &top.bots, &top.clients].map(|list| counts(list)),
        [[("Firefox", 112)], [("Linux", 112)], [("GPTBot", 5)], [("192.0.2.1", 117)]]
    );
    assert_eq!([summary.people, summary.page_views, summary.bot_requests], [1, 3, 5].map(Some));

    let of_bots = world.report(DAY_S, |query| query.filter.audience = Some(Audience::Bots));
    assert_eq!((of_bots.summary.people, of_bots.requests.len()), (Some(0), 5));
    let of_firefox = world.report(DAY_S, |query| query.filter.browser = Some("Firefox".into()));
    assert_eq!((of_firefox.summary.page_views, of_firefox.totals.requests), (Some(3), 112));

    assert_eq!(world.report(DAY_S, |query| query.lists.limit = 50).top.assets.len(), 12);
    let found = world.report(DAY_S, |query| query.lists.search = "fONT-9".into());
    assert_eq!(counts(&found.top.assets), [("/Font-9.woff2", 9)]);
}

/// One person comes every ten minutes, and one more each time, for three days.
#[test]
fn every_period_has_its_own_visitors_and_all_sites_agree_with_the_report() {
    let mut world = World::new(HistoryStorage::default());
    for number in 0..3 * 144 {
        let latency_us = if number < 2 * 144 { 10_000 } else { 40_000 };
        let client = format!("10.0.{}.{}", number / 256, number % 256);
        world.add(1, Request { latency_us, ..READER });
        world.add(1, Request { client: &client, latency_us, ..READER });
        world.add(1, Request { site: "to_https", ..READER });
        world.write_after(600);
    }

    let start_s = START_MS / 1_000;
    let between = |from_s: u64, until_s: u64| Period {
        start: PeriodStart::At(start_s + from_s),
        until_ms: Some((start_s + until_s) * 1_000),
    };
    let known =
        HashMap::from([("to_https".into(), KnownSite { pools: vec![], is_internal: true })]);

    for (period, visits, days) in [
        (last(3_600), 6, 1),
        (last(DAY_S), 144, 2),
        (last(30 * DAY_S), 3 * 144, 4),
        // A day in India, whose minutes are still kept, and one in Germany, of which hours are left.
        (between(DAY_S + 23_400, 2 * DAY_S + 23_400), 144, 2),
        (between(11 * 3_600, 35 * 3_600), 144, 2),
        (between(DAY_S + 600, DAY_S + 2_400), 3, 1),
    ] {
        let report = world.report(0, |query| query.period = period);
        let in_steps: u64 = report.steps.iter().map(|step| step.requests).sum();
        assert_eq!([report.totals.requests, in_steps], [2 * visits; 2], "{period:?}");
        assert_eq!(report.summary.page_views, Some(2 * visits), "{period:?}");
        assert_eq!(report.totals.visitors, visits + days, "{period:?}");
        assert_eq!(report.summary.people, Some(visits + days), "{period:?}");

        let all = world.reader().sites(period, &known).unwrap();
        assert_eq!((&all.summary, &all.previous), (&report.summary, &report.previous));
        let rows: Vec<_> = all.sites.iter().map(|one| (&*one.site, one.is_internal)).collect();
        assert_eq!(rows, [("shop", false), ("to_https", true)]);
    }

    let SiteHistory { summary, previous, .. } = world.day();
    let previous = previous.unwrap();
    assert_eq!(previous.requests, summary.requests);
    assert!((38_000..42_000).contains(&summary.p95_us.unwrap()), "{summary:?}");
    assert!((9_500..10_500).contains(&previous.p95_us.unwrap()), "{previous:?}");
    assert_eq!(world.report(7 * DAY_S, |_| ()).previous, None);
}

#[test]
fn paths_in_other_scripts_stay_apart_and_are_found_by_their_letters() {
    let mut world = World::new(HistoryStorage::default());
    let folder = evenkeel_types::percent::encode_component(&"статья-".repeat(10));
    for ending in ["1", "2", "photo.jpg"] {
        world.add(1, Request { path: &format!("/{folder}{ending}"), ..READER });
    }
    world.add(1, Request { path: &"/a".repeat(500), ..READER });
    world.write_after(1);

    let top = world.report(DAY_S, |query| query.lists.search = "СТАТЬЯ".into()).top;
    assert_eq!([top.viewed_pages.len(), top.assets.len()], [2, 1]);
    let long = world.report(DAY_S, |query| query.lists.search = "/a/a".into()).top;
    assert_eq!(long.pages[0].value.len(), 256);
}
