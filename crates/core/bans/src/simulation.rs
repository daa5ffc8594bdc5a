//! Nodes with real tables, in seeded virtual time.

use std::time::Duration;

use evenkeel_types::SplitMix64;

use crate::ban::BanKey;
use crate::set::BanSet;
use crate::table::BanTable;

#[test]
fn bans_converge_in_any_order_and_a_lifted_one_stays_lifted() {
    let exchange = |tables: &mut [BanTable], from: usize, to: usize, now| {
        for record in tables[from].shared_records(0, now) {
            tables[to].merge(record.to_string().parse().unwrap(), now);
        }
    };
    for seed in 0..200 {
        let mut random = SplitMix64::new(seed);
        let mut below = |limit: u64| random.next_u64() % limit;
        let mut tables = [1, 2, 3].map(BanTable::new);
        for second in 0..40 {
            let (now, node) = (Duration::from_secs(second), below(3) as usize);
            let key = BanKey {
                network: format!("192.0.2.{}/32", below(3)).parse().unwrap(),
                listener: None,
                is_shared: true,
            };
            match below(3) {
                0 => exchange(&mut tables, node, below(3) as usize, now),
                1 => {
                    assert!(tables[node].set(key, Duration::from_secs(100 + below(50)), None));
                }
                _ if tables[node].is_active(&key, now) => {
                    assert!(tables[node].set(key, Duration::ZERO, None));
                }
                _ => {}
            }
            tables[node].expire(now);
        }
        let now = Duration::from_secs(40);
        [(0, 1), (1, 2), (2, 1), (1, 0)]
            .into_iter()
            .for_each(|(from, to)| exchange(&mut tables, from, to, now));
        let active = tables.each_ref().map(|table| {
            Vec::from_iter(table.active(now).map(|(key, ban)| (key.clone(), ban.until)))
        });
        assert!(active[0] == active[1] && active[1] == active[2], "seed {seed}");
    }

    let (mut tables, second) = ([1, 2].map(BanTable::new), Duration::from_secs(1));
    let key = BanKey {
        network: "192.0.2.0/24".parse().unwrap(),
        listener: Some("web".parse().unwrap()),
        is_shared: true,
    };
    let is_banned = |table: &BanTable, listener, now| {
        BanSet::of(table, second).contains(listener, [192, 0, 2, 9].into(), || now, || false)
    };
    tables[0].set(key.clone(), 60 * second, Some("rate-limited".into()));
    // Local bans stay, and never hide a shared one.
    tables[0].set(BanKey { listener: None, is_shared: false, ..key.clone() }, 2 * second, None);
    (0..3).for_each(|_| {
        assert!(tables[1].set(BanKey { is_shared: false, ..key.clone() }, second, None));
    });
    exchange(&mut tables, 0, 1, second);
    assert_eq!(
        [("web", second), ("db", second), ("web", 60 * second)]
            .map(|(name, now)| is_banned(&tables[1], name, now)),
        [true, false, false]
    );
    tables[1].set(key.clone(), Duration::ZERO, None);
    tables[1].expire(59 * second);
    exchange(&mut tables, 0, 1, 59 * second);
    assert!(!is_banned(&tables[1], "web", 59 * second));
    let mut restarted = BanTable::new(3);
    restarted.advance(1_000);
    restarted.set(key, 90 * second, None);
    assert!(
        tables[1].merge(restarted.shared_records(0, second).remove(0), second)
            && tables[1].expire(90 * second)
            && tables[1].is_empty()
    );
}
