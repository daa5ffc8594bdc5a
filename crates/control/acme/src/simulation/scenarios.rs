//! Single changes and faults, each with its exact cost.

use super::faults::{Fault, Injection, RETRY_AFTER, STEPS, TRANSIENT, VALIDATION_ERRORS};
use super::world::{DNS, FILE, FILE_HOST, ON_DEMAND, issuer, names, pass, simulate, suspend};
use crate::schedule::{DAY, HOUR, MINUTE};

const HOST: &str = "www.shops.example";
const OTHER_HOST: &str = "other.shops.example";
const WILDCARD: &str = "*.shops.example";

/// For orders that must be quick. `propagation` tests the delay.
fn without_dns_delay() -> String {
    issuer("ca", "", &format!("{DNS}\ndns.propagation_delay = '0'"))
}

#[test]
fn a_certificate_serves_until_its_replacement_exists() {
    for (before, after, replacement) in [
        (names(&[HOST]), names(&[HOST, WILDCARD]), WILDCARD),
        (names(&[HOST]), names(&[WILDCARD]), WILDCARD),
        (ON_DEMAND.into(), names(&[WILDCARD]), WILDCARD),
        (names(&[WILDCARD]), names(&[HOST]), HOST),
        (names(&[WILDCARD]), ON_DEMAND.into(), HOST),
    ] {
        println!("from {before} to {after}");
        simulate(0, async |world| {
            world.issuers = without_dns_delay();
            world.add_node(&before).await;
            assert!(world.handshake(0, HOST).await);

            world.internet().validation_error = Some("dns");
            world.configure(0, &after).await;
            assert!(world.handshake(0, HOST).await);
            pass(HOUR).await;
            world.restart(0).await;
            assert!(world.handshake(0, HOST).await);
            assert!(world.served(0, OTHER_HOST).is_none());

            world.internet().validation_error = None;
            pass(HOUR).await;
            assert_eq!(world.served(0, HOST).unwrap().names(), [replacement]);
        });
    }
}

#[test]
fn a_covered_host_is_renewed_only_if_the_wildcard_fails() {
    for (dns_failures, expected) in
        [(0, [HOST, WILDCARD, WILDCARD].as_slice()), (u64::MAX, &[HOST, HOST])]
    {
        simulate(0, async |world| {
            world.add_node(&names(&[HOST])).await;
            pass(MINUTE).await;
            world.internet().dns_failures = dns_failures;
            world.configure(0, &names(&[HOST, OTHER_HOST, WILDCARD])).await;

            for _ in 0..20 {
                pass(2 * MINUTE).await;
                suspend(5 * DAY);
                assert!(world.served(0, HOST).is_some());
            }
            let internet = world.internet();
            let issued = internet.ca.orders.iter().filter(|order| order.status == "valid");
            assert_eq!(Vec::from_iter(issued.map(|order| order.name.as_str())), expected);
        });
    }
}

#[test]
fn a_file_is_replaced_after_its_own_renewal_time_and_before_it_expires() {
    for keys in [names(&[FILE_HOST]), ON_DEMAND.into()] {
        simulate(0, async |world| {
            world.add_node(&format!("{keys}\n{FILE}")).await;
            suspend(7 * DAY);
            pass(2 * MINUTE).await;
            assert!(world.orders().is_empty());

            suspend(DAY);
            pass(2 * MINUTE).await;
            assert!(world.served(0, FILE_HOST).is_some());
        });
    }
}

#[test]
fn the_first_handshake_after_a_suspend_starts_the_renewal_and_waits() {
    for keys in [names(&[HOST]), names(&[HOST, WILDCARD]), ON_DEMAND.into()] {
        simulate(0, async |world| {
            world.issuers = without_dns_delay();
            world.internet().ca.lifetime = DAY;
            world.add_node(&keys).await;
            assert!(world.handshake(0, HOST).await);
            pass(5).await;

            suspend(2 * DAY);
            assert!(world.handshake(0, HOST).await, "{keys}");
        });
    }
}

#[test]
fn a_clock_that_is_a_year_ahead_costs_one_order_and_no_later_wait() {
    simulate(0, async |world| {
        world.set_skew(365 * DAY);
        world.add_node(&names(&[HOST])).await;
        pass(12 * HOUR).await;

        world.set_skew(0);
        pass(2 * MINUTE).await;
        assert!(world.served(0, HOST).is_some());
        assert_eq!(world.orders(), ["valid"]);
    });
}

#[test]
fn a_standby_gets_and_stores_the_names_that_its_configuration_allows() {
    simulate(0, async |world| {
        world.add_node(ON_DEMAND).await;
        world.add_node(ON_DEMAND).await;
        world.add_node("tls.automatic = true").await;
        pass(5).await;
        assert!(world.handshake(0, HOST).await);
        world.add_node(ON_DEMAND).await;
        pass(5).await;
        assert_eq!([1, 2, 3].map(|node| world.served(node, HOST).is_some()), [true, false, true]);

        world.configure(2, ON_DEMAND).await;
        pass(5).await;
        (0..4).for_each(|node| world.pause(node));
        world.restart(2).await;
        assert!(world.served(2, HOST).is_some());
        assert_eq!(world.orders(), ["valid"]);
    });
}

#[test]
fn an_owner_that_pauses_at_any_step_gets_the_certificate_of_its_peer() {
    for step in ["authorization", "challenge", "order", "finalize", "certificate"] {
        for has_peer in [false, true] {
            simulate(0, async |world| {
                world.add_node(&names(&[HOST])).await;
                world.add_node(&names(&[HOST])).await;
                let owner = world.wait_for_step(step).await;
                world.pause(owner);
                pass(MINUTE).await;
                assert!(world.served(1 - owner, HOST).is_some(), "{step}");

                if has_peer {
                    // Only the peer can help.
                    world.internet().faults.extend(STEPS.map(|step| Injection {
                        step,
                        fault: Fault::Timeout,
                        count: 100,
                    }));
                    world.resume(owner);
                } else {
                    world.resume_alone(owner);
                }
                assert!(world.handshake(owner, HOST).await, "{step}, {has_peer}");
                assert_eq!(world.orders(), ["valid"], "{step}");
            });
        }
    }
}

#[test]
#[ignore = "takes long"]
fn a_transient_fault_at_any_step_costs_no_validation_no_order_and_no_long_wait() {
    for step in STEPS {
        for (fault, count) in TRANSIENT.into_iter().flat_map(|fault| [(fault, 1), (fault, 5)]) {
            let case = format!("{count} times {fault:?} at {step}");
            simulate(count, async |world| {
                world.internet().faults.push(Injection { step, fault, count });
                world.add_node(&names(&[HOST])).await;

                let is_slow = matches!(fault, Fault::Timeout | Fault::RetryAfter(_));
                if count == 1 && !is_slow {
                    assert!(world.handshake(0, HOST).await, "{case}");
                }
                pass(if is_slow { 15 + 25 * count.cast_signed() } else { 30 }).await;
                assert!(world.served(0, HOST).is_some(), "{case}");
                assert_eq!(world.orders(), ["valid"], "{case}");

                for pair in world.internet().calls.windows(2) {
                    if matches!(pair[0].fault, Some(Fault::RetryAfter(_))) {
                        assert!(pair[1].at >= pair[0].at + RETRY_AFTER, "{case}");
                    }
                }
            });
        }
    }
}

#[test]
fn a_failing_dns_program_costs_no_order() {
    for (failures, wait) in [(1, 10), (6, 80)] {
        simulate(0, async |world| {
            world.issuers = without_dns_delay();
            world.internet().dns_failures = failures;
            world.add_node(&names(&[WILDCARD])).await;
            pass(wait).await;
            assert_eq!(world.orders(), ["valid"]);
        });
    }
}

#[test]
fn names_with_one_txt_record_take_turns_across_nodes() {
    simulate(0, async |world| {
        world.issuers = without_dns_delay();
        world.add_node(&names(&["*.a.example", "*.b.example"])).await;
        world.add_node(&names(&["*.c.example", "*.d.example"])).await;
        pass(MINUTE).await;
        assert_eq!(world.orders(), ["valid"; 4]);
        assert_eq!(world.internet().txt_record, None);
    });
}

#[test]
fn reloads_and_restarts_stay_within_the_limit_on_failed_validations() {
    for error in VALIDATION_ERRORS {
        simulate(0, async |world| {
            world.internet().validation_error = Some(error);
            world.add_node(&names(&[HOST])).await;
            for _ in 0..10 {
                pass(2 * MINUTE).await;
                world.set_skew(5 * MINUTE);
                world.restart(0).await;
                world.reload(0);
            }

            world.internet().validation_error = None;
            pass(13 * MINUTE).await;
            assert!(world.served(0, HOST).is_some(), "{error}");
        });
    }
}

#[test]
fn retries_of_one_name_keep_their_back_off_and_leave_the_rate_to_others() {
    simulate(0, async |world| {
        world.internet().validation_error = Some("caa");
        world.add_node(ON_DEMAND).await;
        for _ in 0..50 {
            assert!(!world.handshake(0, HOST).await);
            pass(MINUTE).await;
        }
        // At once, and after about 1, 5 and 21 minutes.
        assert_eq!(world.orders().len(), 4);

        world.internet().validation_error = None;
        assert!(world.handshake(0, OTHER_HOST).await);
        assert!(world.handshake(0, FILE_HOST).await);
    });
}

#[test]
fn an_order_whose_result_cannot_be_read_counts_as_a_failed_validation() {
    simulate(0, async |world| {
        let fault = Fault::Problem(403, "unauthorized");
        world.internet().faults.push(Injection { step: "order", fault, count: 100 });
        world.add_node(&names(&[HOST])).await;
        for _ in 0..10 {
            pass(10).await;
            world.reload(0);
        }
        assert_eq!(world.orders(), ["invalid"; 5]);
    });
}

#[test]
fn a_node_continues_the_back_off_of_a_name_that_its_peer_has_given_up() {
    simulate(0, async |world| {
        world.internet().validation_error = Some("dns");
        world.add_node(ON_DEMAND).await;
        world.add_node(ON_DEMAND).await;
        assert!(!world.handshake(0, HOST).await);
        pass(15 * MINUTE).await;
        assert!(!world.handshake(1, HOST).await);
        assert_eq!(world.orders(), ["invalid"; 3]);

        // A restart ends the back-off, but the budget has been stored.
        world.pause(0);
        world.restart(1).await;
        assert!(!world.handshake(1, HOST).await);
        pass(MINUTE).await;
        assert_eq!(world.orders(), ["invalid"; 4]);
    });
}
