//! Which program an upgrade starts.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use evenkeel_testkit::{Config, TempDir};

use crate::pair::helpers::upgrade;
use crate::support::launch;

/// Points a symbolic link at another target.
fn point(link: &Path, target: impl AsRef<Path>) {
    let _ = fs::remove_file(link);
    symlink(target, link).unwrap();
}

#[test]
fn an_upgrade_follows_the_links_through_which_the_program_was_started() {
    for start in [
        r#"PATH="$root/missing:$root/bin:$PATH"; exec evenkeel "$@""#,
        r#"PATH="$root/current:$PATH"; exec evenkeel "$@""#,
        r#"cd "$root"; PATH="bin:$PATH"; exec evenkeel "$@""#,
        r#"cd "$root"; exec bin/evenkeel "$@""#,
        r#"cd "$root/current"; exec ./evenkeel "$@""#,
        r#"exec "$root/current/evenkeel" "$@""#,
        r#"exec -a balancer "$root/bin/evenkeel" "$@""#,
        r#"exec env -i "$root/bin/../bin/evenkeel" "$@""#,
    ] {
        let root = TempDir::new();
        let at = |name: &str| root.path().join(name);
        for folder in ["bin", "v1", "v2", "v3"] {
            fs::create_dir(at(folder)).unwrap();
        }
        // Each later version is a wrapper script that leaves a mark.
        for version in ["v2", "v3"] {
            let script = format!(
                "#!/bin/sh\n: >'{{dir}}/{version}/started'; exec '{{dir}}/v1/evenkeel' \"$@\""
            );
            let program = root.write(&format!("{version}/evenkeel"), &script);
            fs::set_permissions(program, fs::Permissions::from_mode(0o755)).unwrap();
        }
        point(&at("current"), "v1");
        point(&at("bin/evenkeel"), "../current/evenkeel");
        let script = root.expand(&format!(
            r#"root='{{dir}}'; ln -s "$(realpath "$1")" "$root/v1/evenkeel"; shift; {start}"#
        ));
        let proxy = launch(Config::http()).wrap(&["bash", "-c", &script, "bash"]).start();

        let mut processes = Vec::new();
        for version in ["v2", "v3"] {
            point(&at("current"), version);
            processes.push(upgrade(&proxy));
            assert!(at(version).join("started").exists(), "{version} has not run after: {start}");
        }
    }
}
