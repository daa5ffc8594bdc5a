//! The resolver has a private zone `example.com`, which never gets the record.

use evenkeel_testkit::{ExternalProcess, ReadyCheck, TempDir, command};

use super::mock::Mock;
use super::{USUAL, WILDCARD, with_pebble};
use crate::support::start;

const SOA: &str = "@ 1 SOA ns hostmaster 1 1 1 100 1\n";

fn name_server(dir: &TempDir, address: &str, zones: &[(&str, &str)]) -> ExternalProcess {
    let mut config = format!(
        "server:\n  listen: {address}@53\n  rundir: {{dir}}\n  background-workers: 1\n\
         database:\n  storage: {{dir}}\nlog:\n  - target: stderr\n    any: info\nzone:\n"
    );
    for (zone, records) in zones {
        dir.write(zone, &format!("$ORIGIN {zone}.\n{SOA}{records}\n"));
        config.push_str(&format!("  - domain: {zone}\n    file: {{dir}}/{zone}\n"));
    }

    let mut knot = command("knotd");
    knot.arg("-c").arg(dir.write("knot.conf", &config));
    ExternalProcess::spawn(knot, &ReadyCheck::Prints("server started".into()))
}

/// home-assistant/addons#4439
#[test]
#[ignore = "needs dig"]
fn the_propagation_is_confirmed_by_the_public_servers() {
    with_pebble(&USUAL, |world| {
        let dirs = [TempDir::new(), TempDir::new()];
        let com = "@ 1 NS registry\nregistry 1 A 127.0.0.3";
        let private = "@ 1 NS ns\nns 1 A 127.0.0.2\n* 1 CNAME ns";
        let _resolver =
            name_server(&dirs[0], "127.0.0.2", &[("example.com", private), ("com", com)]);
        let delegation = format!("{com}\nexample 1 NS ns.example\nns.example 1 A 127.0.0.1");
        let _registry = name_server(&dirs[1], "127.0.0.3", &[("com", &delegation)]);

        let mock = Mock::start("cloudflare");
        let config = world.with_provider(&mock, &[WILDCARD]);
        let proxy = start(config.replace("127.0.0.1:53", "127.0.0.2:53"));

        world.assert_served(&proxy, &[WILDCARD]);
        assert!(!proxy.stderr().contains("asking the CA anyway"));
    });
}
