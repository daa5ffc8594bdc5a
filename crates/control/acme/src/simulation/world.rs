//! Starts, connects, pauses and reconfigures nodes, and makes handshakes with them.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use evenkeel_config::{CertificateName, Config, Files, Source, load};
use evenkeel_peer_channel::{Peer, PeerChannel, PeerStream, Route};
use evenkeel_state::{AutomaticCertificates, Registry};
use evenkeel_testkit::{TempDir, TestCa};
use evenkeel_tls::Certificate;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::ca::{BASE, date};
use super::network::{Internet, NodeNetwork, Pause};
use crate::clock::{random, source, unix_time};
use crate::peers::Exchange;
use crate::schedule::DAY;
use crate::{Manager, StateDirs};

pub(super) const ON_DEMAND: &str = "tls.automatic.on_demand = \
    { names = '*.shops.example', ask = { pool = 'app', path = '/' }, rate = '2/h' }";
/// A certificate for [`FILE_HOST`], with 30 of its 90 days left at the start.
pub(super) const FILE: &str = "tls.certificates = 'file.pem'";
pub(super) const FILE_HOST: &str = "file.shops.example";
pub(super) const DNS: &str = "dns.command = 'hook'";
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(9);

pub(super) struct World {
    /// The issuers of every configuration from now on.
    pub(super) issuers: String,
    internet: Arc<Mutex<Internet>>,
    nodes: Vec<Node>,
    /// The two nodes of each connection, and the tasks that carry its messages.
    links: Vec<([usize; 2], JoinSet<()>)>,
    file: CertificateFile,
}

struct Node {
    storage: TempDir,
    /// The keys of its listener.
    keys: String,
    pause: Arc<Pause>,
    process: Option<Process>,
}

struct Process {
    peer: Peer,
    channel: Arc<PeerChannel>,
    registry: Arc<Registry>,
    reloaded: Arc<Notify>,
    streams: mpsc::Sender<PeerStream>,
    _manager: JoinSet<()>,
}

struct CertificateFile(String);

pub(super) fn simulate<T>(seed: u64, test: impl AsyncFnOnce(&mut World) -> T) -> T {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.unwrap().block_on(async {
        source::reset(seed);
        let mut world = World {
            issuers: issuer("ca", "", DNS),
            internet: Arc::new(Mutex::new(Internet::new())),
            nodes: Vec::new(),
            links: Vec::new(),
            file: CertificateFile::new(),
        };

        let result = test(&mut world).await;
        assert_eq!(world.internet().ca.violations, [""; 0], "limits exceeded with seed {seed}");
        result
    })
}

/// Each `path` is another CA to the nodes, so they register another account there.
pub(super) fn issuer(name: &str, path: &str, keys: &str) -> String {
    format!("[issuer.{name}]\ndirectory = '{BASE}/directory{path}'\naccept_terms = true\n{keys}\n")
}

pub(super) fn names(names: &[&str]) -> String {
    format!("tls.automatic.names = {names:?}\n")
}

pub(super) async fn pass(seconds: i64) {
    sleep(Duration::from_secs(seconds.cast_unsigned())).await;
}

/// Time passes for the CA and the wall clock, but not for timers.
pub(super) fn suspend(seconds: i64) {
    source::shift(seconds);
}

impl World {
    pub(super) fn internet(&self) -> MutexGuard<'_, Internet> {
        self.internet.lock().unwrap()
    }

    /// The state of each order that the CA has.
    pub(super) fn orders(&self) -> Vec<&'static str> {
        self.internet().ca.orders.iter().map(|order| order.status).collect()
    }

    /// Sets the nodes' clocks ahead of the CA's.
    pub(super) fn set_skew(&self, seconds: i64) {
        let old = std::mem::replace(&mut self.internet().ca.skew, seconds);
        source::shift(seconds - old);
    }

    pub(super) async fn add_node(&mut self, keys: &str) {
        self.nodes.push(Node {
            storage: TempDir::new(),
            keys: keys.to_owned(),
            pause: Arc::default(),
            process: None,
        });
        self.restart(self.nodes.len() - 1).await;
    }

    /// Kills the node's process, and starts another with the same storage.
    pub(super) async fn restart(&mut self, node: usize) {
        self.pause(node);
        self.nodes[node].process = None;
        sleep(Duration::from_millis(1)).await;

        let peer = Peer { id: random(), name: format!("n{node}") };
        let channel = PeerChannel::new(peer.clone(), false);
        let mut exchange = Exchange::new(Arc::clone(&channel));
        let (streams, received) = mpsc::channel(1024);
        exchange.streams = received;

        let Node { storage, pause, .. } = &self.nodes[node];
        let dirs =
            StateDirs { config_folder: storage.path().into(), default: storage.path().into() };
        let network =
            NodeNetwork { node, internet: Arc::clone(&self.internet), pause: Arc::clone(pause) };
        let registry = Arc::new(Registry::new(1, self.config(node), 0));
        let manager =
            Manager::load_with(Arc::clone(&registry), dirs, exchange, Arc::new(network)).await;

        let reloaded = Arc::default();
        let running = JoinSet::from_iter([manager.run(Arc::clone(&reloaded))]);
        self.nodes[node].process =
            Some(Process { peer, channel, registry, reloaded, streams, _manager: running });
        for each in 0..self.nodes.len() {
            self.process(each).channel.set_expected(Route::Sync, Some(self.nodes.len() - 1));
        }
        self.resume(node);
    }

    /// Holds back the node's requests and responses. Its peers lose their connections to it.
    pub(super) fn pause(&mut self, node: usize) {
        self.nodes[node].pause.set(true);
        self.links.retain(|(ends, _)| !ends.contains(&node));
        self.internet().reachable.remove(&node);
    }

    /// Ends a pause, but leaves the node without its peers.
    pub(super) fn resume_alone(&self, node: usize) {
        self.nodes[node].pause.set(false);
    }

    pub(super) fn resume(&mut self, node: usize) {
        self.resume_alone(node);
        let others: Vec<_> = self.internet().reachable.keys().copied().collect();
        if others.contains(&node) {
            return;
        }

        others.into_iter().for_each(|other| self.connect(node, other));
        let index = Arc::clone(self.process(node).registry.automatic_certificates());
        self.internet().reachable.insert(node, index);
    }

    /// Changes the keys of the listener, as an edit through the API does.
    pub(super) async fn configure(&mut self, node: usize, keys: &str) {
        keys.clone_into(&mut self.nodes[node].keys);
        let registry = &self.process(node).registry;
        registry.apply(self.config(node));
        registry.automatic_certificates().wait_for_generation(registry.snapshot().generation).await;
    }

    pub(super) fn reload(&self, node: usize) {
        self.process(node).reloaded.notify_one();
    }

    /// Waits until the CA gets a request of this step, and returns the node that has sent it.
    pub(super) async fn wait_for_step(&self, step: &str) -> usize {
        for _ in 0..10_000 {
            if let Some(call) = self.internet().calls.iter().find(|call| call.step == step) {
                return call.node;
            }
            sleep(Duration::from_millis(4)).await;
        }
        panic!("no request for {step}");
    }

    /// The valid automatic certificate that a client gets without waiting.
    pub(super) fn served(&self, node: usize, host: &str) -> Option<Arc<Certificate>> {
        let registry = &self.process(node).registry;
        let listener = registry.snapshot().config.listeners[0].name.clone();
        let found = registry.automatic_certificates().find(&listener, host, unix_time())?;
        found.certificate(unix_time()).filter(|one| unix_time() < one.not_after())
    }

    /// Whether a handshake, which may request the name and wait, gets a valid certificate.
    pub(super) async fn handshake(&self, node: usize, host: &str) -> bool {
        let registry = &self.process(node).registry;
        let listener = registry.snapshot().config.listeners[0].name.clone();
        let index = registry.automatic_certificates();
        let choose = async {
            if index.find(&listener, host, unix_time()).is_none() {
                index.request(listener.clone(), CertificateName::new(host)?, None).await;
            }
            index.find(&listener, host, unix_time())?.wait(unix_time).await
        };

        let chosen = timeout(HANDSHAKE_TIMEOUT, choose).await.ok().flatten();
        chosen.is_some_and(|one| unix_time() < one.not_after())
    }

    pub(super) fn index(&self, node: usize) -> &AutomaticCertificates {
        self.process(node).registry.automatic_certificates()
    }

    fn process(&self, node: usize) -> &Process {
        self.nodes[node].process.as_ref().unwrap()
    }

    fn config(&self, node: usize) -> Config {
        let text = format!(
            "pool.app.targets = []
            {}
            [listener.secure]
            bind = ':443'
            protocol = 'http'
            pool = 'app'
            {}
            [listener.unencrypted]
            bind = ':80'
            protocol = 'http'
            pool = 'app'",
            self.issuers, self.nodes[node].keys
        );
        load(&text, "simulation", &self.file).unwrap()
    }

    fn connect(&mut self, first: usize, second: usize) {
        let mut carriers = JoinSet::new();
        let [forward, backward] = [(); 2].map(|()| {
            let (sender, mut sent) = mpsc::channel(16);
            let (delivered, receiver) = mpsc::channel(16);
            carriers.spawn(async move {
                while let Some(message) = sent.recv().await {
                    sleep(Duration::from_millis(random() % 5)).await;
                    let _ = delivered.send(message).await;
                }
            });
            (sender, receiver)
        });

        for (own, other, sender, receiver) in
            [(first, second, forward.0, backward.1), (second, first, backward.0, forward.1)]
        {
            let peer = self.process(other).peer.clone();
            self.process(own).streams.try_send(PeerStream { peer, sender, receiver }).unwrap();
        }
        self.links.push(([first, second], carriers));
    }
}

impl CertificateFile {
    fn new() -> Self {
        let issued = TestCa::new("Former CA").issue_with(&[FILE_HOST], |params| {
            params.not_before = date(unix_time() - 60 * DAY);
            params.not_after = date(unix_time() + 30 * DAY);
        });
        Self(issued.cert + &issued.key)
    }
}

impl Source for CertificateFile {
    fn include(&self, _: &str) -> Result<Files<'_>, String> {
        Err("there are no other files".into())
    }

    fn env(&self, _: &str) -> Option<String> {
        None
    }

    fn secret_file(&self, _: &str) -> Result<String, String> {
        Ok("c2VjcmV0".into())
    }

    fn certificate_file(&self, path: &str) -> Result<Option<Vec<u8>>, String> {
        Ok((path == "file.pem").then(|| self.0.clone().into_bytes()))
    }
}
