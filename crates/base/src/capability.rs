//! The privileges that a balancer may need.

/// A capability of Linux, with its number (capabilities(7)).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Capability {
    /// To listen on ports below 1024.
    NetBindService = 10,
    /// To change interfaces, and to use addresses of others.
    NetAdmin = 12,
    /// To send and receive below TCP and UDP.
    NetRaw = 13,
    /// For programs in the kernel that compute with pointers.
    Perfmon = 38,
    /// To load programs into the kernel.
    Bpf = 39,
}

impl Capability {
    /// All of them.
    pub const ALL: &'static [Self] =
        &[Self::NetBindService, Self::NetAdmin, Self::NetRaw, Self::Perfmon, Self::Bpf];

    /// Its name, as systemd writes it.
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
