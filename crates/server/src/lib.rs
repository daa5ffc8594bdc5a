//! A balancer in any process: wires everything together, and starts with one call.
//!
//! Owns: the wiring in order of dependencies (`serve`), the control side's thread, the data workers and their
//! sockets, finding and adopting a configuration, what this machine lacks for it (`doctor`), writing logs, and stopping.
//!
//! Does not know: the command line, exit codes, or the client of the admin API. It leaves the surrounding
//! process alone (signals, limits, standard streams, panics), unless [`Options`] say otherwise.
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
//! let web = balancer.address("web").ok_or("it listens nowhere")?;
//! let mut client = TcpStream::connect(web)?;
//! client.write_all(b"GET / HTTP/1.1\r\nhost: example\r\nconnection: close\r\n\r\n")?;
//! let mut answer = String::new();
//! client.read_to_string(&mut answer)?;
//! assert!(answer.ends_with("hello"), "{answer}");
//!
//! balancer.stop();
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod accept;
mod balancer;
mod certificates;
mod check;
mod cluster;
mod control;
mod descriptors;
mod doctor;
mod doors;
mod effects;
mod explain;
mod files;
mod init;
mod introduced;
mod known;
mod legacy;
mod lines;
mod listeners;
mod log;
mod log_file;
mod logs;
mod losses;
mod memory;
mod notice;
mod one_route;
mod options;
mod outposts;
mod pid_file;
mod predecessor;
mod privileges;
mod pulse;
mod release;
mod replace;
mod revisions;
mod rights;
mod rollback;
mod running;
mod seed;
mod serve;
mod service;
mod sharing;
mod signals;
mod source;
mod spot;
mod start_error;
mod started;
mod stop;
mod style;
mod successor;
mod telemetry;
mod tell;
#[cfg(test)]
mod tests;
mod token_file;
mod watch;
mod watchdog;
pub mod words;
mod worker;

pub use balancer::Refused;
pub use check::check;
pub use doctor::{Missing, advice_for_targets, doctor, needs_doctor};
pub use evenkeel_base::{BindAddr, ListenerName};
pub use evenkeel_config::{Change, Config, Problems};
pub use explain::explain;
pub use log_file::LogError;
pub use options::Options;
pub use outposts::remote;
pub use running::{Running, Server, run};
pub use source::{Files, LoadError, load_file, load_file_with, load_stdin, load_text, read_whole};
pub use start_error::StartError;
pub use stop::Ending;
