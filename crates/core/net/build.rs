//! Sets `cfg(portable)`, which selects the POSIX implementations instead of those for Linux. The
//! `server` crate uses this script, too.

fn main() {
    println!("cargo::rerun-if-env-changed=CARGO_FEATURE_PORTABLE");
    println!("cargo::rustc-check-cfg=cfg(portable)");
    let is_linux = std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system == "linux");
    if !is_linux || std::env::var_os("CARGO_FEATURE_PORTABLE").is_some() {
        println!("cargo::rustc-cfg=portable");
    }
}
