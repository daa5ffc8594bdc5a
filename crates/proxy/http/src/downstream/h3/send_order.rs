//! The order in which QUIC sends the data that the scheduler has given it.
//!
//! QUIC holds about a congestion window of unsent data, and would send a packet of each stream in
//! turn. Fixed priorities would starve the data that the scheduler grants to less urgent responses.
//! Each write therefore gets a deadline, which is counted in the bytes that the connection has
//! written, and the earliest deadline goes first. A less urgent write has a later deadline.
//!
//! Heads and small responses keep QUIC's default priority of 0, and so go before all of these.

/// For each level of urgency, this much later data can overtake a write.
const URGENCY_STEP_BYTES: u64 = 128 << 10;
/// Browsers give downloads urgency 0. A response that has sent this much stops overtaking others.
const MIN_DOWNLOAD_BYTES: usize = 128 << 10;
/// Priorities have 31 bits, which last for 2 TiB. After that, streams take turns.
const BYTES_PER_PRIORITY: u64 = 1024;

#[derive(Debug, Default)]
pub(super) struct SendOrder {
    written: u64,
    /// The most urgent download in progress.
    download: Option<Writer>,
}

/// A response that writes to QUIC.
#[derive(Debug, Clone, Copy)]
pub(super) struct Writer {
    pub(super) id: u64,
    pub(super) urgency: u8,
    pub(super) sent_bytes: usize,
}

impl SendOrder {
    /// Returns QUIC's priority for a stream that writes `bytes`. The highest goes first.
    pub(super) fn handle_write(&mut self, writer: Writer, bytes: usize) -> i32 {
        // The client may have changed the urgency of the download.
        self.remove(writer.id);
        let urgency =
            self.download.map_or(u8::MAX, |download| download.urgency).min(writer.urgency);
        if writer.sent_bytes >= MIN_DOWNLOAD_BYTES && writer.urgency == urgency {
            self.download = Some(writer);
        }

        self.written += bytes as u64;
        let deadline = self.written + u64::from(urgency) * URGENCY_STEP_BYTES;
        -i32::try_from(deadline.div_ceil(BYTES_PER_PRIORITY)).unwrap_or(i32::MAX)
    }

    /// Forgets the response on this stream.
    pub(super) fn remove(&mut self, id: u64) {
        self.download.take_if(|download| download.id == id);
    }

    /// The bytes of all writes.
    pub(super) fn written(&self) -> u64 {
        self.written
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IMAGE: Writer = Writer { id: 0, urgency: 3, sent_bytes: 0 };
    const STYLE: Writer = Writer { id: 4, urgency: 0, sent_bytes: 0 };
    const DOWNLOAD: Writer = Writer { id: 8, urgency: 0, sent_bytes: MIN_DOWNLOAD_BYTES };

    #[test]
    fn urgent_data_overtakes_other_data_but_does_not_starve_it() {
        let mut order = SendOrder::default();
        let image = order.handle_write(IMAGE, 4096);
        assert!(order.handle_write(Writer { id: 12, ..IMAGE }, 4096) < image);

        let overtaking = (0..1000).filter(|_| order.handle_write(STYLE, 4096) > image);
        assert_eq!(overtaking.count(), 94);
    }

    #[test]
    fn a_download_overtakes_nothing_and_its_end_is_not_overtaken() {
        let mut order = SendOrder::default();
        order.handle_write(DOWNLOAD, 4096);
        let image = order.handle_write(IMAGE, 4096);
        let end = order.handle_write(DOWNLOAD, 4096);
        assert!(end < image);

        order.remove(DOWNLOAD.id);
        let image = order.handle_write(IMAGE, 4096);
        assert!(image < end && image < order.handle_write(STYLE, 4096));
    }

    #[test]
    fn priorities_stay_below_that_of_heads() {
        assert_eq!(SendOrder::default().handle_write(STYLE, 1), -1);
        assert_eq!(
            SendOrder { written: 1 << 50, download: None }.handle_write(STYLE, 1),
            -i32::MAX
        );
    }
}
