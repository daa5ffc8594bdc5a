//! Admits only requests whose connection had the handshake that their route asks for, and describes
//! client certificates in the headers of ingress-nginx.

use std::sync::Arc;

use evenkeel_config::{ClientAuth, Handshake, HostHandshake};
use evenkeel_http_filters::HeaderRules;
use evenkeel_http1::{FieldName, Head};
use evenkeel_state::RouteClient;
use evenkeel_types::Reason;

use crate::filters::{
    CompileContext, Explanation, Filter, FilterState, Flow, Phase, RequestContext, Stop,
};

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    Some(Box::new(RequiredHandshake(ctx.policies()?.handshake.clone()?)))
}

#[derive(Debug)]
struct RequiredHandshake(Arc<HostHandshake>);

impl Filter for RequiredHandshake {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead, Phase::RequestTrailers]
    }

    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        head: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        // The request for a host with passthrough has come on the connection of another host.
        let auth = self.0.handshake.client_auth().ok_or(Reason::Misdirected)?;

        let verified = verify(auth, ctx);
        if let (Err(Reason::ClientCertificateMissing), Some(page)) = (verified, &auth.error_page) {
            state.response_fields(ctx.parse_ctx.buffers).add("location", page);
            return Err(Stop::Respond(302));
        }

        head.remove_if(|name| self.drops_trailer(name));
        let Some(RouteClient { identity: Some(identity), escaped_certificate, .. }) = verified?
        else {
            head.add("ssl-client-verify", "NONE");
            return Ok(Flow::Continue);
        };

        head.add("ssl-client-verify", "SUCCESS");
        head.add("ssl-client-subject-dn", &identity.subject);
        head.add("ssl-client-issuer-dn", &identity.issuer);
        if auth.is_forwarded {
            head.add("ssl-client-cert", escaped_certificate);
        }
        Ok(Flow::Continue)
    }

    fn drops_trailer(&self, name: FieldName<'_>) -> bool {
        HeaderRules::removes("ssl-client-*", name)
    }

    fn explain(&self, ctx: &RequestContext<'_>, _: &FilterState, out: &mut Explanation) {
        match &self.0.handshake {
            Handshake::Passthrough => out.require(
                "tls",
                false,
                "connections for this host are passed through to the pool",
            ),
            Handshake::ClientAuth(auth) => {
                out.require(
                    "tls",
                    verify(auth, ctx).is_ok(),
                    "clients are asked for a certificate",
                );
            }
        }
    }
}

fn verify<'r>(
    auth: &ClientAuth,
    ctx: &RequestContext<'r>,
) -> Result<Option<&'r RouteClient>, Reason> {
    let client = ctx.parse_ctx.tls.and_then(|tls| tls.route_client.as_deref());
    let client = client.filter(|client| client.authority == auth.fingerprint);
    if client.is_none() && ctx.parse_ctx.view.config.tls.is_some() {
        // The handshake was for another host, or the authority has changed since.
        return Err(Reason::Misdirected);
    }

    let identity = client.and_then(|client| client.identity.as_ref());
    if identity.is_none() && auth.is_required {
        return Err(Reason::ClientCertificateMissing);
    }

    let subject = identity.map_or("", |identity| &identity.subject);
    if auth.subject.as_ref().is_some_and(|regex| !regex.matches(subject.as_bytes())) {
        return Err(Reason::ClientCertificateRefused);
    }
    Ok(client)
}
