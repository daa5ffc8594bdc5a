//! Explains how a request would be handled, by running the proxy's own decision code and describing
//! the results.
//!
//! Nothing is sent, leased or counted. Without a running process, the registry is that of a freshly
//! started process whose targets are all up.

mod find_listener;
mod head_diff;
mod input;
mod pool;
mod secrets;

use std::net::{IpAddr, Ipv4Addr};
use std::rc::Rc;
use std::sync::Arc;

use evenkeel_admin::ExplainError;
use evenkeel_admin_api::{
    Explain, ExplainedRoute, Explanation, MissedRoute, Outcome, Requirement, Setting, ShadowedRoute,
};
use evenkeel_config::{AccessList, Config, Service, conditions_text};
use evenkeel_http::{ErrorFormat, ExplainRequest, ExplainedAction, ScriptSamples};
use evenkeel_http1::Method;
use evenkeel_route::{RouteConditions, RouteMismatches};
use evenkeel_state::{
    AffinityKey, ListenerView, Pool, PoolSplit, Registry, RouteAction, RouteClient, TlsInfo, Worker,
};
use evenkeel_types::{BindAddr, ClientAddr, ListenerName, Reason, TargetAddr, WorkerId};

use evenkeel_telemetry::access_log::LogBatch;
use input::{ExplainInput, HttpRequest};
use pool::SelectionInput;

/// Maximum number of non-matching routes that are explained. More would not fit on a screen.
const MAX_ROUTES: usize = 8;
const INTERNAL_ROUTE: &str = "The route is internal: only a target's X-Accel-Redirect reaches it";

/// Explains what would become of a request with this configuration, if every target were up.
///
/// # Errors
/// If the request to explain is invalid.
pub fn explain(config: Config, request: &Explain) -> Result<Explanation, ExplainError> {
    explain_with_samples(config, request, &ScriptSamples::default())
}

/// The same, with the bodies and responses that the request's scripts are to get.
///
/// # Errors
/// If the request to explain is invalid.
pub fn explain_with_samples(
    config: Config,
    request: &Explain,
    samples: &ScriptSamples,
) -> Result<Explanation, ExplainError> {
    let bound: Vec<_> =
        config.listeners.iter().map(|one| (one.name.clone(), one.bind.clone())).collect();
    let registry = Registry::with_filters(1, config, 0, None, evenkeel_http::compile_filters);
    for host in names(&registry.snapshot().config) {
        // Any address will do, since nothing connects to it.
        registry.discovery().resolved(&host, vec![IpAddr::V4(Ipv4Addr::LOCALHOST)]);
    }
    registry.flush();
    let mut explanation = explain_in(&registry, &bound, 0, request, Some(samples))?;
    if let Some(pool) = &mut explanation.pool {
        pool.targets.iter_mut().for_each(|target| target.state = None);
        explanation.assumed.push("all targets are up".to_owned());
    }
    Ok(explanation)
}

fn names(config: &Config) -> Vec<String> {
    let targets = config.pools.iter().flat_map(|pool| {
        let listed = pool.targets.iter().map(|target| &target.address);
        listed.chain(&pool.emergency)
    });
    let names = targets.filter_map(|address| match address {
        TargetAddr::Name { host, .. } => Some(host.to_string()),
        TargetAddr::Ip(_) | TargetAddr::Unix(_) | TargetAddr::Agent(_) => None,
    });
    names.collect()
}

/// Explains how a request would be handled right now. `bound` holds the addresses of each listener,
/// and `seed` drives random choices. Scripts do not run, since they may reveal their secrets to a caller
/// of the API.
pub(crate) fn explain_with(
    registry: &Registry,
    bound: &[(ListenerName, Vec<BindAddr>)],
    seed: u64,
    request: &Explain,
) -> Result<Explanation, ExplainError> {
    explain_in(registry, bound, seed, request, None)
}

fn explain_in(
    registry: &Registry,
    bound: &[(ListenerName, Vec<BindAddr>)],
    seed: u64,
    explain_request: &Explain,
    samples: Option<&ScriptSamples>,
) -> Result<Explanation, ExplainError> {
    let client = input::client(&explain_request.from).map_err(ExplainError::Request)?;
    let requested = ExplainInput::parse(explain_request).map_err(ExplainError::Request)?;
    let snapshot = registry.snapshot();
    let listeners = snapshot.config.listeners.iter().map(|listener| {
        let known = bound.iter().find(|(name, _)| *name == listener.name);
        (&**listener, known.map_or(&listener.bind[..], |(_, at)| &at[..]))
    });
    let listeners: Vec<_> = listeners.collect();
    let (listener, assumed) =
        find_listener::find(&listeners, &requested, &explain_request.listener)
            .map_err(ExplainError::Listener)?;
    // A temporary worker that is not one of the real ones and counts nothing.
    let worker = Rc::new(Worker::new(WorkerId(0), registry, seed, LogBatch::new(None)));
    let removed = || ExplainError::Listener("the listener is being removed".to_owned());
    let view = worker.view(&listener.name).ok_or_else(removed)?;
    let mut explanation = empty_explanation(&listener.name);
    explanation.assumed.extend(assumed);
    if explain_request.from.is_empty() {
        explanation.assumed.push("the client is 127.0.0.1".to_owned());
    }
    let context = ExplainContext {
        worker: &worker,
        view: &view,
        client,
        samples,
        dialect: ErrorFormat::Native,
    };
    if context.admits(&mut explanation) {
        match &requested {
            ExplainInput::Http(request) => {
                context.http(request, &explain_request.alpn, &mut explanation);
                secrets::hide(&context.view.config, &mut explanation);
            }
            ExplainInput::Tls { host, .. } => {
                context.stream(Some(host), &explain_request.alpn, &mut explanation);
            }
            ExplainInput::Tcp(_) => context.stream(None, &explain_request.alpn, &mut explanation),
            ExplainInput::Udp(_) => {
                explanation.assumed.push("the client has no flow yet".to_owned());
                context.plain(view.default_pool().ok_or(Reason::NoRoute), &mut explanation);
            }
        }
    }
    Ok(explanation)
}

fn empty_explanation(listener: &ListenerName) -> Explanation {
    Explanation {
        outcome: Outcome::Refuse,
        status: None,
        reason: None,
        summary: String::new(),
        listener: listener.to_string(),
        route: None,
        routes_before: Vec::new(),
        more_routes_before: 0,
        shadowed_routes: Vec::new(),
        requirements: Vec::new(),
        request_changes: Vec::new(),
        answer_headers: Vec::new(),
        mirror: None,
        compress: None,
        effects: Vec::new(),
        pool: None,
        limits: Vec::new(),
        assumed: Vec::new(),
    }
}

/// The listener that receives a request, and the client that sends it.
struct ExplainContext<'s> {
    worker: &'s Rc<Worker>,
    samples: Option<&'s ScriptSamples>,
    view: &'s ListenerView,
    client: ClientAddr,
    /// The format of error responses, which depends on the route.
    dialect: ErrorFormat,
}

impl ExplainContext<'_> {
    /// Whether the client may connect.
    fn admits(&self, explanation: &mut Explanation) -> bool {
        let access = &self.view.config.access;
        let ip = self.client.ip();
        let is_met = access.admits(ip);
        if let Some(ip) = ip.filter(|_| *access != AccessList::default()) {
            let state = format!("{} of the listener", access.rule(ip));
            explanation.requirements.push(Requirement { key: "access".to_owned(), is_met, state });
        }
        if !is_met {
            self.reject(Reason::AddressDenied, explanation);
        } else if self.worker.bans.contains(&self.view.config, ip) {
            self.reject(Reason::ClientBanned, explanation);
            return false;
        }
        is_met
    }

    fn http(&self, request: &HttpRequest, alpn: &[String], explanation: &mut Explanation) {
        let tls = self.view.config.tls.as_ref();
        if tls.is_some_and(|tls| tls.clients.is_some()) {
            explanation.assumed.push("the client has a valid certificate".to_owned());
        }
        if request.is_host_assumed {
            explanation.assumed.push(format!("the host is {}", input::DEFAULT_HOST));
        }
        let tls_info = tls.map(|_| assumed_tls_info(self.view, &request.host, alpn));
        let explain_request = ExplainRequest {
            worker: self.worker,
            view: self.view,
            client: self.client,
            tls: tls_info.as_ref(),
            head: &request.head,
            max_routes: MAX_ROUTES,
            samples: self.samples,
        };
        let explained = match evenkeel_http::explain(&explain_request) {
            Ok(explained) => explained,
            Err(reason) => return self.reject(reason, explanation),
        };
        self.route(explained.route, &explained.mismatches, explanation);
        let shadowed = explained.shadowed.iter().map(|(index, guards)| ShadowedRoute {
            name: self.view.config.routes()[*index].label.to_string(),
            guards: guards.iter().map(|key| (*key).to_owned()).collect(),
        });
        explanation.shadowed_routes = shadowed.take(MAX_ROUTES).collect();
        let requirements = explained.requirements.into_iter().map(|one| Requirement {
            key: one.key.to_owned(),
            is_met: one.is_met,
            state: one.state,
        });
        explanation.requirements.extend(requirements);
        explanation.answer_headers = head_diff::lines(&explained.response);
        let routed =
            ExplainContext { dialect: explained.error_format, client: explained.client, ..*self };
        match explained.action {
            ExplainedAction::Reject(reason) => {
                routed.reject(reason, explanation);
                let route = explained.route.map(|index| &self.view.config.routes()[index]);
                if reason == Reason::NoRoute && route.is_some_and(|route| route.policies.internal) {
                    explanation.summary = INTERNAL_ROUTE.into();
                }
            }
            ExplainedAction::File(file) => {
                explanation.outcome = Outcome::Respond;
                explanation.summary = format!("the balancer {file}");
            }
            ExplainedAction::LocalResponse(status, to) => {
                explanation.outcome = Outcome::Respond;
                explanation.status = Some(status);
                explanation.summary = match to {
                    Some(to) => format!("the client is redirected to {to} with {status}"),
                    None => format!("the balancer responds with {status}"),
                };
            }
            ExplainedAction::Pool(pool, affinity_key) => {
                explanation.request_changes = head_diff::changes(&request.head, &explained.request);
                if let Some(RouteAction::PoolSplit(split)) =
                    explained.route.map(|index| &self.view.routes[index].action)
                {
                    explanation.assumed.extend(describe_split(split, &pool, affinity_key));
                }
                let method = Method::from_bytes(request.method.as_bytes());
                pool::explain(
                    &routed,
                    &pool,
                    SelectionInput { affinity_key, method: Some(method), route: explained.route },
                    explanation,
                );
                for (key, value) in explained.effects {
                    // The API has fields of their own for two of them.
                    match key {
                        "mirror" => explanation.mirror = Some(value),
                        "compress" => explanation.compress = Some(value),
                        _ => explanation.effects.push(Setting { key: key.to_owned(), value }),
                    }
                }
            }
        }
    }

    /// A connection whose bytes are relayed. `host`: the one in its TLS hello.
    fn stream(&self, host: Option<&String>, alpn: &[String], explanation: &mut Explanation) {
        let input = evenkeel_tcp::ConnectionInfo {
            host: host.cloned(),
            protocols: alpn.to_vec(),
            client: self.client.ip(),
            random: 0,
        };
        let (route, pool) = evenkeel_tcp::match_route(self.view, &input);
        self.route(route, &self.view.table.mismatches(&input, route, MAX_ROUTES), explanation);
        self.plain(pool, explanation);
    }

    fn plain(&self, pool: Result<&Arc<Pool>, Reason>, explanation: &mut Explanation) {
        match pool {
            Ok(pool) => pool::explain(self, pool, SelectionInput::default(), explanation),
            Err(reason) => self.reject(reason, explanation),
        }
    }

    fn route(
        &self,
        found: Option<usize>,
        passed_over: &RouteMismatches,
        explanation: &mut Explanation,
    ) {
        let routes = self.view.config.routes();
        explanation.route = found.and_then(|index| routes.get(index)).map(|route| ExplainedRoute {
            name: route.label.to_string(),
            when: conditions_text(&route.when),
            origin: route.origin.as_ref().map(ToString::to_string),
        });
        let missed = |(index, unmet): &(usize, RouteConditions)| MissedRoute {
            name: routes[*index].label.to_string(),
            unmet: conditions_text(unmet),
        };
        explanation.routes_before = passed_over.routes.iter().map(missed).collect();
        explanation.more_routes_before = passed_over.others;
    }

    fn reject(&self, reason: Reason, explanation: &mut Explanation) {
        let is_http = matches!(self.view.config.service, Service::Http(_));
        explanation.outcome = Outcome::Refuse;
        explanation.status = is_http.then(|| self.dialect.status(reason));
        explanation.reason = Some(reason.as_str().to_owned());
        explanation.summary = reason.meaning().trim_end_matches('.').to_owned();
    }
}

/// Why a request got the pool `chosen`, unless its cookie decided.
fn describe_split(split: &PoolSplit, chosen: &Pool, key: Option<AffinityKey>) -> Vec<String> {
    if matches!(key, Some(AffinityKey::Target(_) | AffinityKey::Outdated(_))) {
        return Vec::new();
    }
    let avoided = split.avoided().filter(|pool| pool.name() != chosen.name()).map(|pool| {
        format!("pool {} has no healthy target, so the others take its share", pool.name())
    });
    let share = format!("its share of the split is pool {}", chosen.name());
    std::iter::once(share).chain(avoided).collect()
}

/// The TLS parameters that a modern client would negotiate.
fn assumed_tls_info(view: &ListenerView, host: &str, alpn: &[String]) -> TlsInfo {
    let auth = view.handshake(host).and_then(|(_, handshake)| handshake.client_auth());
    let client = auth
        .map(|auth| RouteClient { authority: auth.fingerprint.clone(), ..RouteClient::default() });

    let is_name = !host.is_empty() && host.trim_matches(['[', ']']).parse::<IpAddr>().is_err();
    TlsInfo {
        version: Some("1.3"),
        server_name: is_name.then(|| host.to_ascii_lowercase()),
        protocol: alpn.first().cloned(),
        ja4: None,
        identity: None,
        route_client: client.map(Box::new),
    }
}

#[cfg(test)]
mod tests;
