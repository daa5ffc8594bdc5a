//! The steps of `docs/guides/leaving-certbot.md`, with files that only root can read.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};

use evenkeel_testkit::{TempDir, TestCa, TlsClient, skip};

use super::{USUAL, with_pebble};
use crate::acme::helpers::visit;
use crate::pair::helpers::is_privileged;
use crate::support::{run_in, start};

const HOST: &str = "example.com";

#[test]
#[ignore = "needs dig"]
fn automatic_certificates_replace_the_files_without_a_failed_handshake() {
    if !is_privileged() {
        skip!("only root has privileges to drop");
    }

    with_pebble(&USUAL, |world| {
        let (authority, live) = (TestCa::new("certbot"), TempDir::new());
        authority.issue(&[HOST]).write_separately(live.path(), "old");
        fs::set_permissions(live.path(), Permissions::from_mode(0o700)).unwrap();
        let files =
            live.expand("tls.certificates = { cert = '{dir}/old.pem', key = '{dir}/old.key' }");

        let admin = world.dir.expand("unix:{dir}/admin.sock");
        let automatic = world.site(&format!("'{HOST}'"), "").append(format!(
            "[privileges]\nuser = '4711'\ngroup = '4711'\n[admin]\nbind = '{admin}'"
        ));
        let both = automatic.to_string().replace("tls.timeout", &format!("{files}\ntls.timeout"));
        chown(world.dir.path(), Some(4711), None).unwrap();
        let proxy = start(&both);
        chown(proxy.dir(), Some(4711), None).unwrap();
        let run = |args: &[&str]| run_in(proxy.dir(), &[args, &["--api", &admin]].concat());

        let (is_ok, printed) = run(&["reload"]);
        assert!(is_ok, "{printed}");
        visit(&proxy, &TlsClient::trusting(&authority), HOST).unwrap();

        let (is_ok, printed) = run(&["certificate", "renew", HOST]);
        assert!(is_ok, "{printed}");
        visit(&proxy, &TlsClient::trusting(&authority), HOST).unwrap();

        proxy.write_config(&automatic);
        let (is_ok, printed) = run(&["reload"]);
        assert!(is_ok, "{printed}");
        visit(&proxy, &world.client, HOST).unwrap();
    });
}
