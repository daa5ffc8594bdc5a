//! What a filter learns of a request's attempts, and of its end.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use evenkeel::extend::*;
use evenkeel_testkit::{HangPoint, Origin, WAIT_TIMEOUT, WebSocket, wait_until};

use crate::helpers::{EmbeddedProxy, builder};

/// Sends one report for each request. Its header `do` names a fault.
#[derive(Clone)]
struct Reporter(Arc<SyncSender<Report>>);

/// The hooks that one observer has seen, and the figures of the last one.
#[derive(Debug, Default)]
struct Report {
    hooks: Vec<String>,
    bytes: [u64; 2],
    first_byte: Option<Duration>,
    total: Duration,
}

struct Recording {
    reporter: Reporter,
    hooks: Vec<String>,
    fault: String,
}

impl Reporter {
    fn send(&self, mut hooks: Vec<String>, last: &str, end: &RequestEnd<'_>) {
        let (pool, target) = (end.pool.unwrap_or("-"), name(end.target.as_ref()));
        hooks.push(format!("{last} {} {} {pool}/{target}", end.reason, end.status.unwrap_or(0)));
        let bytes = [end.bytes_in, end.bytes_out];
        let _ =
            self.0.try_send(Report { hooks, bytes, first_byte: end.first_byte, total: end.total });
    }
}

impl AsyncFilter for Reporter {
    async fn request(&self, request: &mut AsyncRequest<'_>) -> Result<Decision, BoxError> {
        let fault = String::from_utf8(request.headers.get("do").unwrap_or_default().to_vec())?;
        request.observe(Recording {
            reporter: self.clone(),
            hooks: Vec::new(),
            fault: fault.clone(),
        });

        match fault.as_str() {
            "respond" => Ok(Decision::Respond { status: 418, body: String::new() }),
            "fail" => Err("on purpose".into()),
            "panic" => panic!("on purpose"),
            "wait" => {
                request.read_body(10).await?;
                std::future::pending().await
            }
            _ => Ok(Decision::Pass),
        }
    }

    fn skipped(&self, end: &RequestEnd<'_>) {
        self.send(vec![format!("{} {}", end.method(), end.path_and_query())], "skipped", end);
    }
}

impl Observer for Recording {
    fn attempt_failed(&mut self, attempt: &FailedAttempt<'_>) {
        self.hooks.push(format!(
            "failed {} {}/{}",
            attempt.reason,
            attempt.pool,
            name(Some(&attempt.target))
        ));
    }

    fn response(&mut self, response: &mut Response<'_>) {
        self.hooks.push(format!("response {} {}", response.status(), name(response.target())));
    }

    fn end(self, end: &RequestEnd<'_>) {
        self.reporter.send(self.hooks, "end", end);
        assert_ne!(self.fault, "panic-at-end", "on purpose");
    }
}

fn name(target: Option<&Target>) -> &str {
    target.and_then(|target| target.name.as_deref()).unwrap_or("-")
}

struct Observed {
    program: EmbeddedProxy,
    reports: Receiver<Report>,
}

impl Observed {
    /// The pool `app` tries the origins in their order. `tables` follows the keys of its route.
    async fn start(origins: &[&Origin], filters: &str, pool: &str, tables: &str) -> Self {
        let (sender, reports) = sync_channel(1_000);
        let reporter = Reporter(Arc::new(sender));
        let extensions =
            Extensions::new().async_filter("one", reporter.clone()).async_filter("two", reporter);

        let targets = origins
            .iter()
            .map(|origin| format!("{{ address = '{origin}', name = '{}' }}", origin.name()));
        let targets = targets.collect::<Vec<_>>().join(", ");
        let tables = format!(
            "[pool.app]\nalgorithm = 'first'\npassive = false\ntargets = [{targets}]\n{pool}\n\
             [[listener.main.route]]\npool = 'app'\n{tables}"
        );
        let builder = builder(&[]).extensions(extensions).listener(format!("filters = {filters}"));
        Self { program: EmbeddedProxy::start(builder.toml(tables)).await, reports }
    }

    #[track_caller]
    fn report(&self) -> Report {
        self.reports.recv_timeout(WAIT_TIMEOUT).unwrap()
    }

    #[track_caller]
    fn hooks_of(&self, line: &str, headers: &str) -> String {
        self.program.send(line, headers);
        self.report().hooks.join(", ")
    }

    /// Stops the balancer, which must have no further report.
    async fn finish(self) {
        self.program.server.stop().await;
        assert_eq!(
            self.reports.try_iter().map(|report| report.hooks).collect::<Vec<_>>(),
            [[""; 0]; 0]
        );
    }
}

#[tokio::test]
async fn an_observer_gets_each_failed_attempt_the_response_and_the_end() {
    let [mut a, b, mut c] = ["a", "b", "c"].map(Origin::start);
    a.stop();
    b.set(|origin| origin.status = 503);
    c.set(|origin| origin.delay_head = Duration::from_millis(20));
    let retry = "retry = { attempts = 2, on = ['connect', '503'] }";
    let observed = Observed::start(&[&a, &b, &c], "'one'", retry, "").await;

    let request = "GET / HTTP/1.1\r\nhost: a.test\r\nconnection: close\r\n\r\n";
    let mut client = observed.program.client();
    client.send(request);
    let (received, _) = client.read_to_end();
    let report = observed.report();
    assert_eq!(
        report.hooks,
        [
            "failed connect-refused app/a",
            "failed target-failed app/b",
            "response 200 c",
            "end finished 200 app/c"
        ]
    );
    assert_eq!(report.bytes, [request.len() as u64, received.len() as u64]);
    assert!(
        (Duration::from_millis(20)..=report.total).contains(&report.first_byte.unwrap()),
        "{report:?}"
    );

    drop(client);
    c.stop();
    observed.finish().await;
}

#[tokio::test]
async fn the_last_attempt_is_reported_too() {
    let mut a = Origin::start("a");
    a.set(|origin| origin.hang = Some(HangPoint::Respond));
    let observed = Observed::start(&[&a], "'one'", "", "timeouts.total = '100ms'").await;
    assert_eq!(
        observed.hooks_of("GET /", ""),
        "failed request-timeout app/a, response 504 -, end request-timeout 504 app/a"
    );
    observed.finish().await;

    a.kill();
    let observed = Observed::start(&[&a], "'one'", "", "").await;
    assert_eq!(
        observed.hooks_of("GET /", ""),
        "failed connect-refused app/a, response 503 -, end connect-refused 503 app/a"
    );
    observed.finish().await;
}

#[tokio::test]
async fn a_hedged_attempt_that_fails_is_reported() {
    let [a, b] = ["a", "b"].map(Origin::start);
    b.set(|origin| origin.status = 500);
    let observed = Observed::start(&[&a, &b], "'one'", "retry.hedge = true", "").await;

    // The pool hedges once it knows the usual latency.
    wait_until("a hedged request", WAIT_TIMEOUT * 3, || {
        (0..100).for_each(|_| drop(observed.hooks_of("GET /", "")));
        a.once(|origin| origin.delay_head = Duration::from_millis(300));
        observed.hooks_of("GET /", "")
            == "failed target-failed app/b, response 200 a, end finished 200 app/a"
    });
    observed.finish().await;
}

#[tokio::test]
async fn a_request_ends_once_if_its_client_leaves() {
    let a = Origin::start("a");
    a.set(|origin| origin.hang = Some(HangPoint::Respond));
    let observed = Observed::start(&[&a], "'one'", "", "").await;

    let mut client = observed.program.client();
    client.send("GET / HTTP/1.1\r\nhost: a.test\r\n\r\n");
    a.wait_requests(1);
    client.reset();
    assert_eq!(observed.report().hooks, ["end client-reset 0 app/a"]);

    // The interim response shows that the filter is running.
    let mut client = observed.program.client();
    client.send("PUT / HTTP/1.1\r\nhost: a.test\r\ndo: wait\r\nexpect: 100-continue\r\ncontent-length: 1\r\n\r\n");
    wait_until("100 (Continue)", WAIT_TIMEOUT, || client.is_readable());
    client.reset();
    assert_eq!(observed.report().hooks, ["end client-reset 0 -/-"]);
    observed.finish().await;
}

#[tokio::test]
async fn every_filter_of_the_route_learns_of_the_end_however_the_request_is_stopped() {
    let a = Origin::start("a");
    let denied =
        "[[listener.main.route]]\nwhen.path = '/private'\npool = 'app'\ndeny = '127.0.0.0/8'";
    let observed = Observed::start(&[&a], "['one', 'two']", "", denied).await;

    let finished = "response 200 a, end finished 200 app/a";
    let denied = "GET /private, skipped address-denied 403 -/-";
    for (line, headers, expected) in [
        ("GET /private", "", [denied; 2]),
        (
            "GET /",
            "do: respond",
            [
                "GET /, skipped filter-answered 418 -/-",
                "response 418 -, end filter-answered 418 -/-",
            ],
        ),
        (
            "GET /",
            "do: fail",
            ["GET /, skipped filter-failed 503 -/-", "response 503 -, end filter-failed 503 -/-"],
        ),
        ("GET /", "do: panic", ["GET /, skipped internal 0 -/-", "end internal 0 -/-"]),
        ("GET /", "do: panic-at-end", [finished; 2]),
        ("GET /", "", [finished; 2]),
    ] {
        let second_filter = observed.hooks_of(line, headers);
        assert_eq!([second_filter, observed.report().hooks.join(", ")], expected, "{headers}");
    }
    observed.finish().await;
}

#[tokio::test]
async fn a_request_ends_once_although_it_passes_two_routes() {
    let [mut a, b] = ["a", "b"].map(Origin::start);
    let routes = format!(
        "accel_redirect = true\nnext_route.503 = 'next'\n\
         [[listener.main.route]]\nname = 'next'\nwhen.handed_over = true\npool = 'other'\n\
         [[listener.main.route]]\nwhen.path = '/inner'\ninternal = true\npool = 'other'\n\
         [pool.other]\ntargets = [{{ address = '{b}', name = 'b' }}]"
    );
    let observed = Observed::start(&[&a], "'one'", "", &routes).await;

    a.set(|origin| {
        origin.headers = vec![("x-accel-redirect".into(), "/inner".into())];
        origin.requests_per_connection = Some(1);
    });
    assert_eq!(observed.hooks_of("GET /", ""), "response 200 b, end finished 200 other/b");
    a.stop();
    assert_eq!(
        observed.hooks_of("GET /", ""),
        "failed connect-refused app/a, response 200 b, end finished 200 other/b"
    );
    observed.finish().await;
}

#[tokio::test]
async fn the_attempts_of_the_cache_are_reported_and_a_hit_has_no_target() {
    let [mut a, b] = ["a", "b"].map(Origin::start);
    a.stop();
    b.set(|origin| origin.headers = vec![("cache-control".into(), "public, max-age=3600".into())]);
    let observed = Observed::start(&[&a, &b], "'one'", "", "cache = true").await;

    assert_eq!(
        observed.hooks_of("GET /", ""),
        "failed connect-refused app/a, response 200 -, end finished 200 app/b"
    );
    assert_eq!(observed.hooks_of("GET /", ""), "response 200 -, end finished 200 app/-");
    observed.finish().await;
}

#[tokio::test]
async fn a_websocket_ends_when_it_closes() {
    let a = Origin::start("a");
    let observed = Observed::start(&[&a], "'one'", "", "").await;

    let mut socket =
        WebSocket::connect(observed.program.server.address().unwrap(), "/", WAIT_TIMEOUT).unwrap();
    let message = "x".repeat(5_000);
    socket.send(&message).unwrap();
    assert_eq!(socket.receive().unwrap(), message);
    assert!(observed.reports.try_recv().is_err());

    socket.close().unwrap();
    let report = observed.report();
    assert!(report.hooks.last().unwrap().ends_with(" 101 app/a"), "{report:?}");
    assert!(report.bytes.iter().all(|bytes| (5_000..6_000).contains(bytes)), "{report:?}");
    observed.finish().await;
}
