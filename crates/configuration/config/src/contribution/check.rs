//! Checks one contributed object with the readers of the file, without access to the machine.

use std::sync::Arc;

use evenkeel_types::PoolName;

use super::files::{NO_FILES, RestrictedSource};
use super::objects::{ContributedPool, ContributedRoute};
use super::rejection::Rejection;
use crate::{Action, Check, DiscoverySource, Extensions, Jwt, Pool, Protocol, Route};
use evenkeel_policy::origin::{ObjectKind, Origin};
use evenkeel_policy::reader::{EarlierRoutes, read_route};
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::read::{NamedTable, PoolReference, ReadContext, Reader};

/// All that the meaning of a route's keys depends on in its listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ListenerContext {
    pub(super) protocol: Protocol,
    pub(super) jwt: Option<Arc<Jwt>>,
}

/// A route that is valid by itself.
#[derive(Debug, Clone)]
pub(super) struct CheckedRoute {
    pub(super) route: Arc<Route>,
    /// The pools that it names.
    pub(super) uses: Arc<[PoolReference]>,
}

pub(super) fn route(
    cx: &ReadContext<'_>,
    object: &ContributedRoute,
    origin: &Origin,
    listener: &ListenerContext,
) -> Result<CheckedRoute, Rejection> {
    if let Some((key, message)) = &object.invalid {
        return Err(Rejection::new(origin.clone(), key, message));
    }
    let reader = Reader::open(cx, &object.keys, Position::default(), "route".to_owned());
    let ListenerContext { protocol, jwt } = listener;
    let mut earlier = EarlierRoutes::default();
    let route = read_route(
        &reader,
        &mut earlier,
        protocol.traffic(),
        jwt.as_ref(),
        object.rejects.map(Action::Reject),
    );
    let uses = cx.pool_references.take();
    // The readers leave invalid pool names to the search for missing pools.
    let unnamed = uses.iter().filter(|using| PoolName::new(&using.name).is_err());
    unnamed.for_each(|using| missing_pool(cx, using));
    Rejection::take(cx, origin, &object.keys)?;
    let mut route =
        route.ok_or_else(|| Rejection::new(origin.clone(), "name", "it is not valid"))?;
    // It could send the name of a private host to a public CA.
    if route.issuer.is_some() {
        let message = "only the configuration file can choose an issuer";
        return Err(Rejection::new(origin.clone(), "issuer", message));
    }
    if let Some((host, handshake)) = &object.handshake {
        route.policies.handshake = Some(Arc::new(handshake.check(host, origin)?));
    }

    route.when.constraints.clone_from(&object.constraints);
    if let Action::Redirect { to, .. } = &mut route.action {
        to.set_replacement(object.url_replacement.clone());
    }

    let route = Arc::new(Route { origin: Some(origin.clone()), ..route });
    Ok(CheckedRoute { route, uses: uses.into() })
}

pub(super) fn missing_pool(cx: &ReadContext<'_>, using: &PoolReference) {
    let advice = "contribute it too, or add it to the file".to_owned();
    cx.problem(&using.position, format!("there is no pool {:?}", using.name), Some(advice));
}

pub(super) fn pool(
    cx: &ReadContext<'_>,
    object: &ContributedPool,
    origin: &Origin,
) -> Result<Arc<Pool>, Rejection> {
    let reader = Reader::open(cx, &object.keys, Position::default(), "pool".to_owned());
    let named = NamedTable { name: &object.name, position: Position::default(), reader };
    let pool = Pool::read(&named.reader, named.name(PoolName::new));
    Rejection::take(cx, origin, &object.keys)?;
    let reject = |key, message| Rejection::new(origin.clone(), key, message);
    let mut pool = pool.ok_or_else(|| reject("name", "it is not valid"))?;
    // These two reach the machine while the pool runs, not through the `Source`.
    let mut probes = pool.health.iter().flat_map(|health| &health.probes);
    if probes.any(|probe| matches!(probe.check, Check::Exec { .. })) {
        return Err(reject("health", "a contributed object cannot run commands"));
    }
    let source = pool.discover.as_ref().map(|discover| &discover.discovery_source);
    if matches!(source, Some(DiscoverySource::File(_))) {
        return Err(reject("discover.file", NO_FILES));
    }
    if let Some(sleep) = &mut pool.sleep {
        if !sleep.start.is_empty() || !sleep.stop.is_empty() {
            return Err(reject("sleep", "a contributed object cannot run commands"));
        }
        if object.containers.is_empty() {
            return Err(reject(
                "sleep",
                "only a container with the label evenkeel.sleep can sleep",
            ));
        }
        Arc::make_mut(sleep).containers.clone_from(&object.containers);
    }
    Ok(Arc::new(Pool { origin: Some(origin.clone()), ..pool }))
}

impl ContributedPool {
    /// Checks it by itself, so that a source can fall back to other settings.
    ///
    /// # Errors
    /// What contributing it would report, except that TLS needs authorities of its own.
    pub fn check(&self) -> Result<(), Rejection> {
        let source = RestrictedSource {
            extensions: &Extensions::default(),
            authorities: None,
            files: Some(&self.files),
        };
        let origin = Origin::new("".into(), ObjectKind::Pool, Arc::clone(&self.object));
        let mut numbered = self.clone();
        numbered.keys.number();
        pool(&ReadContext::new(&source, crate::all_sections), &numbered, &origin).map(drop)
    }
}
