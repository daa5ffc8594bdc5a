//! The subrequest that asks a firewall about one request, and the meaning of its response.

use std::net::IpAddr;
use std::sync::Arc;

use evenkeel_config::{Firewall, FirewallProtocol, LargeBodies, RouteFirewall};
use evenkeel_http_filters::firewall::{BodyKind, Excerpt, Verdict, appsec};
use evenkeel_http1::{FieldName, Head, Method, Version, write_ip};
use evenkeel_state::{FirewallRecord, uptime};
use evenkeel_types::Reason;

use crate::body::endpoints::Message;
use crate::filters::services::subrequest::{add_resolved_client, append_client_fields};
use crate::filters::{FilterState, RequestContext, SuspendedRequest};
use crate::upstream::subrequest::{Subrequest, SubrequestResponse};

/// A response may exceed the request's body by this much. The server behind a firewall may echo that
/// body, and a challenge of CrowdSec has a large script.
const MAX_RESPONSE_BYTES: usize = 2 << 20;
/// The copy has its own host and framing.
const OMITTED_HEADERS: [&str; 4] = ["host", "content-length", "expect", "trailer"];
/// The copy has our conclusions in these. The application may still get the received values, so the
/// firewall gets those under other names.
const CLIENT_HEADERS: [&str; 5] =
    ["forwarded", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto", "x-real-ip"];

/// The firewall of one route.
#[derive(Debug)]
pub(super) struct Service {
    pub(super) config: RouteFirewall,
    pub(super) record: Arc<FirewallRecord>,
}

/// One request that is to be checked.
#[derive(Debug)]
pub(super) struct Check {
    pub(super) service: Arc<Service>,
    pub(super) client: Option<IpAddr>,
    /// The client's head, without the framing of its body.
    copy: Head,
    body_kind: BodyKind,
    /// The client's HTTP version as two digits.
    version: u8,
}

/// The value of `firewall` in the access log, for a request that was not checked in full.
#[derive(Debug, Clone, Copy)]
pub(crate) enum PartialCheck {
    BodyCut,
    HeadOnly,
    Unchecked,
}

impl Check {
    pub(super) fn new(service: Arc<Service>, ctx: &RequestContext<'_>) -> Self {
        let version = match ctx.request.version {
            _ if ctx.parse_ctx.is_http3 => 30,
            _ if ctx.parse_ctx.is_stream => 20,
            Version::Http11 => 11,
            Version::Http10 => 10,
        };

        let copy = copy_head(ctx);
        Self { service, client: ctx.client_ip(), body_kind: BodyKind::of(&copy), copy, version }
    }

    pub(super) fn firewall(&self) -> &Firewall {
        &self.service.config.service
    }

    pub(super) fn max_body_bytes(&self) -> usize {
        self.firewall().body_bytes as usize
    }

    /// The path as the client wrote it.
    pub(super) fn path(&self) -> &str {
        self.copy.target().split('?').next().unwrap_or_default()
    }

    /// The excerpt of a body with this declared length, if no byte has to be read for it.
    pub(super) fn excerpt_by_length(&self, length: Option<u64>) -> Option<Excerpt> {
        let excerpt = self.body_kind.excerpt_by_length(length, self.max_body_bytes())?;
        Some(self.apply_large_bodies(excerpt))
    }

    /// The excerpt of a body that begins with `bytes`.
    pub(super) fn excerpt(&self, bytes: Vec<u8>, is_complete: bool) -> Excerpt {
        if is_complete {
            return Excerpt::Whole(bytes);
        }
        self.apply_large_bodies(self.body_kind.excerpt_of_cut(bytes, self.max_body_bytes()))
    }

    /// Prepares a check without the request's body. A firewall would parse the missing body according to its
    /// type, and reject that as malformed, so it gets the type under another name.
    pub(super) fn omit_body(&mut self) {
        if !matches!(self.body_kind, BodyKind::Structured | BodyKind::Multipart(_)) {
            return;
        }

        let mut renamed = Head::default();
        for value in self.copy.get_all("content-type") {
            renamed.add("x-received-content-type", value);
        }
        self.copy.remove_if(|name| name.is("content-type"));
        self.copy.append(&renamed);
    }

    /// The head of the subrequest that has this body.
    pub(super) fn head(&self, body: &[u8]) -> Head {
        let firewall = self.firewall();
        let mut head = match firewall.protocol {
            FirewallProtocol::Http => self.copy.clone(),
            FirewallProtocol::Crowdsec => {
                let facts = appsec::Facts {
                    key: firewall.key.as_ref().map_or("", |key| &key.0),
                    path: &firewall.path,
                    client: self.client,
                    version: self.version,
                    has_body: !body.is_empty(),
                };
                appsec::request(&self.copy, facts)
            }
        };

        if !body.is_empty() || !matches!(head.method(), "GET" | "HEAD") {
            head.add_number("content-length", body.len() as u64);
        }
        head
    }

    pub(super) fn subrequest<'a>(&'a self, head: &'a Head, body: &'a [u8]) -> Subrequest<'a> {
        Subrequest {
            pool: &self.firewall().pool,
            method: Method::from_bytes(head.method().as_bytes()),
            message: Message { head, body },
            timeout: self.firewall().timeout,
            max_response_bytes: MAX_RESPONSE_BYTES + body.len(),
            is_safe: true,
        }
    }

    /// Reads the result of the subrequest. A failure is recorded, and gives `None`. So does a client that
    /// the firewall's fair queue sheds, but that is no failure.
    pub(super) fn verdict(&self, result: Result<SubrequestResponse, Reason>) -> Option<Verdict> {
        let cause = match result {
            Ok(SubrequestResponse { response, body }) => {
                let verdict = match self.firewall().protocol {
                    FirewallProtocol::Http => Verdict::of_status(response.status),
                    FirewallProtocol::Crowdsec => {
                        appsec::verdict(response.status, &body, self.copy.target())
                    }
                };
                match verdict {
                    Ok(verdict) => return Some(verdict),
                    Err(error) => error.to_string(),
                }
            }
            Err(Reason::QueueShed) if !self.passes_unchecked() => return None,
            Err(reason) => format!("pool {} gives no response ({reason})", self.firewall().pool),
        };

        self.service.record.handle_failure(cause, uptime());
        None
    }

    /// Whether a request without a verdict evades a firewall that is enforced.
    pub(super) fn passes_unchecked(&self) -> bool {
        self.service.config.is_enforced() && !self.service.config.fails_closed()
    }

    fn apply_large_bodies(&self, excerpt: Excerpt) -> Excerpt {
        match (excerpt, self.service.config.large_bodies) {
            (Excerpt::TooLarge, LargeBodies::Head) => Excerpt::Omitted,
            // The client chooses the type, and what follows a file may be fields of the form.
            (Excerpt::Beginning(_) | Excerpt::Omitted, LargeBodies::Reject)
                if self.body_kind != BodyKind::Stream =>
            {
                Excerpt::TooLarge
            }
            (excerpt, _) => excerpt,
        }
    }
}

impl PartialCheck {
    /// Takes the mark of a request, as a field of the access log.
    pub(crate) fn take_log_field(state: &mut FilterState) -> Option<(String, Vec<u8>)> {
        let value = match state.take()? {
            Self::BodyCut => "body-cut",
            Self::HeadOnly => "head-only",
            Self::Unchecked => "unchecked",
        };
        Some(("firewall".to_owned(), value.into()))
    }

    pub(super) fn mark(self, request: &mut SuspendedRequest<'_>) {
        request.state.insert(&request.shared.state, self);
    }
}

/// The request as the client wrote it, before any rule or rewrite.
fn copy_head(ctx: &RequestContext<'_>) -> Head {
    let request = ctx.request;
    let missing_path = if request.target.starts_with('?') { "/" } else { "" };

    let mut head = Head::default();
    head.start_request(request.method_text, format!("{missing_path}{}", request.target));
    // HTTP/1.0 needs no host, but the copy is in HTTP/1.1.
    head.add("host", if request.host.is_empty() { "localhost" } else { request.host });

    let client_header =
        |own: FieldName<'_>| CLIENT_HEADERS.iter().find(|name| own.is_read_as(name));
    append_client_fields(&mut head, ctx, &|own| {
        !OMITTED_HEADERS.iter().any(|name| own.is(name))
            && client_header(own).is_none()
            && !appsec::is_own_header(own)
    });
    for field in request.fields.iter() {
        if let Some(name) = client_header(FieldName::new(field.name)) {
            head.add(&format!("x-received-{name}"), field.value);
        }
    }

    add_plain_spellings(&mut head);
    add_resolved_client(&mut head, ctx);
    if let Some(client) = ctx.client_ip() {
        head.add_with("x-real-ip", |out| write_ip(out, client.to_canonical()));
    }
    head
}

/// Repeats a field such as `User_Agent` as `user-agent`, which is how many applications read it. nginx drops
/// the first spelling before its rules run. The parser has removed such spellings of the framing fields.
fn add_plain_spellings(head: &mut Head) {
    let plain =
        |byte: &u8| if byte.is_ascii_alphanumeric() { byte.to_ascii_lowercase() } else { b'-' };
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'-';

    let mut repeated = Head::default();
    for (name, value) in head.iter().filter(|(name, _)| !name.as_bytes().iter().all(is_plain)) {
        let spelling: String = name.as_bytes().iter().map(plain).map(char::from).collect();
        if !head.get_all(&spelling).any(|known| known == value) {
            repeated.add(&spelling, value);
        }
    }
    head.append(&repeated);
}
