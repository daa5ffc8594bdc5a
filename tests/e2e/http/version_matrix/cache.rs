//! The cache, for every version and through agents.

use super::*;

const FRESH: Fields<'_> = &[("cache-control", "max-age=600")];

#[test]
fn a_fetch_outlives_its_client_and_streams_to_the_next() {
    for_all_paths(async |pair| {
        pair.proxy
            .reload(pair.config.clone().route("path = '/**'", "pool = 'app'\ncache.wait = '1m'"));
        let (first, mut target) = pair.begin("GET", &[], EMPTY).await;
        let mut second = pair.request("GET", &[], EMPTY).await;
        first.abort(Reason::CANCEL);

        target.respond(200, FRESH, BodyLength::Streamed).await;
        assert_eq!(second.status().await, 200);
        transfer(&mut target, &mut second, 300_000).await;
        drop(target);

        let mut third = pair.request("GET", &[], EMPTY).await;
        assert_eq!(third.status().await, 200);
        assert_eq!(third.body().await.unwrap().0.len(), 300_000);

        let mut conditional = pair.request("GET", &[("if-none-match", "*")], EMPTY).await;
        assert_eq!(conditional.status().await, 304);
    });
}

#[test]
fn a_response_that_is_not_stored_passes_with_its_trailers() {
    for_all_paths(async |pair| {
        pair.proxy.reload(pair.config.clone().route("path = '/**'", "pool = 'app'\ncache = true"));
        let (mut client, mut target) = pair.begin("GET", &[], EMPTY).await;

        target.respond(200, &[], BodyLength::Streamed).await;
        target.finish(b"own", &[("x-sum", "1")]).await;
        assert_eq!(client.status().await, 200);
        let (body, trailers) = client.body().await.unwrap();
        assert!(body == b"own" && trailers["x-sum"] == "1");
    });
}
