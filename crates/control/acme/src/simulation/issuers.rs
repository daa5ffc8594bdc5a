//! The choice of the issuer, and its account.

use super::faults::{Fault, Injection};
use super::world::{DNS, issuer, names, pass, simulate, suspend};
use crate::schedule::{DAY, HOUR, MINUTE};

const HOST: &str = "www.shops.example";
const OTHER_HOST: &str = "other.example";

fn with_eab(id: &str) -> String {
    issuer("ca", "", &format!("eab = {{ id = '{id}', secret.file = 'eab' }}"))
}

#[test]
fn a_second_issuer_with_dns_issues_and_renews_behind_a_firewall() {
    for path in ["", "/spare"] {
        simulate(0, async |world| {
            world.internet().has_firewall = true;
            world.issuers = issuer("ca", "", "") + &issuer("spare", path, DNS);
            world.add_node(&names(&[HOST])).await;
            pass(MINUTE).await;
            let first = world.served(0, HOST).expect(path);

            suspend(61 * DAY);
            pass(2 * MINUTE).await;
            assert!(world.served(0, HOST).unwrap().not_after() > first.not_after(), "{path}");
        });
    }
}

#[test]
fn an_added_issuer_does_not_wait_for_the_limit_of_the_first() {
    simulate(0, async |world| {
        world.internet().has_firewall = true;
        world.issuers = issuer("ca", "", "") + &issuer("alike", "/alike", "");
        world.add_node(&names(&[HOST])).await;
        for _ in 0..4 {
            pass(20).await;
            world.reload(0);
        }
        assert_eq!(world.orders(), ["invalid"; 5]);

        world.issuers += &issuer("spare", "/spare", DNS);
        world.configure(0, &names(&[HOST])).await;
        pass(MINUTE).await;
        assert!(world.served(0, HOST).is_some());
    });
}

#[test]
fn a_name_that_moves_to_its_own_issuer_keeps_its_certificate_until_then() {
    simulate(0, async |world| {
        let keys = names(&[HOST, OTHER_HOST]);
        world.add_node(&keys).await;
        pass(MINUTE).await;

        world.issuers += &issuer("shops", "/shops", "names = '*.shops.example'");
        world.configure(0, &keys).await;
        assert!(world.served(0, HOST).is_some());
        pass(MINUTE).await;

        let internet = world.internet();
        let new = internet.ca.orders[2..].iter().map(|one| (&*one.name, one.account, one.status));
        assert_eq!(Vec::from_iter(new), [(HOST, 1, "valid")]);
    });
}

#[test]
fn new_eab_replaces_a_closed_account_once_for_all_nodes() {
    for seed in 0..4 {
        simulate(seed, async |world| {
            let keys = names(&[HOST, OTHER_HOST]);
            world.issuers = with_eab("old");
            world.add_node(&keys).await;
            world.add_node(&keys).await;
            pass(MINUTE).await;

            world.internet().ca.closed_accounts = 1;
            suspend(61 * DAY);
            pass(HOUR).await;
            assert_eq!(world.orders(), ["valid"; 2]);

            world.issuers = with_eab("new");
            world.configure(0, &keys).await;
            world.restart(1).await;
            pass(30).await;
            assert_eq!(world.orders(), ["valid"; 4]);
            assert_eq!(world.internet().ca.bindings, ["old", "new"]);
        });
    }
}

#[test]
fn a_working_account_outlasts_new_eab_that_the_ca_rejects() {
    simulate(0, async |world| {
        world.issuers = with_eab("old");
        world.add_node(&names(&[HOST])).await;
        pass(MINUTE).await;

        let fault = Fault::Problem(403, "unauthorized");
        world.internet().faults.push(Injection { step: "new-order", fault, count: 1 });
        world.internet().ca.bindings.push("used".into());
        world.issuers = with_eab("used");
        world.configure(0, &names(&[HOST, OTHER_HOST])).await;
        pass(2 * MINUTE).await;
        assert!(world.served(0, OTHER_HOST).is_some());
    });
}

#[test]
fn lost_responses_and_a_restart_register_one_account() {
    for issuers in [issuer("ca", "", ""), with_eab("once")] {
        simulate(0, async |world| {
            world.issuers = issuers;
            world.internet().faults.push(Injection {
                step: "account",
                fault: Fault::LostResponse,
                count: 12,
            });
            world.add_node(&names(&[HOST])).await;
            world.wait_for_step("account").await;
            world.restart(0).await;

            pass(2 * MINUTE).await;
            assert!(world.served(0, HOST).is_some());
            assert_eq!(world.internet().ca.accounts.len(), 1);
        });
    }
}
