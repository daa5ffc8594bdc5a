//! The process is paused for longer than its timeouts.

use std::time::Duration;

use evenkeel_testkit::timing::{before, retry_if_late};
use evenkeel_testkit::{Client, Config, HangPoint, Origin, get, signal};

use crate::support::start;

const TIMEOUT: Duration = Duration::from_secs(2);

#[test]
fn what_has_arrived_during_a_pause_does_not_time_out() {
    retry_if_late(|| {
        let [origin, silent] = ["a", "b"].map(Origin::start);
        for one in [&origin, &silent] {
            one.set(|behaviour| behaviour.hang = Some(HangPoint::Respond));
        }
        let http2 = start(Config::http().target(&origin).listener("http.h2c = true"));
        let config = Config::http()
            .target(&origin)
            .listener("timeouts = { response = '2s', header = '2s' }")
            .route("path = '/http2'", "pool = 'http2'")
            .route("path = '/silent'", "pool = 'silent'")
            .add_pool("http2", [http2.web()], "protocol = 'http2'")
            .add_pool("silent", [&silent], "");
        let proxy = start(config);

        let requests = ["GET / HTTP/1.1\r\n".to_owned(), get("/"), get("/http2"), get("/silent")];
        let mut clients = before(TIMEOUT, || {
            let clients = requests.map(|request| {
                let mut client = Client::connect(proxy.web());
                client.send(request);
                client
            });
            origin.wait_requests(2);
            silent.wait_requests(1);
            proxy.signal(signal::SIGSTOP);
            clients
        });

        std::thread::sleep(TIMEOUT / 4);
        origin.reset_behaviour();
        clients[0].send("host: a\r\n\r\n");
        std::thread::sleep(TIMEOUT);
        proxy.signal(signal::SIGCONT);

        assert_eq!(clients.map(|mut client| client.response("GET").status), [200, 200, 200, 504]);
    });
}
