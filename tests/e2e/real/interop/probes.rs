//! Helpers for the tests of probes against real servers.

use std::cell::RefCell;
use std::fmt::Display;
use std::time::Instant;

use evenkeel_testkit::{Config, Evenkeel, TempDir, TestCa, WAIT_TIMEOUT, wait_until};

use crate::support::launch;

/// Has a space and a letter outside of ASCII, which tokens may not have.
pub(crate) const PASSWORD: &str = "öpen sesame";
/// Short, so that tests see several probes; a late one does not change the state.
pub(crate) const TIMES: &str = "interval = '500ms', timeout = '500ms', rise = 1, fall = 3";

/// A check's keys, and the expected reason with a part of its detail; "" is up.
pub(crate) type Case<'a> = (&'a str, &'a str, &'a str);

/// Writes `ca.pem`, `other.pem`, and `server` and `client` with `.pem` and `.key`.
pub(crate) fn write_certificates(dir: &TempDir) {
    let authority = TestCa::new("databases");
    dir.write("ca.pem", &authority.pem());
    dir.write("other.pem", &TestCa::new("other").pem());
    authority.issue(&["db.test"]).write_separately(dir.path(), "server");
    authority.issue(&["probe"]).write_separately(dir.path(), "client");
}

/// Probes a target with one pool per case, and waits for the expected results. In the keys, `{dir}`
/// is the folder of [`write_certificates`], and `RIGHT` and `WRONG` are passwords.
#[track_caller]
pub(crate) fn assert_probes(
    check: &str,
    target: impl Display,
    dir: &TempDir,
    cases: &[Case<'_>],
) -> Evenkeel {
    let target = target.to_string();
    dir.write("password", &format!("{PASSWORD}\n"));
    let mut config = Config::tcp().target(&target);
    for (index, (keys, _, _)) in cases.iter().enumerate() {
        let keys = keys
            .replace("RIGHT", "password.file = '{dir}/password'")
            .replace("WRONG", "password.env = 'OTHER_PASSWORD'");
        let times = "interval = '2s', timeout = '2s', rise = 1, fall = 1";
        let health = format!("health = {{ check = '{check}', {times}, {} }}", dir.expand(&keys));
        config = config.add_pool(format!("p{index}"), [&target], &health);
    }
    let proxy = launch(config).env("OTHER_PASSWORD", "not sesame").start();
    for (index, (keys, reason, detail)) in cases.iter().enumerate() {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let last = RefCell::new(String::new());
        wait_until("a result", 2 * WAIT_TIMEOUT, || {
            assert!(Instant::now() < deadline, "{keys}: {}", last.borrow());
            let target = proxy.admin.target(&format!("p{index}"), &target);
            let found = target.reason.unwrap_or_default();
            let fault = target.fault.unwrap_or_default();
            last.replace(format!("{} {found}: {fault}", target.state));
            let state = if reason.is_empty() { "up" } else { "down" };
            target.state.to_string() == state && found == *reason && fault.contains(detail)
        });
    }
    let faults = (0..cases.len()).flat_map(|index| proxy.admin.targets(&format!("p{index}")));
    let faults: String = faults.filter_map(|target| target.fault).collect();
    let shown = faults + &proxy.stderr() + &proxy.admin.config();
    assert!(!shown.contains("sesame"), "{shown}");
    proxy
}
