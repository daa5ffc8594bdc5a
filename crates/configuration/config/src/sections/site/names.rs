//! The names of a site's routes and pools. Users see them in logs, metrics and commands, so they are
//! a released interface.

use std::collections::HashMap;

use evenkeel_balance::hash_bytes;
use evenkeel_types::MAX_NAME_BYTES;

use super::SITE;
use super::address::SiteAddress;
use crate::CertificateName;
use evenkeel_policy::conditions::WHEN;
use evenkeel_policy::route_keys::ROUTE;
use evenkeel_schema::tree::Table;

/// The name of the main route and of its pool: `name`, or else the host. `None` if the header is
/// invalid.
pub(crate) fn of_site(header: &str, site: &Table) -> Option<String> {
    let host = SiteAddress::parse(header).ok()?.host;
    Some(of_host(&host, site))
}

/// [`of_site`] for a header that has been parsed.
pub(super) fn of_host(host: &CertificateName, site: &Table) -> String {
    written(site).unwrap_or_else(|| shortened(host.as_str().replace(['*', ':'], "_")))
}

/// The name of each further route and of its pool: `name`, or else `example.com_api` for `/api/**`.
/// Routes with the same path are numbered from the second on.
pub(crate) fn of_routes(site_name: &str, site: &Table) -> Vec<String> {
    let routes = site.get(SITE.route.name()).and_then(|routes| routes.data.as_array());
    let routes = routes.into_iter().flatten().filter_map(|route| route.data.as_table());

    let mut counts: HashMap<String, usize> = HashMap::new();
    let mut names = Vec::new();
    for route in routes {
        // A route with `name` counts too, so that naming one renames no other.
        let words = path_words(route).unwrap_or_else(|| "route".to_owned());
        let count = counts.entry(words.clone()).or_default();
        *count += 1;

        let number = if *count > 1 { format!("_{count}") } else { String::new() };
        names.push(
            written(route).unwrap_or_else(|| shortened(format!("{site_name}_{words}{number}"))),
        );
    }

    names
}

/// The name of the route for `redirect_from`.
pub(crate) fn of_redirect(site_name: &str) -> String {
    shortened(format!("{site_name}_redirect_from"))
}

/// The name of the route that redirects from HTTP to HTTPS.
pub(super) fn of_https_redirect(site_name: &str) -> String {
    shortened(format!("{site_name}_to_https"))
}

fn written(table: &Table) -> Option<String> {
    table.get(ROUTE.name.name())?.data.as_str().map(str::to_owned)
}

/// The letters and digits of its first path. Other conditions may hold secrets.
fn path_words(route: &Table) -> Option<String> {
    let when = route.get(ROUTE.when.name())?.data.as_table()?;
    let path = when.get(WHEN.path.name())?.data.strings().next()?;

    let words = path.split(|letter: char| !letter.is_ascii_alphanumeric());
    let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
    (!words.is_empty()).then(|| words.join("-"))
}

/// Replaces the end of a name that is too long by a hash.
fn shortened(name: String) -> String {
    if name.len() <= MAX_NAME_BYTES {
        return name;
    }

    let hash = format!("-{:08x}", hash_bytes(name.as_bytes()) >> 32);
    let kept = name.floor_char_boundary(MAX_NAME_BYTES - hash.len());
    format!("{}{hash}", &name[..kept])
}
