//! The manual's hook for the providers of acme.sh.

use std::fs;
use std::path::Path;

use evenkeel_testkit::skip;

use super::mock::{Mock, TOKEN};
use super::{USUAL, WILDCARD, with_pebble};
use crate::support::launch;

const GUIDE: &str = include_str!("../../../../../docs/guides/wildcard-certificates.md");

#[test]
#[ignore = "needs acme.sh"]
fn the_hook_of_the_manual_gets_a_wildcard() {
    let Some(installed) = std::env::var_os("EVENKEEL_ACME_SH") else {
        skip!("EVENKEEL_ACME_SH does not name the folder of acme.sh")
    };

    with_pebble(&USUAL, |world| {
        let mock = Mock::start("cloudflare");
        let read = |name| fs::read_to_string(Path::new(&installed).join(name)).unwrap();
        let folder = world.dir.path().join("acme.sh");
        fs::create_dir_all(folder.join("dnsapi")).unwrap();
        fs::write(folder.join("acme.sh"), read("acme.sh")).unwrap();

        let script = read("dnsapi/dns_cf.sh");
        let local = script.replace("https://api.cloudflare.com/client/v4", &mock.endpoint());
        assert_ne!(local, script);
        fs::write(folder.join("dnsapi/dns_cf.sh"), local).unwrap();

        let hook = GUIDE.split("```bash\n").nth(1).unwrap().split("```").next().unwrap();
        world.dir.write("hook", &hook.replace("/opt/acme.sh", "{dir}/acme.sh"));
        let config = world.site(
            &format!("'{WILDCARD}'"),
            "dns.command = ['bash', '{dir}/hook']\ndns.propagation_delay = '0'",
        );
        let proxy = launch(config).env("CF_Token", TOKEN).start();

        world.assert_served(&proxy, &[WILDCARD]);
        assert_eq!(mock.records().len(), 1);
    });
}
