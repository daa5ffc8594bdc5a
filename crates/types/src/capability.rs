//! The Linux capabilities that the load balancer may need.

/// A capability of Linux, with its number (capabilities(7)).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Capability {
    /// To listen on ports below 1024.
    NetBindService = 10,
    /// To configure interfaces and bind to non-local addresses.
    NetAdmin = 12,
    /// To use raw and packet sockets.
    NetRaw = 13,
    /// To load eBPF programs that do pointer arithmetic.
    Perfmon = 38,
    /// To load eBPF programs.
    Bpf = 39,
}

impl Capability {
    /// All variants.
    pub const ALL: &'static [Self] =
        &[Self::NetBindService, Self::NetAdmin, Self::NetRaw, Self::Perfmon, Self::Bpf];

    /// The name that systemd uses.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NetBindService => "CAP_NET_BIND_SERVICE",
            Self::NetAdmin => "CAP_NET_ADMIN",
            Self::NetRaw => "CAP_NET_RAW",
            Self::Perfmon => "CAP_PERFMON",
            Self::Bpf => "CAP_BPF",
        }
    }
}
