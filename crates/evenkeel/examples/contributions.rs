//! Routes and pools from a source of your own: each line of `sites.txt` has a host and its servers,
//! as in `shop.example 127.0.0.1:8081 127.0.0.1:8082`.

use std::time::Duration;

use evenkeel::contribute::{ContributedPool, ContributedRoute, Contribution};
use evenkeel::extend::BoxError;
use evenkeel::prelude::*;

/// Every site, whether it has changed or not.
pub(crate) fn sites(list: &str) -> Contribution {
    let mut objects = Contribution::new();
    for line in list.lines() {
        let mut words = line.split_whitespace();
        let Some(host) = words.next() else { continue };
        // Named by host, not by position, so that reordering lines changes nothing.
        objects.add_pool(ContributedPool::new(host).targets(words));
        objects.add_route(ContributedRoute::new(host, "main").host(host).pool(host));
    }
    objects
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    let config = ConfigBuilder::new().listen_address("127.0.0.1:8080").build();
    let mut server = Server::new(config).ready_after("sites");
    server.start().await?;
    let source = server.source("sites")?;
    let mut reported = Vec::new();
    loop {
        // While the list cannot be read, the last sites stay.
        if let Ok(list) = std::fs::read_to_string("sites.txt") {
            let rejected = source.set(sites(&list)).await?;
            for rejection in rejected.iter().filter(|rejection| !reported.contains(*rejection)) {
                eprintln!("{rejection}");
            }
            reported = rejected;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
