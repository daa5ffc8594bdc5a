//! Translations that `--prove` does not compare: scripts, files, and the responses of targets.

use std::io::Write;

use evenkeel_testkit::{ScriptedServer, need};

use super::{Balancers, PASSWORD};
use crate::differential::TestRequest;
use crate::real::php::PhpFpm;

/// Responds with this head, and with the request's `Range` as its body.
fn target(head: &'static str) -> ScriptedServer {
    ScriptedServer::start(move |call| {
        let mut wire = call.into_reader();
        let Ok(request) = wire.head() else { return };

        let head = head.replace("HOST", request.header("host").unwrap());
        let body = request.header("range").unwrap_or_default();
        let _ = write!(
            wire.stream(),
            "HTTP/1.1 {head}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
    })
}

#[test]
#[ignore = "needs nginx"]
fn redirects_and_cookies_under_a_prefix_are_mapped() {
    need!("nginx");
    let app = target("302 \r\nlocation: http://HOST/login\r\nset-cookie: a=1; Path=/x");
    let both = Balancers::start(&[format!(
        "location /a/ {{ proxy_pass http://{app}/; proxy_cookie_path / /a/; }}
         location /b/ {{ proxy_pass http://{app}/; proxy_redirect off; }}
         location /c/ {{ proxy_pass http://{app}/; proxy_redirect ~/log(.*) /sign$1; }}"
    )]);

    both.assert_alike(&[("/a/", 302), ("/b/", 302), ("/c/", 302)], &["location", "set-cookie"]);
    assert!(both.get("/a/", "")[0].header("location").unwrap().ends_with("/a/login"));
}

#[test]
#[ignore = "needs nginx"]
fn ranges_reach_a_target_that_nginx_slices() {
    need!("nginx");
    let app = target("200 ");
    let both = Balancers::start(&[format!(
        "location / {{ slice 1m; proxy_set_header Range $slice_range; proxy_pass http://{app}; }}"
    )]);
    assert_eq!(both.get("/", "range: bytes=2-5\r\n")[0].text(), "bytes=2-5");
}

#[test]
#[ignore = "needs nginx"]
fn an_internal_location_serves_downloads() {
    need!("nginx");
    let app = target("200 \r\nx-accel-redirect: /protected/a.txt");
    let both = Balancers::start(&[format!(
        "location / {{ proxy_pass http://{app}; }} location /protected/ {{ internal; alias {{dir}}/www/admin/; }}"
    )]);
    both.assert_alike(&[("/download", 200), ("/protected/a.txt", 404)], &[]);
}

#[test]
#[ignore = "needs nginx"]
fn missing_files_and_errors_lead_to_named_locations() {
    need!("nginx");
    let missing = target("404 ");
    let closed = evenkeel_testkit::reserve_port();
    let both = Balancers::start(&[format!(
        "location / {{ try_files $uri @docs; }}
         location @docs {{ root {{dir}}/www/docs; add_header x-from docs; try_files $uri @moved; }}
         location @moved {{ return 302 https://old.test$request_uri; }}
         location ~ ^/two/(.*)$ {{ try_files /docs/$1 /admin/$1 @app; }}
         location /down/ {{ proxy_pass http://{closed}; error_page 502 = @app; }}
         location /gone/ {{ proxy_pass http://{missing}; proxy_intercept_errors on; error_page 404 = @moved; }}
         location /docs/ {{ try_files $uri @staff; }}
         location @staff {{ allow 192.0.2.1; deny all; proxy_pass {{app}}; }}
         location @app {{ add_header x-from app; proxy_pass {{app}}; }}"
    )]);

    let expected = [
        ("/a.txt", 200),
        ("/a.svg", 200),
        ("/nothing?a=1", 302),
        ("/two/a.svg", 200),
        ("/two/sub/index.html", 200),
        ("/two/nothing", 200),
        ("/down/a", 200),
        ("/gone/a", 302),
        ("/docs/a.svg", 200),
        ("/docs/nothing", 403),
    ];
    both.assert_alike(&expected, &["location", "x-from"]);
}

#[test]
#[ignore = "needs nginx"]
fn an_auth_service_names_the_login_page() {
    need!("nginx");
    let service = target("401 \r\nlocation: https://login.test/?next=a");
    let both = Balancers::start(&[format!(
        "location / {{ auth_request /auth; auth_request_set $to $upstream_http_location; error_page 401 =302 $to; proxy_pass {{app}}; }}
         location = /auth {{ internal; proxy_pass http://{service}; }}"
    )]);
    both.assert_alike(&[("/", 302)], &["location"]);
}

#[test]
#[ignore = "needs nginx"]
fn errors_get_no_long_lifetime() {
    need!("nginx");
    let both = Balancers::start(&[
        "location / { add_header Cache-Control max-age=9999; } location /docs/ { expires 1h; }",
    ]);
    both.assert_alike(
        &[("/a.txt", 200), ("/missing", 404), ("/docs/a.svg", 200)],
        &["cache-control"],
    );
}

#[test]
#[ignore = "needs nginx"]
fn look_aheads_joined_variables_and_file_tests_decide_alike() {
    need!("nginx");
    let both = Balancers::start(&[r#"location ~ ^/admin/(?!sub/) { deny all; }
        location /j { set $t ""; if ($request_method = GET) { set $t A; } if ($uri ~ x$) { set $t "${t}B"; }
                      if ($t = AB) { return 403; } proxy_pass {app}; }
        location /app { try_files $uri $uri.html =404; }
        location /old/ { rewrite ^/old/(.*)$ /admin/$1 last; }
        location / { if (!-f $request_filename) { proxy_pass {app}; } }"#]);

    let expected = [
        ("/admin/a.txt", 403),
        ("/admin/sub/index.html", 200),
        ("/jx", 403),
        ("/jy", 200),
        ("/app", 200),
        ("/old/a.txt", 403),
        ("/old/sub/index.html", 200),
        ("/a.txt", 200),
        ("/missing", 200),
    ];
    both.assert_alike(&expected, &[]);
}

#[test]
#[ignore = "needs nginx"]
fn scripts_run_alike() {
    need!("nginx", "php-fpm");
    let php = PhpFpm::start();
    let pass = format!(
        r"fastcgi_split_path_info ^(.+?\.php)(/.*)$; fastcgi_param REQUEST_METHOD $request_method;
          fastcgi_param QUERY_STRING $args; fastcgi_param SCRIPT_NAME $fastcgi_script_name;
          fastcgi_param PATH_INFO $fastcgi_path_info; fastcgi_param SCRIPT_FILENAME $document_root$fastcgi_script_name;
          fastcgi_pass {};",
        php.address
    );

    for front in [
        "try_files $uri $uri/ /index.php?$args;",
        "try_files $uri $uri/ /index.php$uri$is_args$args;",
        "if (!-e $request_filename) { rewrite ^/(.*)$ /index.php?id=$1 last; }",
    ] {
        let both = Balancers::start(&[format!(
            r"index index.php index.html; location / {{ {front} }}
              location ~ ^/admin/.*\.php {{ {PASSWORD} {pass} }} location ~ \.php($|/) {{ {pass} }}"
        )]);
        let expected = [
            ("/", 200),
            ("/a.txt", 200),
            ("/run.php/x?a=1", 200),
            ("/post/1?a=1", 200),
            ("/admin/run.php", 401),
            ("/no.php", 404),
        ];
        both.assert_alike(&expected, &[]);
    }
}

#[test]
#[ignore = "needs nginx"]
fn referers_are_judged_alike() {
    need!("nginx");
    let lists = [
        "none blocked server_names *.a.test b.test:8080 c.* ~\\.search\\.",
        "none .a.test",
        "blocked c.test ~^b\\.test/",
        "a.test",
    ];
    let location = |(at, list)| {
        format!(
            "location /{at} {{ valid_referers {list}; if ($invalid_referer) {{ return 403; }} return 204; }}"
        )
    };
    let both = Balancers::start(&[lists.iter().enumerate().map(location).collect::<String>()]);
    both.assert_alike(&[("/0", 204), ("/1", 204), ("/2", 403), ("/3", 403)], &[]);

    let referers = "hidden ftp://a.test/ http://a.test https://A.test:8/x http://www.a.test/ http://aa.test/ \
        http://a.test.evil/ http://evil.test/a.test http://b.test:8080/ http://b.test/other \
        https://c.example/ http://0.test/ http://www.search.test/";
    for referer in referers.split(' ').chain([""]) {
        for (at, list) in lists.iter().enumerate() {
            let header = format!("referer: {referer}\r\n");
            let [ours, theirs] = both.get(&format!("/{at}"), &header).map(|one| one.status);
            assert_eq!(ours, theirs, "{referer} with {list}");
        }
    }
}

#[test]
#[ignore = "needs nginx"]
fn a_page_for_missing_files_may_choose_its_status() {
    need!("nginx");
    let both = Balancers::start(&["error_page 404 = /app.html; location /admin/ { deny all; }"]);
    both.assert_alike(&[("/a.txt", 200), ("/missing", 200), ("/admin/missing", 403)], &[]);
}

#[test]
#[ignore = "needs nginx"]
fn the_variables_of_an_auth_service_reach_the_target_and_the_login_page() {
    need!("nginx");
    let [admitting, rejecting] = ["200 \r\nx-auth-request-user: bytes=1-2", "401 "].map(target);
    let app = target("200 ");
    let both = Balancers::start(&[format!(
        "auth_request_set $user $upstream_http_x_auth_request_user; proxy_set_header Range $user;
         auth_request_set $back $scheme://$host$request_uri; error_page 401 =302 https://login.test/?rd=$back;
         location /open {{ auth_request /yes; proxy_pass http://{app}; }}
         location /out {{ auth_request /no; proxy_pass http://{app}; }}
         location = /yes {{ internal; proxy_set_header X-A b; proxy_pass http://{admitting}; }}
         location = /no {{ internal; proxy_set_header X-A b; proxy_pass http://{rejecting}; }}"
    )]);

    both.assert_alike(&[("/open", 200), ("/out", 302)], &["location"]);
    assert_eq!(both.get("/open", "range: forged\r\n")[0].text(), "bytes=1-2");
}

#[test]
#[ignore = "needs nginx"]
fn every_kind_of_location_finds_the_same_files_and_folders() {
    need!("nginx");
    let locations = [
        "TRY",
        "location / { TRY }",
        "location /admin { TRY }",
        "location ^~ /admin/ { TRY }",
        "location = /admin/ { TRY }",
        "location ~ ^/admin { TRY }",
        "location / { location /admin/ { TRY } }",
        "location / { try_files /none @files; } location @files { TRY }",
        "location /admin/ { alias {dir}/www/admin/; TRY }",
    ];
    let candidates = [
        "$uri =404",
        "$uri $uri/ =404",
        "$uri /index.html /app.html",
        "$uri $uri/ /index.html /app.html",
        "$uri /none.html /index.html =404",
    ];
    assert_same_files(&locations, &candidates, 0);

    // A page before `$uri` may be a maintenance switch, which needs a decision.
    assert_same_files(&locations, &["/none.html $uri =404", "/index.html $uri /app.html"], 1);
}

fn assert_same_files(locations: &[&str], candidates: &[&str], exit_code: i32) {
    let mut servers = Vec::new();
    for location in locations {
        servers.extend(
            candidates.iter().map(|names| location.replace("TRY", &format!("try_files {names};"))),
        );
    }
    let both = Balancers::start(&servers);

    for (at, server) in servers.iter().enumerate() {
        for path in
            ["/", "/admin", "/admin/", "/admin/a.txt", "/admin/sub", "/admin/sub/", "/admin/none"]
        {
            let [ours, theirs] = both.ports.each_ref().map(|port| {
                let response =
                    TestRequest::get(&format!("{at}.test"), path).send_with(port.addr(), "");
                (response.status, (response.status == 200).then(|| response.text()))
            });
            assert_eq!(ours, theirs, "{path} with {server}");
        }
    }
    assert_eq!(both.exit_code, Some(exit_code));
}

#[test]
#[ignore = "needs nginx"]
fn a_redirect_with_a_fixed_query_keeps_that_of_the_client() {
    need!("nginx");
    let both = Balancers::start(&["rewrite ^/old/(.*)$ https://a.test/new?page=$1 permanent;"]);
    both.assert_alike(
        &[("/old/a", 301), ("/old/a?", 301), ("/old/a?b=1&c=%20", 301)],
        &["location"],
    );
}

#[test]
#[ignore = "needs nginx"]
fn a_target_gets_the_url_of_a_proxy_in_front() {
    need!("nginx");
    let app = ScriptedServer::start(|call| {
        let mut wire = call.into_reader();
        let Ok(request) = wire.head() else { return };

        let names = ["forwarded", "x-forwarded-port", "x-forwarded-prefix", "x-forwarded-ssl"];
        let body = names.map(|name| request.header(name).unwrap_or("-")).join(" ");
        let length = body.len();
        let _ = write!(
            wire.stream(),
            "HTTP/1.1 200 \r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
        );
    });
    let both = Balancers::start(&[format!("location / {{ proxy_pass http://{app}; }}")]);

    let sent = "x-forwarded-port: 443\r\nx-forwarded-prefix: /a\r\nx-forwarded-ssl: on\r\n";
    assert_eq!(both.get("/", sent).map(|response| response.text()), ["- 443 /a on"; 2]);
    both.assert_alike(&[("/", 200)], &[]);
}

#[test]
#[ignore = "needs nginx"]
fn an_encoded_slash_within_one_location_reaches_the_target() {
    need!("nginx");
    let both =
        Balancers::start(&["location /api/ { proxy_pass {app}; } location /admin/ { deny all; }"]);
    both.assert_alike(&[("/api/group%2Fname", 200), ("/api/queues/%2F/a", 200)], &[]);
    both.assert_statuses("/admin%2Fa.txt", [400, 403]);
}
