//! The last requests of an old process get the current routes, guards and pools, or are refused.

use std::io::{Read, Write};
use std::time::Instant;

use evenkeel_testkit::{
    Client, Config, Evenkeel, NewProcess, Origin, Stream, WAIT_TIMEOUT, get, read_response,
    wait_until,
};

use crate::http::http2_clients as h2;
use crate::http::http3::client::{Failure, REQUEST_REJECTED};
use crate::http::http3::{Site, run};
use crate::pair::helpers::{LONG_TIMEOUT, upgrade};
use crate::support::start;

const REQUEST_LINE: &str = "GET / HTTP/1.1\r\n";
const REST_OF_HEAD: &str = "host: a.test\r\n\r\n";
const TIMEOUTS: &str = "timeouts = { header = '1h', body = '1h' }";
const REFUSED_STREAM: [u8; 4] = [0, 0, 0, 7];

#[derive(Debug, Clone, Copy)]
enum Change {
    PoolByReload,
    PoolByUpgrade,
    PoolAfterTwoUpgrades,
    GuardByReload,
    RouteByApi,
    Ban,
    RenamedListener,
    PoolOfAgents,
}

impl Change {
    /// Upgrades, and makes the change.
    fn make(self, proxy: &Evenkeel, config: &Config, green: &Origin) -> Vec<NewProcess> {
        // By name, which the old process has not resolved.
        let target = green.to_string().replace("127.0.0.1", "localhost");
        let with_green = config.clone().without_default_pool().listener("pool = 'green'");
        let switched = with_green.clone().add_pool("green", [target], "");
        if matches!(self, Self::PoolByUpgrade) {
            proxy.write_config(&switched);
        }

        let mut processes = vec![upgrade(proxy)];
        match self {
            Self::PoolByReload => drop(proxy.reload(switched)),
            Self::PoolByUpgrade => drop(proxy.admin.status()),
            Self::PoolAfterTwoUpgrades => {
                processes.push(upgrade(proxy));
                proxy.reload(switched);
            }
            Self::GuardByReload => {
                proxy.reload(config.clone().route("path = '/'", "pool = 'app'\nallow = '::1'"));
            }
            Self::RouteByApi => {
                let route = r#"{"when": {"path": "/"}, "respond": {"status": 404}}"#;
                proxy.admin.set_route("web", "gone", route);
            }
            Self::Ban => {
                let ban = r#"{"network": "127.0.0.1", "expires_in_s": 3600}"#;
                proxy.admin.change("POST", "/api/v1/bans", ban);
            }
            Self::RenamedListener => drop(proxy.reload(config.to_string().replace(".web", ".new"))),
            Self::PoolOfAgents => {
                let agents = crate::agents::helpers::listener("");
                proxy.reload(
                    with_green.append(agents).append("[pool.green]\ndiscover.agents = 'a'"),
                );
            }
        }
        processes
    }
}

/// Each change with the status of the next request; `None` if that is refused.
const CHANGES: [(Change, Option<u16>); 8] = [
    (Change::PoolByReload, Some(200)),
    (Change::PoolByUpgrade, Some(200)),
    (Change::PoolAfterTwoUpgrades, Some(200)),
    (Change::GuardByReload, Some(403)),
    (Change::RouteByApi, Some(404)),
    (Change::Ban, Some(403)),
    (Change::RenamedListener, None),
    (Change::PoolOfAgents, None),
];

/// Connects with TLS, sends a request followed by `next`, and reads the response.
fn tls_client(site: &Site, proxy: &Evenkeel, next: &str) -> impl Read + Write + use<> {
    let mut stream = Stream::connect(&proxy.web().into(), WAIT_TIMEOUT).unwrap();
    stream.set_deadline(Some(Instant::now() + LONG_TIMEOUT));
    let mut client = site.tls().connect(stream, "a.test").unwrap();
    client.write_all([REQUEST_LINE, REST_OF_HEAD, next].concat().as_bytes()).unwrap();
    assert_eq!(read_response(&mut client, "GET").unwrap().origin(), "a");
    client
}

#[test]
fn http1_with_tls_and_http3_follow_each_change() {
    for (change, expected) in CHANGES {
        let site = Site::new();
        let green = Origin::start("green");
        let config = site.config().listener(TIMEOUTS);
        let proxy = start(&config);
        run(async {
            // Unfinished heads keep both connections open, however long the change takes.
            let mut http1 = tls_client(&site, &proxy, REQUEST_LINE);
            let http3 = site.connect().await;
            let mut stream = http3.request("GET", "/", &[]).await.unwrap();
            http3.get("/", &[]).await.unwrap();

            let _processes = change.make(&proxy, &config, &green);

            http1.write_all(REST_OF_HEAD.as_bytes()).unwrap();
            let status = read_response(&mut http1, "GET").map(|response| response.status);
            assert_eq!(status.ok(), expected, "{change:?}: {}", proxy.stderr());

            stream.finish();
            let status = stream.head().await.map(|(status, _)| status);
            assert_eq!(status, expected.ok_or(Failure::Stream(REQUEST_REJECTED)), "{change:?}");
            assert_eq!(site.origin.journal().len(), 2, "{change:?}");
        });
    }
}

#[test]
fn plain_http1_and_http2_follow_or_refuse() {
    for (change, is_served) in [(Change::PoolByReload, true), (Change::PoolOfAgents, false)] {
        let [blue, green] = ["blue", "green"].map(Origin::start);
        let config = Config::http().target(&blue).listener(TIMEOUTS).listener("http.h2c = true");
        let proxy = start(&config);
        let mut http1 = Client::connect(proxy.web());
        http1.send(get("/") + REQUEST_LINE);
        assert_eq!(http1.response("GET").origin(), "blue");
        let mut http2 = h2::connect(&proxy);
        http2.send([h2::unfinished_post(1), h2::get(3)].concat());
        h2::expect(&mut http2, h2::HEADERS);

        let _processes = change.make(&proxy, &config, &green);

        http1.send(REST_OF_HEAD);
        // As a client does that has not yet seen the GOAWAY.
        http2.send(h2::get(5));
        h2::expect(&mut http2, h2::GOAWAY);
        if is_served {
            assert_eq!(http1.response("GET").origin(), "green");
            assert_eq!(h2::expect(&mut http2, h2::HEADERS).payload[0], h2::STATUS_200);
            green.wait_requests(2);
        } else {
            http1.assert_closed();
            assert_eq!(h2::expect(&mut http2, h2::RST_STREAM).payload, REFUSED_STREAM);
        }
    }
}

/// An idle connection lasts five seconds in an old process, so a round that took longer is repeated.
#[test]
fn an_idle_tls_connection_reaches_the_new_pool_or_is_closed_at_once() {
    for (change, is_served) in [(Change::PoolByReload, true), (Change::PoolOfAgents, false)] {
        wait_until("a round within five seconds", LONG_TIMEOUT / 4, || {
            let mut site = Site::new();
            let green = Origin::start("green");
            let proxy = start(site.config());
            let mut client = tls_client(&site, &proxy, "");

            let begun = Instant::now();
            let _processes = change.make(&proxy, &site.config(), &green);
            site.origin.stop();
            if is_served {
                // A failure shows as a missing response.
                let _ = client.write_all([REQUEST_LINE, REST_OF_HEAD].concat().as_bytes());
            }

            let status = read_response(&mut client, "GET").map(|response| response.status).ok();
            let is_in_time = begun.elapsed().as_secs() < 5;
            assert!(!is_in_time || status == is_served.then_some(200), "{change:?}: {status:?}");
            is_in_time
        });
    }
}

#[test]
fn a_head_that_began_before_a_reload_meets_the_new_guard() {
    let origin = Origin::start("a");
    let config = Config::http().target(&origin).listener(TIMEOUTS);
    let proxy = start(&config);
    let mut client = Client::connect(proxy.web());
    client.send(get("/") + REQUEST_LINE);
    assert_eq!(client.response("GET").status, 200);

    proxy.reload(config.route("path = '/'", "pool = 'app'\nallow = '::1'"));
    client.send(REST_OF_HEAD);
    assert_eq!(client.response("GET").status, 403);
}
