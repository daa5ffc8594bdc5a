//! Applies the snippets that the nginx importer has read.

use std::collections::BTreeMap;

use evenkeel_config::Table;
use evenkeel_config::contribution::ContributedRoute;
use evenkeel_config::key;
use evenkeel_import::{HeaderChange, LocationPath, Snippet, SnippetResponse};
use evenkeel_translation::fail_closed::is_supported;
use evenkeel_translation::{Path, When};

use super::variables::{USER, template};
use crate::objects::Object;
use crate::spec::ingress::Ingress;

/// Those to which `add_header` applies without `always`.
const SUCCESS_STATUSES: &str = "200-201,204,206,301-304,307-308";

/// What an auth service gets anyway.
const AUTH_HEADERS: [(&str, &str); 6] = [
    ("x-forwarded-method", "{method}"),
    ("x-forwarded-uri", "{path}{query}"),
    ("x-original-method", "{method}"),
    ("x-original-url", "{scheme}://{authority}{path}{query}"),
    ("x-original-url", "{scheme}://{host}{path}{query}"),
    ("x-real-ip", "{client_ip}"),
];

#[derive(Debug, thiserror::Error)]
pub(super) enum SnippetError {
    #[error(transparent)]
    Directive(#[from] evenkeel_import::Error),
    #[error("a location needs a server-snippet, hosts without wildcards, and a supported path")]
    Location,
    #[error("auth-snippet may only set the headers that describe the request")]
    Auth,
}

/// A block of nginx, with the `server` around it.
#[derive(Clone, Copy)]
pub(super) struct Blocks<'s> {
    pub(super) server: Option<&'s Snippet>,
    pub(super) own: Option<&'s Snippet>,
}

pub(super) fn read(
    name: &str,
    text: &str,
    ingress: &Object<Ingress>,
) -> Result<Snippet, SnippetError> {
    let snippet = Snippet::read(name, text, &|text| template(text, ingress))?;

    // Locations are tried before all other routes, and so must not match the hosts of others.
    let rules = &ingress.spec.rules;
    let has_exact_hosts = !rules.is_empty()
        && rules.iter().all(|rule| !rule.host.is_empty() && !rule.host.starts_with('*'));
    for location in &snippet.locations {
        let path = match location.path.clone() {
            LocationPath::Exact(path) | LocationPath::Prefix(path) => Path::Exact(path),
            LocationPath::Regex(regex) => Path::Regex(regex),
        };
        if name != "server-snippet"
            || !has_exact_hosts
            || !is_supported(&When { path, ..When::default() })
        {
            return Err(SnippetError::Location);
        }
    }

    let mut headers = snippet.headers.iter();
    let only_restates =
        headers.all(|one| AUTH_HEADERS.contains(&(one.name.as_str(), one.value.as_str())));
    if name == "auth-snippet" && (snippet.is_guard() || !only_restates) {
        return Err(SnippetError::Auth);
    }
    Ok(snippet)
}

pub(super) fn restricts_nothing(text: &str) -> bool {
    let Ok(mut snippet) = Snippet::read("", text, &|_| Some(String::new())) else { return false };
    snippet.locations.retain(|location| location.content.is_guard());
    !snippet.is_guard()
}

impl<'s> Blocks<'s> {
    /// A `return` of the server runs first.
    pub(super) fn response(self) -> Option<&'s SnippetResponse> {
        self.server.into_iter().chain(self.own).find_map(|block| block.response.as_ref())
    }

    /// The template of ingress-nginx sets `proxy-body-size` in each location, so that annotation
    /// comes between the two blocks.
    pub(super) fn max_body_size(self, annotation: Option<&'s str>) -> Option<&'s str> {
        let of_block = |block: Option<&'s Snippet>| block?.max_body_size.as_deref();
        of_block(self.own).or(annotation).or(of_block(self.server))
    }

    /// The networks that its rules admit. Those of the inner block replace those of the server.
    pub(super) fn admitted(self) -> Option<Vec<String>> {
        let networks =
            self.own.into_iter().chain(self.server).find_map(|block| block.admitted.as_ref())?;
        Some(networks.iter().map(ToString::to_string).collect())
    }

    pub(super) fn allow(self, route: ContributedRoute) -> ContributedRoute {
        match self.admitted() {
            Some(networks) => route.set(key!("allow"), networks),
            None => route,
        }
    }

    /// `has_password`: whether the route has basic authentication.
    pub(super) fn headers(
        self,
        has_password: bool,
        mut route: ContributedRoute,
    ) -> ContributedRoute {
        let own = self.own.iter().flat_map(|block| &block.headers);
        let is_added = |change| matches!(change, HeaderChange::Add | HeaderChange::AddOnSuccess);
        let adds_own = own.clone().any(|one| is_added(one.change));

        // A block inherits no directive of a kind that it has itself, and each has `proxy_set_header`.
        let inherited = self.server.iter().flat_map(|block| &block.headers);
        let inherited = inherited.filter(|one| {
            one.change != HeaderChange::SetProxied && !(adds_own && is_added(one.change))
        });

        let mut tables = BTreeMap::<_, BTreeMap<_, _>>::new();
        for header in inherited.chain(own) {
            tables
                .entry(header.change)
                .or_default()
                .insert(header.name.as_str(), header.value.as_str());
        }

        for (change, headers) in tables {
            route = match change {
                HeaderChange::SetReceived | HeaderChange::SetProxied => {
                    headers.into_iter().fold(route, |route, (name, value)| match value {
                        USER if has_password => route.set(key!("basic_auth.user_header"), name),
                        USER => route.set_request_header(name, ""),
                        _ => route.set(&format!("{}.{name}", key!("headers.request.set")), value),
                    })
                }
                HeaderChange::Set => {
                    route.set(key!("headers.response.set"), Table::from_iter(headers))
                }
                HeaderChange::Add => {
                    route.set(key!("headers.response.add"), Table::from_iter(headers))
                }
                HeaderChange::AddOnSuccess => {
                    let rule = Table::new()
                        .with("status", SUCCESS_STATUSES)
                        .with("add", Table::from_iter(headers));
                    route.set(key!("headers.response.by_status"), [rule])
                }
            };
        }
        route
    }
}

pub(super) fn respond(response: &SnippetResponse, route: ContributedRoute) -> ContributedRoute {
    match response {
        SnippetResponse::Redirect(status, to) => {
            route.set(key!("redirect.status"), *status).set(key!("redirect.to"), to.as_str())
        }
        SnippetResponse::Fixed(status, body) => route.respond(*status, body),
    }
}
