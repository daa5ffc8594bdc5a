//! Tools for the end-to-end tests and the benchmark: load, origins, fault injection, and an audit
//! of the results.
//!
//! Owns: an origin that records what it executed, a load generator that records what it received,
//! and the audit that compares both; a scriptable client and server; faulty links; the process
//! under test with its configuration and admin API; other programs; and network namespaces. Never
//! shipped.
//!
//! Does not know: any crate of the product except `types`, for its seeded random numbers, and
//! `admin-api`, since the admin API is a public contract. HTTP is reimplemented here on purpose, so
//! that tests do not repeat the product's mistakes.
//!
//! ```no_run
//! use evenkeel_testkit::{Config, Evenkeel, Load, LoadPlan, Origin, reconcile};
//! let (mut a, b) = (Origin::start("a"), Origin::start("b"));
//! let proxy = Evenkeel::start("target/debug/evenkeel", Config::http().target(&a).target(&b));
//! let load = Load::start(proxy.web(), LoadPlan { connections: 8, ..LoadPlan::default() });
//! load.wait_responses(1000);
//! a.kill();
//! load.wait_responses(1000);
//! let report = reconcile(&load.stop(), &[a.journal(), b.journal()]);
//! report.assert_none_lost("F01");
//! ```

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    reason = "an instrument that fails must stop the test that holds it, loudly; no user ever runs this crate"
)]

mod audit;
pub mod dns;
mod etcd;
mod fastcgi;
mod geo;
mod http;
mod load;
mod net;
mod origin;
mod proxy;
pub mod queueing;
mod system;
pub mod timing;
mod tls;
mod wait;

pub use audit::{AuditReport, AuditRules, Violation, ViolationKind, audit_with, reconcile};
pub use etcd::Etcd;
pub use evenkeel_types::SplitMix64;
pub use fastcgi::FastCgiRequest;
pub use geo::{GeoValue, geo_database};
pub use http::body::{BodyCheck, hash};
pub use http::client::{Client, get};
pub use http::message::{Framing, Head, ReadError, ReadErrorKind, Response};
pub use http::reader::{MessageReader, raw_exchange, read_response};
pub use http::server::{ScriptedServer, ServerConnection};
pub use http::websocket::{WebSocket, accept_key as websocket_accept};
pub use load::{ClientJournal, Load, LoadPlan, RequestOutcome, RequestRecord, is_idempotent};
pub use net::emulated_line::{EmulatedLine, LinePlan};
pub use net::link::{Link, LinkFaults, LinkPlan};
pub use net::ports::{BlackHole, ReservedPort, reserve_port};
pub use net::stream::{Addr, Stream};
pub use net::udp_link::{DatagramFaults, FaultSequence, UdpLink, UdpPlan};
pub use origin::{
    AfterScript, Behaviour, EarlyResponse, ExpectHandling, HangPoint, JournalEntry, Origin,
    OriginJournal, ResponseStyle, Truncation,
};
pub use proxy::admin::AdminClient;
pub use proxy::config::{ALGORITHMS, Config};
pub use proxy::instance::{Evenkeel, Launcher, NewProcess, StartError};
pub use system::admission::admit_test;
pub use system::bpf_fs::BpfFs;
pub use system::external::{ExternalProcess, Nginx, ReadyCheck};
pub use system::netns::{Netns, has_network_capabilities};
pub use system::process::ChildProcess;
pub use system::programs::{command, have, missing, program, python_with, report_skip};
pub use system::small_disk::SmallDisk;
pub use system::temp_dir::TempDir;
pub use tls::client::TlsClient;
pub use tls::server::{HandshakeInfo, IssuedCert, TestCa, TlsTerminator};
pub use wait::{WAIT_TIMEOUT, assert_timed_out, first_quartile, wait_until};

/// The signals that tests send, named as in `libc`.
pub mod signal {
    pub use libc::{
        SIGCONT, SIGHUP, SIGINT, SIGKILL, SIGPIPE, SIGQUIT, SIGSTOP, SIGTERM, SIGTTIN, SIGTTOU,
        SIGUSR1, SIGUSR2, SIGWINCH, SIGXFSZ,
    };
}
