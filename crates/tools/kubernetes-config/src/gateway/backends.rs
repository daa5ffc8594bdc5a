//! Resolves the backends of routes to pools, and divides traffic among them.

use evenkeel_config::contribution::{ContributedPool, ContributedRoute, RejectWith};
use evenkeel_route::RANDOM_RANGE;

use super::Problem;
use super::listeners::{Listener, Mode};
use super::outcome::PolicyOutcome;
use super::references::References;
use super::tls_policy::TlsPolicies;
use crate::endpoints::Backend;
use crate::kind::{Kind, ObjectId};
use crate::objects::Object;
use crate::output::Output;
use crate::spec::gateway::Reference;
use crate::spec::routes::{BackendRef, Route};

pub(super) struct Backends<'b, 'o> {
    references: &'b References<'o>,
    policies: TlsPolicies<'o>,
    pub(super) output: &'b mut Output<'o>,
}

impl<'b, 'o> Backends<'b, 'o> {
    pub(super) fn new(references: &'b References<'o>, output: &'b mut Output<'o>) -> Self {
        Self { references, policies: TlsPolicies::new(references), output }
    }

    pub(super) fn into_policies(self) -> Vec<PolicyOutcome> {
        self.policies.into_outcomes()
    }

    /// The first reference of a route that cannot be resolved.
    pub(super) fn first_problem(&self, route: &Object<Route>) -> Option<Problem> {
        route.spec.rules.iter().find_map(|rule| {
            let mut filters = rule
                .filters
                .iter()
                .chain(rule.backend_refs.iter().flat_map(|backend| &backend.filters));
            let of_backend = rule
                .backend_refs
                .iter()
                .find_map(|backend| self.resolve(&route.id, &backend.reference).err());
            of_backend.or_else(|| {
                filters.find_map(|filter| match filter.kind.as_str() {
                    "RequestMirror" => {
                        self.resolve(&route.id, &filter.request_mirror.backend_ref).err()
                    }
                    "ExtensionRef" => {
                        Some(Problem::new("InvalidKind", "no kind of extension is supported"))
                    }
                    _ => None,
                })
            })
        })
    }

    pub(super) fn resolve(&self, route: &ObjectId, to: &Reference) -> Result<Backend<'o>, Problem> {
        if !to.is(Kind::Service, Kind::Service) {
            return Err(Problem::new(
                "InvalidKind",
                format!("the backend {:?} is not a Service", to.name),
            ));
        }
        let name = self.references.permitted(route, to, Kind::Service)?;
        let protocol = if route.kind == Kind::UdpRoute { "UDP" } else { "TCP" };
        let port = to.port.unwrap_or_default().to_string();
        self.output
            .services
            .find(&name, &port, &[protocol])
            .map_err(|why| Problem::new("BackendNotFound", why))
    }

    /// `None` if the backend is invalid.
    pub(super) fn pool(
        &mut self,
        route: &ObjectId,
        to: &Reference,
        listener: &Listener<'o>,
    ) -> Option<String> {
        let backend = self.resolve(route, to).ok()?;
        let is_grpc = route.kind == Kind::GrpcRoute;
        let with_protocol =
            |pool: ContributedPool| if is_grpc { pool.set("protocol", "http2") } else { pool };
        let gateway = &listener.gateway.id.name;
        let is_opaque = matches!(listener.mode, Some(Mode::TlsPassthrough | Mode::Tcp));
        let Some(policy) = (!is_opaque).then(|| self.policies.select(backend, gateway)).flatten()
        else {
            return Some(self.output.service_pool(
                backend,
                if is_grpc { "grpc" } else { "" },
                with_protocol,
            ));
        };
        let client = self
            .references
            .client_certificate(listener.gateway)
            .transpose()
            .ok()
            .filter(|_| policy.is_valid)?;
        let mut variant = if is_grpc { "grpc-tls" } else { "tls" }.to_owned();
        if client.is_some() {
            variant = format!("{variant}_{}_{}", gateway.namespace, gateway.name);
        }
        Some(self.output.service_pool(backend, &variant, |pool| {
            let mut pool = with_protocol(pool).set("tls.server_name", policy.hostname);
            if !policy.authorities.is_empty() {
                pool = pool.set("tls.ca", "ca.crt").file("ca.crt", &policy.authorities);
            }
            if let Some(Object { spec, .. }) = client {
                pool = pool.set("tls.certificate", "tls.crt").file("tls.crt", &spec.chain);
                pool = pool.set("tls.key", "tls.key").file("tls.key", &spec.key);
            }
            pool
        }))
    }
}

/// The backends that get traffic, with their weights.
pub(super) fn weighted(backends: &[BackendRef]) -> impl Iterator<Item = (&BackendRef, u32)> {
    backends
        .iter()
        .map(|backend| (backend, backend.weight.unwrap_or(1).min(RANDOM_RANGE)))
        .filter(|(_, weight)| *weight > 0)
}

pub(super) fn forward(route: ContributedRoute, pool: Option<&str>) -> ContributedRoute {
    match pool {
        Some(pool) => route.pool(pool),
        None => route.reject(RejectWith::BackendInvalid),
    }
}

/// Gives each route its share of the random numbers. They must be tried in this order.
pub(super) fn divide(shares: Vec<(ContributedRoute, u32)>) -> Vec<ContributedRoute> {
    let total: u64 = shares.iter().map(|(_, weight)| u64::from(*weight)).sum();
    let (mut sum, mut last_limit) = (0, 0);
    let share = |(route, weight): (ContributedRoute, u32)| {
        sum += u64::from(weight);
        if sum == total {
            return Some(route);
        }
        let limit = u32::try_from(sum * u64::from(RANDOM_RANGE) / total).ok()?;
        (std::mem::replace(&mut last_limit, limit) < limit)
            .then(|| route.set("when.random_below", limit))
    };
    shares.into_iter().filter_map(share).collect()
}
