//! Spreads streams evenly over the tunnels of a distant agent without BBR.
//!
//! There, loss limits the rate of each TCP connection, so every tunnel should have its share of the
//! transfers. Elsewhere a stream prefers a tunnel of its own worker, which costs less CPU time.

use std::time::Duration;

use evenkeel_net::{Stream, rt};
use evenkeel_tunnel_io::Liveness;
use evenkeel_types::AgentId;

use super::{LocalAgents, recently};
use crate::worker_router::{Reservation, TunnelRoute};

impl LocalAgents {
    /// A stream in the tunnel with the fewest streams, once that has responded. `None` if streams
    /// are not spread, or if it has not responded in time.
    pub(crate) async fn open_spread_confirmed(
        &self,
        agent: AgentId,
        timeout: Duration,
    ) -> Option<Stream> {
        let (route, _reservation) = self.reserve_least_loaded(agent)?;
        // Boxed, because every dial has this future.
        let is_heard =
            Box::pin(rt::timeout(timeout, route.liveness.wait_heard(recently()))).await?;
        if is_heard { self.open_in(agent, &route) } else { None }
    }

    /// The same without waiting, and the liveness of that tunnel.
    pub(super) fn open_spread(&self, agent: AgentId) -> Option<(Stream, Liveness)> {
        let (route, _reservation) = self.reserve_least_loaded(agent)?;
        Some((self.open_in(agent, &route)?, route.liveness))
    }

    fn reserve_least_loaded(&self, agent: AgentId) -> Option<(TunnelRoute, Reservation)> {
        // The tunnels of this worker mostly decide it, without a lock.
        if let Some(tunnels) = self.0.agents.borrow().get(&agent)
            && !tunnels.iter().any(|one| one.load.is_some() && one.liveness.is_distant())
        {
            return None;
        }

        self.0.router.with_routes(agent, |routes| {
            if routes.len() < 2 || !routes.iter().any(|route| route.liveness.is_distant()) {
                return None;
            }

            let usable = routes.iter().filter(|route| !route.liveness.is_overdue());
            let loads = usable.filter_map(|route| Some((route, route.load.as_ref()?)));
            let (route, load) = loads
                .min_by_key(|(route, load)| (load.streams(), route.worker != self.0.worker))?;
            Some((route.clone(), load.reserve()))
        })?
    }

    fn open_in(&self, agent: AgentId, route: &TunnelRoute) -> Option<Stream> {
        if route.worker == self.0.worker {
            let (stream, ()) = self.open_with(agent, |one| one.id == route.id, |_| ()).ok()?;
            return Some(stream);
        }

        let duplex = self.0.router.open(agent, route, None).ok()?;
        Some(Stream::from_virtual(Box::new(duplex)))
    }
}
