//! Bandwidth limits apply in every version of HTTP, behind agents, and to the cache.

use std::time::{Duration, Instant};

use super::*;

const BYTES: usize = 256 << 10;
const LIMITS: &str = "bandwidth = { download = '2MiB', upload = '2MiB' }";
/// All but the last piece, at the rate.
const LEAST: Duration = Duration::from_millis(100);

async fn assert_both_bodies_are_limited(pair: &mut Fixture) {
    let (mut client, mut target) = pair.begin("POST", &[], BodyLength::Streamed).await;
    let begun = Instant::now();
    transfer(&mut client, &mut target, BYTES).await;
    assert!(begun.elapsed() > LEAST, "upload: {:?}", begun.elapsed());

    let begun = Instant::now();
    target.respond(200, &[], BodyLength::Streamed).await;
    assert_eq!(client.status().await, 200);
    transfer(&mut target, &mut client, BYTES).await;
    assert!(begun.elapsed() > LEAST, "download: {:?}", begun.elapsed());
}

#[test]
fn both_bodies_arrive_whole_and_no_faster_than_their_limits() {
    for_all_versions(LIMITS, async |pair| assert_both_bodies_are_limited(pair).await);
}

#[test]
fn the_limit_of_a_route_covers_agents_and_cache_hits() {
    for_all_paths(async |pair| {
        let keys = format!("pool = 'app'\ncache = true\n{LIMITS}");
        pair.proxy.reload(pair.config.clone().route("path = '/**'", keys));
        assert_both_bodies_are_limited(pair).await;

        let (mut client, mut target) = pair.begin("GET", &[], EMPTY).await;
        target.respond(200, &[("cache-control", "max-age=600")], BodyLength::Streamed).await;
        assert_eq!(client.status().await, 200);
        transfer(&mut target, &mut client, BYTES).await;

        let begun = Instant::now();
        let mut hit = pair.request("GET", &[], EMPTY).await;
        assert_eq!(hit.status().await, 200);
        assert_eq!(hit.body().await.unwrap().0.len(), BYTES);
        assert!(begun.elapsed() > LEAST, "hit: {:?}", begun.elapsed());
    });
}
