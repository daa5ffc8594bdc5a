//! Translates the filters of HTTPRoute and GRPCRoute.

use std::collections::BTreeMap;

use evenkeel_config::Table;
use evenkeel_config::contribution::{ContributedRoute, RejectWith, escape_regex, escape_template};
use evenkeel_config::key;
use evenkeel_translation::Path;

use super::backends::{Backends, NO_EXTENSIONS};
use super::external_auth;
use super::listeners::{Listener, Mode};
use crate::kind::ObjectId;
use crate::spec::routes::{Cors, Filter, HeaderModifier, Mirror, UrlChange};

const DEFAULT_CORS_MAX_AGE: u32 = 5;
const MAX_CORS_MAX_AGE: u32 = 30 * 24 * 60 * 60;
const NEEDS_PREFIX: &str = "replacePrefixMatch needs a match of type PathPrefix";

/// What the filters of one match depend on.
pub(super) struct Filters<'f, 'b, 'o> {
    pub(super) route: &'o ObjectId,
    pub(super) listener: &'f Listener<'o>,
    pub(super) path: &'f Path,
    pub(super) backends: &'f mut Backends<'b, 'o>,
    /// Collects what is not supported.
    pub(super) notices: &'f mut Vec<String>,
}

impl Filters<'_, '_, '_> {
    /// `action` applies unless a filter responds.
    pub(super) fn apply<'a>(
        &mut self,
        mut route: ContributedRoute,
        filters: impl Iterator<Item = &'a Filter>,
        action: impl FnOnce(ContributedRoute) -> ContributedRoute,
    ) -> ContributedRoute {
        let (mut request, mut response) = (HeaderRules::default(), HeaderRules::default());
        let (mut mirrors, mut redirect) = (Vec::new(), None);
        let mut has_auth = false;
        for filter in filters {
            match filter.kind.as_str() {
                "RequestHeaderModifier" => request.add(&filter.request_header_modifier),
                "ResponseHeaderModifier" => response.add(&filter.response_header_modifier),
                "RequestMirror" => mirrors.push(&filter.request_mirror),
                "RequestRedirect" => redirect = Some(&filter.request_redirect),
                "URLRewrite" => route = self.rewrite(route, &filter.url_rewrite),
                "CORS" => route = cors(route, &filter.cors),
                "ExternalAuth" if std::mem::replace(&mut has_auth, true) => {
                    return route.invalid("filters", "a request can pass only one ExternalAuth");
                }
                "ExternalAuth" => {
                    let Some(auth) = &filter.external_auth else {
                        return route
                            .invalid("filters", "ExternalAuth needs the field externalAuth");
                    };
                    match self.backends.pool(self.route, &auth.backend_ref, self.listener) {
                        Some(pool) => route = external_auth::apply(auth, &pool, route),
                        None => return route.reject(RejectWith::BackendInvalid),
                    }
                }
                // It may be a guard, so it must not be skipped.
                "ExtensionRef" => {
                    self.notices.push(NO_EXTENSIONS.to_owned());
                    return route.reject(RejectWith::BackendInvalid);
                }
                other => {
                    return route
                        .invalid("filters", &format!("the type {other:?} is not supported"));
                }
            }
        }
        route = response.apply(route, key!("headers.response"));
        match redirect {
            Some(redirect) => self.redirect(route, redirect),
            None => action(self.mirror(request.apply(route, key!("headers.request")), &mirrors)),
        }
    }

    /// Empty for `/`.
    fn prefix(&self) -> Option<&str> {
        match self.path {
            Path::Any => Some(""),
            Path::Prefix(prefix) => Some(prefix),
            _ => None,
        }
    }

    fn rewrite(&self, mut route: ContributedRoute, change: &UrlChange) -> ContributedRoute {
        if let Some(hostname) = &change.hostname {
            route = route.set(key!("rewrite.host"), escape_template(hostname));
        }
        let Some(path) = &change.path else { return route };
        let (regex, to) = match (&path.replace_full_path, &path.replace_prefix_match, self.prefix())
        {
            (Some(full), ..) => ("^.*$".to_owned(), full.as_str()),
            (None, Some(new), Some(old)) => match (old, new.trim_end_matches('/')) {
                ("", "") => return route,
                ("", new) => return route.set(key!("rewrite.add_prefix"), new),
                (old, "") => return route.set(key!("rewrite.strip_prefix"), old),
                // `strip_prefix` with `add_prefix` would add a slash to the prefix itself.
                (old, new) => (
                    format!("^/+{}", escape_regex(old.trim_start_matches('/')).replace('/', "/+")),
                    new,
                ),
            },
            _ => return route.invalid("filters", NEEDS_PREFIX),
        };
        route
            .set(key!("rewrite.regex.match"), regex)
            .set(key!("rewrite.regex.to"), escape_template(to))
    }

    fn redirect(&self, mut route: ContributedRoute, change: &UrlChange) -> ContributedRoute {
        let own = if self.listener.mode == Some(Mode::Https) { "https" } else { "http" };
        let (scheme, usual_port) = match change.scheme.as_deref().unwrap_or(own) {
            "http" => ("http", 80),
            "https" => ("https", 443),
            _ => return route.invalid("filters", "a scheme must be http or https"),
        };
        let port = change.port.unwrap_or(if change.scheme.is_some() {
            usual_port
        } else {
            self.listener.spec.port
        });
        let port = if port == usual_port { String::new() } else { format!(":{port}") };
        let host = change.hostname.as_deref().map_or_else(|| "{host}".to_owned(), escape_template);
        let mut path = "{path}".to_owned();
        if let Some(change) = &change.path {
            match (&change.replace_full_path, &change.replace_prefix_match, self.prefix()) {
                (Some(full), ..) => {
                    path = format!("/{}", escape_template(full.trim_start_matches('/')));
                }
                (None, Some(new), Some(old)) => {
                    for (key, prefix) in [
                        (key!("redirect.strip_prefix"), old),
                        (key!("redirect.add_prefix"), new.trim_end_matches('/')),
                    ] {
                        if !prefix.is_empty() {
                            route = route.set(key, prefix);
                        }
                    }
                }
                _ => return route.invalid("filters", NEEDS_PREFIX),
            }
        }
        route
            .set(key!("redirect.to"), format!("{scheme}://{host}{port}{path}{{query}}"))
            .set(key!("redirect.status"), change.status_code.unwrap_or(302))
    }

    /// A mirror whose backend is invalid is left out.
    fn mirror(&mut self, route: ContributedRoute, mirrors: &[&Mirror]) -> ContributedRoute {
        let mut pools: Vec<String> = Vec::new();
        let mut share = None;
        for mirror in mirrors {
            let Some(pool) = self.backends.pool(self.route, &mirror.backend_ref, self.listener)
            else {
                continue;
            };
            if *share.get_or_insert(percent(mirror)) != percent(mirror) {
                let message = format!(
                    "the mirrors of a rule must have the same percentage, so {:?} gets no requests",
                    mirror.backend_ref.name
                );
                self.notices.push(message);
            } else if !pools.contains(&pool) {
                pools.push(pool);
            }
        }
        let Some((percent, (first, others))) = share.zip(pools.split_first()) else { return route };
        let route =
            route.set(key!("mirror.pool"), first.as_str()).set(key!("mirror.percent"), percent);
        if others.is_empty() { route } else { route.set(key!("mirror.also"), others.to_vec()) }
    }
}

fn percent(mirror: &Mirror) -> u32 {
    let of_fraction = mirror.fraction.as_ref().map(|fraction| {
        let denominator = u64::from(fraction.denominator.unwrap_or(100).max(1));
        u32::try_from((u64::from(fraction.numerator) * 100).div_ceil(denominator)).unwrap_or(100)
    });
    mirror.percent.or(of_fraction).unwrap_or(100).min(100)
}

fn cors(mut route: ContributedRoute, cors: &Cors) -> ContributedRoute {
    if cors.allow_origins.is_empty() {
        return route;
    }
    let has_any = |list: &[String]| list.iter().any(|entry| entry == "*");
    let origins = if has_any(&cors.allow_origins) {
        vec!["*://*".to_owned()]
    } else {
        cors.allow_origins.clone()
    };
    route = route
        .set(key!("cors.origins"), origins)
        .set(key!("cors.credentials"), cors.allow_credentials);
    // An empty list allows only what browsers send without asking.
    for (key, list, safelisted) in [
        (key!("cors.methods"), &cors.allow_methods, &["GET", "HEAD", "POST"][..]),
        (key!("cors.headers"), &cors.allow_headers, &["accept"]),
        (key!("cors.expose"), &cors.expose_headers, &[]),
    ] {
        route = match (list.is_empty(), safelisted.is_empty()) {
            (true, false) => route.set(key, safelisted.to_vec()),
            (false, _) if !has_any(list) => route.set(key, list.clone()),
            _ => route,
        };
    }
    route.set(
        key!("cors.max_age"),
        format!("{}s", cors.max_age.unwrap_or(DEFAULT_CORS_MAX_AGE).clamp(1, MAX_CORS_MAX_AGE)),
    )
}

/// The effect of several modifiers in a row, by header name.
#[derive(Default)]
struct HeaderRules(BTreeMap<String, HeaderRule>);

enum HeaderRule {
    Set(String),
    Add(String),
    Remove,
}

impl HeaderRules {
    fn add(&mut self, modifier: &HeaderModifier) {
        for name in &modifier.remove {
            self.0.insert(name.to_ascii_lowercase(), HeaderRule::Remove);
        }
        // Of entries with the same name, only the first counts.
        for header in modifier.set.iter().rev() {
            self.0.insert(
                header.name.to_ascii_lowercase(),
                HeaderRule::Set(escape_template(&header.value)),
            );
        }
        for header in &modifier.add {
            let (name, value) = (header.name.to_ascii_lowercase(), escape_template(&header.value));
            let rule = match self.0.remove(&name) {
                None => HeaderRule::Add(value),
                Some(HeaderRule::Remove) => HeaderRule::Set(value),
                Some(HeaderRule::Set(first)) => HeaderRule::Set(format!("{first},{value}")),
                Some(HeaderRule::Add(first)) => HeaderRule::Add(format!("{first},{value}")),
            };
            self.0.insert(name, rule);
        }
    }

    fn apply(self, route: ContributedRoute, key: &str) -> ContributedRoute {
        if self.0.is_empty() {
            return route;
        }
        let (mut set, mut add, mut remove) = (Vec::new(), Vec::new(), Vec::new());
        for (name, rule) in self.0 {
            match rule {
                HeaderRule::Set(value) => set.push((name, value)),
                HeaderRule::Add(value) => add.push((name, value)),
                HeaderRule::Remove => remove.push(name),
            }
        }
        let rules =
            Table::new().with("set", Table::from_iter(set)).with("add", Table::from_iter(add));
        route.set(key, if remove.is_empty() { rules } else { rules.with("remove", remove) })
    }
}
