//! End to end: what targets do to us. The real binary, real sockets, one topic per file.

mod balancing;
mod close_on_down;
mod connections;
mod failures;
mod health;
mod helpers;

mod changes_under_load;
mod deploy;
mod discovery;
mod drain;
mod drain_completion;
mod maintenance;
mod preference;
mod sleep;
mod subsets;
