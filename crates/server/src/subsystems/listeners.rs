//! Opens, hands over and closes the sockets of listeners.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use evenkeel_admin::ConnectionSelector;
use evenkeel_config::Config;
use evenkeel_types::ListenerName;

use crate::balancer::Balancer;
use crate::config::reload_error::ReloadError;
use crate::lifecycle::{BoxFuture, PrepareResult, Prepared, Subsystem, Transition, prepared};
use crate::upgrade::protocol::InheritedState;
use crate::worker::listener_manager::PreparedSockets;

pub(super) struct Listeners(pub(super) Arc<Balancer>);

struct PreparedListeners<'b> {
    balancer: &'b Balancer,
    sockets: PreparedSockets,
}

impl Subsystem for Listeners {
    fn check<'f>(&'f mut self, config: &'f Config) -> BoxFuture<'f, Result<(), ReloadError>> {
        Box::pin(async move { Ok(self.0.listeners.lock().await.can_bind(config)?) })
    }

    fn prepare<'s, 'f>(&'s mut self, to: &'f mut Transition<'_>) -> BoxFuture<'f, PrepareResult<'s>>
    where
        's: 'f,
    {
        Box::pin(async move {
            let sockets = self.0.listeners.lock().await.prepare(to.config)?;
            Ok(prepared(PreparedListeners { balancer: &self.0, sockets }))
        })
    }

    fn hand_over<'f>(&'f mut self, state: &'f mut InheritedState) -> BoxFuture<'f, io::Result<()>> {
        Box::pin(async move { self.0.listeners.lock().await.clone_sockets(state).await })
    }

    fn drain(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.0.listeners.lock().await.drain(self.0.new_process.get()).await;
        })
    }
}

#[async_trait]
impl Prepared for PreparedListeners<'_> {
    async fn before_publish(&mut self, config: &Config) {
        self.balancer.listeners.lock().await.close_removed(config, &self.sockets).await;
    }

    async fn commit(self: Box<Self>) {
        let Self { balancer, sockets } = *self;
        let config = Arc::clone(&balancer.registry.snapshot().config);
        let mut listeners = balancer.listeners.lock().await;
        let gone = listeners.commit(&config, sockets).await;
        listeners.forget_inherited();
        balancer.set_bound(listeners.bound());
        if !gone.is_empty() {
            close_after_grace(balancer, gone, config.grace);
        }
    }
}

/// Closes the connections of removed listeners after the grace period.
fn close_after_grace(balancer: &Balancer, gone: Vec<ListenerName>, grace: Duration) {
    let connections = Arc::clone(balancer.registry.connections());
    let old_processes = Arc::clone(&balancer.old_processes);
    let removed = Instant::now();
    balancer.tasks.spawn_finite("removed listeners", async move {
        tokio::time::sleep(grace).await;
        for connection in connections.list() {
            if connection.since <= removed && gone.contains(&connection.listener) {
                connections.close(connection.id);
            }
        }
        for name in &gone {
            // One that does not respond ends with its own grace period.
            let _ = old_processes.close(ConnectionSelector::Listener(name.as_str())).await;
        }
    });
}
