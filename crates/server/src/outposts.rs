//! Listeners whose clients come through another balancer, to which this process connects as an agent.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::rc::Rc;
use std::sync::Arc;

use evenkeel_base::{AgentId, ClientAddr, ListenerName};
use evenkeel_config::Agent;
use evenkeel_net::{Buffers, Drain, DrainSignal, Stream, rt};
use evenkeel_tunnel::{Arrivals, Host, Uplink};

use crate::accept::Shared;
use crate::known::Known;
use crate::tell::Teller;

/// What all workers of a process share as an agent.
#[derive(Debug, Clone, Default)]
pub(crate) struct Identity {
    /// Makes the number of each listener, which nobody can guess.
    numbers: RandomState,
    arrivals: Arrivals,
}

/// The connections to other balancers that this worker keeps.
pub(crate) struct Outposts {
    shared: Rc<Shared>,
    teller: Teller,
    /// Who this process is to them.
    id: Identity,
    workers: usize,
    kept: HashMap<ListenerName, (Arc<Agent>, Drain)>,
}

impl Outposts {
    pub(crate) fn new(shared: Rc<Shared>, teller: Teller, id: Identity, workers: usize) -> Self {
        Self { shared, teller, id, workers, kept: HashMap::new() }
    }

    /// Connects for these listeners, and for no others. Those whose settings have changed connect anew, then leave.
    pub(crate) fn adopt(&mut self, listeners: Vec<(Rc<Known>, Arc<Agent>)>) {
        let mut before = std::mem::take(&mut self.kept);
        for (known, agent) in listeners {
            let name = known.name.clone();
            let kept = match before.remove(&name) {
                Some((same, drain)) if same == agent => (same, drain),
                old => {
                    let drain = Drain::default();
                    let own = usize::from(self.shared.worker.id.0);
                    for _ in (0..usize::from(agent.connections)).filter(|number| number % self.workers == own)
                    {
                        let post = Post {
                            shared: Rc::clone(&self.shared),
                            known: Rc::clone(&known),
                            agent: Arc::clone(&agent),
                            teller: self.teller.clone(),
                            leaves: drain.signal(),
                        };
                        let id = AgentId(self.id.numbers.hash_one(&name));
                        self.shared.track(Uplink::keep(
                            post,
                            Arc::clone(&agent),
                            id,
                            self.id.arrivals.clone(),
                        ));
                    }
                    old.iter().for_each(|(_, drain)| drain.start());
                    (agent, drain)
                }
            };
            self.kept.insert(name, kept);
        }
        before.values().for_each(|(_, drain)| drain.start());
    }
}

/// The listener behind one connection to another balancer.
struct Post {
    shared: Rc<Shared>,
    known: Rc<Known>,
    agent: Arc<Agent>,
    teller: Teller,
    leaves: DrainSignal,
}

impl Host for Post {
    fn serve(&self, stream: Stream) {
        self.shared.let_in(&self.known, stream, ClientAddr::Unix);
    }

    fn track(&self, task: impl Future<Output = ()> + 'static) {
        self.shared.track(task);
    }

    async fn leaving(&self) {
        rt::either(self.leaves.started(), self.known.connections.signal().started()).await;
    }

    fn report(&self, fault: Option<&str>) {
        let (name, url) = (&self.known.name, &self.agent.to.url);
        match fault {
            Some(cause) => self.teller.error(&format!(
                "listener {name}: cannot connect to {url} as an agent: {cause}; trying again"
            )),
            None => self.teller.info(&format!("listener {name}: connected to {url} again")),
        }
    }

    fn random(&self) -> u64 {
        self.shared.worker.random()
    }

    fn buffers(&self) -> &Buffers {
        self.shared.buffers()
    }
}
