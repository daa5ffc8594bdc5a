//! HTTP/3 with ngtcp2, aioquic and Chromium.

use std::os::unix::fs::MetadataExt;

use evenkeel_testkit::{WAIT_TIMEOUT, need, python_with, skip, wait_until};

use crate::http::http3::Site;
use crate::real::helpers::{run_ok, run_with, stdout_of};
use crate::support::start;

#[test]
#[ignore = "needs gtlsclient"]
fn ngtcp2_is_served_with_loss_key_updates_and_new_addresses() {
    need!("gtlsclient");
    let site = Site::new();
    let page = "0123456789".repeat(30_000);
    site.files.write("page", &page);
    site.files.write("upload", &page);
    let proxy = start(
        site.config().workers(4).route("path = '/page'", site.files.expand("files.root = '{dir}'")),
    );
    let port = proxy.web().port().to_string();
    let fetch = |options: &str, path: &str| {
        let options = site.files.expand(options);
        let url = format!("https://a.test:{port}{path}");
        let fixed = ["-q", "--exit-on-all-streams-close", "127.0.0.1", &port, &url];
        run_ok("gtlsclient", &options.split(' ').chain(fixed).collect::<Vec<_>>());
    };
    std::fs::create_dir(site.files.path().join("out")).unwrap();
    for options in [
        "--tx-loss=0.05 --rx-loss=0.05 --handshake-timeout=50s",
        "--key-update=20ms --delay-stream=100ms",
        "--change-local-addr=100ms --delay-stream=400ms",
        "--change-local-addr=100ms --delay-stream=400ms --nat-rebinding",
    ] {
        fetch(&format!("{options} --download={{dir}}/out"), "/page");
        let saved = site.files.path().join("out/page");
        assert!(std::fs::read_to_string(&saved).unwrap() == page, "{options}");
        std::fs::remove_file(saved).unwrap();
    }
    assert_eq!(proxy.admin.listener("web").http3, 4);
    fetch("--http-method=POST --data={dir}/upload", "/");
    assert_eq!(site.origin.journal().last().unwrap().body_bytes, 300_000);
    fetch("--nstreams=500", "/");
    assert_eq!(site.origin.journal().len(), 501);
}

#[test]
#[ignore = "needs gtlsclient"]
fn ngtcp2_reads_a_repeated_field_from_the_dynamic_table() {
    need!("gtlsclient");
    let site = Site::new();
    let policy = "default-src https://a.test; ".repeat(50) + "img-src *";
    let rule = format!("pool = 'app'\nheaders.response.set.content-security-policy = '{policy}'");
    let proxy = start(site.config().route("path = '/'", rule));

    let port = proxy.web().port();
    let line = format!(
        "gtlsclient --no-quic-dump --no-http-dump --exit-on-all-streams-close --nstreams=500 \
         127.0.0.1 {port} https://a.test:{port}/ 2>&1"
    );
    let output = run_ok("sh", &["-c", &line]);
    assert_eq!(output.matches(&format!("[content-security-policy: {policy}]")).count(), 500);

    // The first 100 requests are sent before any entry is acknowledged.
    let sent = || proxy.admin.listener("web").bytes_out;
    wait_until("the bytes to be counted", WAIT_TIMEOUT, || sent() > 0);
    assert!(sent() < 250 * policy.len() as u64, "{}", sent());
}

#[test]
#[ignore = "needs python3"]
fn aioquic_is_served() {
    let Some(python) = python_with("aioquic") else { skip!("no Python has aioquic") };
    let site = Site::new();
    let proxy = start(site.config());
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/real/http/http3_client.py");
    let output = run_ok(
        python.to_str().unwrap(),
        &[script, &proxy.web().port().to_string(), &site.files.expand("{dir}/ca.pem")],
    );
    assert_eq!(output, "200 100000\n".repeat(20).trim());
    assert_eq!(site.origin.journal().last().unwrap().body_bytes, 50_000);
}

#[test]
#[ignore = "needs chromium"]
fn chromium_arrives_through_alt_svc() {
    need!("chromium", "openssl");
    let site = Site::new();
    // Synchronous, so that the page is not dumped earlier. The target's delay paces it.
    let script = "let protocol; for (let i = 0; i < 200 && protocol != `h3`; i++) { \
        const request = new XMLHttpRequest(); request.open(`POST`, `/echo`, false); request.send(`body`); \
        protocol = performance.getEntriesByType(`resource`).pop()?.nextHopProtocol }";
    site.files.write("index.html", &format!("<script>{script}</script>"));
    site.origin.set(|origin| origin.delay_head = std::time::Duration::from_millis(20));
    let proxy = start(
        site.config().access_log().route("path = '/'", site.files.expand("files.root = '{dir}'")),
    );
    let is_root = std::fs::metadata(site.files.path()).unwrap().uid() == 0;
    let sandbox = if is_root { " --no-sandbox" } else { "" };
    let options = [
        format!("--headless{sandbox} --disable-gpu --no-proxy-server --enable-quic --dump-dom"),
        "--no-first-run --disable-background-networking --disable-component-update".to_owned(),
        site.files.expand("--user-data-dir={dir}/profile"),
        format!("--ignore-certificate-errors-spki-list={}", key_hash(&site)),
        // This only lifts the demand for a public authority; the port is another one.
        "--origin-to-force-quic-on=a.test:1".to_owned(),
        format!("https://a.test:{}/", proxy.web().port()),
    ];
    let hosts = "--host-resolver-rules=MAP a.test 127.0.0.1, MAP * ~NOTFOUND";
    run_ok(
        "chromium",
        &options.iter().flat_map(|words| words.split(' ')).chain([hosts]).collect::<Vec<_>>(),
    );
    wait_until("a request over HTTP/3", WAIT_TIMEOUT, || {
        proxy.access_log().iter().any(|line| line["protocol"] == "http3" && line["status"] == 200)
    });

    // Each worker writes its lines by itself, so the page need not come first.
    let page = || proxy.access_log().into_iter().find(|line| line["path"] == "/");
    wait_until("the line of the page", WAIT_TIMEOUT, || page().is_some());
    assert_eq!(page().unwrap()["protocol"], "http2");
}

/// Chromium uses QUIC only with a public authority, or a key whose hash it is told to accept.
pub(super) fn key_hash(site: &Site) -> String {
    let pipeline = "openssl x509 -pubkey -noout | openssl pkey -pubin -outform der | openssl dgst -sha256 -binary | base64";
    let key =
        stdout_of(&run_with("sh", &["-c", pipeline], &std::fs::read(site.certificate()).unwrap()));
    key.trim().to_owned()
}
