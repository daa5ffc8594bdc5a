//! The flags of a lease. They share one byte, because every UDP flow holds a lease.

use std::cell::Cell;

#[derive(Debug, Clone, Copy)]
pub(super) enum Flag {
    /// A permit was taken at the target. That is stored because the next snapshot may have other
    /// limits.
    TargetPermit,
    /// The same at the pool.
    PoolPermit,
    /// The lease is a trial of its target.
    Trial,
    /// The result of that trial has not been reported to the control plane.
    TrialRunning,
    /// The adaptive limit does not count the lease.
    Exempt,
    /// See [`Lease::excuse_failures`](super::Lease::excuse_failures).
    ExcusesFailures,
    /// See [`Lease::end`](super::Lease::end).
    Ended,
    /// See [`Lease::set_finite`](super::Lease::set_finite).
    Finite,
}

#[derive(Debug, Default)]
pub(super) struct Flags(Cell<u8>);

impl Flags {
    #[inline]
    pub(super) fn has(&self, flag: Flag) -> bool {
        self.0.get() & (1 << flag as u8) != 0
    }

    /// Returns the previous value.
    #[inline]
    pub(super) fn set(&self, flag: Flag, value: bool) -> bool {
        let previous = self.has(flag);
        let others = self.0.get() & !(1 << flag as u8);
        self.0.set(others | (u8::from(value) << flag as u8));
        previous
    }
}
