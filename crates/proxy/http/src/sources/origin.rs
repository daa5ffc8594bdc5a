//! Where a response comes from, as the rules for responses see it.

use std::net::SocketAddr;
use std::slice;
use std::sync::Arc;

use evenkeel_cache::Sender;
use evenkeel_state::Target;
use evenkeel_types::{Reason, TargetAddr};

/// Who has made a response. One that replaces the response of a target, as an error page or the file
/// for `X-Accel-Redirect` does, carries that target's fields, and so keeps its origin.
///
/// The smoke test `response_rules` has a column for each variant.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Origin<'a> {
    /// A target, which has just sent it.
    Target(&'a Target),
    /// The cache, in memory or on the disk, which has it from this target.
    Store(&'a Sender),
    /// A static file or a listing.
    File,
    /// Evenkeel itself, or a service that a filter has asked.
    Evenkeel(Reason),
}

/// An [`Origin`] that the body of the response does not show.
#[derive(Debug)]
pub(crate) enum NotedOrigin {
    /// The target's response has been buffered or replaced.
    Target(Arc<Target>),
    Store(Arc<Sender>),
    File,
}

/// The names and the addresses by which a target is reached.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Dialled<'a> {
    pub(crate) names: &'a [Arc<str>],
    pub(crate) addresses: &'a [SocketAddr],
}

impl<'a> Origin<'a> {
    /// Whether a target has made the response, now or earlier.
    #[inline]
    pub(crate) fn is_from_target(self) -> bool {
        self.dialled().is_some()
    }

    /// How that target was reached.
    #[inline]
    pub(crate) fn dialled(self) -> Option<Dialled<'a>> {
        match self {
            Self::Target(target) => Some(Dialled::of(target)),
            Self::Store(Sender { names, addresses, .. }) => Some(Dialled { names, addresses }),
            Self::File | Self::Evenkeel(_) => None,
        }
    }
}

impl NotedOrigin {
    #[inline]
    pub(crate) fn as_origin(&self) -> Origin<'_> {
        match self {
            Self::Target(target) => Origin::Target(target),
            Self::Store(sender) => Origin::Store(sender),
            Self::File => Origin::File,
        }
    }
}

impl<'a> Dialled<'a> {
    #[inline]
    pub(crate) fn of(target: &'a Target) -> Self {
        match &target.address {
            TargetAddr::Ip(address) => Self { names: &[], addresses: slice::from_ref(address) },
            TargetAddr::Name { host, .. } => {
                Self { names: slice::from_ref(host), addresses: target.resolved() }
            }
            TargetAddr::Unix(_) | TargetAddr::Agent(_) => Self::default(),
        }
    }
}
