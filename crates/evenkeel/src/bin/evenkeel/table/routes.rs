//! The table of `status routes`.

use evenkeel_admin_api::RouteFigures;
use evenkeel_telemetry::humanize::{count, latency};

use super::{PLAIN, TableStyle, number, render, text};

/// Routes of any listeners.
pub(crate) fn routes(routes: &[RouteFigures], table_style: TableStyle) -> String {
    let columns = [
        text("LISTENER"),
        text("ROUTE").elastic(),
        number("REQUESTS"),
        number("2XX").drop_order(2),
        number("3XX").drop_order(1),
        number("4XX").drop_order(4).kept_when_piped(),
        number("5XX"),
        number("P50").drop_order(3),
        number("P99"),
    ];
    let row = |route: &RouteFigures| {
        let cells = [
            route.listener.clone(),
            route.route.clone(),
            count(route.requests),
            count(route.answers.successful),
            count(route.answers.redirection),
            count(route.answers.client_error),
            count(route.answers.server_error),
            latency(route.latency.p50_us, route.latency.count),
            latency(route.latency.p99_us, route.latency.count),
        ];
        (PLAIN, cells)
    };
    render(table_style, columns, routes.iter().map(row))
}
