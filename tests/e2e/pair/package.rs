//! The Debian package, from its installation to its removal.

use evenkeel_testkit::{ChildProcess, TempDir, command, need, skip};

use crate::pair::helpers::{LONG_TIMEOUT, is_privileged};
use crate::support::binary;

#[test]
#[ignore = "needs dpkg-deb"]
fn debian_package_installs_runs_as_its_own_user_upgrades_and_uninstalls() {
    need!("dpkg-deb", "useradd", "setpriv", "systemd-analyze", "curl", "ip");
    if !is_privileged() {
        skip!("only root can install a package, even in a chroot");
    }
    let dir = TempDir::new();
    let mut scenario = command("unshare");
    scenario.args(["--mount", "--net", "--pid", "--fork", "--kill-child", "sh"]);
    scenario
        .args([concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/pair/package.sh"), binary()])
        .arg(dir.path());
    let scenario = ChildProcess::spawn(scenario).unwrap();
    match scenario.wait_exit(2 * LONG_TIMEOUT).code() {
        Some(77) => skip!("there can be no overlay of the root file system here"),
        code => assert_eq!(code, Some(0), "{}\n{}", scenario.stdout(), scenario.stderr()),
    }
}
