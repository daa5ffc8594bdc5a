//! CORS as Chromium enforces it, with its cache.

use evenkeel_testkit::{Config, Origin, TempDir, need};

use crate::real::helpers::run_ok;
use crate::support::start;

/// Loads a file as an image, which sends no `Origin`, and then makes three requests as a script.
const SCRIPT: &str = r#"
const show = (promise) => promise.catch(() => "blocked");
const image = new Image();
image.onload = image.onerror = async () => {
  const web = { method: "POST", headers: { "content-type": "application/grpc-web+proto" } };
  document.body.textContent = "result: " + [
    await show(fetch(API + "/file").then((r) => r.status)),
    await show(fetch(API + "/v2", { headers: { "x-version": "2" } }).then((r) => r.status)),
    await show(fetch(API + "/a.B/C", web).then((r) => r.headers.get("grpc-status"))),
  ].join(" ");
};
image.src = API + "/file";
"#;

#[test]
#[ignore = "needs chromium"]
fn a_page_reads_a_cached_file_a_route_by_header_and_a_grpc_web_rejection() {
    need!("chromium");
    let origin = Origin::start("a");
    origin
        .set(|behaviour| behaviour.headers = vec![("cache-control".into(), "max-age=600".into())]);
    let api = start(
        Config::http()
            .without_default_pool()
            .target(&origin)
            .add_pool("none", [""; 0], "")
            .route("path = '/file'", "pool = 'app'\ncors = true")
            .route("path = '/v2', header = { x-version = '2' }", "pool = 'app'\ncors = true")
            .route("path = '/a.B/*'", "pool = 'none'\ncors = true"),
    );
    let page = format!("<body><script>const API = \"http://{}\";{SCRIPT}</script>", api.web());
    let html = "headers.response.set = { content-type = 'text/html' }";
    let action = format!("respond = {{ status = 200, body = '''{page}''' }}\n{html}");
    let site = start(Config::http().route("path = '/'", action));
    let dom = rendered(&format!("http://{}/", site.web()));
    assert!(dom.contains("result: 200 200 14"), "{dom}");
}

#[test]
#[ignore = "needs chromium"]
fn a_single_page_app_loads_and_reloads_on_a_deep_link() {
    need!("chromium");
    let origin = Origin::start("api");
    let dir = TempDir::new();
    dir.write("index.html", "<!doctype html><link rel=stylesheet href=/app.css><script type=module src=/app.js></script><body>");
    dir.write("app.css", "body { order: 7 }");
    dir.write("view.mjs", "export const title = 'Zürich';");
    dir.write(
        "app.js",
        "import { title } from './view.mjs';
         if (location.pathname == '/') { history.pushState(0, '', '/users/1'); location.reload(); }
         else document.body.textContent = [title, location.pathname, getComputedStyle(document.body).order,
           (await fetch('/api/users/1')).headers.get('x-origin')].join(' ');",
    );
    let files = dir.expand("files = { root = '{dir}', fallback = '/index.html' }");
    let site = start(
        Config::http()
            .target(&origin)
            .route("path = '/api/**'", "pool = 'app'")
            .route("path = '/**'", files),
    );
    let dom = rendered(&format!("http://{}/", site.web()));
    assert!(dom.contains("Zürich /users/1 7 api"), "{dom}");
}

/// The document after its scripts have run.
fn rendered(url: &str) -> String {
    let profile = TempDir::new();
    run_ok(
        "chromium",
        &[
            "--headless",
            "--no-sandbox",
            "--disable-gpu",
            "--disable-background-networking",
            "--no-proxy-server",
            "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
            &format!("--user-data-dir={}", profile.path().display()),
            "--virtual-time-budget=20000",
            "--dump-dom",
            url,
        ],
    )
}
