//! Incidents that are modelled on public reports about other proxies. Their causes are model-labelled.

use evenkeel_testkit::{Config, Origin, TempDir, TestCa, TlsTerminator, reserve_port};

use super::harness::{FORWARDED, Incident, Server, advised, ok, ok_after, request, response};
use crate::process::helpers::run_cli_on;

/// <https://github.com/traefik/traefik/issues/7050>
#[test]
#[ignore = "takes long"]
fn reload_loses_host() {
    let server = Server::working(ok);
    let config = |hosts| {
        server
            .config()
            .without_default_pool()
            .route(format!("host = {hosts}"), "name = 'shop'\npool = 'app'")
    };
    let www = request("/", "").replace("shop", "www.shop");
    let incident =
        Incident::start(config("['shop.test', 'www.shop.test']"), &[request("/", ""), www])
            .warm_up();

    incident.proxy.reload(config("'shop.test'"));
    let problem = incident.expect(&["no-route", "`evenkeel rollback`"]);

    incident.cure_by_command(&problem, "rollback", &[]);
}

/// <https://github.com/benedict-armstrong/presio/pull/63>
#[test]
#[ignore = "takes long"]
fn rate_limit_of_target() {
    let server = Server::broken(|_| response(429, ""));
    Incident::simple(server.config()).expect(&["the application's 429", "X-Forwarded-For"]);
}

/// <https://github.com/haproxy/haproxy/issues/2330>
#[test]
#[ignore = "takes long"]
fn probe_404() {
    let server =
        Server::broken(|head| response(if head.contains("/healthz") { 404 } else { 200 }, ""));
    let incident = Incident::simple(server.config().pool("health = '/healthz'"));
    let problem =
        incident.expect(&["GET /healthz got status 404", "`health.path`", "fail with 503"]);

    let line = advised(&problem, "health.path = '/'");
    incident.cure_by_reload(&problem, server.config().pool("health.check = 'http'").pool(line));
}

/// <https://github.com/laravel/framework/issues/11693>
#[test]
#[ignore = "takes long"]
fn php_socket_missing() {
    let dir = TempDir::new();
    let socket = format!("unix:{}/php5.sock", dir.path().display());
    Incident::simple(Config::http().target(socket)).expect(&[
        "php5.sock",
        "fail with 503",
        "Start the server",
    ]);
}

/// <https://github.com/NginxProxyManager/nginx-proxy-manager/issues/641>
#[test]
#[ignore = "takes long"]
fn reload_wrong_port() {
    let server = Server::working(ok);
    let closed = reserve_port();
    let incident = Incident::start(server.config(), &[request("/", "")]).warm_up();

    incident.proxy.reload(Config::http().target(closed.addr()));
    let problem = incident.expect(&["connect-refused", "`evenkeel rollback`"]);

    incident.cure_by_command(&problem, "rollback", &[]);
}

/// <https://github.com/caddyserver/caddy/issues/2883>
#[test]
#[ignore = "takes long"]
fn tls_to_plain_target() {
    let server = Server::working(ok);
    let incident = Incident::simple(server.config().pool("tls.verify = false"));
    let problem = incident.expect(&["tls-handshake-failed", "Remove the pool's `tls`"]);

    incident.cure_by_reload(&problem, server.config());
}

/// <https://github.com/traefik/traefik/issues/1112>
#[test]
#[ignore = "takes long"]
fn prefix_not_stripped() {
    let server =
        Server::broken(|head| response(if head.starts_with("GET / ") { 200 } else { 404 }, ""));
    let requests = [request("/wiki/", "")];
    let incident = Incident::start(server.config(), &requests);
    let problem = incident.expect(&["GET /wiki/", "`rewrite.strip_prefix`"]);

    let line = advised(&problem, "rewrite.strip_prefix = '/wiki'");
    incident.cure_by_reload(
        &problem,
        server.config().route("path = '/wiki/**'", format!("pool = 'app'\n{line}")),
    );
}

/// <https://github.com/helm/charts/issues/20186>
#[test]
#[ignore = "takes long"]
fn redis_probe_password() {
    let server = Server::broken(|command| match command {
        _ if command.starts_with("GET") => ok(command),
        _ if command.contains("sesame") => "+OK\r\n+PONG\r\n".into(),
        _ => "-NOAUTH Authentication required.\r\n".into(),
    });
    let config = Config::tcp().target(server.addr).pool("health.check = 'redis'");
    let incident = Incident::simple(config.clone());
    let problem = incident.expect(&["NOAUTH", "`health.password`"]);

    let dir = TempDir::new();
    let line = format!("health.password = {{ file = {:?} }}", dir.write("password", "sesame"));
    incident.cure_by_reload(&problem, config.pool(advised(&problem, &line)));
}

/// <https://github.com/traefik/traefik/issues/5838>
#[test]
#[ignore = "takes long"]
fn assets_outside_prefix() {
    let server = Server::working(ok);
    let config = server.config().without_default_pool().route("path = '/app/**'", "pool = 'app'");
    let requests = [request("/app/", ""), request("/app.js", "referer: http://shop.test/app/\r\n")];
    let incident = Incident::start(config.clone(), &requests);
    let problem = incident.expect(&["GET /app.js", "base path", "Add a site or a route"]);

    incident.cure_by_reload(&problem, config.route("path = '/app.js'", "pool = 'app'"));
}

/// <https://github.com/akveo/ngx-admin/issues/5649>
#[test]
#[ignore = "takes long"]
fn spa_deep_links() {
    let dir = TempDir::new();
    dir.write("index.html", "app");
    let server = Server::working(ok);
    let config = |line: &str| {
        server.config().route("path = '/**'", format!("files.root = {:?}\n{line}", dir.path()))
    };
    let requests = [request("/", ""), request("/orders", "accept: text/html\r\n")];
    let incident = Incident::start(config(""), &requests);
    let problem = incident.expect(&["GET /orders", "`files.fallback`"]);

    let line = advised(&problem, "files.fallback = '/index.html'");
    incident.cure_by_reload(&problem, config(line));
}

/// <https://github.com/kubernetes/ingress-nginx/issues/6156>
#[test]
#[ignore = "takes long"]
fn one_slow_target() {
    let server = Server::working(ok);
    let slow = Server::broken(|_| ok_after(1_500));
    let incident =
        Incident::simple(server.config().target(slow.addr).pool("algorithm = 'round-robin'"));
    let problem = incident.expect(&["slow", &format!("target drain app {}", slow.addr)]);

    incident.cure_by_command(&problem, "target drain", &[]);
}

/// <https://github.com/traefik/traefik/issues/3906>
#[test]
#[ignore = "takes long"]
fn target_certificate_name() {
    let server = Server::working(ok);
    let authority = TestCa::new("targets");
    let tls = TlsTerminator::start(server.addr, &authority.issue(&["app.test"]));
    let dir = TempDir::new();
    let ca = format!("tls.ca = {:?}", dir.write("ca.pem", &authority.pem()));

    let config = Config::http().target(tls.addr()).pool(ca);
    let incident = Incident::simple(config.clone());
    let problem = incident.expect(&["tls-verify-failed", "`tls.server_name`"]);

    let line = advised(&problem, "tls.server_name = 'app.test'");
    incident.cure_by_reload(&problem, config.pool(line));
}

/// <https://github.com/certbot/certbot/issues/5905>
#[test]
#[ignore = "takes long"]
fn https_redirect_behind_cdn() {
    let server = Server::working(ok);
    let config = server.config().route("path = '/**'", "redirect.to = 'https://{host}{path}'");
    let incident = Incident::start(server.config(), &[request("/", FORWARDED)]).warm_up();

    incident.proxy.reload(config);
    let problem = incident.expect(&["in a loop", "connect with HTTPS", "`evenkeel rollback`"]);

    incident.cure_by_command(&problem, "rollback", &[]);
}

/// <https://github.com/markjaquith/cache-buddy/issues/10>
#[test]
#[ignore = "takes long"]
fn response_head_large() {
    let server =
        Server::broken(|_| response(200, &format!("set-cookie: s={}\r\n", "x".repeat(70_000))));
    let incident = Incident::simple(server.config());
    let problem = incident.expect(&["answer-head-too-large", "Raise the pool's `max_head_bytes`"]);

    let line = advised(&problem, "max_head_bytes = '128KiB'");
    incident.cure_by_reload(&problem, server.config().pool(line));
}

/// <https://github.com/traefik/traefik/issues/4547>
#[test]
#[ignore = "takes long"]
fn allow_list_behind_proxy() {
    let server = Server::working(ok);
    let config = server.config().route("path = '/**'", "pool = 'app'\nallow = ['198.51.100.0/24']");
    let incident = Incident::start(server.config(), &[request("/", FORWARDED)]).warm_up();

    incident.proxy.reload(&config);
    let problem =
        incident.expect(&["address-denied", "`http.trust_forwarded`", "`evenkeel rollback`"]);

    let line = advised(&problem, "http.trust_forwarded = ['127.0.0.1']");
    incident.cure_by_reload(&problem, config.listener(line));
}

/// <https://github.com/PicPeak/picpeak/issues/591>
#[test]
#[ignore = "takes long"]
fn request_cookies_large() {
    let server = Server::working(ok);
    let cookie = format!("cookie: s={}\r\n", "x".repeat(40_000));
    let requests = [request("/", ""), request("/", &cookie)];
    let incident = Incident::start(server.config(), &requests);
    let problem = incident.expect(&["431", "`http.max_head_bytes = "]);

    let line = advised(&problem, "http.max_head_bytes = '64KiB'");
    incident.cure_by_reload(&problem, server.config().listener(line));
}

/// <https://github.com/emissary-ingress/emissary/issues/1384>
#[test]
#[ignore = "takes long"]
fn pool_overflow() {
    let server = Server::broken(|_| ok_after(700));
    let incident =
        Incident::simple(server.config().pool("limits = { connections = 1, pending = 1 }"));
    let problem = incident.expect(&["503 (queue-", "`limits.connections = 1`"]);

    let line = advised(&problem, "limits = { connections = 100, pending = 100 }");
    incident.cure_by_reload(&problem, server.config().pool(line));
}

/// <https://github.com/netdata/netdata/issues/11822>
#[test]
#[ignore = "takes long"]
fn proxy_header_required() {
    let server = Server::working(ok);
    let config = server.config().listener("proxy_protocol = 'require'\ntrusted = ['127.0.0.1']");
    let incident = Incident::start(server.config(), &[request("/", "")]).warm_up();

    incident.proxy.reload(config);
    let problem = incident.expect(&["proxy-header-missing", "`evenkeel rollback`"]);

    incident.cure_by_command(&problem, "rollback", &[]);
}

/// <https://github.com/istio/istio/issues/35378>
#[test]
#[ignore = "takes long"]
fn http2_to_http1() {
    let server = Server::working(ok);
    let incident = Incident::start(server.config(), &[request("/", "")]).warm_up();

    incident.proxy.reload(server.config().pool("protocol = 'http2'"));
    let problem = incident.expect(&["protocol-mismatch", "`evenkeel rollback`"]);

    incident.cure_by_command(&problem, "rollback", &[]);
}

/// <https://github.com/evertramos/nginx-proxy-automation/issues/81>
#[test]
#[ignore = "takes long"]
fn upload_limit_of_target() {
    let server = Server::broken(|_| response(413, ""));
    Incident::simple(server.config())
        .expect(&["the application's 413", "limit in the application"]);
}

/// <https://github.com/caddyserver/caddy/issues/3338>
#[test]
#[ignore = "takes long"]
fn deploy_wrong_host() {
    let server = Server::working(ok);
    let release = Server::broken(|_| response(404, ""));
    let incident = Incident::simple(server.config()).warm_up();

    run_cli_on(&incident.proxy, &["deploy", "app", &release.addr.to_string()]).expect_success();
    let rollback = format!("`evenkeel deploy app {}`", server.addr);
    let problem = incident.expect(&["`rewrite.host`", "after a deployment", &rollback]);

    incident.cure_by_command(&problem, "deploy", &[]);
}

/// <https://github.com/kubernetes/ingress-nginx/issues/8685>
#[test]
#[ignore = "takes long"]
fn plain_to_tls_target() {
    let server = Server::working(ok);
    let tls = TlsTerminator::start(server.addr, &TestCa::new("targets").issue(&["app.test"]));
    let incident = Incident::simple(Config::http().target(tls.addr()));
    let problem = incident.expect(&["with 502", "`tls`"]);

    let line = advised(&problem, "tls = { verify = false }");
    incident.cure_by_reload(&problem, Config::http().target(tls.addr()).pool(line));
}

/// <https://github.com/nginx-proxy/nginx-proxy/issues/422>
#[test]
#[ignore = "takes long"]
fn app_ignores_forwarded_proto() {
    let server = Server::broken(|_| response(301, "location: https://shop.test/\r\n"));
    let config = server.config().listener("http.trust_forwarded = ['127.0.0.1']");
    let requests = [request("/", FORWARDED)];
    Incident::start(config, &requests).expect(&["its own URL", "trust X-Forwarded-Proto"]);
}

/// <https://github.com/helm/charts/issues/8355>
#[test]
#[ignore = "takes long"]
fn login_loop_no_affinity() {
    let server = Server::broken(|head| {
        let to = if head.starts_with("GET /login") { "/account" } else { "/login" };
        response(302, &format!("location: {to}\r\n"))
    });
    let requests = [request("/account", ""), request("/login", "")];
    Incident::start(server.config(), &requests).expect(&["leads back", "`affinity`"]);
}

/// <https://github.com/openresty/lua-resty-upload/issues/27>
#[test]
#[ignore = "takes long"]
fn upload_limit() {
    let server = Server::working(ok);
    let upload = request("/upload", "content-length: 100000\r\n").replace("GET", "POST");
    let requests = [request("/", ""), upload];
    let incident =
        Incident::start(server.config().listener("http.max_body_bytes = '64KiB'"), &requests);
    let problem = incident.expect(&["POST /upload", "`max_body_bytes`"]);

    let line = advised(&problem, "max_body_bytes = '1MiB'");
    incident.cure_by_reload(&problem, server.config().listener(format!("http.{line}")));
}

/// <https://github.com/akvo/akvo-provisioning/issues/195>
#[test]
#[ignore = "takes long"]
fn report_timeout() {
    let server = Server::broken(|head| ok_after(if head.contains("/reports") { 5_000 } else { 0 }));
    let requests = [request("/", ""), request("/reports/1", "")];
    let incident = Incident::start(server.config().listener("timeouts.response = '2s'"), &requests);
    let problem = incident.expect(&["504", "GET /reports/*", "`timeouts.response = "]);

    let line = advised(&problem, "timeouts.response = '60s'");
    incident.cure_by_reload(&problem, server.config().listener(line));
}

/// <https://github.com/haproxy/haproxy/issues/2677>
#[test]
#[ignore = "takes long"]
fn deploy_double_chunked() {
    let server = Server::working(ok);
    let release = Server::working(|_| response(200, &"transfer-encoding: chunked\r\n".repeat(2)));
    let incident = Incident::simple(server.config()).warm_up();

    run_cli_on(&incident.proxy, &["deploy", "app", &release.addr.to_string()]).expect_success();
    release.set_broken(true);
    let rollback = format!("`evenkeel deploy app {}`", server.addr);
    let problem = incident.expect(&["bad-response", "after a deployment", &rollback]);

    incident.cure_by_command(&problem, "deploy", &[]);
}

/// <https://github.com/haproxy/haproxy/issues/830>
#[test]
#[ignore = "takes long"]
fn one_target_404() {
    let [server, empty] = [Server::working(ok), Server::broken(|_| response(404, ""))];
    let config = server.config().target(empty.addr).pool("algorithm = 'round-robin'");
    let incident = Incident::simple(config);
    let problem =
        incident.expect(&["application's 404", &format!("target drain app {}", empty.addr)]);

    incident.cure_by_command(&problem, "target drain", &[]);
}

/// <https://github.com/tiangolo/meinheld-gunicorn-flask-docker/issues/24>
#[test]
#[ignore = "takes long"]
fn worker_killed() {
    let server =
        Server::broken(|head| if head.contains("/export") { String::new() } else { ok(head) });
    let requests = ["/", "/a", "/b", "/export"].map(|path| request(path, ""));
    Incident::start(server.config(), &requests).expect(&["GET /export", "a timeout of its own"]);
}

/// <https://github.com/thomseddon/traefik-forward-auth/issues/46>
#[test]
#[ignore = "takes long"]
fn auth_service_hangs() {
    let [server, service] = [Server::working(ok), Server::broken(|_| ok_after(9_000))];
    let config = |line: &str| {
        server
            .config()
            .route("path = '/**'", format!("pool = 'app'\nforward_auth.pool = 'auth'\n{line}"))
            .add_pool("auth", [service.addr], "")
    };
    let incident = Incident::simple(config(""));

    let problem = incident.expect(&["Pool auth has no", "auth-failed", "`forward_auth.timeout`"]);
    assert_eq!(incident.proxy.admin.status().problems.len(), 1);

    let line = advised(&problem, "forward_auth.timeout = '30s'");
    incident.proxy.reload(config(line));
    // The service is still slow, which is another problem.
    assert!(incident.is_served(&request("/", "")));
}

/// <https://github.com/ZoeyVid/NPMplus/issues/1314>
#[test]
#[ignore = "takes long"]
fn listener_full() {
    let server = Server::broken(|_| ok_after(3_000));
    let incident = Incident::simple(server.config().listener("max_connections = 2"));
    let problem = incident.expect(&["listener-full", "`max_connections = 2`"]);

    let line = advised(&problem, "max_connections = 200");
    incident.cure_by_reload(&problem, server.config().listener(line));
}

/// <https://github.com/magento/magento-cloud-docker/issues/295>
#[test]
#[ignore = "takes long"]
fn proxy_to_itself() {
    let server = Server::working(ok);
    let incident = Incident::simple(server.config()).warm_up();

    incident.proxy.reload(Config::http().target(incident.proxy.web()));
    let problem = incident.expect(&["508", "`evenkeel rollback`"]);

    incident.cure_by_command(&problem, "rollback", &[]);
}

/// <https://github.com/haproxy/haproxy/issues/2211>
#[test]
#[ignore = "takes long"]
fn target_left_disabled() {
    let server = Server::working(ok);
    let incident = Incident::simple(server.config());

    let output =
        run_cli_on(&incident.proxy, &["target", "disable", "app", &server.addr.to_string()]);
    assert_eq!(output.code, Some(0));
    let problem = incident.expect(&["503 (no-target)", "`evenkeel target enable app "]);

    incident.cure_by_command(&problem, "target enable", &[]);
}

/// <https://github.com/patroni/patroni/issues/820> and
/// <https://github.com/kubernetes/ingress-nginx/issues/2917>
#[test]
#[ignore = "takes long"]
fn idle_connections_are_cut() {
    let origin = Origin::start("a");
    let upgrade = request("/", "upgrade: echo\r\n").replace("close", "upgrade");

    let incidents = [Config::tcp(), Config::http()].map(|config| {
        Incident::start(
            config.target(&origin).listener("idle_timeout = '2s'"),
            std::slice::from_ref(&upgrade),
        )
    });
    for (incident, config) in incidents.into_iter().zip([Config::tcp(), Config::http()]) {
        let problem = incident.expect(&["because they are idle", "`idle_timeout`"]);
        let line = advised(&problem, "idle_timeout = '1h'");
        incident.cure_by_reload(&problem, config.target(&origin).listener(line));
    }
}
