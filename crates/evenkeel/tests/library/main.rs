//! The library as an embedding application uses it.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)] // tests

mod async_filters;
mod contributions;
mod events;
mod examples;
mod faulty_extensions;
mod filter_edits;
mod helpers;
mod keys;
mod observers;
mod policies;
mod stopping;
mod subsets;

use evenkeel::prelude::*;
use evenkeel_testkit::{Load, LoadPlan, Origin, reconcile};

#[tokio::test]
async fn embedded_proxy_balances_two_servers_evenly() {
    let a = Origin::start("a");
    let b = Origin::start("b");
    let config = ConfigBuilder::new()
        .listen_address("127.0.0.1:0")
        .upstream_servers(vec![format!("http://{a}"), format!("http://{b}")])
        .load_balancing_algorithm(LoadBalancingAlgorithm::RoundRobin)
        .build();
    let mut server = Server::new(config);
    server.start().await.unwrap();
    let at = server.address().unwrap();
    let plan = LoadPlan { requests: Some(1000), ..LoadPlan::default() };
    let load = tokio::task::spawn_blocking(move || Load::run(at, plan));
    let load = tokio::select! {
        load = load => load.unwrap(),
        ended = server.run() => panic!("{ended:?}"),
    };
    reconcile(&load, &[a.journal(), b.journal()]).assert_all_succeeded("a program");
    assert_eq!((a.journal().len(), b.journal().len()), (500, 500));
    server.stop().await;
    assert!(std::net::TcpStream::connect(at).is_err());
}

#[tokio::test]
async fn invalid_configuration_is_reported_by_check_and_run() {
    let missing = ConfigBuilder::new().upstream_servers(["http://user:pw@a", "ftp://b"]).build();
    let message = missing.check().unwrap_err().to_string();
    let mut server = Server::new(missing);
    assert!(server.start().await.is_err());
    // Spawned, to show that it can move between the threads of a runtime.
    let failed =
        tokio::spawn(async move { server.run().await }).await.unwrap().unwrap_err().to_string();
    assert_eq!(failed, message);
    assert!(
        failed.contains("`bind` is missing") && failed.contains("ftp") && !failed.contains("pw"),
        "{failed}"
    );
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let config = ConfigBuilder::new().listen_address(taken.local_addr().unwrap().to_string());
    let config =
        config.upstream_servers(["127.0.0.1:9"]).toml("[pool.main.retry]\nattempts = 0").build();
    let failed = Server::new(config).run().await.unwrap_err().to_string();
    assert!(failed.contains("another process is listening on it"), "{failed}");
}
