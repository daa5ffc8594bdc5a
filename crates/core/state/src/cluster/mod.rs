//! State that involves other machines: cluster nodes, tunnels and virtual routers.

pub(crate) mod nodes;
pub(crate) mod old_agents;
pub(crate) mod session_sharing;
pub(crate) mod tunnels;
pub(crate) mod vrrp;
