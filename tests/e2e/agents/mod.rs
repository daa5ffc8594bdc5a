//! End to end: servers that connect to the balancer, as agents.

mod behind_nginx;
pub(crate) mod client_tokens;
mod cluster;
mod credentials;
mod equivalence;
mod forward;
mod health;
mod intermediaries;
mod key_rotation;
mod native_agent;
mod one_liners;
mod piko;
mod port_ranges;
mod programs;
mod protocol_violations;
mod rejections;
mod sdk;
mod services;
mod shared_port;
mod slow_lines;
mod tokens;
mod transparency;
mod udp_tunnels;

pub(crate) use evenkeel_tests::common::agents as helpers;
