//! The workspace passes the structural rules.

use std::process::Command;

#[test]
fn workspace_passes_tidy() {
    let done =
        Command::new(env!("CARGO_BIN_EXE_xtask")).arg("tidy").output().expect("xtask starts");
    let list = String::from_utf8_lossy(&done.stdout);
    assert!(done.status.success(), "{list}{}", String::from_utf8_lossy(&done.stderr));
}

#[test]
fn release_and_dist_have_no_overrides_and_dev_has_at_most_ten() {
    let manifest = include_str!("../../../Cargo.toml");
    let tables: Vec<&str> = manifest.lines().filter(|line| line.starts_with("[profile.")).collect();
    let expected =
        ["[profile.dev]", "[profile.dev.package]", "[profile.release]", "[profile.dist]"];
    assert_eq!(tables, expected);
    let (dev, shipped) = manifest.split_once("[profile.release]").expect("the table");
    assert!(!shipped.contains("opt-level") && !shipped.contains("package"), "{shipped}");
    let (_, overrides) = dev.split_once("[profile.dev.package]").expect("the table");
    assert!(overrides.matches(" = {").count() <= 10, "{overrides}");
}
