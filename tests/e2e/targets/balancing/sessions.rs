//! Sessions stay at the server that has issued them.

use evenkeel_testkit::{Client, Config, Evenkeel, NewProcess, Origin, Response};

use crate::process::helpers::run_cli_on;
use crate::support::start;

fn send(proxy: &Evenkeel, header: &str) -> Client {
    let mut client = Client::connect(proxy.web());
    client.send(format!("GET / HTTP/1.1\r\nhost: a\r\n{header}\r\n\r\n"));
    client
}

fn get(proxy: &Evenkeel, header: &str) -> Response {
    send(proxy, header).response("GET")
}

fn issue(origins: &[Origin], headers: &[(&str, &str)]) {
    let headers: Vec<_> =
        headers.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
    for origin in origins {
        origin.set(|it| it.headers.clone_from(&headers));
    }
}

#[test]
fn an_issued_session_keeps_its_server_across_a_reload_and_an_upgrade() {
    for (by, name, value, sent) in [
        ("header:mcp-session-id", "Mcp-Session-Id", "#", "mcp-session-id: #"),
        ("cookie:JSESSIONID", "Set-Cookie", "JSESSIONID=#; Path=/", "cookie: a=1; JSESSIONID=#"),
    ] {
        let origins = ["a", "b", "c"].map(Origin::start);
        let config = || Config::http().targets(&origins).pool(format!("affinity.by = '{by}'"));
        let proxy = start(config());

        let mut sessions = Vec::new();
        for id in (0..21).map(|number| number.to_string()) {
            issue(&origins, &[("set-cookie", "other=1"), (name, &value.replace('#', &id))]);
            sessions.push((sent.replace('#', &id), get(&proxy, "x: 1").origin().to_owned()));
        }

        // All servers go on sending the last ID, which must not move its session.
        let assert_kept = || {
            for (header, origin) in &sessions {
                assert_eq!(get(&proxy, header).origin(), origin, "{header}");
            }
        };
        assert_kept();

        proxy.reload(config().pool("connect_timeout = '9s'"));
        assert_kept();

        let before = proxy.admin.status().pid;
        assert_eq!(run_cli_on(&proxy, &["upgrade"]).code, Some(0));
        let _new = NewProcess::wait(&proxy.admin, before);
        assert_kept();
    }
}
