//! A file that 0.8.0 writes before, beside or after this release.

use super::*;

/// Writes as 0.8.0 does, which leaves the added tables as they are.
fn write_as_released(world: &mut World) {
    let connection = crate::database::open_for_writing(&world.settings.path).unwrap();
    let tables = ["additions", "uncounted_requests", "details", "critical_times", "process"];
    let for_each_table = |sql: &str| {
        // Before the migration, some of these tables do not exist.
        tables.iter().for_each(|name| drop(connection.execute_batch(&sql.replace('%', name))));
    };

    for_each_table("CREATE TABLE saved_% AS SELECT * FROM %");
    world.write_after(60);
    for name in tables {
        let restore = format!(
            "SELECT 1 FROM saved_{name}; DELETE FROM {name}; INSERT INTO {name} SELECT * FROM saved_{name}"
        );
        if connection.execute_batch(&restore).is_err() {
            connection.execute_batch(&format!("DROP TABLE {name}")).unwrap();
        }
    }
    for_each_table("DROP TABLE saved_%");
    world.writer = Writer::new(world.now_ms);
}

#[test]
fn the_requests_of_the_earlier_release_are_counted_once() {
    let mut world = World::new(HistoryStorage::default());
    let figures = |world: &World| {
        let summary = world.day().summary;
        (summary.requests, summary.page_views, summary.people)
    };

    // More than are stored, so the rows have weights.
    world.add(1_700, PAGE);
    write_as_released(&mut world);
    assert_eq!(figures(&world), (1_700, None, None));

    world.add(2, PAGE);
    world.write_after(2);
    assert_eq!(figures(&world), (1_702, Some(1_702), Some(1)));

    world.add(4, Request { client: "192.0.2.2", ..PAGE });
    write_as_released(&mut world);
    world.writer.heartbeat.started_ms = Some(world.now_ms);
    for _ in 0..3 {
        world.write_after(20);
        assert_eq!(figures(&world), (1_706, Some(1_706), Some(2)));
    }
}

#[test]
fn the_time_in_which_the_earlier_release_has_served_is_no_outage() {
    let mut world = World::new(HistoryStorage::default());
    world.write_after(1);

    world.now_ms += 3_600_000;
    world.add(1, PAGE);
    write_as_released(&mut world);

    world.writer.heartbeat.started_ms = Some(world.now_ms);
    world.write_after(1);
    assert_eq!(world.day().outages, []);
}

impl World {
    fn number(&self, sql: &str) -> i64 {
        let connection = rusqlite::Connection::open(&self.settings.path).unwrap();
        connection.query_row(sql, [], |row| row.get(0)).unwrap()
    }

    fn used_bytes(&self) -> u64 {
        let sql = "SELECT (page_count - freelist_count) * page_size
                   FROM pragma_page_count, pragma_freelist_count, pragma_page_size";
        self.number(sql).cast_unsigned()
    }

    /// Each of 20 sites gets a request a minute, for 100 minutes.
    fn add_quiet_sites(&mut self) {
        for _ in 0..100 {
            (0..20).for_each(|site| self.add(1, Request { site: &format!("{site}"), ..PAGE }));
            self.now_ms += 60_000;
        }
    }
}

#[test]
fn a_full_file_of_the_earlier_release_keeps_its_requests() {
    let mut world = World::new(HistoryStorage { rate: 1_000, ..HistoryStorage::default() });
    world.add_quiet_sites();
    write_as_released(&mut world);

    // The empty tables fit, but their rows do not.
    world.settings.config.size = (world.used_bytes() + (48 << 10)) / 9 * 10;
    (0..3).for_each(|_| world.write_after(2));
    assert_eq!(world.number("SELECT count(*) FROM requests"), 2_000);

    world.add(1, PAGE);
    world.write_after(2);
    assert_eq!(world.day().summary.page_views, Some(1));
}

#[test]
fn a_full_file_loses_its_details_before_its_events() {
    let mut world = World::new(HistoryStorage::default());
    let time = time_text(world.now_ms);
    let event = json!({ "sequence": 1, "time": time, "kind": "config", "reason": "" });
    world.writer.notes.add(vec![serde_json::from_value(event).unwrap()], []);
    world.add_quiet_sites();
    world.write_after(0);

    world.number("DELETE FROM requests RETURNING 0");
    world.settings.config.size = world.used_bytes();
    world.write_after(60);
    assert!(world.number("SELECT count(*) FROM details") < 2_000);
    assert_eq!(world.number("SELECT count(*) FROM events"), 1);
}
