//! A proxy in a simulated environment: its clients and targets are ends of in-memory connections
//! that the test holds, and time is virtual. A test of several minutes finishes at once, and runs
//! are repeatable.

mod pair;
mod turns;
mod world;

pub use pair::{MemoryStream, pair};
pub use turns::{ReadyPeer, most_per_turn};
pub use world::{
    ConnectBehaviour, ConnectionTask, FakeNetwork, ProxyUnderTest, Simulation, run_virtual, settle,
};
