//! Chromium with several requests on one connection, over a line of 8 Mbit/s.

use std::time::Duration;

use evenkeel_testkit::{
    AfterScript, ChildProcess, Config, EmulatedLine, LinePlan, Origin, ResponseStyle, WAIT_TIMEOUT,
    need, skip, wait_until,
};

use super::http3::key_hash;
use crate::http::http3::Site;
use crate::real::helpers::run_ok;
use crate::support::start;

const LINE: LinePlan = LinePlan::new(8, Duration::from_millis(30));

/// Runs `BODY`, and sends its result to the target.
const PAGE: &str = "<!doctype html><script>
const protocol = async () => {
  const url = new URL('/protocol?' + Math.random(), location).href;
  await (await fetch(url)).text();
  await new Promise((resume) => setTimeout(resume, 20));
  return performance.getEntriesByName(url).pop()?.nextHopProtocol;
};
const awaitProtocol = async (name) => { while (await protocol() != name); };
const report = (result) => fetch('/result', { headers: { 'x-result': result } });
(async () => { BODY })().then(report, report);
</script>";

/// Runs a test at the near end of a line.
fn with_site(test: impl FnOnce(&EmulatedLine, &Site) + Send) {
    need!("chromium", "openssl");
    let line = match EmulatedLine::new(LINE) {
        Ok(line) => line,
        Err(why) => skip!("{why}"),
    };

    line.near.enter(|| {
        let mut site = Site::new();
        site.address = format!("{}:443", EmulatedLine::NEAR);
        test(&line, &site);
    });
}

/// The result of a script, in a browser at the far end.
fn browse(line: &EmulatedLine, site: &Site, config: Config, script: &str) -> String {
    site.files.write("index.html", &PAGE.replace("BODY", script));
    let proxy =
        start(config.access_log().route("path = '/'", site.files.expand("files.root = '{dir}'")));

    let mut command = line.far.command("chromium");
    command
        .env("HOME", site.files.path())
        .args([
            "--headless",
            "--no-sandbox",
            "--disable-gpu",
            "--no-proxy-server",
            "--no-first-run",
        ])
        .args(["--disable-background-networking", "--disable-component-update"])
        // This only lifts the demand for a public authority; the port is another one.
        .args(["--enable-quic", "--origin-to-force-quic-on=a.test:1"])
        .arg(format!("--ignore-certificate-errors-spki-list={}", key_hash(site)))
        .arg(format!("--host-resolver-rules=MAP a.test {}, MAP * ~NOTFOUND", EmulatedLine::NEAR))
        .arg(site.files.expand("--user-data-dir={dir}/profile"))
        .arg("https://a.test/");
    let _browser = ChildProcess::spawn(command).unwrap();

    wait_until("the script's result", 9 * WAIT_TIMEOUT, || {
        proxy.access_log().iter().any(|line| line["path"] == "/result")
    });
    let requests = site.origin.journal().entries();
    requests.iter().find_map(|request| request.header("x-result")).unwrap().to_owned()
}

/// The mean delay is measured in bytes of the download, of which a million arrive per second.
#[test]
#[ignore = "needs chromium"]
fn a_download_does_not_delay_small_requests() {
    let script = "
        const headers = { priority: 'u=0, i' };
        const reader = (await fetch('/large', { headers })).body.getReader();
        let received = 0;
        const read = async (until) => {
          while (received < until) {
            const { value } = await reader.read();
            received += value.length;
          }
        };
        await read(1e6);
        read(30e6);

        const before = received;
        for (let round = 0; round < 5; round++) {
          await (await fetch('/small', { headers: { 'x-answer-bytes': '5000' } })).text();
        }
        return Math.round((received - before) / 5);";

    for (protocol, listener) in [("h3", ""), ("h2", "headers.response.set.alt-svc = 'clear'")] {
        with_site(|line, site| {
            let script = format!("await awaitProtocol('{protocol}');{script}");
            let large = std::fs::File::create(site.files.path().join("large")).unwrap();
            large.set_len(30_000_000).unwrap();
            let files = site.files.expand("files.root = '{dir}'");
            let config = site.config().listener(listener).route("path = '/large'", files);

            let delay = browse(line, site, config, &script);
            println!("{protocol}: {delay}");
            assert!(delay.parse::<u64>().unwrap() < 1_500_000);
        });
    }
}

#[test]
#[ignore = "needs chromium"]
fn early_and_truncated_responses_are_seen_and_nothing_is_sent_twice() {
    let script = "
        await awaitProtocol('h3');
        const post = (path, size) => fetch(path, { method: 'POST', body: new Uint8Array(size) });
        const results = [];
        for (const path of ['/413', '/401', '/303']) results.push((await post(path, 1.2e6)).status);

        const truncated = await post('/dying', 10);
        results.push(truncated.status, await truncated.text().catch(() => 'truncated'));
        return [...results, await protocol()].join(' ');";

    with_site(|line, site| {
        let dying = Origin::start("dying");
        let half =
            b"HTTP/1.1 201 Created\r\ncontent-type: image/png\r\ncontent-length: 9\r\n\r\nhalf";
        dying.set(|origin| {
            origin.response_style = ResponseStyle::Script(half.into(), AfterScript::Close);
        });
        let config = site
            .config()
            .add_pool("dying", [&dying], "")
            .route("path = '/dying'", "pool = 'dying'")
            .route("path = '/413'", "respond = { status = 413 }")
            .route("path = '/401'", "respond = { status = 401 }")
            .route("path = '/303'", "redirect = { to = '/other', status = 303 }");

        assert_eq!(browse(line, site, config, script), "413 401 200 201 truncated h3");
        assert_eq!(dying.journal().len(), 1);
    });
}

#[test]
#[ignore = "needs certutil"]
fn a_client_with_an_optional_certificate_keeps_its_identity() {
    need!("certutil", "pk12util");
    let install = r#"cd {dir} && mkdir -p .pki/nssdb profile/Default &&
        certutil -N -d sql:.pki/nssdb --empty-password &&
        openssl pkcs12 -export -in client.pem -out client.p12 -passout pass:test &&
        pk12util -i client.p12 -d sql:.pki/nssdb -W test &&
        echo '{"profile":{"content_settings":{"exceptions":{"auto_select_certificate":
            {"https://a.test:443,*":{"setting":{"filters":[{}]}}}}}}}' >profile/Default/Preferences"#;

    with_site(|line, site| {
        site.authority.issue(&["client.test"]).write(&site.files.path().join("client.pem"));
        run_ok("sh", &["-c", &site.files.expand(install)]);
        let tls = "tls.client_ca = '{dir}/ca.pem'\ntls.client_certificate = 'optional'";
        let config = site.config().listener(site.files.expand(tls));

        browse(line, site, config, "for (let i = 0; i < 20; i++) await protocol();");
        for request in site.origin.journal().entries() {
            let identity = request.header("x-forwarded-client-cert").unwrap_or("anonymous");
            assert!(identity.ends_with("DNS=client.test"), "{}: {identity}", request.path);
        }
    });
}
