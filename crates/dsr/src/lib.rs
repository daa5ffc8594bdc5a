//! Direct server return: the kernel forwards the packets of clients, and targets answer them directly.
//!
//! Owns: the XDP program (`bpf/`), what is in its maps (`layout`, `program`), its place on an interface and its way from
//! process to process (`pins`), the way to each target (`hops`), and bringing its counts into the metrics (`accounts`).
//!
//! Does not know: workers, why a target is down, or how packets get to this machine.
//!
//! Other listeners get another program, which replaces the former one in a single step and shares only the flows with it.
//! That is the same for a reload, an upgrade, and a start after a crash. Changes of pools are written into the running one.

mod accounts;
mod device;
mod error;
mod hops;
mod layout;
mod needs;
mod pins;
mod plane;
mod program;

pub use device::Announcement;
pub use error::{Error, Report};
pub use needs::examine;
pub use plane::{Plane, Prepared};
