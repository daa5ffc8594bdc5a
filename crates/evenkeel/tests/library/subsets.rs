//! Filters that select targets by their labels or names.

use evenkeel::extend::*;
use evenkeel_testkit::{Client, HangPoint, Origin, WAIT_TIMEOUT, wait_until};

use crate::helpers::{EmbeddedProxy, builder};

/// Selects what the request's headers say.
struct Selecting;

impl AsyncFilter for Selecting {
    async fn request(&self, request: &mut AsyncRequest<'_>) -> Result<Decision, BoxError> {
        for name in ["pool", "shard", "zone", "target", "key"] {
            let Some(value) = request.headers.get(name) else { continue };
            let value = String::from_utf8(value.to_vec())?;
            match name {
                "pool" => request.set_pool(&value)?,
                "target" => request.set_target(&value)?,
                "key" => request.set_hash_key(value),
                label => request.set_label(label, &value)?,
            }
        }
        Ok(Decision::Pass)
    }
}

/// The first letter of an origin's name is its shard, and the second its zone.
fn target(origin: &Origin, keys: &str) -> String {
    let name = origin.name();
    let (shard, zone) = name.split_at(1);
    let labels = format!("labels = {{ shard = '{shard}', zone = '{zone}' }}");
    format!("{{ address = '{origin}', name = '{name}', {labels}, {keys} }}")
}

fn targets<const N: usize>(origins: [&Origin; N], keys: &str) -> String {
    format!("targets = [{}]", origins.map(|origin| target(origin, keys)).join(", "))
}

fn config(pool: &str, route: &str) -> evenkeel::ConfigBuilder {
    let extensions = Extensions::new().async_filter("select", Selecting);
    let tables = format!("[pool.app]\n{pool}\n[[listener.main.route]]\npool = 'app'\n{route}");
    builder(&[]).extensions(extensions).listener("filters = 'select'").toml(tables)
}

impl EmbeddedProxy {
    /// The origin that has served a request with these headers, or else the reason.
    fn served_by(&self, headers: &str) -> String {
        let response = self.send("GET /", headers);
        match response.status_and_reason() {
            (200, _) => response.origin().to_owned(),
            (status, reason) => format!("{status} {reason}"),
        }
    }

    /// Sends a request for a shard, without waiting for its response.
    fn begin(&self, shard: &str) -> Client {
        let mut client = self.client();
        client.send(format!("GET / HTTP/1.1\r\nhost: a.test\r\nshard: {shard}\r\n\r\n"));
        client
    }
}

#[tokio::test]
async fn a_filter_selects_by_labels_names_and_addresses() {
    let [a1, a2, b1, spare] = ["a1", "a2", "b1", "spare"].map(Origin::start);
    let pool = format!("{}\nemergency = '{spare}'", targets([&a1, &a2, &b1], ""));
    let program = EmbeddedProxy::start(config(&pool, "")).await;

    let too_long = format!("shard: {}", "x".repeat(513));
    for (headers, expected) in [
        ("shard: b", "b1"),
        ("shard: a | zone: 2", "a2"),
        ("target: a2", "a2"),
        (&format!("target: {b1}"), "b1"),
        ("shard: c", "503 no-matching-target"),
        ("shard: b | zone: 2", "503 no-matching-target"),
        ("shard: a | target: b1", "503 no-matching-target"),
        // A filter cannot name a server outside the pool.
        (&format!("target: {spare}"), "503 no-matching-target"),
        (&too_long, "503 filter-failed"),
    ] {
        assert_eq!([(); 3].map(|()| program.served_by(headers)), [expected; 3], "{headers}");
    }

    program.admin.change(
        "PATCH",
        &format!("/api/v1/pools/app/targets/{b1}"),
        r#"{"state": "disabled"}"#,
    );
    assert_eq!(program.served_by("shard: b"), "spare");
}

#[tokio::test]
async fn a_filter_adds_to_the_subset_of_its_route_unless_it_chooses_a_pool() {
    let [a1, a2, b1] = ["a1", "a2", "b1"].map(Origin::start);
    let program =
        EmbeddedProxy::start(config(&targets([&a1, &a2, &b1], ""), "subset.shard = 'a'")).await;

    for (headers, expected) in [
        ("zone: 1", "a1"),
        ("shard: b", "b1"),
        ("target: b1", "503 no-matching-target"),
        ("pool: app | target: b1", "b1"),
    ] {
        assert_eq!([(); 3].map(|()| program.served_by(headers)), [expected; 3], "{headers}");
    }
}

#[tokio::test]
async fn subsets_that_alternate_each_balance_evenly() {
    let origins = ["a1", "a2", "b1", "b2"].map(Origin::start);
    let pool = format!("algorithm = 'round-robin'\n{}", targets(origins.each_ref(), ""));
    let program = EmbeddedProxy::start(config(&pool, "")).await;
    // The first response of a target changes the pool.
    wait_until("all targets to be up", WAIT_TIMEOUT, || {
        program.served_by("");
        program.admin.targets("app").iter().all(|target| target.state.to_string() == "up")
    });

    let served: Vec<_> =
        (0..40).map(|turn| program.served_by(["shard: a", "shard: b"][turn % 2])).collect();
    for origin in &origins {
        assert_eq!(served.iter().filter(|name| *name == origin.name()).count(), 10, "{served:?}");
    }
}

#[tokio::test]
async fn a_hash_keeps_its_key_on_one_target_of_the_subset() {
    let origins = ["a1", "a2", "b1"].map(Origin::start);
    let pool = format!("algorithm = 'maglev'\n{}", targets(origins.each_ref(), ""));
    let program = EmbeddedProxy::start(config(&pool, "")).await;

    let round = || {
        (0..40).map(|key| program.served_by(&format!("shard: a | key: {key}"))).collect::<Vec<_>>()
    };
    let mut served = round();
    assert_eq!(served, round());
    served.sort();
    served.dedup();
    assert_eq!(served, ["a1", "a2"]);
}

#[tokio::test]
async fn retries_stay_in_the_subset() {
    let [mut a1, mut a2, b1] = ["a1", "a2", "b1"].map(Origin::start);
    let program = EmbeddedProxy::start(config(&targets([&a1, &a2, &b1], ""), "")).await;

    a1.stop();
    assert_eq!([(); 4].map(|()| program.served_by("shard: a")), ["a2"; 4]);
    assert_eq!(program.served_by("target: a1"), "503 connect-refused");
    a2.stop();
    assert_eq!(program.served_by("shard: a"), "503 connect-refused");
    assert_eq!(b1.journal().len(), 0);
}

#[tokio::test]
async fn a_full_subset_neither_overflows_nor_blocks_the_others() {
    for fair in [false, true] {
        let [a1, a2, b1] = ["a1", "a2", "b1"].map(Origin::start);
        a1.set(|origin| origin.hang = Some(HangPoint::Respond));
        let limits = format!("limits = {{ pending = 1, queue_timeout = '1m', fair = {fair} }}");
        let one_each = "max_connections = 1";
        let before = config(&format!("{limits}\n{}", targets([&a1, &b1], one_each)), "");
        let mut program = EmbeddedProxy::start(before).await;

        let _running = program.begin("a");
        a1.wait_requests(1);
        let mut queued = program.begin("a");
        wait_until("a queued request", WAIT_TIMEOUT, || program.admin.pool("app").waiting == 1);
        assert_eq!(program.served_by("shard: b"), "b1");

        // The queued request looks the pool up again, and must still be one for its shard.
        let after = config(&format!("{limits}\n{}", targets([&b1, &a1, &a2], one_each)), "");
        program.server.reload(after.build()).unwrap();
        assert_eq!(queued.response("GET").origin(), "a2");
        assert_eq!(b1.journal().len(), 1);
    }
}

#[tokio::test]
async fn the_cache_keeps_subsets_apart() {
    let origins = ["a1", "b1"].map(Origin::start);
    for origin in &origins {
        origin
            .set(|own| own.headers = vec![("cache-control".into(), "public, max-age=3600".into())]);
    }
    let program =
        EmbeddedProxy::start(config(&targets(origins.each_ref(), ""), "cache = true")).await;

    for _ in 0..2 {
        let served = ["shard: a", "shard: b", "target: a1", "target: b1"]
            .map(|headers| program.served_by(headers));
        assert_eq!(served, ["a1", "b1", "a1", "b1"]);
    }
    assert_eq!(origins.each_ref().map(|origin| origin.journal().len()), [2, 2]);
}

/// Lists each address with its shard.
struct Inventory([(String, &'static str); 2]);

impl Discovery<LabeledTarget> for Inventory {
    async fn list(&self, _: &str) -> Result<Vec<LabeledTarget>, BoxError> {
        let mut listed = Vec::new();
        for (address, shard) in &self.0 {
            let target = DiscoveredTarget { address: address.clone(), weight: 1, priority: 0 };
            listed.push(LabeledTarget { target, labels: Labels::new([("shard", *shard)])? });
        }
        Ok(listed)
    }
}

#[tokio::test]
async fn a_discovery_source_gives_labels() {
    let [a, b] = ["a", "b"].map(Origin::start);
    let inventory = Inventory([(a.to_string(), "a"), (b.to_string(), "b")]);
    let extensions =
        Extensions::new().async_filter("select", Selecting).discovery("own", inventory);
    let program =
        EmbeddedProxy::start(config("discover.custom = 'own'", "").extensions(extensions)).await;

    wait_until("the targets", WAIT_TIMEOUT, || program.admin.targets("app").len() == 2);
    assert_eq!(
        ["b", "b", "a", "a"].map(|shard| program.served_by(&format!("shard: {shard}"))),
        ["b", "b", "a", "a"]
    );
}
