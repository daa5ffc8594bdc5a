//! Client connections that last long, and clients that leave. For HTTP/3, see `http3::changes`.

use std::time::Duration;

use evenkeel_testkit::{
    Client, Config, HangPoint, Origin, WAIT_TIMEOUT, command, get, need, wait_until,
};

use crate::support::start;

#[test]
fn the_last_request_of_a_connection_gets_its_response() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin).listener("http.max_connection_requests = 3"));
    let mut client = Client::connect(proxy.web());

    let closes = [(); 3].map(|()| client.get("/").header("connection") == Some("close"));
    assert_eq!(closes, [false, false, true]);
    client.assert_closed_cleanly();
}

#[test]
#[ignore = "needs curl"]
fn curl_continues_on_new_connections() {
    need!("curl");
    for limit in ["max_connection_requests = 2", "max_connection_age = '50ms'"] {
        let site = super::http3::Site::new();
        site.origin.set(|origin| origin.delay_head = Duration::from_millis(40));
        let proxy = start(site.config().listener(format!("http.{limit}")));

        for version in ["--http1.1", "--http2"] {
            let url = format!("https://{}/[1-12]", proxy.web());
            let arguments =
                ["-sk", version, "-dx", "-w%{stderr}%{http_code}:%{num_connects} ", &url];
            let printed = command("curl").args(arguments).output().unwrap().stderr;
            let printed = String::from_utf8_lossy(&printed);

            assert_eq!(printed.matches("200:").count(), 12, "{limit} {version}: {printed}");
            assert!(printed.matches(":1").count() >= 4, "{limit} {version}: {printed}");
        }
        assert_eq!(site.origin.journal().len(), 24);
    }
}

#[test]
fn clients_that_leave_their_long_polls_do_not_count_against_the_target() {
    for has_head in [false, true] {
        let [origin, other] = ["a", "b"].map(Origin::start);
        origin.set(|origin| {
            origin.hang = (!has_head).then_some(HangPoint::Respond);
            origin.delay_body = WAIT_TIMEOUT;
        });
        let config = Config::http().targets([&origin, &other]).pool("algorithm = 'first'");
        let proxy = start(config.listener("timeouts.response = '1s'"));

        for round in 1..=4 {
            let mut client = Client::connect(proxy.web());
            client.send(get("/poll"));
            client.half_close();
            client.read_to_end();
            wait_until("the timeout", WAIT_TIMEOUT, || {
                proxy.admin.requests_ended("request-timeout") == round
            });
        }

        // Neither an ejection nor a retry has sent anything to the other one.
        assert_eq!((origin.journal().len(), other.journal().len()), (4, 0));
        assert_eq!(proxy.admin.target("app", &origin).failures, 0);
    }
}
