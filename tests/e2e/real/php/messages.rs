//! What an operator is told about a wrong setup.

use std::os::unix::fs::symlink;

use evenkeel_testkit::{Config, WAIT_TIMEOUT, need, wait_until};

use super::*;
use crate::support::run_in;

#[track_caller]
fn assert_logged(proxy: &Evenkeel, text: &str) {
    assert!(proxy.wait_stderr(text, WAIT_TIMEOUT).is_some(), "{text}: {}", proxy.stderr());
}

/// What a command prints about a site with these further lines.
fn output_for(lines: &str, args: &[&str]) -> String {
    let dir = TempDir::new();
    let site = "[site.'http://a.test']\nfiles.root = '.'\nphp = 'unix:{dir}/php.sock'";
    dir.write("evenkeel.toml", &format!("{site}\n{lines}"));
    let (is_ok, text) = run_in(dir.path(), args);
    assert!(is_ok, "{text}");
    text
}

#[test]
#[ignore = "needs php-fpm"]
fn a_refused_link_is_logged_once_with_the_folder_to_allow() {
    need!("php-fpm");
    let php = PhpFpm::start();
    php.write("../shared/deep/a.js", "shared");
    php.write("../etc/b.php", "linked");
    let outside = php.dir.path().canonicalize().unwrap();
    symlink("../shared", php.root().join("js")).unwrap();
    symlink(outside.join("etc/b.php"), php.root().join("b.php")).unwrap();
    let proxy = php.serve("");

    // One connection stays with one worker.
    let mut client = Client::connect(proxy.web());
    for (path, status) in [("/js/deep/a.js", 200), ("/js/deep/a.js", 200), ("/b.php", 404)] {
        client.send(format!("GET {path} HTTP/1.1\r\nHost: a.test\r\n\r\n"));
        assert_eq!(client.response("GET").status, status);
    }
    let folders = ["etc", "shared"].map(|name| outside.join(name));
    assert_logged(&proxy, &format!("{folders:?} to `files.allow_links_to`"));
    assert_eq!(proxy.stderr().matches("`files.allow_links_to`").count(), 1);

    proxy.reload(php.config("files.allow_links_to = ['{dir}/shared', '{dir}/etc']"));
    assert_eq!(get(&proxy, "/js/deep/a.js").text(), "shared");
    assert_eq!(get(&proxy, "/b.php").text(), "linked");
}

#[test]
#[ignore = "needs php-fpm"]
fn a_missing_socket_is_named_until_it_exists() {
    need!("php-fpm");
    let dir = TempDir::new();
    let address = Addr::from(dir.path().join("php.sock"));
    let pool = |keys: &str| start(Config::http().target(&address).pool(keys));
    let message = "its socket does not exist";

    for proxy in ["protocol = 'fastcgi'", "protocol = 'http1'", "protocol = 'http2'"].map(pool) {
        assert_eq!(get(&proxy, "/").status, 503);
        assert_logged(&proxy, message);
    }

    let probed = pool("health = { check = 'tcp', interval = '1s', timeout = '1s', fall = 1 }");
    assert_logged(&probed, message);
    let _php = PhpFpm::start_at(address.clone(), dir);
    wait_until("the fault to end", WAIT_TIMEOUT, || {
        probed.admin.target("app", &address).fault.is_none()
    });
}

#[test]
#[ignore = "needs php-fpm"]
fn a_wrong_protocol_or_root_gets_advice() {
    need!("php-fpm");
    let php = PhpFpm::start();

    let proxy = start(Config::http().target(&php.address));
    assert_eq!(get(&proxy, "/").status, 502);
    assert_logged(&proxy, "`protocol = \"fastcgi\"`");

    let proxy = php.serve("fastcgi.root = '{dir}/none'");
    wait_until("the advice of `status`", 4 * WAIT_TIMEOUT, || {
        assert_eq!(get(&proxy, "/").status, 404);
        std::thread::sleep(std::time::Duration::from_millis(150));

        let mut fixes = proxy.admin.status().problems.into_iter().filter_map(|problem| problem.fix);
        fixes.any(|fix| fix.contains("set `fastcgi.root`") && !fix.contains("rewrite"))
    });
    assert_logged(&proxy, "set `fastcgi.root`");
    assert_logged(&proxy, "Primary script unknown");

    proxy.reload(php.config("fastcgi.root = '{dir}/www'"));
    wait_until("the end of the problem", 4 * WAIT_TIMEOUT, || {
        assert_eq!(get(&proxy, "/").status, 200);
        proxy.admin.status().problems.is_empty()
    });
}

#[test]
#[ignore = "needs php-fpm"]
fn a_bad_internal_redirect_is_logged_with_its_cause() {
    need!("php-fpm");
    let php = PhpFpm::start();
    php.write("get.php", internal_redirect::DOWNLOAD);
    let proxy = php.serve("accel_redirect = true");

    for (to, cause) in [
        ("invoice", "does not begin with a slash"),
        ("/srv/invoice", "the route \"a.test\", which is not internal"),
        ("/invoice%2500", "is invalid"),
    ] {
        assert_eq!(get(&proxy, &format!("/get.php?to={to}")).status, 502);
        assert_logged(&proxy, cause);
    }
    assert!(!proxy.stderr().contains("invoice"));
}

#[test]
fn check_hints_at_missing_folders_but_not_at_closed_paths() {
    for (lines, hint) in [
        ("files.allow_links_to = 'none'", "links into it count as missing"),
        ("[buffers]\nfolder = 'none'", "get 507"),
        ("[buffers]\nfolder = 'evenkeel.toml'", "not a folder"),
    ] {
        let text = output_for(lines, &["check"]);
        assert!(text.contains(hint), "{text}");
    }

    let lines = "route = [
          { when.path = '~/(data|conf|bin|inc|vendor)/.*', respond.status = 403 },
          { when.path = '/uploads/**', files.root = '.' },
          { when.path = '/install.php', allow = ['10.0.0.0/8'] },
        ]\n[buffers]\nfolder = '.'";
    let text = output_for(lines, &["check"]);
    assert!(!text.contains("hint"), "{text}");
}

#[test]
fn explain_knows_which_scripts_run() {
    let lines = "route = [
          { when.path = '/shop/index.php', respond.status = 403 },
          { when.path = '/uploads/index.html', respond.status = 403 },
          { when.path = '/uploads/**', files.root = '.' },
          { when.path = '/private/**', files.root = '.', internal = true },
          { when.path = '/job.php', internal = true },
          { when.path = '/bare/**', fastcgi.script = 'none' },
        ]";

    for (path, headline, detail) in [
        ("/.hidden/a.php", "404 file-missing", "hidden"),
        ("/uploads/a.php", "404 file-missing", "PHP source"),
        ("/shop/", "403 file-forbidden", "index.php has stricter rules"),
        ("/uploads/", "403 file-forbidden", "index.html has stricter rules"),
        ("/private/a", "404 no-route", "is internal"),
        ("/job.php/a", "404 no-route", "is internal"),
        ("/bare/a", "the balancer serves", "bare/a if it exists"),
        ("/a%20b.php/c", "php.sock", "/a b.php if it exists"),
        ("/blog/", "php.sock", "/blog/index.php if it exists, or else"),
    ] {
        let text = output_for(
            lines,
            &["explain", "evenkeel.toml", "GET", &format!("http://a.test{path}")],
        );
        assert!(
            text.lines().next().unwrap().contains(headline) && text.contains(detail),
            "{path}: {text}"
        );
    }
}
