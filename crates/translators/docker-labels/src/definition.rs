//! What our labels and those of Traefik are translated to.

use std::collections::BTreeMap;

use evenkeel_config::contribution::{ContributedPool, ContributedRoute};
use evenkeel_config::{Listener, Target, Value};
use evenkeel_translation::{Note, Status};

use crate::sleep::SablierSelector;

/// What Traefik appends to the names of the objects in its files. No container can have this name.
pub(crate) const FILE_PROVIDER: &str = "@file";

/// A route as the labels of one container define it.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Definition<'c> {
    pub(crate) name: String,
    /// Alternative conditions. Their names and listeners are set later.
    pub(crate) routes: Vec<ContributedRoute>,
    pub(crate) listeners: Vec<&'c Listener>,
    pub(crate) has_action: bool,
    /// Its routes reject requests, and must win a conflict.
    pub(crate) is_closed: bool,
    pub(crate) port: Option<&'c str>,
    /// The servers of a service in Traefik's files. They take the place of the container.
    pub(crate) targets: Vec<Target>,
    pub(crate) pool_keys: Vec<(&'c str, &'c str)>,
    /// Keys of the pool whose values already have their types.
    pub(crate) pool_values: BTreeMap<String, Value>,
    /// Routes that are each for one listener.
    pub(crate) placed: Vec<PlacedRoute>,
    /// The pools of authentication services, by name.
    pub(crate) further_pools: BTreeMap<String, ContributedPool>,
    /// The containers that sleep with its pool, if it has a middleware of Sablier.
    pub(crate) sablier: Option<SablierSelector>,
    /// Its routers share one pool, since a sticky cookie is valid for only one.
    pub(crate) sticky_service: Option<&'c str>,
}

#[derive(Debug, PartialEq)]
pub(crate) struct PlacedRoute {
    pub(crate) route: ContributedRoute,
    /// Its position among the definition's routes for that listener.
    pub(crate) index: usize,
    pub(crate) has_action: bool,
}

/// What a translation has to tell the user.
#[derive(Debug, Default)]
pub struct Findings {
    /// Why containers cannot be reached, and which labels are not understood.
    pub(crate) problems: Vec<Note>,
    /// By [`object`].
    pub(crate) routers: BTreeMap<String, RouterFindings>,
}

#[derive(Debug, Default)]
pub(crate) struct RouterFindings {
    /// The middlewares and the service that it uses, such as `middlewares.auth`.
    pub(crate) uses: Vec<String>,
    pub(crate) pool_keys: Vec<String>,
    pub(crate) differences: Vec<(Status, String)>,
    /// It has no routes, and needs none.
    pub(crate) is_unneeded: bool,
}

impl Definition<'_> {
    /// Whether the container is its target.
    pub(crate) fn needs_container(&self) -> bool {
        !self.has_action && self.targets.is_empty()
    }
}

impl Findings {
    /// Adds a problem that is not about one router.
    pub(crate) fn add(&mut self, status: Status, why: String) {
        self.problems.push(Note { status, why, quote: String::new() });
    }

    /// One line for each problem, and for each difference from Traefik.
    pub fn messages(self) -> Vec<String> {
        let mut messages: Vec<_> = self.problems.into_iter().map(|note| note.why).collect();
        for (router, found) in self.routers {
            let message =
                |(_, how): &_| format!("the router {router:?} differs from Traefik: {how}");
            messages.extend(found.differences.iter().map(message));
        }
        messages
    }
}

impl RouterFindings {
    pub(crate) fn differs(&mut self, status: Status, how: &str) {
        self.differences.push((status, how.to_owned()));
    }

    pub(crate) fn notes(&self, router: &str) -> impl Iterator<Item = Note> {
        let note = |(status, why): &(Status, String)| Note {
            status: *status,
            why: why.clone(),
            quote: router.to_owned(),
        };
        self.differences.iter().map(note)
    }
}

/// What messages call a route or a router.
pub(crate) fn object(name: &str, container: &str) -> String {
    match container {
        FILE_PROVIDER => format!("{name}{FILE_PROVIDER}"),
        _ => format!("{name} of the container {container}"),
    }
}
