//! Pools and their targets, with the state that outlives a snapshot.

pub(crate) mod activity;
pub(crate) mod activity_flag;
pub(crate) mod affinity_cookies;
pub(crate) mod affinity_table;
pub(crate) mod agent_kinds;
pub(crate) mod answer_age;
pub(crate) mod content_version;
pub(crate) mod deployed;
pub(crate) mod down_signal;
pub(crate) mod expectation;
pub(crate) mod fair_queue;
pub(crate) mod hashes;
pub(crate) mod identity;
pub(crate) mod idle_connections;
pub(crate) mod kind_latencies;
pub(crate) mod label_index;
pub(crate) mod pool;
pub(crate) mod restart;
pub(crate) mod shared_limit;
pub(crate) mod sites;
pub(crate) mod sleep;
mod subset;
pub(crate) mod supply;
pub(crate) mod tables;
pub(crate) mod target;
pub(crate) mod timeout_history;
pub(crate) mod waiting;
