//! `bandwidth` of listeners, sites and routes.

use evenkeel_rate_limit::{ByteRates, Direction};
use evenkeel_schema::prelude::*;
use evenkeel_schema::values::data_rate::DataRate;

const DATA_RATE: &str = "a data rate such as \"15Mbit\" or \"2MiB\", per second";

section! {
    /// Limits the data rate of bodies, WebSockets and TCP connections, over all connections and
    /// workers. Clients share each total evenly. A request is subject to the limits of its route, its
    /// site and its listener. See [Bandwidth](../guides/bandwidth.md).
    BANDWIDTH: BandwidthKeys = "listener.NAME.bandwidth", alone download;
    pub struct Bandwidth, read(reader);

    /// The total that is sent to clients.
    pub download: Option<DataRate> = form(DATA_RATE);
    /// The total that is received from clients.
    pub upload: Option<DataRate> = form(DATA_RATE);
    /// The most that is sent to one IPv4 address or IPv6 /64 network.
    pub client_download: Option<DataRate> = form(DATA_RATE);
    /// The most that is received from one such client.
    pub client_upload: Option<DataRate> = form(DATA_RATE);
    /// How much a client may transfer at once after a pause, before its own limit applies. The totals
    /// still do.
    pub client_burst: Option<u64> = size(1, MAX_BODY_BYTES);

    let has_client_limit = reader.has(BANDWIDTH.client_download) || reader.has(BANDWIDTH.client_upload);
    let () = if client_burst.is_some() && !has_client_limit {
        let message = "`client_burst` has no effect without a limit for each client";
        reader.conflict(BANDWIDTH.client_burst, message, "set `client_download` or `client_upload`");
    };
}

impl Bandwidth {
    /// The limits of one direction.
    pub fn rates(&self, direction: Direction) -> ByteRates {
        let (total, per_client) = match direction {
            Direction::Download => (self.download, self.client_download),
            Direction::Upload => (self.upload, self.client_upload),
        };
        ByteRates {
            total: total.map(DataRate::bytes_per_second),
            per_client: per_client.map(DataRate::bytes_per_second),
            client_burst: self.client_burst.unwrap_or(0),
        }
    }
}
