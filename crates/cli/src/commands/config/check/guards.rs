//! `evenkeel check --guards`: what the URLs of each site need.

use std::collections::HashMap;
use std::fmt::Write;

use evenkeel_config::edit::RouteKeys;
use evenkeel_config::{Config, GuardEffect, Listener, OtherUrl, Route, other_urls};

use crate::output::sanitize;

/// A longer URL does not move the remarks of the other rows.
const MAX_URL_WIDTH: usize = 40;

/// A URL, and what is said about it.
type Row = (String, String);

/// The three parts of one site's report.
#[derive(Default)]
struct SiteReport {
    needs: Vec<Row>,
    closed: Vec<Row>,
    open: Vec<Row>,
}

/// The report for all sites.
pub(super) fn report(config: &Config) -> String {
    let mut text = String::new();
    for listener in &config.listeners {
        write_listener(listener, &mut text);
    }

    if text.is_empty() {
        return "The configuration has no sites. Outside of sites, a guard protects only its own route.\n".to_owned();
    }
    text.pop();
    text
}

fn write_listener(listener: &Listener, text: &mut String) {
    let routes = listener.routes();
    let mut sites = HashMap::<&str, SiteReport>::new();

    for route in routes {
        if let Some(site) = site_of(route) {
            sites.entry(site).or_default().needs.push((urls_of(route), needs_of(route, listener)));
        }
    }

    for other in other_urls(routes, listener.jwt(), true) {
        let [guarded, route] = [other.guarded, other.route].map(|index| &*routes[index]);
        let Some(report) = site_of(route).and_then(|site| sites.get_mut(site)) else { continue };

        let rows = if matches!(other.effect, GuardEffect::Open(_)) {
            &mut report.open
        } else {
            &mut report.closed
        };
        rows.push((other.url.clone(), describe(&other, guarded)));
    }

    for site in routes.iter().filter(|route| route.is_site()).filter_map(|route| site_of(route)) {
        let Some(report) = sites.get(site) else { continue };

        let _ = writeln!(text, "Site {site}, on listener {}", listener.name);
        write_rows("These URLs need:", &report.needs, text);
        write_rows("These further URLs get 403:", &report.closed, text);
        write_rows("These URLs reach guarded content without its guard:", &report.open, text);
        text.push('\n');
    }
}

fn site_of(route: &Route) -> Option<&str> {
    route.site.as_ref().map(|site| site.name.as_str())
}

fn urls_of(route: &Route) -> String {
    if route.when.is_handed_over {
        return format!("(handed over to {})", route.label);
    }

    let mut text = route.when.path.as_ref().map_or_else(|| "/**".to_owned(), ToString::to_string);
    let keys = RouteKeys::of(route);
    let conditions = keys.json().get("when").and_then(|when| when.as_object());

    for (name, value) in conditions.into_iter().flatten() {
        if !["host", "path"].contains(&name.as_str()) {
            let _ = write!(text, " {name}={value}");
        }
    }
    text
}

fn needs_of(route: &Route, listener: &Listener) -> String {
    if route.action.rejects_all() {
        return "always rejected".to_owned();
    }

    let mut keys = route.guard_keys();
    if listener.jwt().is_some_and(|jwt| !jwt.is_optional) && route.inherits_jwt() {
        keys.insert(0, "the listener's jwt");
    }
    if listener.access.groups().next().is_some() {
        keys.insert(0, "the listener's address rules");
    }

    if !route.policies.next_route.is_empty() {
        keys.push("what its next route needs, if it hands the request over");
    }

    if keys.is_empty() { "nothing".to_owned() } else { keys.join(", ") }
}

fn describe(other: &OtherUrl, guarded: &Route) -> String {
    let OtherUrl { path, key, .. } = other;
    let guard = format!("`{key}` of {}", urls_of(guarded));

    match other.effect {
        GuardEffect::ClosedAsDelivered => {
            format!("leads to {path}, which is delivered behind {guard}")
        }
        GuardEffect::ClosedAsWritten => {
            format!("leads to {path}, which {guard} also protects at the target")
        }
        GuardEffect::Open(cause) => {
            let cause = cause.as_str().replace("this route", "the guarded route");
            format!("leads to {path} without {guard}: {cause}")
        }
    }
}

fn write_rows(heading: &str, rows: &[Row], text: &mut String) {
    let Some(longest) = rows.iter().map(|(url, _)| url.chars().count()).max() else { return };
    let width = longest.min(MAX_URL_WIDTH);

    let _ = writeln!(text, "  {heading}");
    for (url, remark) in rows {
        let _ = writeln!(text, "    {}", sanitize(&format!("{url:width$}  {remark}")));
    }
}
