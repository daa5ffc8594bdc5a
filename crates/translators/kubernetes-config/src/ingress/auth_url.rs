//! Translates `auth-url`, and the annotations that belong to it.

use evenkeel_config::ObjectName;
use evenkeel_config::contribution::{
    ContributedPool, ContributedRoute, escape_template, object_name,
};
use evenkeel_config::key;

use super::annotations::Annotations;
use super::values::is_made_of;
use super::variables;
use crate::output::Output;
use crate::service_url::AuthUrl;

/// As in nginx, where it is the default of `proxy_read_timeout`.
const TIMEOUT: &str = "60s";

impl AuthUrl {
    /// Its path, if an Ingress could serve it and it has only one spelling.
    pub(super) fn ingress_path(&self) -> Option<&str> {
        let path = self.target.split('?').next()?;
        let is_plain = is_made_of(path, "/-._") && !path.contains("/.") && !path.contains("//");
        (is_plain && [80, 443].contains(&self.port)).then_some(path)
    }

    /// The pool of the Service or the other host that it names.
    pub(super) fn pool(&self, annotations: &Annotations<'_>, output: &mut Output<'_>) -> String {
        let Self { has_tls, port, .. } = *self;
        let host = self.host.as_str();
        let with_tls = |pool: ContributedPool| {
            if has_tls {
                pool.set(key!("tls.server_name"), host.trim_end_matches('.'))
            } else {
                pool
            }
        };
        if let [service, namespace, "svc", ..] = host.split('.').collect::<Vec<_>>()[..]
            && let Ok(backend) = output.services.find(
                &ObjectName::new(namespace, service),
                &port.to_string(),
                &["TCP"],
            )
        {
            return output.service_pool(backend, if has_tls { host } else { "" }, with_tls);
        }

        let scheme = if has_tls { "https" } else { "http" };
        let name = object_name(&format!(
            "{}_auth_{scheme}_{host}_{port}",
            annotations.ingress.namespace()
        ));
        let pool = ContributedPool::new(&name).object(&annotations.ingress.id.to_string());
        output.add_pool(&name, with_tls(pool.targets([format!("{host}:{port}")])));
        name
    }

    pub(super) fn apply(
        &self,
        annotations: &Annotations<'_>,
        pool: &str,
        mut route: ContributedRoute,
    ) -> ContributedRoute {
        for (key, value) in [
            (key!("forward_auth.pool"), pool),
            (key!("forward_auth.host"), &self.authority),
            (key!("forward_auth.path"), &self.target),
            (key!("forward_auth.timeout"), TIMEOUT),
            (key!("headers.request.set.x-original-url"), "{scheme}://{authority}{path}{query}"),
            (key!("headers.request.set.x-original-method"), "{method}"),
            (key!("headers.request.set.x-auth-request-redirect"), "{path}{query}"),
        ] {
            route = route.set(key, value);
        }
        if annotations.has_any("auth-method") {
            route = route.set(key!("headers.request.set.x-original-uri"), "{path}{query}");
        }
        if let Some(headers) =
            annotations.list("auth-response-headers").filter(|list| !list.is_empty())
        {
            route = route.set(key!("forward_auth.copy_headers"), headers);
        }

        let Some(signin) = annotations.get("auth-signin").filter(|url| !url.is_empty()) else {
            return route;
        };
        match login(annotations, signin) {
            Some(login) => route.set(key!("forward_auth.login"), login),
            None => route.invalid("auth-signin", "it has a variable that is not translated"),
        }
    }
}

fn login(annotations: &Annotations<'_>, signin: &str) -> Option<String> {
    let login = variables::template(signin, annotations.ingress)?;
    let name = annotations.get("auth-signin-redirect-param").filter(|name| !name.is_empty());
    let parameter = format!("{}=", name.unwrap_or("rd"));
    if signin.split(['?', '&']).any(|part| part.starts_with(&parameter)) {
        return Some(login);
    }

    let separator = if signin.contains('?') { '&' } else { '?' };
    Some(format!("{login}{separator}{}{{encoded_url}}", escape_template(&parameter)))
}
