//! Maps paths to handlers.

use std::fmt;
use std::sync::Arc;

use axum::Router;
use axum::http::{Method, Uri, header};
use axum::middleware::from_fn_with_state;
use axum::response::IntoResponse;
use axum::routing::MethodRouter;
use evenkeel_net::task::spawn;
use evenkeel_state::Registry;
use evenkeel_telemetry::metrics::MetricSink;
use evenkeel_types::Reason;

use crate::access::AdminAccess;
use crate::app::AppState;
use crate::audit::AuditLog;
use crate::control::{ApiRejection, ProcessControl};
use crate::extract::EmptyQuery;
use crate::handlers::configuration::{files, notifications, sites};
use crate::handlers::pool_changes::deployments;
use crate::handlers::{
    bans, certificates, cluster, configuration, events, explain, fleet, health, history, listing,
    log, pool_changes, revisions, routes, target_changes, target_origin, targets, traffic, vrrp,
};
use crate::middleware::authorize;
use crate::stats::history::TrafficHistory;
use crate::stats::tls_rates::TlsRates;
use crate::stats::transitions::TransitionCounters;
use crate::views::history_notes;
use crate::{dashboard, metrics, node_forwarding};

/// The API of a registry, whether or not it is served.
#[derive(Clone)]
pub struct AdminApi(Arc<AppState>);

impl AdminApi {
    /// Must be called within a tokio runtime: it starts small tasks that count transitions and
    /// handshakes until the API or the registry is dropped.
    pub fn new(
        registry: Arc<Registry>,
        control: Arc<dyn ProcessControl>,
        access: AdminAccess,
        audit: Arc<dyn AuditLog>,
    ) -> Self {
        let app = Arc::new(AppState::new(registry, control, access, audit));
        let counts = Arc::downgrade(&app.transitions);
        let events = app.registry.events();
        spawn(TransitionCounters::run(counts, Arc::downgrade(&app.registry), events.subscribe()));
        spawn(TlsRates::run(Arc::downgrade(&app.rates), Arc::downgrade(&app.registry)));
        spawn(TrafficHistory::run(Arc::downgrade(&app.history), Arc::downgrade(&app.registry)));
        spawn(AppState::watch_problems(Arc::downgrade(&app)));
        spawn(history_notes::run(Arc::downgrade(&app)));
        Self(app)
    }

    /// The router that serves the API.
    pub fn router(&self) -> Router {
        let paths = api_router();
        dashboard::routes(paths)
            .fallback(unknown_path)
            .method_not_allowed_fallback(wrong_method)
            .layer(from_fn_with_state(Arc::clone(&self.0), crate::durability::report))
            .layer(from_fn_with_state(Arc::clone(&self.0), authorize))
            .with_state(Arc::clone(&self.0))
    }

    /// The problems of this process, worst first.
    pub fn problems(&self) -> Vec<evenkeel_admin_api::Problem> {
        self.0.problems(&self.0.registry.snapshot())
    }

    /// The problems as they were last found, which is cheap enough to ask every second.
    pub fn known_problems(&self) -> Vec<evenkeel_admin_api::Problem> {
        self.0.monitor().ledger.open()
    }

    /// Passes the latest events and problems to the stored history, before the process ends.
    pub fn flush_history(&self) {
        history_notes::pass_on(&self.0, 0);
    }

    /// Serves the requests that other nodes of the cluster forward, until dropped.
    pub async fn serve_nodes(self) {
        let paths = api_router();
        node_forwarding::serve_nodes(
            Arc::clone(&self.0),
            paths.fallback(unknown_path).with_state(self.0),
        )
        .await;
    }

    /// Reports all metrics. With ten thousand targets, this takes a while.
    pub fn collect_metrics(&self, sink: &mut dyn MetricSink) {
        metrics::collect(&self.0, &self.0.registry.snapshot(), sink);
    }
}

impl fmt::Debug for AdminApi {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AdminApi")
    }
}

/// Defines `api_router`, and for tests `Operations`, the OpenAPI description of the same handlers.
macro_rules! api_routes {
    ($($path:literal => $($method:ident($($handler:ident)::+)),+;)*) => {
        fn api_router() -> Router<Arc<AppState>> {
            Router::new()$(.route($path, MethodRouter::new()$(.$method($($handler)::+))+))*
        }

        #[cfg(test)]
        #[derive(utoipa::OpenApi)]
        #[openapi(paths($($($($handler)::+,)+)*))]
        pub(crate) struct Operations;
    };
}

api_routes! {
    "/health" => get(health::health);
    "/ready" => get(health::ready);
    "/metrics" => get(metrics::show);
    "/api/v1/overview" => get(history::overview);
    "/api/v1/history" => get(history::history);
    "/api/v1/history/sites" => get(history::stored::sites);
    "/api/v1/history/sites/{site}" => get(history::stored::site);
    "/api/v1/reasons" => get(history::reasons);
    "/api/v1/reasons/classes" => get(history::reason_classes);
    "/api/v1/status" => get(listing::status);
    "/api/v1/listeners" => get(listing::listeners);
    "/api/v1/overview/routes" => get(routes::summaries);
    "/api/v1/routes" => get(routes::figures);
    "/api/v1/listeners/{listener}/routes" => get(routes::list), post(routes::add);
    "/api/v1/listeners/{listener}/routes/{route}" => get(routes::show), put(routes::put), patch(routes::patch), delete(routes::remove);
    "/api/v1/sites" => get(sites::list), post(sites::add);
    "/api/v1/sites/{site}" => get(sites::show), patch(sites::patch), delete(sites::remove);
    "/api/v1/password-hashes" => post(sites::hash_password);
    "/api/v1/certificates" => get(listing::certificates);
    "/api/v1/certificates/{certificate}/renew" => post(certificates::renew);
    "/api/v1/certificates/{certificate}/revoke" => post(certificates::revoke);
    "/api/v1/certificates/{certificate}/export" => post(certificates::export);
    "/api/v1/pools" => get(listing::pools);
    "/api/v1/pools/{pool}" => get(listing::pool), patch(pool_changes::edit);
    "/api/v1/pools/{pool}/affinity" => delete(pool_changes::end_affinity);
    "/api/v1/pools/{pool}/deployment" => get(deployments::show), post(deployments::start), patch(deployments::edit), delete(deployments::cancel);
    "/api/v1/pools/{pool}/pause" => post(deployments::pause);
    "/api/v1/pools/{pool}/resume" => post(deployments::resume);
    "/api/v1/pools/{pool}/wake" => post(pool_changes::sleep::wake);
    "/api/v1/pools/{pool}/origin" => get(target_origin::show);
    "/api/v1/pools/{pool}/targets" => get(targets::pool_targets), post(target_changes::add);
    "/api/v1/pools/{pool}/targets/{target}" => get(listing::target), patch(target_changes::edit), delete(target_changes::remove);
    "/api/v1/pools/{pool}/targets/{target}/drain" => post(target_changes::drain);
    "/api/v1/pools/{pool}/targets/{target}/probe" => post(target_changes::probe);
    "/api/v1/targets" => get(listing::targets);
    "/api/v1/clients" => get(traffic::clients);
    "/api/v1/connections" => get(traffic::connections), delete(traffic::close_served);
    "/api/v1/connections/{id}" => delete(traffic::close);
    "/api/v1/bans" => get(bans::list), post(bans::add), delete(bans::remove);
    "/api/v1/cache/purge" => post(traffic::cache::purge);
    "/api/v1/slow" => get(traffic::slow_requests::slow);
    "/api/v1/tail" => get(events::tail::tail);
    "/api/v1/explain" => post(explain::explain);
    "/api/v1/vrrp" => get(vrrp::list);
    "/api/v1/vrrp/{name}/give-up" => post(vrrp::give_up);
    "/api/v1/nodes" => get(cluster::nodes);
    "/api/v1/agents" => get(cluster::agents);
    "/api/v1/endpoints" => get(cluster::endpoints);
    "/api/v1/links" => get(cluster::links);
    "/api/v1/agents/{id}/move" => post(cluster::move_agent);
    "/api/v1/agents/{id}/drain" => post(cluster::drain_agent);
    "/api/v1/agents/{id}/enable" => post(cluster::enable_agent);
    "/api/v1/node/drain" => post(cluster::drain_node);
    "/api/v1/node/enable" => post(cluster::enable_node);
    "/api/v1/events" => get(events::events);
    "/api/v1/log" => get(log::show), put(log::set), delete(log::reset);
    "/api/v1/config" => get(configuration::show), put(configuration::replace);
    "/api/v1/config/files" => get(files::list);
    "/api/v1/config/files/{file}" => put(files::replace);
    "/api/v1/reload" => post(configuration::reload);
    "/api/v1/revisions" => get(revisions::list);
    "/api/v1/rollback" => post(revisions::rollback);
    "/api/v1/confirm" => post(revisions::confirm);
    "/api/v1/fleet" => get(fleet::show);
    "/api/v1/fleet/config" => get(fleet::config), put(fleet::apply);
    "/api/v1/fleet/changes/{id}" => get(fleet::change);
    "/api/v1/fleet/nodes/{node}" => delete(fleet::forget);
    "/api/v1/notify/test" => post(notifications::send_test);
    "/api/v1/notify/mutes/{site}" => put(notifications::mute), delete(notifications::unmute);
    "/api/v1/upgrade" => post(configuration::upgrade);
    "/api/v1/openapi.json" => get(describe);
}

/// This description.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/openapi.json", operation_id = "describe", tag = "status",
    responses((status = 200, description = "OpenAPI 3.1", content_type = "application/json"))))]
async fn describe(_: EmptyQuery) -> impl IntoResponse {
    // A test generates the file from the handlers and types, so utoipa is not part of the binary.
    ([(header::CONTENT_TYPE, "application/json")], include_str!("../../../../docs/openapi.json"))
}

async fn unknown_path(uri: Uri) -> ApiRejection {
    let message =
        format!("there is nothing at {:?}; GET /api/v1/openapi.json lists all paths", uri.path());
    ApiRejection::not_found(message).at("path")
}

async fn wrong_method(method: Method, uri: Uri) -> ApiRejection {
    ApiRejection::new(Reason::WrongMethod, format!("{} does not support {method}", uri.path()))
        .at("method")
}
