//! Sites in files of their own, with real certificates and a real browser.

use std::io::Write;

use evenkeel_testkit::{Stream, WAIT_TIMEOUT, read_response};

use super::*;
use crate::real::helpers::run_ok;

/// The page at an `http` URL, in a browser that trusts Pebble.
fn rendered(world: &World, url: &str) -> String {
    let browser = "HOME={dir} exec chromium --headless --no-sandbox --disable-gpu --no-proxy-server \
        --disable-background-networking --user-data-dir={dir}/profile --dump-dom \
        --host-resolver-rules='MAP *example.com 127.0.0.1, MAP * ~NOTFOUND' \"$0\"";
    run_ok("sh", &["-c", &world.dir.expand(browser), url])
}

#[test]
#[ignore = "needs certutil"]
fn three_files_give_three_sites_and_a_fourth_joins_under_load() {
    need!("chromium", "certutil");
    with_pebble(&USUAL, |world| {
        let dir = &world.dir;
        let prepare = "cd {dir} && mkdir -p sites public .pki/nssdb && certutil -N -d sql:.pki/nssdb --empty-password && certutil -A -d sql:.pki/nssdb -n pebble -t C,, -i root.pem";
        run_ok("sh", &["-c", &dir.expand(prepare)]);

        let origin = Origin::start("the-application");
        origin.set(|origin| origin.headers = vec![("content-type".into(), "text/plain".into())]);
        dir.write("public/index.html", "<script>document.write(location.href)</script>");
        dir.write("sites/a.toml", &format!("[site.'a.apps.example.com']\ntargets = ['{origin}']"));
        dir.write(
            "sites/b.toml",
            "[site.'b.apps.example.com']\nrespond = { status = 200, body = 'second site' }",
        );
        dir.write("sites/main.toml", "[site.'example.com']\nredirect_from = ['www.example.com']\nfiles.root = '{dir}/public'");
        let proxy = start(dir.expand(&format!(
            "include = '{{dir}}/sites/*.toml'\nstate_dir = '{{dir}}/state'\nresolver.nameservers = '127.0.0.1:53'\n\
             [issuer.pebble]\ndirectory = '{DIRECTORY}'\naccept_terms = true\nca = '{{dir}}/ca.pem'\n"
        )));

        for name in ["a.apps.example.com", "b.apps.example.com", "example.com", "www.example.com"] {
            wait_state(&proxy, name, "valid");
        }
        assert!(
            rendered(world, "http://www.example.com/?a")
                .contains("</script></head><body>https://example.com/?a")
        );
        assert!(rendered(world, "http://b.apps.example.com/").contains("second site"));
        rendered(world, "http://a.apps.example.com/page");
        let seen = &origin.journal().entries()[0];
        assert_eq!((&*seen.path, seen.header("x-forwarded-proto")), ("/page", Some("https")));

        std::thread::scope(|scope| {
            let adding = scope.spawn(|| {
                origin.wait_requests(20);
                dir.write(
                    "sites/c.toml",
                    "[site.'c.apps.example.com']\nrespond = { status = 200, body = 'fourth site' }",
                );
                proxy.admin.reload();
                wait_state(&proxy, "c.apps.example.com", "valid");
            });

            // One connection lasts throughout, and the others are new.
            let connect = || {
                let address: SocketAddr = "127.0.0.1:443".parse().unwrap();
                let socket = Stream::connect(&address.into(), WAIT_TIMEOUT).unwrap();
                world.client.connect(socket, "a.apps.example.com").unwrap()
            };
            let mut lasting = connect();
            while !adding.is_finished() {
                for stream in [&mut lasting, &mut connect()] {
                    stream
                        .write_all(b"GET / HTTP/1.1\r\nhost: a.apps.example.com\r\n\r\n")
                        .unwrap();
                    assert_eq!(read_response(stream, "GET").unwrap().status, 200);
                }
            }
        });
        assert!(rendered(world, "http://c.apps.example.com/").contains("fourth site"));
    });
}
