//! What targets and operators are told when another proxy is in front.

use evenkeel_testkit::{Client, Config, Origin, TempDir};

use crate::support::{run_in, start};

#[test]
fn forwarded_repeats_what_a_trusted_proxy_has_said_and_can_be_removed() {
    let origin = Origin::start("a");
    let config = Config::http().target(&origin).listener("http.trust_forwarded = true");
    let proxy = start(
        config.route("path = '/without'", "pool = 'app'\nheaders.request.remove = 'Forwarded'"),
    );
    let mut client = Client::connect(proxy.web());
    for (fields, elements) in [
        (
            "x-forwarded-for: 192.0.2.1|x-forwarded-proto: https",
            "for=192.0.2.1;host=a;proto=https, ",
        ),
        ("x-forwarded-proto: https", "for=127.0.0.1;host=a;proto=https, "),
        (
            "x-forwarded-for: 2001:db8::1, x;y|x-forwarded-host: b:1",
            "for=\"[2001:db8::1]\";host=\"b:1\";proto=http, for=unknown, ",
        ),
        ("x-forwarded-for: 192.0.2.1|forwarded: for=_own", "for=_own, "),
        ("accept: */*", ""),
    ] {
        client
            .send(format!("GET / HTTP/1.1\r\nhost: a\r\n{}\r\n\r\n", fields.replace('|', "\r\n")));
        client.response("GET");
        let got = origin.journal().last().unwrap();
        let (value, _mark) = got.header("forwarded").unwrap().split_once(";by=").unwrap();
        assert_eq!(value, format!("{elements}for=127.0.0.1;host=a;proto=http"));
    }
    client.get("/without");
    assert_eq!(origin.journal().last().unwrap().header("forwarded"), None);
}

#[test]
fn check_hints_at_proxy_headers_with_surprising_effects() {
    let http = Config::http().listener("proxy_protocol = 'accept'\ntrusted = '10.0.0.0/8'");
    let udp = Config::udp().pool("send_proxy_protocol = 'v2'");
    let dir = TempDir::new();
    for (config, has_hint) in [
        (http.clone().listener("http.trust_forwarded = '10.0.0.0/8'"), true),
        (http.listener("http.trust_forwarded = true"), false),
        (udp.clone().target("127.0.0.1:53"), true),
        (udp.clone().listener("udp.answers = 1"), true),
        (udp.listener("udp = { answers = 1, proxy_header = 'every' }"), false),
    ] {
        dir.write("evenkeel.toml", &config.to_string());
        let (is_valid, text) = run_in(dir.path(), &["check"]);
        assert!(is_valid && text.contains("a PROXY header") == has_hint, "{config}{text}");
    }
}
