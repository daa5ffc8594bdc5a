//! An application receives the balancer's log as `tracing` events.

use std::sync::{Arc, Mutex};

use evenkeel::prelude::*;
use evenkeel_testkit::{Client, Origin};
use tracing::field::Field;
use tracing::instrument::WithSubscriber;
use tracing::{Dispatch, Event, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

/// Collects the fields of all events as text.
#[derive(Clone, Default)]
struct Events(Arc<Mutex<String>>);

impl<S: Subscriber> Layer<S> for Events {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        event.record(&mut |field: &Field, value: &dyn std::fmt::Debug| {
            self.0.lock().unwrap().push_str(&format!("{field}={value:?};"));
        });
    }
}

#[tokio::test]
async fn each_server_logs_to_the_subscriber_that_started_it() {
    let origins = [Origin::start("a"), Origin::start("b")];
    let events = [Events::default(), Events::default()];
    let subscribers =
        events.clone().map(|events| Dispatch::new(tracing_subscriber::registry().with(events)));
    let mut servers = Vec::new();
    for (origin, subscriber) in origins.iter().zip(subscribers) {
        let config = ConfigBuilder::new().listen_address("127.0.0.1:0");
        let mut server = Server::new(config.upstream_servers([origin.to_string()]).build());
        server.start().with_subscriber(subscriber).await.unwrap();
        servers.push(server);
    }
    for server in servers {
        assert_eq!(Client::connect(server.address().unwrap()).get("/").status, 200);
        server.stop().await;
    }
    for (own, other) in [(0, 1), (1, 0)] {
        let text = events[own].0.lock().unwrap();
        assert!(text.contains(&format!("target={};", origins[own])), "{text}");
        assert!(!text.contains(&format!("target={};", origins[other])), "{text}");
        assert_eq!(text.matches("message=stopped;").count(), 1, "{text}");
    }
}
