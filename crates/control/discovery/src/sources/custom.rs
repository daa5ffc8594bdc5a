//! Targets supplied by the embedding application.

use std::time::Duration;

use evenkeel_config::{AsyncCallback, DiscoveredTarget, LabeledTarget, NamedExtension, TargetList};
use evenkeel_types::PoolName;
use serde_json::{Value as Json, json};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::remote_service::ListingResult;

/// A discovery callback of the embedding application, polled at an interval.
pub(super) struct CustomSource {
    list: NamedExtension<AsyncCallback<PoolName, Vec<LabeledTarget>>>,
    pool: PoolName,
    interval: Duration,
    is_first: bool,
}

impl CustomSource {
    pub(super) fn new(
        list: NamedExtension<AsyncCallback<PoolName, Vec<LabeledTarget>>>,
        pool: PoolName,
        interval: Duration,
    ) -> Self {
        Self { list, pool, interval, is_first: true }
    }

    pub(super) async fn next(&mut self) -> ListingResult {
        if !std::mem::take(&mut self.is_first) {
            sleep(self.interval).await;
        }
        // A separate task contains panics. Dropping the set aborts it.
        let mut task = JoinSet::from_iter([(self.list)(self.pool.clone())]);
        let listed = task.join_next().await.and_then(Result::ok).ok_or("it has panicked")?;
        let entries: Json =
            listed.map_err(|error| error.to_string())?.into_iter().map(entry).collect();
        // The same limits and messages as for every other list.
        Ok(TargetList::of_json(entries.to_string().as_bytes())?)
    }
}

fn entry(LabeledTarget { target, labels }: LabeledTarget) -> Json {
    let DiscoveredTarget { address, weight, priority } = target;
    let labels: Json = labels.iter().collect();
    json!({ "address": address, "weight": weight, "priority": priority, "labels": labels })
}
