//! Flow control for what we receive, on a stream or on the connection (RFC 9113 §5.2).

/// Credit is returned in steps of this many bytes, or sooner if the sender is running out.
const WINDOW_UPDATE_THRESHOLD: u32 = 32 * 1024;

/// How much of a window is in use. `window` is its size in bytes.
#[derive(Debug, Default)]
pub(crate) struct RecvWindow {
    /// Received, and not returned to the sender.
    used: u32,
    /// The part of that which no longer takes memory.
    released: u32,
}

impl RecvWindow {
    /// Whether the sender may send this many bytes.
    pub(crate) fn allows(&self, bytes: u32, window: u32) -> bool {
        bytes <= window.saturating_sub(self.used)
    }

    /// The bytes that have arrived, and still take memory.
    #[inline]
    pub(crate) fn unread(&self) -> u32 {
        self.used - self.released
    }

    /// Counts bytes that have arrived. Returns whether the sender was allowed to send them.
    pub(crate) fn consume(&mut self, bytes: u32, window: u32) -> bool {
        let is_allowed = self.allows(bytes, window);
        self.used = self.used.saturating_add(bytes);
        is_allowed
    }

    /// Counts bytes that no longer take memory. Returns the increment of a WINDOW_UPDATE, if it is
    /// time for one.
    pub(crate) fn release(&mut self, bytes: u32, window: u32) -> Option<u32> {
        self.release_in_steps(bytes, window, WINDOW_UPDATE_THRESHOLD)
    }

    /// Like [`Self::release`], but a WINDOW_UPDATE is due only if the sender is running out.
    pub(crate) fn release_lazily(&mut self, bytes: u32, window: u32) -> Option<u32> {
        self.release_in_steps(bytes, window, u32::MAX)
    }

    fn release_in_steps(&mut self, bytes: u32, window: u32, step: u32) -> Option<u32> {
        self.released = self.released.saturating_add(bytes).min(self.used);
        if self.released < window.saturating_sub(self.used).clamp(1, step) {
            return None;
        }
        self.take_released()
    }

    /// The increment of a WINDOW_UPDATE for everything released so far, if there is any.
    pub(crate) fn take_released(&mut self) -> Option<u32> {
        self.used -= self.released;
        Some(std::mem::take(&mut self.released)).filter(|more| *more > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn window_updates_are_batched_without_stalling_the_sender() {
        let mut credit = RecvWindow::default();
        assert!(credit.consume(40_000, 1 << 20));
        assert_eq!(
            (credit.release(30_000, 1 << 20), credit.release(10_000, 1 << 20)),
            (None, Some(40_000))
        );
        // Another stream holds most of the connection's window, and is not read.
        assert!(credit.consume(65_000, 65_535) && credit.consume(300, 65_535));
        assert_eq!((credit.release(300, 65_535), credit.release(0, 65_535)), (Some(300), None));
        assert!(
            credit.consume(535, 65_535) && credit.consume(0, 65_535) && !credit.consume(1, 65_535)
        );
    }
}
