//! Machines in virtual time, with default probes and intervals.

mod network;
mod sequences;
mod situations;
