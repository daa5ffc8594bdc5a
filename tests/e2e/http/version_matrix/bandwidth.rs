//! Bandwidth limits apply in every version of HTTP.

use std::time::{Duration, Instant};

use super::*;

#[test]
fn both_bodies_arrive_whole_and_no_faster_than_their_limits() {
    const BYTES: usize = 256 << 10;
    // All but the last piece, at the rate.
    const LEAST: Duration = Duration::from_millis(100);

    for_all_versions("bandwidth = { download = '2MiB', upload = '2MiB' }", async |pair| {
        let (mut client, mut target) = pair.begin("POST", &[], BodyLength::Streamed).await;
        let begun = Instant::now();
        transfer(&mut client, &mut target, BYTES).await;
        assert!(begun.elapsed() > LEAST, "upload: {:?}", begun.elapsed());

        target.respond(200, &[], BodyLength::Streamed).await;
        assert_eq!(client.status().await, 200);
        let begun = Instant::now();
        transfer(&mut target, &mut client, BYTES).await;
        assert!(begun.elapsed() > LEAST, "download: {:?}", begun.elapsed());
    });
}
