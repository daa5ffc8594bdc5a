//! Process-wide concerns: signals, privileges, resource limits, the pid file and systemd.

mod cache_size;
pub(crate) mod capabilities;
pub(crate) mod cgroup;
pub(crate) mod congestion;
pub(crate) mod fd_limits;
pub(crate) mod health_socket;
pub(crate) mod memory_pressure;
pub(crate) mod pid_file;
pub(crate) mod platform;
pub(crate) mod privileges;
pub(crate) mod seed;
pub(crate) mod shutdown;
pub(crate) mod signals;
pub(crate) mod state_dir;
pub(crate) mod systemd;
pub(crate) mod token_file;
