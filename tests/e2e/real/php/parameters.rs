//! What a script learns about its request.

use evenkeel_testkit::{Config, Nginx, need};

use super::*;
use crate::http::http3::{Site, run};
use crate::real::helpers::run_ok;
use crate::udp::helpers::non_ephemeral_address;

/// Without what must differ between two requests to two servers. To a script, empty is unset.
fn comparable(json: &[u8]) -> Value {
    let mut all: serde_json::Map<String, Value> = serde_json::from_slice(json).unwrap();
    for own in
        ["REQUEST_TIME", "REQUEST_TIME_FLOAT", "REMOTE_PORT", "SERVER_PORT", "SERVER_SOFTWARE"]
    {
        all.remove(own).unwrap();
    }
    all.retain(|_, value| value != "");
    all.into()
}

#[test]
#[ignore = "needs nginx"]
fn a_script_gets_the_same_as_behind_nginx_in_every_version() {
    need!("php-fpm", "nginx", "curl");
    let php = PhpFpm::start();
    let site = Site::new();
    let _ours = start(site.config().route("path = '/**'", php.keys()));

    let theirs = non_ephemeral_address();
    let server = format!(
        r"access_log off; server {{ listen {theirs} ssl http2; server_name a.test;
          ssl_certificate {pem}; ssl_certificate_key {pem}; root {root}; index index.php;
          location / {{ try_files $uri $uri/ /index.php$is_args$args; }}
          location ~ \.php(/|$) {{
            fastcgi_split_path_info ^(.+?\.php)(/.*)$; set $rest $fastcgi_path_info;
            try_files $fastcgi_script_name =404; fastcgi_param PATH_INFO $rest;
            include /etc/nginx/fastcgi.conf; fastcgi_pass {}; }} }}",
        php.address,
        pem = site.certificate().display(),
        root = php.root().display(),
    );
    let _nginx = Nginx::start(&server, theirs.parse::<std::net::SocketAddr>().unwrap());

    for path in
        ["/", "/a/page?x=%20&y", "/shop/", "/admin.php", "/a%20b.php/c%20d/e.php?f", "/index.php/"]
    {
        for body in ["", "a=1"] {
            let curl = |address: &str, version: &str| {
                let data = if body.is_empty() {
                    String::new()
                } else {
                    format!("-d {body} -H content-type:a/b")
                };
                let line = format!(
                    "-sk {version} --connect-to ::{address} -H user-agent: -H accept: -H x-a:b {data} https://a.test{path}"
                );
                comparable(run_ok("curl", &line.split_whitespace().collect::<Vec<_>>()).as_bytes())
            };
            for version in ["--http1.1", "--http2"] {
                assert_eq!(
                    curl(&site.address, version),
                    curl(&theirs, version),
                    "{version} {path}"
                );
            }

            // Debian's nginx has no HTTP/3.
            let mut expected = curl(&theirs, "--http2");
            expected["SERVER_PROTOCOL"] = "HTTP/3.0".into();
            run(async {
                let fields = [("x-a", "b"), ("content-type", "a/b")];
                let (method, fields) =
                    if body.is_empty() { ("GET", &fields[..1]) } else { ("POST", &fields[..]) };
                let client = site.connect().await;
                let mut stream = client.request(method, path, fields).await.unwrap();
                if !body.is_empty() {
                    stream.send_data(body.as_bytes()).await.unwrap();
                }
                stream.finish();

                assert_eq!(stream.head().await.unwrap().0, 200);
                assert_eq!(comparable(&stream.body().await.unwrap().0), expected, "HTTP/3 {path}");
            });
        }
    }
}

#[test]
#[ignore = "needs php-fpm"]
fn only_a_trusted_proxy_says_who_the_client_is() {
    need!("php-fpm");
    let php = PhpFpm::start();
    let config = Config::http().target("127.0.0.1:1").route("path = '/**'", php.keys());
    let proxy = start(&config);
    let claims = "X-Forwarded-For: 192.0.2.7\r\nX-Forwarded-Proto: https\r\n";

    let seen = printed(&get_with(&proxy, "/", claims));
    assert!(seen["REMOTE_ADDR"] == "127.0.0.1" && seen["HTTPS"].is_null(), "{seen}");

    proxy.reload(config.listener("http.trust_forwarded = ['127.0.0.1']"));
    let seen = printed(&get_with(&proxy, "/", claims));
    assert_eq!(
        [&seen["REMOTE_ADDR"], &seen["HTTPS"], &seen["SERVER_PORT"]],
        ["192.0.2.7", "on", "443"]
    );
}

#[test]
#[ignore = "needs php-fpm"]
fn a_field_poses_as_no_other_and_repeated_ones_are_joined() {
    need!("php-fpm");
    let php = PhpFpm::start();
    let proxy = php.serve("");

    let fields = "Proxy: forged\r\nx_user: forged\r\nx-user: a\r\nx.user: forged\r\nX-User: b\r\nCookie: c=1\r\nCookie: d=2\r\n";
    let response = get_with(&proxy, "/", fields);
    let seen = printed(&response);
    assert_eq!([&seen["HTTP_X_USER"], &seen["HTTP_COOKIE"]], ["a, b", "c=1; d=2"]);
    assert!(!response.text().contains("forged"), "{seen}");
}

#[test]
#[ignore = "needs php-fpm"]
fn an_application_under_a_prefix_knows_its_urls() {
    need!("php-fpm");
    let php = PhpFpm::start();
    let proxy = php.serve("route = [{ when.path = '/blog/**', rewrite.strip_prefix = '/blog' }]");

    let seen = printed(&get(&proxy, "/blog/admin.php/x?y"));
    assert_eq!(
        [&seen["REQUEST_URI"], &seen["SCRIPT_NAME"], &seen["PATH_INFO"]],
        ["/blog/admin.php/x?y", "/blog/admin.php", "/x"]
    );
    assert_eq!(get(&proxy, "/blog/shop?y").header("location"), Some("/blog/shop/?y"));
}

#[test]
#[ignore = "needs php-fpm"]
fn the_front_script_and_the_index_scripts_can_be_chosen() {
    need!("php-fpm");
    let php = PhpFpm::start();
    let proxy =
        php.serve("fastcgi.script = '/index.php{path}?id={path}'\nfiles.index = 'admin.php'");

    for (path, expected) in [
        ("/a%20b?c", ["/index.php/a b", "id=/a%20b&c"]),
        ("/?c", ["/admin.php", "c"]),
        ("/admin.php/a", ["/admin.php/a", ""]),
    ] {
        let seen = printed(&get(&proxy, path));
        assert_eq!([&seen["PHP_SELF"], &seen["QUERY_STRING"]], expected);
    }

    proxy.reload(php.config("fastcgi.script = 'none'"));
    assert_eq!(["/", "/a"].map(|path| get(&proxy, path).status), [200, 404]);
}

#[test]
#[ignore = "needs php-fpm"]
fn a_variable_in_the_query_of_the_front_script_stays_one_value() {
    need!("php-fpm");
    let php = PhpFpm::start();
    php.write("doku.php", "<?php echo json_encode($_GET);");
    let proxy = php.serve("route = [{ when.path = '~/(.+)', fastcgi.script = '/doku.php?id={path}&group=$1&field={header:x-a}' }]");

    let seen = printed(&get_with(&proxy, "/c++&do=a%20b?own=1", "X-A: %41&b\r\n"));
    let expected = serde_json::json!({ "id": "/c++&do=a b", "group": "c++&do=a b", "field": "%41&b", "own": "1" });
    assert_eq!(seen, expected);
}
