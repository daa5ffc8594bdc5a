//! A load balancer inside a program of your own.
//!
//! ```no_run
//! use evenkeel::prelude::*;
//!
//! #[tokio::main(flavor = "current_thread")]
//! async fn main() -> Result<(), evenkeel::Error> {
//!     let config = ConfigBuilder::new()
//!         .listen_address("127.0.0.1:8080")
//!         .upstream_servers(vec!["http://127.0.0.1:8081", "http://127.0.0.1:8082"])
//!         .load_balancing_algorithm(LoadBalancingAlgorithm::RoundRobin)
//!         .build();
//!     let mut server = Server::new(config);
//!     server.run().await?;
//!     Ok(())
//! }
//! ```
//!
//! The balancer has threads of its own, so it does not depend on the runtime that waits for it.
//! Everything that a configuration file can say is available, too: see [`ConfigBuilder::toml`] and
//! [`Config::from_file`]. To build the whole `evenkeel` program with extensions of your own, call
//! `evenkeel::main` instead.
//!
//! Owns: a small, stable API for embedding applications.
//!
//! Does not know: how a balancer is built; that is the task of `evenkeel-server`.

mod algorithm;
mod config;
pub mod contribute;
mod error;
mod server;

pub use algorithm::LoadBalancingAlgorithm;
pub use config::{Config, ConfigBuilder};
pub use error::{Error, ErrorKind};
pub use server::Server;

/// Runs the whole `evenkeel` program with your extensions: every command, the dashboard, signals,
/// reloads and upgrades. The `evenkeel` binary is this call without extensions.
///
/// It reads the arguments of the process, and takes over its signals, standard streams and `tracing`
/// subscriber. Call it once, from a `main` that is not `async`, and return its result.
///
/// ```no_run
/// fn main() -> std::process::ExitCode {
///     evenkeel::main(evenkeel::extend::Extensions::new())
/// }
/// ```
#[cfg(feature = "cli")]
pub fn main(extensions: extend::Extensions) -> std::process::ExitCode {
    evenkeel_cli::main(extensions)
}

/// Algorithms, health checks, discovery sources and filters of your own.
///
/// Implement one of the traits, give it a name in [`Extensions`](extend::Extensions), and use
/// that name in the configuration. This crate's `examples` have a complete program for each.
pub mod extend {
    pub use evenkeel_balance::{Loads, PickContext, Picker, TargetIndex};
    pub use evenkeel_config::{
        BoxError, CustomAlgorithm as Algorithm, CustomCheck as Check, CustomDiscovery as Discovery,
        DiscoveredTarget, EligibleTarget, Extensions, LabeledTarget,
    };
    pub use evenkeel_http_filters::FieldNameError;
    pub use evenkeel_http_filters::filter::{
        AsyncFilter, AsyncRequest, Body, BodyTooLarge, Decision, EditError, FailedAttempt, Filter,
        HeaderName, Headers, LocalResponse, Observer, Request, RequestEnd, Response, Target, Tls,
    };
    pub use evenkeel_types::{LabelError, Labels, TargetAddr};
}

/// What most programs need.
pub mod prelude {
    pub use crate::{ConfigBuilder, LoadBalancingAlgorithm, Server};
}
