//! Opens, hands over and closes the sockets of listeners.

use std::io;
use std::sync::Arc;

use async_trait::async_trait;
use evenkeel_config::Config;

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
        // Contributed listeners are not in the file, and stay.
        let running = Arc::clone(&self.balancer.registry.snapshot().config);
        let contributed = running.listeners.iter().filter(|listener| listener.origin.is_some());
        let listeners = config.listeners.iter().chain(contributed).cloned().collect();
        let config = Config { listeners, ..Config::default() };
        self.balancer.listeners.lock().await.close_removed(&config, &self.sockets).await;
    }

    async fn commit(self: Box<Self>) {
        let Self { balancer, sockets } = *self;
        balancer.commit_sockets(&mut *balancer.listeners.lock().await, sockets).await;
    }
}
