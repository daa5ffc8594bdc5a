//! What the `import --keep-original` of each release has left on a machine. See `record_switch.sh`.

use std::fs;
use std::process::Command;

use evenkeel_testkit::TempDir;

use crate::release::Release;
use crate::{command, stdout};

const COMMON_SCRIPT: &str =
    include_str!("../../../crates/cli/src/commands/config/import/switch/common.sh");

#[test]
fn a_new_import_keeps_the_ports_of_a_released_copy() {
    for release in Release::since(Release::V0_9_0) {
        let dir = TempDir::new();
        let copy = dir.write("copy", &release.read("switch/copy"));
        // Without the record, the only server that is left would get the first port.
        let original = release.read("switch/original").replacen("sub_filter a b;", "", 1);

        let mut import = command(&["import", "nginx"]);
        import.arg(dir.write("original", &original)).arg("--keep-original").arg(&copy);
        let config = stdout(&mut import);
        assert!(
            config.contains("127.0.0.1:28101") && !config.contains("127.0.0.1:28100"),
            "{config}"
        );
    }
}

#[test]
fn a_released_undo_log_is_undone() {
    for release in Release::since(Release::V0_9_0) {
        let dir = TempDir::new();
        release.copy("switch/machine", dir.path());

        // The functions keep the script away from this machine's services.
        let script = format!(
            "program=nginx\n{COMMON_SCRIPT}\nstate=state undo_log=state/undo\n\
             systemctl() {{ echo \"$*\"; }}\nrmdir() {{ :; }}\nundo_after 1"
        );
        let calls = stdout(Command::new("sh").args(["-c", &script]).current_dir(dir.path()));

        assert_eq!(calls, "--quiet enable nginx\ndaemon-reload\n");
        assert_eq!(fs::read_to_string(dir.path().join("replaced")).unwrap(), "before\n");
        assert!(!dir.path().join("added").exists());
    }
}
