//! `bandwidth`. Transfers wait for the limits themselves, so this only carries them.

use evenkeel_net::{Direction, Throttle};
use evenkeel_state::{BandwidthOwner, FilterScope, TransferLimits, bandwidth_client};
use evenkeel_telemetry::humanize;
use evenkeel_types::ClientAddr;

use crate::filters::{
    CompileContext, Explanation, Filter, FilterChain, FilterState, Phase, RequestContext,
};

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    let route = if let FilterScope::Route(route) = ctx.input.scope { Some(route) } else { None };
    let limits = ctx.input.bandwidth.for_transfers(ctx.input.listener, route)?;

    let found = ctx.input.bandwidth.of(ctx.input.listener, route);
    let owners = found.into_iter().map(|(owner, _)| match owner {
        BandwidthOwner::Listener(_) => "listener",
        BandwidthOwner::Site(_) => "site",
        BandwidthOwner::Route { .. } => "route",
    });
    Some(Box::new(BandwidthFilter { limits, owners: owners.collect() }))
}

/// The throttle for one transfer of a client, if its route has a bandwidth limit.
#[inline]
pub(crate) fn throttle(
    chain: Option<&FilterChain>,
    direction: Direction,
    client: impl FnOnce() -> ClientAddr,
) -> Option<Box<Throttle>> {
    let filter: &BandwidthFilter = chain.filter(|chain| chain.has(Phase::Bandwidth))?.find()?;
    Some(Throttle::new(&filter.limits, direction, bandwidth_client(client())))
}

#[derive(Debug)]
struct BandwidthFilter {
    limits: TransferLimits,
    /// What each of them is set on.
    owners: Vec<&'static str>,
}

impl Filter for BandwidthFilter {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::Bandwidth]
    }

    fn explain(&self, _: &RequestContext<'_>, _: &FilterState, out: &mut Explanation) {
        for (owner, limit) in self.owners.iter().zip(&*self.limits) {
            let [down, up] = [Direction::Download, Direction::Upload]
                .map(|direction| humanize::latency(limit.waited(direction).as_micros() as u64, 1));
            let effect = format!(
                "the {owner}'s limit applies; so far, downloads have waited {down} for it, and uploads {up}"
            );
            out.effects.push(("bandwidth", effect));
        }
    }
}
