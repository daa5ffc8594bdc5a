//! `rate_limit.max_delay`.

use std::time::{Duration, Instant};

use evenkeel_testkit::{Client, Config, Origin};

use crate::support::start;

#[test]
fn sequential_requests_are_slowed_down_and_not_rejected() {
    let origin = Origin::start("a");
    for (key, other_keys) in [
        ("client-ip", ""),
        ("header:x-user", "headers.request.set.x-user = 'a'"),
        ("header:x-user", "forward_auth = { pool = 'app', copy_headers = ['x-user'] }"),
    ] {
        let limit = format!(
            "rate_limit = {{ rate = '20/s', burst = 1, max_delay = '250ms', key = '{key}' }}"
        );
        let route = format!("pool = 'app'\n{limit}\n{other_keys}");
        let proxy = start(Config::http().target(&origin).route("path = '/**'", route));

        let mut client = Client::connect(proxy.web());
        let begun = Instant::now();
        assert_eq!([(); 12].map(|()| client.get("/").status), [200; 12], "{other_keys}");
        assert!(begun.elapsed() >= Duration::from_millis(500), "{other_keys}");
    }
}
