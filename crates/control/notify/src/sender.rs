//! The task that follows the problems and the configuration, and starts deliveries.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_admin_api::Problem;
use evenkeel_config::{Notify, NotifyReceiver};
use evenkeel_net::task::spawn_in;
use evenkeel_peer_channel::{Peer as Node, PeerStream};
use evenkeel_state::{Registry, unix_time, uptime};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use crate::channel::Channel;
use crate::delivery::{DeliveryError, deliver};
use crate::heartbeat;
use crate::message::Message;
use crate::peers::{self, Report, Reports};
use crate::tracker::{Change, Peer};

/// Gives the present problems, the worst first; `None` once the process stops.
pub type ProblemSource = Box<dyn Fn() -> Option<Vec<Problem>> + Send + Sync>;

struct Sender {
    registry: Arc<Registry>,
    node: Node,
    config: Option<Arc<Notify>>,
    channels: Vec<Channel>,
    own_report: watch::Sender<Report>,
    reports: Reports,
    deliveries: JoinSet<Attempt>,
    /// At most one test is under way.
    test: JoinSet<TestResult>,
    heartbeat: JoinSet<()>,
}

struct Attempt {
    receiver: String,
    is_test: bool,
    /// The changes that the receiver has accepted.
    delivered: Vec<Change>,
    result: Result<(), DeliveryError>,
}

struct TestResult {
    attempts: Vec<Attempt>,
    /// Takes the text of the errors.
    reply: oneshot::Sender<Option<String>>,
}

/// Sends the notifications of the process `node`, until it is dropped.
pub async fn run(
    registry: Arc<Registry>,
    node: Node,
    mut streams: mpsc::Receiver<PeerStream>,
    problems: ProblemSource,
) {
    let mut tests = registry.notifications().tests.take_receiver();
    let mut exchanges = JoinSet::new();
    let mut ticks = interval(Duration::from_secs(1));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    let mut sender = Sender {
        registry,
        node,
        config: None,
        channels: Vec::new(),
        own_report: watch::Sender::default(),
        reports: Reports::default(),
        deliveries: JoinSet::new(),
        test: JoinSet::new(),
        heartbeat: JoinSet::new(),
    };
    loop {
        let is_idle = sender.test.is_empty();
        tokio::select! {
            _ = ticks.tick() => sender.tick(&problems),
            Some(Ok(attempt)) = sender.deliveries.join_next() => sender.handle_attempt(attempt),
            Some(Ok(result)) = sender.test.join_next() => sender.handle_test(result),
            Some(((), reply)) = tests.recv(), if is_idle => sender.send_test(reply),
            Some(stream) = streams.recv() => {
                let own = sender.own_report.subscribe();
                spawn_in(&mut exchanges, peers::exchange(stream, own, Arc::clone(&sender.reports)));
            }
            Some(_) = exchanges.join_next() => {}
        }
    }
}

impl Sender {
    fn tick(&mut self, source: &ProblemSource) {
        let snapshot = self.registry.snapshot();
        let config = snapshot.config.notify.clone();
        let problems = if config.is_some() { source() } else { Some(Vec::new()) };

        // The records must outlast the time before the admin API exists, and a shutdown.
        let Some(problems) = problems else {
            self.configure_heartbeat(None);
            self.config = None;
            self.own_report.send_replace(Report::default());
            return;
        };
        self.configure(config);

        let now = uptime().as_secs();
        let mut muted = self.own_mutes();
        muted.extend(self.reports.lock().values().flat_map(|(_, report)| report.muted.clone()));

        let inherited = std::mem::take(&mut *self.registry.notifications().inherited.lock());
        for channel in &mut self.channels {
            for record in &inherited {
                channel.tracker.inherit(record, &channel.receiver.name, now);
            }
            channel.tracker.settings.muted.clone_from(&muted);
            channel.observe(&problems, &snapshot, now);
        }

        self.send_due_changes(now);
        self.publish();
    }

    fn configure(&mut self, config: Option<Arc<Notify>>) {
        if config == self.config {
            return;
        }

        let mut earlier = std::mem::take(&mut self.channels);
        if let Some(config) = &config {
            for receiver in config.receivers() {
                let index = earlier.iter().position(|known| known.receiver.name == receiver.name);
                let known = index.map(|index| earlier.swap_remove(index));
                self.channels.push(Channel::new(receiver, config, known));
            }
        }

        self.configure_heartbeat(config.as_deref());
        self.config = config;
    }

    fn configure_heartbeat(&mut self, config: Option<&Notify>) {
        self.heartbeat = JoinSet::new();
        if let Some(url) = config.and_then(|config| config.heartbeat.clone()) {
            spawn_in(&mut self.heartbeat, heartbeat::run(url, Arc::clone(&self.registry)));
        }
        *self.registry.notifications().heartbeat_error.lock() = None;
    }

    fn send_due_changes(&mut self, now: u64) {
        let reports = self.reports.lock();
        for channel in &mut self.channels {
            let mut peers = Vec::new();
            for (id, report) in reports.values() {
                if let Some(summary) = report.problems_of(&channel.receiver) {
                    peers.push(Peer { is_before: *id < self.node.id, summary });
                }
            }

            let changes = channel.poll(&peers, now);
            if !changes.is_empty() {
                channel.is_sending = true;
                let registry = Arc::clone(&self.registry);
                let node = self.node.name.to_string();
                spawn_in(
                    &mut self.deliveries,
                    send(channel.receiver.clone(), node, changes, registry),
                );
            }
        }
    }

    fn send_test(&mut self, reply: oneshot::Sender<Option<String>>) {
        // A test often follows a reload at once.
        self.configure(self.registry.snapshot().config.notify.clone());

        let mut attempts = JoinSet::new();
        for channel in &self.channels {
            let registry = Arc::clone(&self.registry);
            let node = self.node.name.to_string();
            attempts.spawn(send(channel.receiver.clone(), node, Vec::new(), registry));
        }
        self.test.spawn(async { TestResult { attempts: attempts.join_all().await, reply } });
    }

    fn handle_test(&mut self, TestResult { attempts, reply }: TestResult) {
        for attempt in attempts {
            self.handle_attempt(attempt);
        }
        let _ = reply.send(self.error_text());
    }

    fn handle_attempt(&mut self, Attempt { receiver, is_test, delivered, result }: Attempt) {
        let mut channels = self.channels.iter_mut();
        let Some(channel) = channels.find(|it| it.receiver.name == receiver) else { return };

        let now = uptime().as_secs();
        match &result {
            _ if delivered.is_empty() => {}
            Ok(()) => channel.tracker.handle_delivery(&delivered, now),
            Err(_) => channel.tracker.handle_partial_delivery(&delivered, now),
        }
        match &result {
            Ok(()) => channel.tracker.reset_retries(),
            Err(_) if is_test => {}
            Err(error) => channel.tracker.handle_failure(error.retry_after().as_secs(), now),
        }

        channel.is_sending &= is_test;
        channel.error = result.err().map(|error| error.to_string());
        self.publish();
    }

    fn own_mutes(&self) -> BTreeSet<String> {
        self.registry.notifications().active_mutes(unix_time()).into_keys().collect()
    }

    /// The errors of all receivers; `None` if all work.
    fn error_text(&self) -> Option<String> {
        let mut errors = Vec::new();
        for Channel { receiver, error, .. } in &self.channels {
            match error {
                Some(error) if receiver.name.is_empty() => errors.push(error.clone()),
                Some(error) => errors.push(format!("{}: {error}", receiver.name)),
                None => {}
            }
        }
        (!errors.is_empty()).then(|| errors.join("; "))
    }

    /// Shows the other nodes, and the next process, what has been sent.
    fn publish(&self) {
        let now = uptime().as_secs();
        let mut report = Report::default();
        report.muted = self.own_mutes();

        let mut records = Vec::new();
        for Channel { receiver, tracker, .. } in &self.channels {
            report.add(receiver, tracker.summary(now));
            records.extend(tracker.export(&receiver.name));
        }

        if *self.own_report.borrow() != report {
            self.own_report.send_replace(report);
        }
        *self.registry.notifications().records.lock() = records;
        *self.registry.notifications().receiver_error.lock() = self.error_text();
    }
}

/// Stops at the first message that fails. The next attempt continues with that one.
async fn send(
    receiver: NotifyReceiver,
    node: String,
    changes: Vec<Change>,
    registry: Arc<Registry>,
) -> Attempt {
    let mut delivered = Vec::new();
    let mut result = Ok(());
    for part in Message::split(&receiver, &changes) {
        result = deliver(&receiver, Message::new(&receiver, &node, part), &registry).await;
        if result.is_err() {
            break;
        }
        delivered.extend_from_slice(part);
    }
    Attempt { receiver: receiver.name, is_test: changes.is_empty(), delivered, result }
}
