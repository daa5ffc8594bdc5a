//! The fields of a client's head that routes and filters must not see, because no target gets them
//! and a rule would take them for verified.

use evenkeel_config::HeaderPatterns;
use evenkeel_http1::{Field, FieldKind, FieldName, HeaderScratch, RequestHead};

use crate::message::request_context::{ParseContext, RouteMatch};

/// Holds the fields that stay. It is allocated only for a request that has a hidden field.
pub(super) type KeptFields = Option<HeaderScratch>;

impl ParseContext<'_> {
    /// Before routing: hides the fields that `Connection` lists, and the certificates and the scheme
    /// that only the client vouches for.
    #[inline]
    pub(super) fn hide_dropped_fields<'r>(
        &self,
        request: &mut RequestHead<'r>,
        kept: &'r mut KeptFields,
    ) {
        let kinds = [FieldKind::Connection, FieldKind::ClientCert, FieldKind::XForwardedProto];
        if kinds.into_iter().any(|kind| request.kinds.has(kind)) {
            hide(request, kept, |field| match field.kind {
                FieldKind::Other => field.hop,
                FieldKind::ClientCert => self.verifies_clients() || !self.trusts_peer(),
                FieldKind::XForwardedProto => {
                    self.view.routes_by_forwarded_scheme && !self.trusts_peer()
                }
                _ => false,
            });
        }
    }

    /// After routing: hides the client's own copies of identity headers.
    #[inline]
    pub(super) fn hide_identity_headers<'r>(
        &self,
        request: &mut RequestHead<'r>,
        kept: &'r mut KeptFields,
        route_match: RouteMatch,
    ) {
        let names: &HeaderPatterns = self.view.identity_headers.of_route(route_match.index());
        let foreign = self.view.foreign_identities.of_route(route_match.index());
        if names.is_empty() && foreign.is_none() {
            return;
        }
        // A prefix such as `x-auth-*` may also match the header with the client's token.
        let is_credential = |name: &[u8]| {
            let http = &self.view.http;
            let policies = route_match.route(self.view).map_or(&http.policies, |own| &own.policies);
            let name = String::from_utf8_lossy(name).to_ascii_lowercase();
            policies.effective(http.jwt.as_ref()).is_credential(&name)
        };
        hide(request, kept, |field| {
            let name = FieldName::new(field.name);
            let is_identity = names.matches(name) || foreign.is_some_and(|more| more.matches(name));
            is_identity && !is_credential(field.name)
        });
    }
}

fn hide<'r>(
    request: &mut RequestHead<'r>,
    kept: &'r mut KeptFields,
    is_hidden: impl Fn(Field<'_>) -> bool,
) {
    if request.fields.iter().any(&is_hidden) {
        request.fields = request.fields.without(kept.get_or_insert_default(), is_hidden);
    }
}
