//! The checked configuration: complete and valid, with every default filled in, and without serde.

mod aside;
mod discover;
mod dns;
mod extension;
mod guard;
mod health;
mod jwt;
mod listener;
mod pool;
mod privileges;
mod route;
mod setting;
mod sync;
mod telemetry;
mod tls;
mod top;
mod vrrp;
mod zones;

pub use aside::*;
pub use discover::*;
pub use dns::*;
pub use extension::*;
pub use guard::*;
pub use health::*;
pub use jwt::*;
pub use listener::*;
pub use pool::*;
pub use privileges::*;
pub use route::*;
pub use setting::*;
pub use sync::*;
pub use telemetry::*;
pub use tls::*;
pub use top::*;
pub use vrrp::*;
pub use zones::*;
