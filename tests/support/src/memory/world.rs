//! A worker with one proxy and one listener, connected as in `crates/worker/src/accept.rs`.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_config::{EmptySource, load};
use evenkeel_net::rt::{self, Instant};
use evenkeel_net::{Dial, DialFuture, Drain, DrainSignal, Stream};
use evenkeel_state::{AdmittedConnection, CachedView, FilterCompiler, Registry, Worker};
use evenkeel_telemetry::access_log::LogBatch;
use evenkeel_types::{ClientAddr, Destination, ListenerName, Reason, WorkerId};
use tokio::runtime::{Builder, LocalOptions};

use super::pair::{MemoryStream, pair};

/// Longer than anything in a test: what takes this long never happens.
const NEVER: Duration = Duration::from_hours(48);

/// Runs a test in virtual time: whenever all tasks wait, the clock jumps to the next deadline.
pub fn run_virtual<T>(scenario: impl Future<Output = T>) -> T {
    let mut builder = Builder::new_current_thread();
    let runtime =
        builder.enable_time().start_paused(true).build_local(LocalOptions::default()).unwrap();
    runtime.block_on(async {
        rt::timeout(NEVER, scenario).await.expect("somebody waits for what never comes")
    })
}

/// Lets everything happen that can happen without time passing.
pub async fn settle() {
    for _ in 0..50 {
        tokio::task::yield_now().await;
    }
}

/// A connection's task.
pub type ConnectionTask = Pin<Box<dyn Future<Output = ()>>>;

/// The proxy under test.
pub trait ProxyUnderTest {
    /// Serves one connection from its first byte to its last.
    fn serve(&self, open: AdmittedConnection, client: Stream, drain: DrainSignal)
    -> ConnectionTask;

    /// What compiles the filters of routes.
    fn filter_compiler(&self) -> FilterCompiler {
        |_| None
    }

    /// Periodic work.
    fn tick(&self) {}
}

/// A proxy and everything it needs.
pub struct Simulation {
    pub network: FakeNetwork,
    pub registry: Registry,
    pub worker: Rc<Worker>,
    pub drain: Drain,
    proxy: Box<dyn ProxyUnderTest>,
    begun: Instant,
    clients: Cell<u8>,
    served: RefCell<Vec<rt::Task<()>>>,
}

impl Simulation {
    /// A simulation with a listener `front` and the rest of this configuration.
    #[track_caller]
    pub fn new(config: &str, proxy: impl FnOnce(FakeNetwork) -> Box<dyn ProxyUnderTest>) -> Self {
        let config =
            load_cached(config).unwrap_or_else(|problems| panic!("{}", problems.render(false)));
        let network = FakeNetwork::default();
        let proxy = proxy(network.clone());
        let registry = Registry::with_filters(1, config, 1, None, proxy.filter_compiler());
        Self {
            worker: Rc::new(Worker::new(WorkerId(0), &registry, 7, LogBatch::new(None))),
            proxy,
            network,
            registry,
            drain: Drain::default(),
            begun: Instant::now(),
            clients: Cell::new(0),
            served: RefCell::default(),
        }
    }

    /// Applies this configuration, as a reload does.
    pub fn reload(&self, config: &str) {
        self.registry.apply(load(config, "test", &EmptySource).unwrap());
    }

    /// The listener's current state.
    pub fn front(&self) -> CachedView {
        self.worker.view(&ListenerName::new("front").unwrap()).unwrap()
    }

    /// A client that has been admitted, with its own address, and the proxy's side of its
    /// connection.
    pub fn admit(&self) -> (MemoryStream, AdmittedConnection, Stream) {
        let (near, far) = pair();
        self.clients.set(self.clients.get().wrapping_add(1));
        let client = ClientAddr::Ip(SocketAddr::from(([10, 9, 9, self.clients.get()], 5000)));
        let open = self.worker.accept(&self.front().config.name).unwrap().identify(client).unwrap();
        (far, open, near.stream())
    }

    /// A client whose connection is being served.
    pub fn connect(&self) -> MemoryStream {
        let (client, open, stream) = self.admit();
        let task = rt::spawn_local(self.proxy.serve(open, stream, self.drain.signal()));
        self.served.borrow_mut().push(task);
        client
    }

    /// The time since the simulation began.
    pub fn now(&self) -> Duration {
        self.begun.elapsed()
    }

    /// What a worker does a few times per second.
    pub fn tick(&self) {
        self.proxy.tick();
    }

    /// How many requests wait for a target.
    pub fn waiting(&self) -> u32 {
        self.registry.snapshot().pools.values().map(|pool| pool.live.waiting()).sum()
    }

    /// Waits until no connection is being served.
    pub async fn wait_all_closed(&self) {
        let served = self.served.take();
        for task in served {
            task.await.unwrap();
        }
    }

    /// After all clients have gone: checks that every permit, lease and target slot was released,
    /// and that nothing panicked.
    pub async fn assert_idle(&self) {
        self.wait_all_closed().await;
        let front = self.front();
        assert_eq!((front.live.open(), front.live.counters(self.worker.id).panics.read()), (0, 0));
        assert_eq!(self.waiting(), 0, "a place in the queue was not given back");
        for pool in self.registry.snapshot().pools.values() {
            let leased: u32 = pool.targets.iter().map(|target| target.live.in_flight()).sum();
            assert_eq!(leased, 0, "a lease of {} was not given back", pool.name());
        }
    }
}

/// How a target reacts to a connect.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ConnectBehaviour {
    #[default]
    AtOnce,
    After(Duration),
    Never,
    /// Its port is closed.
    ConnectionRefused,
    /// It accepts, and closes before it can have read anything.
    AcceptThenClose,
    /// At once, with a connection that appears to be a tunnel stream.
    Tunnelled,
}

/// A fake network to the targets: the test takes the other end of each connection.
#[derive(Debug, Clone, Default)]
pub struct FakeNetwork(Rc<NetworkState>);

#[derive(Debug, Default)]
struct NetworkState {
    behaviours: RefCell<HashMap<u16, ConnectBehaviour>>,
    dialled: RefCell<Vec<u16>>,
    arrived: RefCell<VecDeque<(u16, MemoryStream)>>,
    connected: rt::Notify,
}

impl FakeNetwork {
    /// From now on, the target at this port reacts like this.
    pub fn set_connect_behaviour(&self, port: u16, responses: ConnectBehaviour) {
        self.0.behaviours.borrow_mut().insert(port, responses);
    }

    /// The ports that were connected to, in order.
    pub fn dialled(&self) -> Vec<u16> {
        self.0.dialled.borrow().clone()
    }

    /// Waits for the next connection to a target; returns that target's port and its end.
    pub async fn accept(&self) -> (u16, MemoryStream) {
        loop {
            let connected = self.0.connected.notified();
            if let Some(arrived) = self.accepted() {
                return arrived;
            }
            connected.await;
        }
    }

    /// The same without waiting.
    pub fn accepted(&self) -> Option<(u16, MemoryStream)> {
        self.0.arrived.borrow_mut().pop_front()
    }
}

impl Dial for FakeNetwork {
    fn dial<'d>(&'d self, to: &'d Destination) -> DialFuture<'d> {
        Box::pin(async {
            let port = to.addresses()[0].port();
            self.0.dialled.borrow_mut().push(port);
            let responses = self.0.behaviours.borrow().get(&port).copied().unwrap_or_default();
            let (mut near, far) = pair();
            match responses {
                ConnectBehaviour::ConnectionRefused => return Err(Reason::ConnectRefused.into()),
                ConnectBehaviour::After(time) if time < to.timeout() => rt::sleep(time).await,
                ConnectBehaviour::After(_) | ConnectBehaviour::Never => {
                    rt::sleep(to.timeout()).await;
                    return Err(Reason::ConnectTimeout.into());
                }
                ConnectBehaviour::AcceptThenClose => return Ok(near.stream()),
                ConnectBehaviour::Tunnelled => near.is_tunnelled = true,
                ConnectBehaviour::AtOnce => {}
            }
            self.0.arrived.borrow_mut().push_back((port, far));
            self.0.connected.notify_one();
            Ok(near.stream())
        })
    }
}

/// A test may play thousands of short scenarios with one configuration.
fn load_cached(text: &str) -> Result<evenkeel_config::Config, evenkeel_config::Problems> {
    thread_local! {
        static LAST: RefCell<Option<(String, evenkeel_config::Config)>> = const { RefCell::new(None) };
    }
    LAST.with_borrow_mut(|last| match last {
        Some((known, config)) if known == text => Ok(config.clone()),
        _ => Ok(last.insert((text.to_owned(), load(text, "test", &EmptySource)?)).1.clone()),
    })
}
