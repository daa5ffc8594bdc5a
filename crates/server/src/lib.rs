//! A balancer in any process: wires everything together, and starts with one call.
//!
//! Owns: the wiring in dependency order (`subsystems`), the control plane thread, starting the
//! workers and binding their sockets, loading and applying a configuration, checking the machine's requirements
//! (`doctor`), writing logs, and shutdown.
//!
//! Does not know: the command line, exit codes, or the client of the admin API. It leaves the
//! surrounding process alone (signals, limits, standard streams, panics), unless [`Options`] say
//! otherwise.
//!
//! ```
//! use std::io::{Read, Write};
//! use std::net::TcpStream;
//! use std::path::Path;
//!
//! use evenkeel_server::{Server, load_text};
//!
//! let text = r#"
//!     admin = { bind = "off" }
//!     [listener.web]
//!     bind = "127.0.0.1:0"
//!     protocol = "http"
//!     [[listener.web.route]]
//!     when = { path = "/**" }
//!     respond = { status = 200, body = "hello" }
//! "#;
//! let balancer = Server::start(load_text(text, Path::new("example"))?)?;
//!
//! let web = balancer.address("web").ok_or("no such listener")?;
//! let mut client = TcpStream::connect(web)?;
//! client.write_all(b"GET / HTTP/1.1\r\nhost: example\r\nconnection: close\r\n\r\n")?;
//! let mut response = String::new();
//! client.read_to_string(&mut response)?;
//! assert!(response.ends_with("hello"), "{response}");
//!
//! balancer.stop();
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod balancer;
mod config;
mod doctor;
mod explain;
mod key_sharing;
mod lifecycle;
mod log;
mod process;
mod service;
mod startup;
mod subsystems;
mod upgrade;
mod worker;

pub use config::check::check;
pub use config::contributions::{ContributionSource, KubernetesClient};
pub use config::loader::{
    FileSource, LoadError, load_file, load_file_with, load_stdin, load_text, read_config_text,
};
pub use config::program_extensions::{ExtensionsAlreadySet, set_program_extensions};
pub use config::reload_error::ReloadError;
pub use config::save::fleet_init::{FleetInit, FleetInitError};
pub use doctor::{
    FirewallTrial, MissingRequirement, advice_for_congestion, advice_for_targets, doctor,
    doctor_of_issuers, doctor_of_keys, doctor_of_reload, doctor_of_service, needs_doctor,
    try_address_lists, try_dns_providers, try_firewalls, try_login_providers,
};
pub use evenkeel_acme::{import_certificate, local_root, stored_local_roots};
pub use evenkeel_config::{Change, Config, Problems};
pub use evenkeel_http::ScriptSamples;
pub use evenkeel_telemetry::log::LogError;
pub use evenkeel_types::{BindAddr, ListenerName};
pub use evenkeel_worker::remote;
pub use explain::{explain, explain_with_samples};
pub use key_sharing::{KeySharing, SharingError};
pub use process::health_socket::{HealthError, query_health, serve_health};
pub use process::shutdown::ShutdownOutcome;
pub use process::state_dir::certificate_folder;
pub use process::token_file::follow_token_file;
pub use service::Service;
pub use startup::error::StartError;
pub use startup::handle::{Server, ServerHandle, run};
pub use startup::options::Options;
pub use upgrade::early::load_file_to_run;
