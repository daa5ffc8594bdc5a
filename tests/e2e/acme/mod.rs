//! Automatic certificates: against Pebble and Knot, and against a scripted CA for what they lack.

mod continuity;
mod helpers;
mod local;
mod nodes;
mod on_demand;
mod pebble;
mod renewal;
mod scripted_ca;
mod storage;
