//! Translates the variables of nginx in annotations.

use evenkeel_config::contribution::escape_template;

/// The variables of nginx that a location may have; longer ones come first.
const VARIABLES: [(&str, &str); 9] = [
    ("$scheme://$host$escaped_request_uri", "{encoded_url}"),
    ("$scheme://$http_host$escaped_request_uri", "{encoded_url}"),
    ("$escaped_request_uri", "{encoded_uri}"),
    ("$request_uri", "{path}{query}"),
    ("$request_method", "{method}"),
    ("$best_http_host", "{host}"),
    ("$http_host", "{host}"),
    ("$host", "{host}"),
    ("$scheme", "{scheme}"),
];

/// The template for a URL with variables of nginx; `None` if one is unknown.
pub(super) fn template(mut url: &str) -> Option<String> {
    let mut template = String::new();
    while let Some(at) = url.find('$') {
        template.push_str(&escape_template(&url[..at]));
        let (ours, rest) = VARIABLES
            .iter()
            .find_map(|(name, ours)| Some((ours, url[at..].strip_prefix(name)?)))?;
        template.push_str(ours);
        url = rest;
    }
    Some(template + &escape_template(url))
}
