//! Serves the admin API.

mod control;
pub(super) mod socket;

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use evenkeel_admin::{AdminAccess, AdminApi, AuditLog};
use evenkeel_deploy::Deployer;
use evenkeel_fleet::Node;
use evenkeel_net::{BoundSocket, Transport};
use evenkeel_state::Registry;
use tokio::sync::oneshot;
use tracing::error;

use crate::balancer::Balancer;
use crate::lifecycle::{BoxFuture, Subsystem, Tasks};
use crate::process::fd_limits::max_api_connections;
use crate::subsystems::orders::OrderStore;
use crate::upgrade::protocol::InheritedState;
use control::BalancerControl;
use socket::AdminSocket;

/// How long responses may take once an upgrade has stopped the API. One of them is its result.
const RESPONSE_GRACE: Duration = Duration::from_secs(120);
/// A node of a fleet writes its report at this interval.
const PROBLEM_INTERVAL: Duration = Duration::from_secs(3);

/// Set when [`Admin`] runs. An API that existed earlier would sample the counters of an upgrade's
/// old process as a burst of traffic.
pub(super) type SharedApi = Arc<OnceLock<AdminApi>>;

pub(super) struct Admin {
    balancer: Arc<Balancer>,
    deployer: Arc<Deployer>,
    fleet: Option<Arc<Node>>,
    orders: Arc<OrderStore>,
    socket: Option<AdminSocket>,
    /// It is needed even without a socket, because it also collects the metrics for export.
    api: SharedApi,
    /// Dropping it stops accepting; `None` while the API is not served.
    serving: Option<oneshot::Sender<()>>,
}

impl Admin {
    pub(super) fn new(
        balancer: Arc<Balancer>,
        deployer: Arc<Deployer>,
        fleet: Option<Arc<Node>>,
        orders: Arc<OrderStore>,
        socket: Option<AdminSocket>,
    ) -> Self {
        Self { balancer, deployer, fleet, orders, socket, api: Arc::default(), serving: None }
    }

    fn serve(&mut self, api: AdminApi, socket: BoundSocket) {
        let (serving, stopped) = oneshot::channel();
        self.serving = Some(serving);
        self.balancer.tasks.spawn_finite("admin API", serve(api, socket, stopped));
    }

    pub(super) fn api(&self) -> SharedApi {
        Arc::clone(&self.api)
    }
}

impl Subsystem for Admin {
    fn run<'f>(&'f mut self, tasks: &'f Tasks) -> BoxFuture<'f, ()> {
        Box::pin(async move {
            let balancer = &self.balancer;
            let registry = Arc::clone(&balancer.registry);
            let admin = registry.snapshot().config.admin.clone();
            let read_token = admin.as_ref().and_then(|admin| admin.read_token.clone());
            let (token, is_open) =
                admin.map(|admin| (admin.token, admin.open_metrics)).unwrap_or_default();
            let access = AdminAccess::new(token, is_open);
            access.set_read_token(read_token);
            tasks.spawn("admin token", follow_token(Arc::clone(&registry), access.clone()));
            let control = Arc::new(BalancerControl {
                last_etag: Arc::default(),
                balancer: Arc::clone(balancer),
                deployer: Arc::clone(&self.deployer),
                fleet: self.fleet.clone(),
                orders: Arc::clone(&self.orders),
            });
            let audit = Arc::clone(&balancer.logs) as Arc<dyn AuditLog>;
            let api =
                self.api.get_or_init(|| AdminApi::new(registry, control, access, audit)).clone();
            if let Some(node) = self.fleet.clone().filter(|node| !node.is_read_only()) {
                tasks.spawn("problems for the fleet", report_problems(api.clone(), node));
            }
            let Some(socket) = self.socket.as_mut().and_then(AdminSocket::take_listener) else {
                return;
            };
            if balancer.registry.nodes().directory().is_some() {
                tasks.spawn_finite("admin API for nodes", api.clone().serve_nodes());
            }
            self.serve(api, socket);
        })
    }

    fn hand_over<'f>(&'f mut self, state: &'f mut InheritedState) -> BoxFuture<'f, io::Result<()>> {
        Box::pin(async move {
            state.admin = self.socket.as_ref().map(AdminSocket::share).transpose()?;
            Ok(())
        })
    }

    /// New clients wait in the socket's queue for the process that serves afterwards.
    fn freeze(&mut self) {
        self.serving = None;
    }

    fn upgrade_failed(&mut self) {
        let (None, Some(api), Some(socket)) =
            (&self.serving, self.api.get().cloned(), &self.socket)
        else {
            return;
        };
        match socket.share() {
            Ok((at, copy)) => self.serve(api, BoundSocket::inherited(Transport::Stream, &at, copy)),
            Err(error) => error!("the admin API has stopped: {error}"),
        }
    }

    fn replaced(&mut self) {
        self.socket.iter_mut().for_each(|socket| socket.is_handed_over = true);
    }
}

/// Serves the admin API until the balancer ends or is replaced.
async fn serve(api: AdminApi, socket: BoundSocket, stopped: oneshot::Receiver<()>) {
    let listening = match socket {
        BoundSocket::Tcp(listener) => evenkeel_admin::AdminSocket::Tcp(listener),
        BoundSocket::Unix(listener) => evenkeel_admin::AdminSocket::Unix(listener),
        // The admin socket is always a stream socket.
        BoundSocket::Udp(_) => return,
    };
    let relieved = async {
        let _ = stopped.await;
        RESPONSE_GRACE
    };
    if let Err(error) =
        evenkeel_admin::serve_until(vec![listening], api.router(), max_api_connections(), relieved)
            .await
    {
        error!("the admin API has stopped: {error}");
    }
}

async fn report_problems(api: AdminApi, node: Arc<Node>) {
    loop {
        node.set_problems(api.problems());
        tokio::time::sleep(PROBLEM_INTERVAL).await;
    }
}

/// A reload may change the token, which then applies from the next API call on.
async fn follow_token(registry: Arc<Registry>, access: AdminAccess) {
    let mut changes = registry.subscribe();
    while changes.changed().await.is_ok() {
        if let Some(admin) = &registry.snapshot().config.admin {
            access.set(admin.token.clone(), admin.open_metrics);
            access.set_read_token(admin.read_token.clone());
        }
    }
}
