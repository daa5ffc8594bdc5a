//! Providers that fail, and processes that end in the middle of an order.

use evenkeel_testkit::{signal, wait_until};
use serde_json::json;

use super::mock::{Mock, assert_no_secret};
use super::{USUAL, WILDCARD, World, fault_of, with_pebble};
use crate::acme::helpers::{ORDER_TIMEOUT, wait_state};
use crate::support::start;

const ALL: [&str; 6] = ["cloudflare", "desec", "digitalocean", "duckdns", "httpreq", "porkbun"];

/// Runs a test for each provider, at the same time and each in its own namespace.
fn with_each_provider(test: impl Fn(&World, &Mock) + Sync) {
    let test = &test;
    with_pebble(&USUAL, |_| {
        std::thread::scope(|threads| {
            for provider in ALL {
                let run = move || with_pebble(&USUAL, |world| test(world, &Mock::start(provider)));
                std::thread::Builder::new()
                    .name(provider.into())
                    .spawn_scoped(threads, run)
                    .unwrap();
            }
        });
    });
}

/// certbot/certbot#8994
#[test]
#[ignore = "needs dig"]
fn a_record_whose_response_was_lost_is_neither_an_error_nor_added_twice() {
    with_each_provider(|world, mock| {
        let before = mock.records();
        mock.fail("lost-response", "create", 1);
        let proxy = start(world.with_provider(mock, &[mock.wildcard()]));

        world.assert_served(&proxy, &[mock.wildcard()]);
        assert_eq!(mock.records(), before);
    });
}

#[test]
#[ignore = "needs dig"]
fn no_request_is_sent_while_a_rate_limit_lasts() {
    with_each_provider(|world, mock| {
        let rejected = || mock.requests().iter().filter(|one| one["status"] == 429).count();
        let names = [mock.wildcard(), &mock.wildcard().replace("*.", "*.a.")];
        let config = world.with_provider(mock, &names);

        mock.fail("rate-limit", "create", 1);
        let proxy = start(&config);
        world.assert_served(&proxy, &names);
        assert_eq!(rejected(), 1);

        // A long one fails the attempt, and a reload does not shorten it.
        mock.control(
            "fault",
            &json!({ "kind": "rate-limit", "on": "any", "times": 1, "seconds": 600 }),
        );
        for label in ["*.b.", "*.c."] {
            let name = mock.wildcard().replace("*.", label);
            proxy.reload(world.with_provider(mock, &[&name]));
            assert!(fault_of(&proxy, &name).contains("limits the rate of requests"));
        }
        assert_eq!(rejected(), 2);
    });
}

/// cert-manager/cert-manager#1655
#[test]
#[ignore = "needs dig"]
fn an_outage_changes_no_record_and_its_error_page_shows_no_secret() {
    with_each_provider(|world, mock| {
        let before = mock.records();
        mock.fail("unavailable", "any", -1);
        let proxy = start(world.with_provider(mock, &[mock.wildcard()]));

        let fault = fault_of(&proxy, mock.wildcard());
        assert!(fault.contains("responds with status 503"), "{fault}");
        assert_no_secret(&format!("{fault}{}", proxy.stderr()));
        assert_eq!(mock.records(), before);
    });
}

#[test]
#[ignore = "needs dig"]
fn the_record_of_a_crashed_process_is_removed_whether_or_not_its_order_goes_on() {
    with_each_provider(|world, mock| {
        let before = mock.records();
        let other = mock.wildcard().replace("*.", "*.a.");

        for (ordered, wanted_later) in
            [(mock.wildcard(), mock.wildcard()), (&other, mock.wildcard())]
        {
            mock.fail("hang", "create", 1);
            let crashed = start(world.with_provider(mock, &[ordered]));
            wait_until("the record", ORDER_TIMEOUT, || mock.records().len() > before.len());
            crashed.signal(signal::SIGKILL);
            drop(crashed);

            let proxy = start(world.with_provider(mock, &[wanted_later]));
            wait_state(&proxy, wanted_later, "valid");
            wait_until("the removal", ORDER_TIMEOUT, || world.noted_records() == 0);
            assert_eq!(mock.records(), before);
        }
    });
}

/// acmesh-official/acme.sh#2037
#[test]
#[ignore = "needs dig"]
fn a_record_that_could_not_be_removed_is_removed_later() {
    with_pebble(&USUAL, |world| {
        let mock = Mock::start("cloudflare");
        mock.fail("unavailable", "delete", -1);
        let proxy = start(world.with_provider(&mock, &[WILDCARD]));
        world.assert_served(&proxy, &[WILDCARD]);
        assert!(proxy.stderr().contains("was not removed: "), "{}", proxy.stderr());
        assert_eq!(mock.records().len(), 2);

        mock.control("fault", &json!({ "kind": "none" }));
        proxy.reload(world.with_provider(&mock, &["localhost"]));
        wait_until("the removal", ORDER_TIMEOUT, || mock.records().len() == 1);
    });
}
