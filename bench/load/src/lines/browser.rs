//! Loads the page in Chromium, at the far end of the line.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use evenkeel_testkit::{ChildProcess, EmulatedLine};

use super::client::{HOST, Version};
use super::site::Site;
use crate::environment::{installed, output, wait_until};

const PAGE_TIMEOUT: Duration = Duration::from_secs(120);
const RESOURCES: usize = 60;
const KEY_HASH_PIPELINE: &str =
    "openssl pkey -in site.pem -pubout -outform der | openssl dgst -sha256 -binary | base64";

/// The milliseconds until the page's styles and scripts have run, and until all of it has loaded.
pub(super) fn load_page(site: &Site) -> Result<Vec<f64>> {
    installed("chromium")?;
    let key_hash =
        output(Command::new("sh").args(["-c", KEY_HASH_PIPELINE]).current_dir(site.dir.path()))?;

    let mut command = site.line.far.command("chromium");
    command
        .env("HOME", site.dir.path())
        .args([
            "--headless",
            "--no-sandbox",
            "--disable-gpu",
            "--no-proxy-server",
            "--no-first-run",
        ])
        .args(["--disable-background-networking", "--disable-component-update"])
        .arg(format!("--ignore-certificate-errors-spki-list={}", key_hash.trim()))
        .arg(format!("--host-resolver-rules=MAP {HOST} {}, MAP * ~NOTFOUND", EmulatedLine::NEAR))
        .arg(site.dir.expand("--user-data-dir={dir}/profile"));
    match site.version {
        Version::H1 => command.args(["--disable-quic", "--disable-http2"]),
        Version::H2 => command.arg("--disable-quic"),
        Version::H3 => command.arg(format!("--origin-to-force-quic-on={HOST}:443")),
    };

    // The browser is busy for a while after its start, which must not count.
    let redirect = format!("<meta http-equiv='refresh' content='3; url=https://{HOST}/'>");
    command.arg(site.dir.write("start.html", &redirect));
    let _browser = ChildProcess::spawn(command)?;

    wait_until(PAGE_TIMEOUT, || site.origin.report.get().is_some());
    let report = site.origin.report.get().context("the page has not loaded")?;
    let expected = format!("{},{RESOURCES},", site.version.alpn());
    ensure!(report.starts_with(&expected), "wrong protocol or missing resources: {report}");
    report.split(',').skip(2).map(|time| Ok(time.parse()?)).collect()
}
