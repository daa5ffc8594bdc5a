//! Stacks of other threads are not captured, because unwinding in a signal handler may deadlock.

/// A thread of this process.
#[derive(Debug, Clone, Copy)]
pub struct Thread(());

impl Thread {
    /// The calling thread.
    pub fn current() -> Self {
        Self(())
    }

    /// Always empty.
    pub fn stack(self) -> Vec<String> {
        Vec::new()
    }
}
