//! Direct server return: the kernel forwards the packets of clients, and targets respond to them
//! directly.
//!
//! Owns: the XDP program (`bpf/`), the contents of its maps (`map_layout`, `program`), attaching it
//! to an interface and passing it from process to process (`pins`), the next hop to each target
//! (`next_hops`), and copying its counts into the metrics (`flow_stats`).
//!
//! Does not know: workers, why a target is down, or how packets get to this machine.
//!
//! A change of listeners loads a new program, which replaces the old one atomically and shares only
//! the flows with it. A reload, an upgrade, and a start after a crash all work this way. Changes of
//! pools are written into the running program.

mod controller;
mod device;
mod error;
mod flow_stats;
mod map_layout;
mod next_hops;
mod pins;
mod program;
mod requirements;

pub use controller::{DsrController, PreparedPrograms};
pub use device::AnnouncementFn;
pub use error::DsrError;
pub use requirements::check_requirements;
