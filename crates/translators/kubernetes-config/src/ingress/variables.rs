//! Translates the variables of nginx in annotations.

use evenkeel_config::contribution::escape_template;
use evenkeel_translation::syntax::{hash_input, split_variable};

use crate::objects::Object;
use crate::spec::ingress::Ingress;

/// Stands for `$remote_user`. It is no variable of ours, so it is valid only where it is replaced.
pub(super) const USER: &str = "{user}";

/// The template for a text with variables of nginx; `None` if one is unknown.
pub(super) fn template(text: &str, ingress: &Object<Ingress>) -> Option<String> {
    let text = text.replace("$uri$is_args$args", "$request_uri");
    let mut parts = text.split('$');
    let mut template = escape_template(parts.next()?);
    for part in parts {
        let (name, rest) = split_variable(part)?;
        template.push_str(&variable(name, ingress)?);
        template.push_str(&escape_template(rest));
    }

    // This is a parameter of a URL, so all of it is encoded. It also keeps the port.
    let urls = ["{scheme}://{host}{encoded_uri}", "{scheme}://{authority}{encoded_uri}"];
    Some(urls.into_iter().fold(template, |template, url| template.replace(url, "{encoded_url}")))
}

/// The `hash_by` for `upstream-hash-by`; `None` if a variable is unknown.
pub(super) fn hash_inputs(text: &str) -> Option<Vec<String>> {
    let mut inputs = Vec::new();
    let text = text.replace("${request_uri}", "${uri}${args}").replace("$request_uri", "$uri$args");
    for part in text.split('$').skip(1) {
        inputs.push(match split_variable(part)?.0 {
            "proxy_protocol_addr" => "client-ip".to_owned(),
            "best_http_host" => "host".to_owned(),
            "arg_" | "cookie_" | "http_" => return None,
            other => hash_input(other)?,
        });
    }
    (!inputs.is_empty()).then_some(inputs)
}

fn variable(name: &str, ingress: &Object<Ingress>) -> Option<String> {
    let ours = match name {
        "host" | "server_name" => "{host}",
        "http_host" | "best_http_host" => "{authority}",
        "scheme" | "pass_access_scheme" => "{scheme}",
        "request_uri" => "{path}{query}",
        "escaped_request_uri" => "{encoded_uri}",
        "uri" => "{path}",
        "request_method" => "{method}",
        "remote_addr" => "{client_ip}",
        "remote_user" => USER,
        "req_id" => "{request_id}",
        "request_id" => "{new_request_id}",
        "namespace" => ingress.namespace(),
        "ingress_name" => &ingress.id.name.name,
        "service_name" | "service_port" => return of_service(name, &ingress.spec),
        _ => return Some(format!("{{header:{}}}", name.strip_prefix("http_")?.replace('_', "-"))),
    };
    Some(ours.to_owned())
}

/// `None` if the Ingress has different backends.
fn of_service(name: &str, ingress: &Ingress) -> Option<String> {
    let paths = ingress.rules.iter().flat_map(|rule| &rule.http.paths);
    let mut backends = paths.map(|path| &path.backend).chain(&ingress.default_backend);
    let first = backends.next()?;
    let service = first.service.as_ref().filter(|_| backends.all(|other| other == first))?;

    match name {
        "service_name" => Some(escape_template(&service.name)),
        _ => service.port.number.map(|number| number.to_string()),
    }
}
