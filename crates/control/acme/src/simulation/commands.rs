//! Renewals and revocations that an operator requests.

use evenkeel_config::CertificateName;
use evenkeel_state::CertificateAction::{Renew, Revoke};

use super::faults::{Fault, Injection};
use super::world::{World, issuer, names, pass, simulate};
use crate::clock::unix_time;
use crate::schedule::{HOUR, MINUTE};

const HOST: &str = "www.shops.example";

fn name() -> CertificateName {
    CertificateName::new(HOST).unwrap()
}

async fn start_pair(world: &mut World) {
    world.add_node(&names(&[HOST])).await;
    world.add_node(&names(&[HOST])).await;
    pass(MINUTE).await;
}

/// For each certificate that the CA has issued.
fn revocations(world: &World) -> Vec<bool> {
    let internet = world.internet();
    let issued = internet.ca.orders.iter().filter(|order| order.status == "valid");
    issued.map(|order| order.is_revoked).collect()
}

#[test]
fn a_command_costs_one_order_for_all_nodes_and_needs_no_majority() {
    for action in [Renew, Revoke(0), Revoke(1)] {
        for is_alone in [false, true] {
            simulate(0, async |world| {
                start_pair(world).await;
                let old = world.served(0, HOST).unwrap();
                if is_alone {
                    world.pause(1);
                }

                world.index(0).command(&name(), action).await.unwrap();
                pass(MINUTE).await;
                assert_ne!(world.served(0, HOST).unwrap(), old);

                world.resume(1);
                pass(HOUR).await;
                assert_eq!(world.served(0, HOST), world.served(1, HOST));
                assert_eq!(revocations(world), [matches!(action, Revoke(_)), false]);
            });
        }
    }
}

#[test]
fn a_command_during_an_order_concerns_the_old_certificate() {
    for action in [Renew, Revoke(0)] {
        simulate(0, async |world| {
            start_pair(world).await;
            world.index(0).command(&name(), Renew).await.unwrap();
            pass(1).await;

            world.index(0).command(&name(), action).await.unwrap();
            pass(MINUTE).await;
            assert_eq!(revocations(world), [matches!(action, Revoke(_)), false]);
        });
    }
}

#[test]
fn a_revocation_reaches_an_absent_peer_and_outlasts_its_restart() {
    simulate(0, async |world| {
        start_pair(world).await;
        world.pause(1);
        world.internet().validation_error = Some("caa");
        world.index(0).command(&name(), Revoke(0)).await.unwrap();
        pass(10).await;

        world.resume(1);
        pass(5).await;
        world.pause(0);
        world.restart(1).await;
        assert!(world.served(1, HOST).is_some());
        assert!(world.index(1).usable(&name(), unix_time()).is_none());

        world.internet().validation_error = None;
        pass(2 * MINUTE).await;
        assert!(world.index(1).usable(&name(), unix_time()).is_some());
    });
}

#[test]
fn only_a_confirmed_revocation_causes_an_order() {
    for (fault, count, expected) in [
        (Fault::LostResponse, 1, [true, false].as_slice()),
        (Fault::Refused, 100, &[false]),
        (Fault::Problem(400, "badRevocationReason"), 1, &[false]),
    ] {
        simulate(0, async |world| {
            start_pair(world).await;
            world.internet().faults.push(Injection { step: "revoke", fault, count });

            let result = world.index(0).command(&name(), Revoke(4)).await;
            pass(MINUTE).await;
            assert_eq!(result.is_ok(), expected[0], "{fault:?}");
            assert_eq!(revocations(world), expected, "{fault:?}");
        });
    }
}

#[test]
fn with_a_closed_account_the_key_revokes_and_a_spare_issuer_replaces_at_once() {
    simulate(0, async |world| {
        world.issuers += &issuer("spare", "/spare", "");
        start_pair(world).await;
        world.internet().ca.closed_accounts = 1;

        world.index(0).command(&name(), Revoke(0)).await.unwrap();
        pass(MINUTE).await;
        assert_eq!(revocations(world), [true, false]);
    });
}
