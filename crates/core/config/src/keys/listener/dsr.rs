//! `[listener.NAME.dsr]`.

use crate::checked::{DsrMode, DsrTransport, XdpMode};
use crate::keys::Keyword;
use crate::limits::{MAX_INTERFACE_BYTES, MAX_PATH_BYTES};
use crate::schema::table::table;
use crate::schema::value_spec::*;

table! {
    /// Direct server return: a program in the kernel (XDP) forwards packets, and targets reply to
    /// their clients directly. Required with `protocol = "dsr"`. The listener's `max_connections`
    /// and `idle_timeout` set how many flows are tracked, and for how long. `evenkeel doctor` shows
    /// what this machine and the targets need.
    DSR: Dsr = "listener.NAME.dsr", alone interface;

    /// The Ethernet interface by which packets come in, and go out to the targets.
    interface: Text = text("the name of an interface such as \"eth0\"", MAX_INTERFACE_BYTES).required();
    /// `l2` changes only Ethernet addresses, so targets must be in the same network. `ipip` puts
    /// each packet into another one for the target's IPv4 or IPv6 address, which may be behind
    /// routers.
    /// Why this default: Packets do not grow, and targets need no tunnel device.
    mode: DsrMode = word().or_text("l2");
    /// Which packets are forwarded. This machine handles the others as usual.
    /// Why this default: DNS, HTTPS and SIP use the same port for TCP and UDP.
    transport: DsrTransport = word().or_text("both");
    /// Respond to ARP and NDP for the addresses in `bind`. Leave it off if routes or `[vrrp]` bring
    /// their packets here.
    /// Why this default: Two machines that announce the same address take it from each other.
    announce: bool = flag(false);
    /// `native` runs the program in the interface's driver, which is fastest; `generic` works with
    /// every driver. `auto`: native if the driver supports it, except on veth. A reload that would
    /// change the mode in use is rejected.
    /// Why this default: Native mode is fastest, but not every driver supports it.
    xdp: XdpMode = word().or_text("auto");
    /// A folder in a BPF file system, where the next process finds the program and its flows. Each
    /// network namespace needs its own. A reload that changes it is rejected.
    /// Why this default: Most systems mount a BPF file system at `/sys/fs/bpf`.
    pin_directory: Text = text("a folder", MAX_PATH_BYTES).or_text("/sys/fs/bpf/evenkeel");
}

impl Keyword for DsrMode {
    const ALL: &'static [Self] = &[Self::L2, Self::Ipip];

    fn as_str(self) -> &'static str {
        match self {
            Self::L2 => "l2",
            Self::Ipip => "ipip",
        }
    }
}

impl Keyword for DsrTransport {
    const ALL: &'static [Self] = &[Self::Both, Self::Tcp, Self::Udp];

    fn as_str(self) -> &'static str {
        match self {
            Self::Both => "both",
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        }
    }
}

impl Keyword for XdpMode {
    const ALL: &'static [Self] = &[Self::Auto, Self::Native, Self::Generic];

    fn as_str(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Native => "native",
            Self::Generic => "generic",
        }
    }
}
