//! `evenkeel import --prove` beside the real pen, HAProxy, nginx and Caddy: with the files in `import/`,
//! and with Debian's examples, which are read where they are installed.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use evenkeel_testkit::{TempDir, TestCa, need, skip};

use crate::real::helpers::{run_ok, stderr_of, stdout_of};
use crate::support::binary;

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/real/import");

struct ImportResult {
    code: Option<i32>,
    toml: String,
    report: String,
}

impl ImportResult {
    fn new(args: &[&str]) -> Self {
        let output = Command::new(binary()).arg("import").args(args).output().unwrap();
        Self { code: output.status.code(), toml: stdout_of(&output), report: stderr_of(&output) }
    }

    /// Proves a text in a folder with all that the examples refer to.
    fn proved(program: &str, text: &str) -> Self {
        let dir = TempDir::new();
        let authority = TestCa::new("import");
        for file in files(&format!("{FILES}/included")) {
            fs::copy(&file, dir.path().join(file.file_name().unwrap())).unwrap();
        }
        dir.write("ca.pem", &authority.pem());
        for name in ["site.pem", "pub1.pem", "mycert.pem"] {
            authority.issue(&["example.com"]).write(&dir.path().join(name));
        }
        Self::new(&[program, dir.write("original", text).to_str().unwrap(), "--prove"])
    }

    #[track_caller]
    fn assert(&self, code: i32, words: &str) {
        assert!(
            self.code == Some(code) && self.report.contains(words),
            "{:?}\n{}\n{}",
            self.code,
            self.toml,
            self.report
        );
    }

    /// Also checks that requests reached targets: two balancers that reject everything would be
    /// alike, too.
    #[track_caller]
    fn assert_alike(&self) {
        self.assert(0, " alike; ");
        assert!(!self.report.contains("; 0 reached"), "{}\n{}", self.toml, self.report);
    }
}

fn files(folder: &str) -> Vec<PathBuf> {
    fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect()
}

fn prove_all(program: &str, at_least: usize) {
    let files = files(&format!("{FILES}/{program}"));
    assert!(files.len() >= at_least);
    for file in files {
        println!("{}", file.display());
        ImportResult::proved(program, &fs::read_to_string(file).unwrap()).assert_alike();
    }
}

#[test]
#[ignore = "needs haproxy"]
fn imports_from_haproxy_treat_requests_like_it() {
    need!("haproxy");
    prove_all("haproxy", 15);
}

#[test]
#[ignore = "needs nginx"]
fn imports_from_nginx_treat_requests_like_it() {
    need!("nginx");
    prove_all("nginx", 15);
}

#[test]
#[ignore = "needs caddy"]
fn imports_from_caddy_treat_requests_like_it() {
    need!("caddy");
    prove_all("caddy", 6);
}

#[test]
#[ignore = "needs pen"]
fn imports_from_pen_treat_connections_like_it() {
    need!("pen");
    prove_all("pen", 7);
}

#[test]
#[ignore = "needs nginx"]
fn tcp_and_udp_of_nginx_are_imported() {
    need!("nginx");
    if !Path::new("/usr/share/nginx/modules/ngx_stream_module.so").exists() {
        skip!("nginx has no stream module");
    }
    ImportResult::new(&["nginx", &format!("{FILES}/stream.conf"), "--prove"]).assert_alike();
}

#[test]
#[ignore = "needs haproxy"]
fn imported_debian_haproxy_examples_admit_nothing_that_haproxy_denies() {
    need!("haproxy");
    for (name, code, words) in [
        ("quick-test", 0, " alike; "),
        ("transparent_proxy", 0, " alike; "),
        ("basic-config-edge", 0, " alike; "),
        // Its `monitor-uri` also takes requests with a query.
        ("content-sw-sample", 1, "; 0 reached a target only through evenkeel"),
        // The copy has no SOCKS proxy.
        ("socks4", 1, "3 lines marked `required`"),
        // A forward proxy.
        ("option-http_proxy", 1, "; 0 reached a target only through evenkeel"),
        // Debian's own build cannot run it.
        ("wurfl-example", 1, "does not start with the copy on loopback"),
    ] {
        let path = format!("/usr/share/doc/haproxy/examples/{name}.cfg");
        let Ok(text) = fs::read_to_string(&path) else { skip!("{path} is not installed") };
        let imported = ImportResult::proved("haproxy", &text);
        imported.assert(code, "the result is valid");
        imported.assert(code, words);
    }
}

#[test]
#[ignore = "needs nginx"]
fn debians_site_for_nginx_serves_its_files() {
    need!("nginx");
    let sites = fs::read_to_string("/etc/nginx/sites-enabled/default").unwrap_or_default();
    if !sites.contains("index.nginx-debian.html") || files("/etc/nginx/sites-enabled").len() > 1 {
        skip!("nginx is not configured as Debian installs it");
    }
    let imported = ImportResult::new(&["nginx", "/etc/nginx/nginx.conf", "--prove"]);
    assert!(imported.toml.contains("files.root = \"/var/www/html\""), "{}", imported.toml);
    imported.assert(0, " alike; 0 reached a target");
}

#[test]
#[ignore = "needs pen"]
fn the_command_lines_of_pens_howto_are_imported() {
    need!("pen", "zcat");
    const HOWTO: &str = "/usr/share/doc/pen/HOWTO.gz";
    if !Path::new(HOWTO).exists() || !Path::new("/etc/services").exists() {
        skip!("{HOWTO} or /etc/services is not installed");
    }
    // These names stand for an address of the reader's machine.
    let howto =
        run_ok("zcat", &[HOWTO]).replace("lbhost", "127.0.0.1").replace("address1", "127.0.0.1");
    let lines: Vec<_> = howto
        .lines()
        .filter(|line| line.trim().starts_with("pen ") && line.contains(':'))
        .collect();
    assert!(lines.len() >= 10, "{lines:?}");
    lines.into_iter().for_each(|line| ImportResult::proved("pen", line).assert_alike());
}

#[test]
#[ignore = "needs haproxy"]
fn prove_reports_the_effect_of_a_rule_imported_as_deny() {
    need!("haproxy");
    let text = "listen web\n mode http\n bind :80\n http-request deny if { path_beg /a } { path_len gt 99 }\n server a a:80\n";
    let imported = ImportResult::proved("haproxy", text);
    imported
        .assert(1, "closed: routes do not support this condition\n  original:4: http-request deny");
    imported.assert(1, "differs: GET http://other.invalid/a at :80 (and ");
    imported.assert(1, "\n  haproxy   passes it to web\n  evenkeel  rejects it\n");
}

#[test]
#[ignore = "needs haproxy"]
fn another_spelling_of_a_denied_path_is_named_and_fails_no_proof() {
    need!("haproxy");
    let text = "listen web\n mode http\n bind :80\n http-request deny if { path_beg /admin }\n server a a:80\n";
    let imported = ImportResult::proved("haproxy", text);
    imported.assert_alike();
    imported.assert(0, "which some servers read as guarded ones: /ADMIN\n");
}

#[test]
fn import_exit_code_shows_whether_the_result_is_usable() {
    ImportResult::new(&["pen", "--", "-r", "80", "a", "b"])
        .assert(0, "the result is valid: 1 listener, 1 pool, 2 targets");
    ImportResult::new(&["pen", "--", "-o", "acl 0 deny country XX", "80", "a"])
        .assert(1, "1 line marked `closed`");
    ImportResult::new(&["pen", "--", "-E", "/missing.pem", "443", "a"]).assert(78, "/missing.pem");
    ImportResult::new(&["nginx", "/missing.conf"]).assert(78, "there is no such file");
    ImportResult::new(&["nginx", "--", "80"]).assert(2, "name a file");
}

#[test]
fn only_comments_may_be_latin_1_and_a_required_line_fails_the_import() {
    let dir = TempDir::new();
    let path = dir.path().join("original");
    for (line, code, words) in [
        (&b"# f\xfcr alle"[..], 0, "the result is valid"),
        (b"acl a path /f\xfcr", 78, "original:4: this is not UTF-8"),
        (b"balance uri", 1, "1 line marked `required`"),
    ] {
        fs::write(&path, [b"listen a\nbind :80\nserver a a:80\n", line].concat()).unwrap();
        ImportResult::new(&["haproxy", path.to_str().unwrap()]).assert(code, words);
    }
}

#[test]
#[ignore = "needs nginx"]
fn a_proof_in_which_no_request_reaches_a_target_fails() {
    need!("nginx");
    ImportResult::proved("nginx", "server { location @app { proxy_pass http://a; } }")
        .assert(1, "nothing was proved: there are targets, but no request reached any of them");
}

#[test]
#[ignore = "needs haproxy"]
fn a_proof_that_misses_a_pool_fails() {
    need!("haproxy");
    let text = "listen web\n bind :80\n use_backend six if { src 2001:db8::/32 }\n server a a:80\n\
                backend six\n server b b:80\n";
    ImportResult::proved("haproxy", text)
        .assert(1, "the proof is incomplete: no request reached six;");
}

#[test]
#[ignore = "needs haproxy"]
fn a_proof_counts_the_attempts_of_a_failing_request() {
    need!("haproxy");
    let text = "listen web\n mode http\n bind :80\n retries 2\n retry-on 500\n server a a:80\n";
    ImportResult::proved("haproxy", text).assert_alike();
    ImportResult::proved("haproxy", &text.replace("retries 2", "retries 12"))
        .assert(1, "  haproxy   makes 13 attempts\n  evenkeel  makes ");
}

#[test]
#[ignore = "needs haproxy"]
fn a_proof_compares_the_probes() {
    need!("haproxy");
    let text = "listen db\n bind :5432\n option httpchk GET /primary\n\
                server a a:5432 check port 8008\n server b b:5432 check port 8009\n\
                listen api\n bind :6443\n option httpchk GET /readyz\n\
                server a a:6443 check check-ssl verify none\n\
                listen plain\n bind :25\n server a a:25 check\n";
    ImportResult::proved("haproxy", text).assert(0, "haproxy and evenkeel probe 4 servers alike");

    let mixed = "listen api\n bind :6443\n option httpchk GET /readyz\n server a a:1 check\n\
                 server b b:1 check check-ssl verify none\n";
    ImportResult::proved("haproxy", mixed).assert(
        1,
        "differs: the probe of api/b\n  haproxy   sends GET /readyz over TLS\n  evenkeel  sends GET /readyz\n",
    );
}

#[test]
#[ignore = "needs nginx"]
fn a_proof_sends_requests_over_ipv6() {
    need!("nginx");
    if std::net::TcpListener::bind("[::1]:0").is_err() {
        skip!("this machine has no IPv6");
    }
    let text = "server { listen 80; listen [::]:80; location / { \
                proxy_set_header X-Address $server_addr; proxy_pass http://a; } }";
    ImportResult::proved("nginx", text)
        .assert(1, "at [::]:80\n  nginx     sends the target x-address: ::1\n");
}

#[test]
#[ignore = "needs nginx"]
fn a_proof_needs_further_loopback_addresses_only_for_rules_about_clients() {
    need!("nginx", "unshare", "ip");
    let isolated = |script: &str| {
        let mut shell = evenkeel_testkit::command("unshare");
        shell.args(["--net", "sh", "-ec", script, crate::support::binary()]).output().unwrap()
    };
    // As on macOS and FreeBSD.
    let setup = "ip link set lo up; ip route del local 127.0.0.0/8 table local";
    if !isolated(setup).status.success() {
        evenkeel_testkit::skip!("a network namespace needs root");
    }

    let dir = TempDir::new();
    for (rule, expected) in [("", " alike"), ("deny 10.0.0.0/8;", "ifconfig lo0 alias 127.")] {
        let location = format!("location / {{ {rule} proxy_pass http://127.0.0.1:81; }}");
        dir.write("a.conf", &format!("events {{}} http {{ server {{ listen 80; {location} }} }}"));

        let output =
            isolated(&dir.expand(&format!("{setup}; \"$0\" import nginx {{dir}}/a.conf --prove")));
        assert!(String::from_utf8_lossy(&output.stderr).contains(expected), "{output:?}");
        assert_eq!(output.status.success(), rule.is_empty());
    }
}

#[test]
fn a_certificate_that_only_root_can_read_needs_no_decision() {
    let dir = TempDir::new();
    let certificate = dir.path().join("site.pem");
    TestCa::new("import").issue(&["example.com"]).write(&certificate);

    let haproxy =
        "global\nuser daemon\nchroot /var/empty\nlisten a\nserver a 127.0.0.1:1\nbind :443 ssl crt";
    let nginx = "user daemon; http { server { listen 443 ssl; return 204;
        ssl_certificate site.pem; ssl_certificate_key site.pem; } }";
    for (program, text) in [
        ("haproxy", format!("{haproxy} site.pem")),
        ("haproxy", format!("{haproxy} .")),
        ("nginx", nginx.to_owned()),
    ] {
        let original = dir.write("original", &text);
        for mode in [0o600, 0o644] {
            fs::set_permissions(&certificate, fs::Permissions::from_mode(mode)).unwrap();

            let imported = ImportResult::new(&[program, original.to_str().unwrap()]);
            imported.assert(0, "is valid");
            assert!(!imported.toml.contains("chroot"), "{}", imported.toml);
        }
    }
}

#[test]
#[ignore = "needs haproxy"]
fn a_proof_compares_the_balancing_of_haproxy() {
    need!("haproxy");
    let text = "defaults\nmode http\ntimeout server 5s
        frontend web\nbind :80\nmaxconn 99\nstick-table type ip size 1k store http_req_rate(10s)
        http-request track-sc0 src\nhttp-request deny if { sc_http_req_rate(0) gt 50 }
        use_backend mcp if { path_beg /mcp }\nuse_backend cache if { path_beg /cache }
        default_backend app
        backend app\nbalance leastconn\ncookie SRV insert\noption httpchk\nhttp-check expect status 200
        server a a:1 cookie a check maxconn 9\nserver b b:1 cookie b check maxconn 9
        backend cache\nbalance uri\nserver-template c 2 c:1\nserver d d:1
        backend mcp\ntimeout server 1h\nstick-table type string size 1k
        stick match req.hdr(id)\nstick store-response res.hdr(id)\nserver a a:2\nserver b b:2\n";
    let imported = ImportResult::proved("haproxy", text);
    for aspect in [
        "affinity",
        "limits of servers",
        "limits of listeners",
        "rate limits",
        "results of probes",
        "timeouts",
    ] {
        imported.assert(0, &format!("agree in the {aspect}"));
    }
}

#[test]
#[ignore = "needs haproxy"]
fn a_proof_reports_differences_in_balancing() {
    need!("haproxy");
    for (lines, behaviour) in [
        ("mode http\nbalance uri depth 1", "keeps each client on one server"),
        (
            "option httpchk\nhttp-check expect hdr name x-ready\ndefault-server check",
            "avoids servers whose probes get 200",
        ),
        (
            "timeout server 1s\nuse_backend slow if { src 10.0.0.1 }\nserver c c:1\nbackend slow",
            "gives up on a response that exceeds the shortest timeout",
        ),
    ] {
        let text = format!("listen web\nbind :80\n{lines}\nserver a a:1\nserver b b:1\n");
        ImportResult::proved("haproxy", &text)
            .assert(1, &format!("  haproxy   {behaviour}\n  evenkeel  does not\n"));
    }
}

#[test]
#[ignore = "needs nginx"]
fn a_proof_compares_the_balancing_of_nginx() {
    need!("nginx");
    let text = "limit_req_zone $binary_remote_addr zone=a:1m rate=9r/s;
        upstream a { hash $cookie_id; server a max_conns=5; server b max_conns=5; }
        server { return 404; }
        server { server_name a.test; location / { proxy_read_timeout 5s; proxy_pass http://c; }
            location /a { limit_req zone=a; proxy_pass http://a; }
            location /b { limit_req zone=a; proxy_pass http://b; } }";
    let imported = ImportResult::proved("nginx", text);
    for aspect in ["affinity", "limits of servers", "rate limits", "timeouts"] {
        imported.assert(0, &format!("agree in the {aspect}"));
    }

    let without_site =
        text.replace("server { return 404; }", "").replace("proxy_read_timeout 5s;", "");
    ImportResult::proved("nginx", &without_site).assert(1, "  nginx     admits 0 of 4 requests\n");
}

#[test]
#[ignore = "needs caddy"]
fn a_proof_compares_the_affinity_of_caddy() {
    need!("caddy");
    let text = ":80 {\nreverse_proxy /a* a b {\nlb_policy uri_hash\n}\nreverse_proxy c d {\nlb_policy cookie\n}\n}";
    ImportResult::proved("caddy", text).assert(0, "agree in the affinity");
}

#[test]
fn a_link_out_of_the_root_needs_a_decision() {
    let dir = TempDir::new();
    let root = dir.path().join("www");
    fs::create_dir_all(root.join("a")).unwrap();
    fs::create_dir(dir.path().join("storage")).unwrap();
    let file = dir.write("original", &format!("server {{ root {}; }}", root.display()));
    let arguments = ["nginx", file.to_str().unwrap()];

    std::os::unix::fs::symlink("a", root.join("inner")).unwrap();
    ImportResult::new(&arguments).assert(0, "the result is valid");

    std::os::unix::fs::symlink("../../storage", root.join("a/outer")).unwrap();
    ImportResult::new(&arguments).assert(1, "a/outer is absolute or leaves the root");
}

#[test]
#[ignore = "needs nginx"]
fn a_proof_tries_forwarded_headers_large_bodies_and_repeated_requests() {
    need!("nginx");
    let text = "proxy_cache_path /nowhere keys_zone=a:1m;
        server { client_max_body_size 20m;
            location / { proxy_cache a; proxy_cache_valid 1w; proxy_pass http://a; } }";
    let imported = ImportResult::proved("nginx", text);
    for aspect in ["forwarded headers", "large bodies", "repeated requests"] {
        imported.assert(0, &format!("agree in the {aspect}"));
    }

    let uncached = text.replace("1w;", "1w; proxy_cache_key $uri$cookie_a;");
    ImportResult::proved("nginx", &uncached).assert(1, "  nginx     caches with a cookie\n");
}

#[test]
#[ignore = "needs nginx"]
fn a_proof_tries_bursts() {
    need!("nginx");
    // Only Evenkeel limits the requests without this header.
    let text = "limit_req_zone $http_x_key zone=a:1m rate=9r/s;
        server { location / { limit_req zone=a burst=1; proxy_pass http://a; } }";
    ImportResult::proved("nginx", text).assert(1, "  nginx     serves a burst of concurrent");
}

#[test]
fn a_hidden_file_needs_a_decision_if_the_original_serves_it() {
    let dir = TempDir::new();
    for folder in ["www/.git", "www/.well-known", "www/app/.vite"] {
        fs::create_dir_all(dir.path().join(folder)).unwrap();
    }
    for file in ["www/.git/HEAD", "www/.htaccess", "www/.well-known/a.txt"] {
        dir.write(file, "");
    }
    let import = |program: &str, lines: &str| {
        let text = match program {
            "nginx" => format!("server {{ root {{dir}}/www; {lines} }}"),
            _ => format!(":80 {{\nroot * {{dir}}/www\n{lines}\n}}"),
        };
        ImportResult::new(&[program, dir.write("original", &dir.expand(&text)).to_str().unwrap()])
    };
    import("nginx", "").assert(0, "the result is valid");
    import("nginx", "location /.later/ { expires 1h; }").assert(1, "/.later/ would not be served");

    dir.write("www/app/.vite/a.json", "");
    for (program, lines) in [
        ("nginx", ""),
        ("nginx", r"location ~ /\.ht { deny all; }"),
        ("nginx", "location / { return 404; } location /b/ { alias {dir}/www/app/; }"),
        ("caddy", "file_server"),
        ("caddy", "handle_path /b/* {\nfile_server\n}"),
    ] {
        import(program, lines).assert(1, "/.vite/a.json would not be served");
    }
    for (program, lines) in [
        ("nginx", r"location ~ /\. { deny all; }"),
        ("nginx", r"location ~ /\.(?!well-known) { deny all; }"),
        ("nginx", "location /app/ { proxy_pass http://127.0.0.1:81; }"),
        ("caddy", "file_server {\nhide .vite\n}"),
        ("caddy", "rewrite * /a.txt\nfile_server"),
    ] {
        import(program, lines).assert(0, "the result is valid");
    }
}
