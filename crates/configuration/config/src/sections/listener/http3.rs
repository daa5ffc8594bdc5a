//! `[listener.NAME.http3]`.

use evenkeel_schema::prelude::*;

section! {
    /// Also serves HTTP/3, on the same ports over UDP. Enabled by this table, or by `http3 = true` in
    /// an HTTP listener with `tls`. It is off by default because firewalls must let UDP through. See
    /// [HTTP/3](../guides/http-versions.md#http3).
    HTTP3: Http3Keys = "listener.NAME.http3";
    pub struct Http3;

    /// The port in `Alt-Svc`. Without this key, the port in each request's host.
    pub advertise: Option<u16> = count(1, 65_535);
    /// When a client must prove its address before the handshake, which costs a round trip.
    /// `under-load`: from half of `tls.max_handshakes` on.
    /// Why this default: Forged addresses then cannot keep real clients out.
    pub retry: QuicRetry = word().or_text("under-load");
}

keyword_enum! {
    /// When QUIC's Retry packets are sent.
    pub enum QuicRetry {
        /// While many handshakes are in progress.
        UnderLoad = "under-load",
        /// To every new client.
        Always = "always",
    }
}
