//! A running balancer, for asynchronous programs.

use std::net::SocketAddr;

use evenkeel_server::{Options, ServerHandle};
use evenkeel_telemetry::log::inherit;
use tokio::sync::oneshot;

use crate::contribute::Source;
use crate::{Config, Error, ErrorKind};

/// A balancer. Dropping it stops it: open connections get the configured `grace`, and are then cut.
#[derive(Debug)]
pub struct Server {
    config: Config,
    options: Options,
    running: Option<ServerHandle>,
}

impl Server {
    /// A balancer that has not started yet.
    pub fn new(config: Config) -> Self {
        Self { config, options: Options::default(), running: None }
    }

    /// Keeps `/ready` of the admin API failing from the start until this [source](Server::source)
    /// has made its first contribution, which may be empty. Clients are served in the meantime.
    #[must_use]
    pub fn ready_after(mut self, source: &str) -> Self {
        self.options.awaited_sources.push(source.to_owned());
        self
    }

    /// Starts it, and returns once it accepts clients. Does nothing if it has started.
    ///
    /// # Errors
    /// The configuration is invalid, or an address cannot be listened on.
    pub async fn start(&mut self) -> Result<(), Error> {
        if self.running.is_some() {
            return Ok(());
        }
        let config = self.config.0.clone()?;
        let options = self.options.clone();
        let (sender, started) = oneshot::channel();
        // Starting waits for names and sockets, which would block the caller's runtime.
        let thread =
            std::thread::Builder::new().name("start-evenkeel".into()).spawn(inherit(move || {
                let _ = sender.send(evenkeel_server::Server::start_with(config, options));
            }));
        thread.map_err(|error| Error::new(ErrorKind::Internal, error))?;
        let started = started
            .await
            .map_err(|_| Error::new(ErrorKind::Internal, "a bug in Evenkeel; please report it"))?;
        self.running = Some(started.map_err(Error::of_start)?);
        Ok(())
    }

    /// Starts it if necessary, and serves. Dropping the returned future does not stop it; dropping
    /// the `Server` does.
    ///
    /// # Errors
    /// Like [`Server::start`].
    pub async fn run(&mut self) -> Result<(), Error> {
        self.start().await?;
        if let Some(running) = &mut self.running {
            running.ended().await;
        }
        Ok(())
    }

    /// Applies another configuration without interrupting clients. Blocks until it is in effect,
    /// which takes milliseconds.
    ///
    /// # Errors
    /// It is invalid, or an address cannot be listened on. Nothing has changed then.
    pub fn reload(&mut self, config: Config) -> Result<(), Error> {
        let checked = config.0.clone()?;
        if let Some(running) = &self.running {
            running.reload(checked).map_err(Error::of_reload)?;
        }
        self.config = config;
        Ok(())
    }

    /// The source with this name, through which the application [contributes](crate::contribute)
    /// routes, pools and certificates. Handles with the same name replace each other's objects.
    ///
    /// # Errors
    /// It has not started.
    pub fn source(&self, name: &str) -> Result<Source, Error> {
        let running = self.running.as_ref().ok_or_else(Error::not_running)?;
        Ok(Source(running.source(name)))
    }

    /// Where clients on this machine can reach it, once it has started.
    pub fn address(&self) -> Option<SocketAddr> {
        self.running.as_ref()?.address("main")
    }

    /// Accepts no more clients, and returns when the open connections have finished or their
    /// `grace` is over.
    pub async fn stop(mut self) {
        if let Some(running) = self.running.take() {
            running.stopped().await;
        }
    }
}
