//! A registry with its prober, and the events that show targets' states.

use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::{Config, EmptySource, load};
use evenkeel_net::WorkerDialer;
use evenkeel_state::{Event, EventKind, Registry, Target};
use evenkeel_types::Reason;
use tokio::sync::broadcast;
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// Longer than anything here takes, even on a busy machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) struct Harness {
    pub(crate) registry: Arc<Registry>,
    pub(crate) events: broadcast::Receiver<Event>,
    pub(crate) prober: JoinHandle<()>,
}

impl Harness {
    /// Each pool is given by its name and the lines of its table.
    pub(crate) fn new(pools: &[(&str, String)]) -> Self {
        let registry = Arc::new(Registry::new(1, config(pools), 7));
        let events = registry.events().subscribe();
        let prober = tokio::spawn(crate::run(Arc::clone(&registry), 7, WorkerDialer::new(drop)));
        Self { registry, events, prober }
    }

    /// The next event in which a target of this pool gets this state, and why.
    pub(crate) async fn until(&mut self, pool: &str, word: &str) -> (String, Reason) {
        let awaited = async {
            loop {
                let event = self.events.recv().await.unwrap();
                let EventKind::Target { pool: of, target, to, .. } = event.kind else { continue };
                if of.as_str() == pool && to == Some(word) {
                    return (target.to_string(), event.reason);
                }
            }
        };
        let waited = timeout(WAIT_TIMEOUT, awaited).await;
        waited.unwrap_or_else(|_| panic!("no target of {pool} became {word}"))
    }

    /// The first health state of any target, and its reason.
    pub(crate) async fn first_state(&mut self) -> (&'static str, Reason) {
        let event = timeout(WAIT_TIMEOUT, self.events.recv()).await.unwrap().unwrap();
        let EventKind::Target { to, .. } = event.kind else { panic!("{event:?}") };
        (to.unwrap(), event.reason)
    }

    pub(crate) fn target(&self, pool: &str, index: usize) -> Arc<Target> {
        Arc::clone(&self.registry.snapshot().pools[pool].targets[index])
    }
}

impl Drop for Harness {
    fn drop(&mut self) {
        self.prober.abort();
    }
}

/// Waits until a condition holds.
pub(crate) async fn wait_for(what: &str, is_so: impl Fn() -> bool) {
    let looked = async {
        while !is_so() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(WAIT_TIMEOUT, looked).await.unwrap_or_else(|_| panic!("never: {what}"));
}

pub(crate) fn config(pools: &[(&str, String)]) -> Config {
    let first = pools[0].0;
    let mut text =
        format!("[listener.l]\nbind = \"127.0.0.1:0\"\nprotocol = \"http\"\npool = \"{first}\"\n");
    for (name, lines) in pools {
        write!(text, "[pool.{name}]\n{}\n", lines.replace("POOL", name)).unwrap();
    }
    load(&text, "test", &EmptySource).unwrap_or_else(|problems| panic!("{problems:?}\n{text}"))
}

/// Targets with a TCP probe that decides quickly. `more` has further settings of the probe.
pub(crate) fn probed(targets: &[String], more: &str) -> String {
    format!(
        "targets = {targets:?}\n[pool.POOL.health]\ninterval = \"100ms\"\ntimeout = \"100ms\"\nrise = 1\nfall = 1\n\
         {more}"
    )
}

/// Targets that are probed once by HTTP, with enough time for a response on a busy machine.
pub(crate) fn probed_by_http(targets: &[String], more: &str) -> String {
    http_each("20s", targets, more)
}

/// Targets that are probed by HTTP at this interval, which is also the timeout.
pub(crate) fn http_each(interval: &str, targets: &[String], more: &str) -> String {
    format!(
        "targets = {targets:?}\n[pool.POOL.health]\ncheck = \"http\"\ninterval = \"{interval}\"\n\
         timeout = \"{interval}\"\nrise = 1\nfall = 1\n{more}"
    )
}
