//! The only crate that touches sockets, timers and the kernel.
//!
//! Owns: the async runtime's types under our own names ([`rt`]), listening, dialling, buffers, the
//! byte relay with `splice(2)`, batches of datagrams ([`datagram`]), QUIC ([`quic`]), the system
//! calls that differ between platforms, and every line of `unsafe` in the product.
//!
//! Does not know: pools, routes, health, HTTP, or what a connection is for.

// The runtime's types may be used only here, where they are wrapped.
#![allow(clippy::disallowed_types)]

pub mod budget;
mod buffer;
pub mod datagram;
mod drain;
mod fd_reserve;
mod liveness;
#[cfg(target_os = "linux")]
pub mod netlink;
pub mod pause;
pub mod process;
pub mod quic;
mod relay;
#[cfg(test)]
mod relay_tests;
pub mod rt;
pub mod socket;
pub mod stream;
mod sys;
pub mod task;
mod tcp_stats;
mod throttle;
mod tls;
mod work_limiter;

pub use buffer::io_buffer::{Buffer, BufferPool};
pub use buffer::object_pool::{ObjectPool, Pooled};
pub use drain::{Drain, DrainSignal, DrainWatch, HandoverTarget, PausedRelay};
pub use evenkeel_rate_limit::Direction;
pub use fd_reserve::{
    DescriptorWait, allow as allow_descriptor, descriptor_limit, idle_descriptor_share,
    mark_worker_thread, reserve_descriptors, take_wanted_descriptor, wait_for_descriptor_shortage,
};
pub use liveness::Probing;
#[cfg(target_os = "linux")]
pub use netlink::interface::{InterfaceAddress, Neighbour};
#[cfg(target_os = "linux")]
pub use netlink::link_layer::{
    Interface, PacketSocket, PacketTap, RawIpReceiver, RawIpSender, ReceivedPacket,
    has_network_capabilities,
};
#[cfg(target_os = "linux")]
pub use netlink::monitor::{InterfaceChange, InterfaceMonitor};
pub use relay::{
    Relay, RelayDirection, RelayError, RelayTimeouts, ResumedRelay, relay, relay_unlimited,
};
pub use socket::activation::ActivatedSocket;
pub use socket::connected::Socket;
#[cfg(target_os = "linux")]
pub use socket::dial::begin_handshake;
pub use socket::dial::{
    Dial, DialError, DialFuture, DirectDialer, connect, is_local, may_use_any_address,
    port_shortages, source_ip,
};
pub use socket::fd_passing::FdChannel;
pub use socket::listen::{
    AcceptQueue, BindError, BoundSocket, Listener, Transport, bind, bind_with_mode,
};
pub use socket::preauth::{PreAuthLimiter, PreAuthPermit};
pub use socket::proxy_protocol::{encode_proxy_header, receive_proxy_header};
#[cfg(target_os = "linux")]
pub use socket::syn_filter::ignore_new_connections;
pub use stream::byte_stream::{DetachedStream, Stream};
pub use stream::duplex::{DuplexStream, RejectHandle};
pub use stream::transport::{ByteSink, VirtualStream};
pub use stream::unconfirmed::{Unconfirmed, unconfirmed_stream};
pub use stream::worker_dial::{DialRequest, RelayedStream, WorkerDialer};
pub use sys::files;
pub use sys::named_socket::{bind_named, connect_named};
pub use sys::process::{
    disable_huge_pages, host_name, lower_thread_priority, raise_descriptor_limit,
};
#[cfg(feature = "mimalloc")]
pub use sys::release_heap;
pub use sys::{cpu_count, ignore_signals, interface_index, register_fd, thread_cpu_time};
pub use tcp_stats::TcpStats;
pub use throttle::Throttle;
pub use tls::client::{TlsSocket, connect_tls, dial_with_tls};
pub use tls::cluster::{
    GOSSIP_PREFACE, LINK_PREFACE, RPC_PREFACE, link_handshake, stream_from_std,
};
pub use tls::handshake_limiter::HandshakeLimiter;
pub use tls::record_size::YOUNG_CONNECTION_BYTES;
pub use tls::server::{
    ACME_TLS_PROTOCOL, CertificateChoice, HelloChoice, TlsAcceptError, TlsServer, TlsServerConfig,
    accept_tls,
};
pub use tls::session::NegotiatedTls;
pub use tls::tickets::{SessionTickets, random_bytes};
pub use work_limiter::WorkLimiter;
