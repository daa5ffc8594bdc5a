//! Connections on which the target sends nothing.

use evenkeel_types::SplitMix64;

use super::*;

const TARGETS: &str = "targets = ['10.0.0.1:1', '10.0.0.1:2', '10.0.0.1:3']";

/// Makes one connection, which its target closes unless `replies` holds for its port. Returns both
/// ends of a connection that stays open.
async fn attempt(
    world: &Simulation,
    replies: impl FnOnce(u16) -> bool,
) -> Option<[MemoryStream; 2]> {
    let client = world.connect();
    client.write(b"ping").await.unwrap();

    let (port, target) = world.network.accept().await;
    let open = if replies(port) {
        target.write(b"pong").await.unwrap();
        Some([client, target])
    } else {
        drop(target);
        settle().await;
        drop(client);
        None
    };
    settle().await;
    open
}

fn failures(world: &Simulation) -> Vec<u64> {
    let snapshot = world.registry.snapshot();
    snapshot.pools["app"].targets.iter().map(|target| target.live.totals().failures).collect()
}

#[test]
fn a_target_that_closes_while_the_others_reply_fails() {
    run_scenario(&format!("{TARGETS}\nalgorithm = 'round-robin'"), async |world| {
        for _ in 0..30 {
            attempt(world, |port| port != 2).await;
        }
        assert_eq!(failures(world), [0, 10, 0]);
    });
}

#[test]
fn one_way_protocols_and_clients_that_send_nonsense_are_no_failures() {
    for algorithm in ["auto", "round-robin", "first"] {
        for replied_percent in [0, 10, 50, 90] {
            run_scenario(&format!("{TARGETS}\nalgorithm = '{algorithm}'"), async |world| {
                let mut random = SplitMix64::new(replied_percent);
                for _ in 0..300 {
                    attempt(world, |_| random.below(100) < replied_percent).await;
                }
                for _ in 0..50 {
                    attempt(world, |_| false).await;
                }
                assert_eq!(failures(world), [0; 3], "{algorithm}, {replied_percent}%");
            });
        }
    }
}
