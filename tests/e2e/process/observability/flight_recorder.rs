//! The flight recorder shows why a request was slow, or has failed.

use std::time::Duration;

use evenkeel_admin_api::{RecordedRequest, Slow, slow_path};
use evenkeel_testkit::{
    Client, Config, Evenkeel, HangPoint, Origin, TempDir, WAIT_TIMEOUT, get, reserve_port,
    wait_until,
};

use crate::process::helpers::run_cli_on;
use crate::support::start;

const DELAY: Duration = Duration::from_millis(200);
const DELAY_US: u64 = DELAY.as_micros() as u64;

/// Waits for the record of a request, which is made after its response.
#[track_caller]
fn recorded(proxy: &Evenkeel, request: Option<&str>) -> RecordedRequest {
    let find = || {
        let Slow { slowest, downloads, failed, .. } = proxy.admin.read(&slow_path(Some("app")));
        [slowest, downloads, failed]
            .into_iter()
            .flatten()
            .find(|one| one.request.as_deref() == request)
    };
    wait_until("the request to be recorded", WAIT_TIMEOUT, || find().is_some());
    let found = find().unwrap();
    let sum: u64 = found.phases.named().iter().map(|(_, us)| us).sum();
    assert!(
        found.total_us.abs_diff(sum) < 5,
        "each phase is rounded down, and no more is lost: {found:?}"
    );
    found
}

#[test]
fn a_slow_request_shows_where_its_time_went() {
    let origin = Origin::start("a");
    let config = Config::http().target_with(&origin, "max_connections = 1");
    let proxy = start(config.pool("limits = { pending = 5, queue_timeout = \"30s\" }"));
    let [mut first, mut second] = [(); 2].map(|()| Client::connect(proxy.web()));
    origin.set(|it| it.hang = Some(HangPoint::Respond));
    first.send(get("/busy?key=secret"));
    origin.wait_requests(1);
    second.send(get("/waits"));
    wait_until("a request to wait", WAIT_TIMEOUT, || proxy.admin.pool("app").waiting == 1);
    second.assert_silent(DELAY);
    origin.reset_behaviour();
    assert_eq!((first.response("GET").status, second.response("GET").status), (200, 200));

    let busy = recorded(&proxy, Some("GET /busy"));
    assert!(busy.phases.first_byte_us >= DELAY_US / 2 && busy.phases.queue_us == 0, "{busy:?}");
    assert_eq!(
        (busy.status, &*busy.reason, busy.target),
        (Some(200), "finished", Some(origin.to_string()))
    );
    let waits = recorded(&proxy, Some("GET /waits"));
    assert!(waits.phases.queue_us >= DELAY_US / 2, "{waits:?}");

    let output = run_cli_on(&proxy, &["status", "slow"]).expect_success();
    assert!(output.contains(&format!("GET /busy → {origin} in app: 200 finished\n")), "{output}");
    assert!(
        output.contains("queue ")
            && output.ends_with("first:\n  none\n")
            && !output.contains("secret"),
        "{output}"
    );
    assert!(
        run_cli_on(&proxy, &["status", "slow", "--pool", "ap"])
            .expect_failure(2)
            .contains("known pools: app")
    );
}

#[test]
fn a_slow_download_of_a_file_is_recorded_without_a_pool() {
    let folder = TempDir::new();
    folder.write("large.txt", &"x".repeat(200_000));
    let keys = folder.expand("files.root = '{dir}'\nbandwidth.download = '200KiB'");
    let proxy = start(Config::http().route("path = '/**'", keys));
    assert_eq!(Client::connect(proxy.web()).get("/large.txt").body.len(), 200_000);

    let downloads = |pool| proxy.admin.read::<Slow>(&slow_path(pool)).downloads;
    wait_until("the download to be recorded", WAIT_TIMEOUT, || !downloads(None).is_empty());
    let file = downloads(None).remove(0);
    assert_eq!((file.request.as_deref(), &*file.pool), (Some("GET /large.txt"), ""));
    assert!(file.phases.bandwidth_us > 0 && file.phases.queue_us == 0, "{file:?}");
    assert_eq!(downloads(Some("app")), []);

    let output = run_cli_on(&proxy, &["status", "slow"]).expect_success();
    let (_, listed) = output.split_once("Longest downloads:").unwrap();
    assert!(listed.contains("GET /large.txt: 200"), "{output}");
}

#[test]
fn failed_request_shows_each_attempt() {
    let closed = [reserve_port(), reserve_port()];
    let addresses = closed.each_ref().map(|port| port.addr().to_string());
    for (config, request) in [(Config::http(), Some("GET /x")), (Config::tcp(), None)] {
        let proxy = start(config.targets(&addresses));
        // A TCP client may be reset before it has noticed that it is connected.
        let _ = evenkeel_testkit::raw_exchange(
            proxy.web(),
            b"GET /x HTTP/1.0\r\nhost: a\r\n\r\n",
            WAIT_TIMEOUT,
        );
        let failed = recorded(&proxy, request);
        assert_eq!(
            (&*failed.reason, failed.failed_tries.len()),
            ("connect-refused", 2),
            "{failed:?}"
        );
        let output = run_cli_on(&proxy, &["status", "slow", "--pool", "app"]).expect_success();
        assert!(
            addresses.iter().all(|at| output.contains(&format!("tried {at}: connect-refused"))),
            "{output}"
        );
    }
}

#[test]
fn of_many_failures_the_last_ten_are_kept() {
    let origin = Origin::start("a");
    origin.set(|it| it.status = 500);
    let proxy = start(Config::http().target(&origin).pool("passive = false"));
    let mut client = Client::connect(proxy.web());
    for n in 0..25 {
        assert_eq!(client.get(&format!("/{n}")).status, 500);
        assert_eq!(recorded(&proxy, Some(&format!("GET /{n}"))).reason, "target-failed");
    }
    let slow: Slow =
        serde_json::from_str(&run_cli_on(&proxy, &["status", "slow", "--json"]).expect_success())
            .unwrap();
    let kept: Vec<_> = slow.failed.into_iter().filter_map(|one| one.request).collect();
    assert_eq!(kept, (15..25).rev().map(|n| format!("GET /{n}")).collect::<Vec<_>>());
}
