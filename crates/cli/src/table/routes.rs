//! The table of `status routes`.

use evenkeel_admin_api::RouteFigures;
use evenkeel_telemetry::humanize::{count, latency};

use super::{Columns, PLAIN, TableStyle, number, render, text};

/// Routes of any listeners.
pub(crate) fn routes(routes: &[RouteFigures], table_style: TableStyle) -> String {
    let columns: Columns<RouteFigures, _> = [
        (text("LISTENER"), |route| route.listener.clone()),
        (text("ROUTE").elastic(), |route| route.route.clone()),
        (number("REQUESTS"), |route| count(route.requests)),
        (number("2XX").drop_order(2), |route| count(route.answers.successful)),
        (number("3XX").drop_order(1), |route| count(route.answers.redirection)),
        (number("4XX").drop_order(4).kept_when_piped(), |route| count(route.answers.client_error)),
        (number("5XX"), |route| count(route.answers.server_error)),
        (number("P50").drop_order(3), |route| latency(route.latency.p50_us, route.latency.count)),
        (number("P99"), |route| latency(route.latency.p99_us, route.latency.count)),
    ];
    render(table_style, columns, routes, |_| PLAIN)
}
