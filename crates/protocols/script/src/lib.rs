//! Lua scripts with the API of Envoy's Lua filter.
//!
//! Owns: the sandbox with its limits on CPU time and memory, the libraries of scripts, and what a
//! script may do to a message.
//!
//! Does not know: connections, routes, or how to read a body or call a pool. A [`Call`] returns a
//! [`Step`] that says what it waits for, and its caller resumes it with the result.
//!
//! ```text
//! Program ──once per worker──▶ Instance ──once per message──▶ Call ──resume──▶ Step
//!                                                               ▲               │
//!                                                               └──── Input ────┘
//! ```

mod api;
mod budget;
mod call;
mod context;
mod error;
mod instance;
mod library;
mod message;
mod program;
mod request;
mod source;
#[cfg(test)]
mod tests;

pub use budget::Clock;
pub use call::{Call, Input};
pub use error::{FailureKind, ScriptError};
pub use instance::Instance;
pub use message::{Direction, HttpCall, Message, SERVICE_TIME_HEADER, Step, WholeMessage};
pub use program::{Program, Settings, SourceFile};
pub use request::{Address, Host, Level, PeerCertificate, RequestState, TlsSession};
pub use source::unsupported::{UnsupportedUse, unsupported_uses};
