//! The checked configuration: complete and valid, with every default filled in, and without serde.

mod extension;
mod listener;
mod pool;
mod process;
mod route;

pub use crate::sections::cluster::affinity_sync::*;
pub use crate::sections::cluster::node::*;
pub use crate::sections::cluster::vrrp::*;
pub use crate::sections::process::privileges::*;
pub use crate::sections::process::resolver::*;
pub use crate::sections::secret::{Secret, SecretSource};
pub use extension::*;
pub use listener::dns::*;
pub use listener::dsr::*;
pub use listener::forwarded::*;
pub use listener::listeners::*;
pub use listener::tls::*;
pub use listener::tunnel::*;
pub use pool::discovery::*;
pub use pool::dns_types::*;
pub use pool::health::*;
pub use pool::pools::*;
pub use process::telemetry::*;
pub use process::top_level::*;
pub use route::access_control::*;
pub use route::inheritance::*;
pub use route::jwt::*;
pub use route::routes::*;
pub use route::subrequests::*;
pub use route::timeouts::*;
