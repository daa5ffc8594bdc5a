//! Hides the values of headers that come from files or variables.

use std::collections::BTreeSet;

use evenkeel_admin_api::Explanation;
use evenkeel_config::{HIDDEN, Listener, Policies};

/// Looks for the values instead of the names, because `{header:NAME}` can copy a value to another
/// header or into a URL.
pub(super) fn hide(listener: &Listener, explanation: &mut Explanation) {
    let of_routes = listener.routes().iter().map(|route| &route.policies);
    let policies = of_routes.chain(listener.http().map(|http| &http.policies));
    let headers = policies.flat_map(Policies::secret_headers);
    let secrets: BTreeSet<_> = headers.map(|(_, value)| value.as_str()).collect();

    let Explanation { request_changes, answer_headers, summary, .. } = explanation;
    for line in request_changes.iter_mut().chain(answer_headers).chain([summary]) {
        // In this order, a secret is replaced before another that is its prefix.
        for secret in secrets.iter().rev() {
            *line = line.replace(secret, HIDDEN);
        }
    }
}
