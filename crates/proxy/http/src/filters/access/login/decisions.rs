//! What a route does with a user, and the workers' caches of that.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_auth::jwt::{TokenCache, TokenCacheKey};
use evenkeel_auth::login::Session;
use evenkeel_config::{Admission, RouteLogin};
use evenkeel_types::Reason;

use super::browser::{Frontend, unix_time};
use super::proof::{Proof, Secret};
use crate::filters::RequestContext;
use crate::type_map::PerWorker;

/// What one route has decided about one cookie.
pub(super) struct Decision {
    pub(super) user: String,
    /// The user in the access log.
    pub(super) logged_user: String,
    /// The header lines for targets, or why the user is rejected.
    pub(super) result: Result<Vec<u8>, Reason>,
    /// The `Set-Cookie` that replaces an outdated cookie.
    pub(super) new_cookie: Option<String>,
    pub(super) proof: Proof,
}

/// A worker's decisions, so that a request needs neither decryption nor an allocation.
#[derive(Default)]
struct Decisions(RefCell<TokenCache<Rc<Decision>>>);

impl PerWorker for Decisions {
    fn release(&self) {
        self.0.take();
    }
}

impl Decision {
    /// The cached decision for this key. Otherwise, `decide` returns one, and until when it holds.
    pub(super) fn cached(
        ctx: &RequestContext<'_>,
        key: TokenCacheKey,
        decide: impl FnOnce() -> Option<(Self, Duration)>,
    ) -> Option<Rc<Self>> {
        let cache = ctx.parse_ctx.worker_state.get::<Decisions>();
        let mut cache = cache.0.borrow_mut();

        let known = cache.find(&key, unix_time());
        if let Some(known) = known.filter(|known| known.proof.host == ctx.request.host_name()) {
            return Some(known);
        }

        let (decision, expires) = decide()?;
        let decision = Rc::new(decision);
        cache.store(key, expires, Rc::clone(&decision));
        Some(decision)
    }

    /// `None` if the session cannot decide the route's rules.
    pub(super) fn new(
        ctx: &RequestContext<'_>,
        front: &Frontend,
        rules: &RouteLogin,
        session: &Session,
        secret: Secret,
    ) -> Option<Self> {
        let result = match rules.admit(session) {
            Admission::Undecided => return None,
            Admission::Admitted(headers) => Ok(header_lines(ctx, front, &headers)),
            Admission::Rejected(reason, claim) => {
                warn_of_claim(ctx, front, reason, &claim);
                Err(reason)
            }
        };
        let host = ctx.request.host_name().to_owned();
        Some(Self {
            proof: Proof { login: front.name().to_owned(), host, secret },
            user: session.name().to_owned(),
            logged_user: session.user().to_owned(),
            result,
            new_cookie: None,
        })
    }
}

fn header_lines(
    ctx: &RequestContext<'_>,
    front: &Frontend,
    headers: &[(Box<str>, String)],
) -> Vec<u8> {
    let mut lines = Vec::new();
    for (name, value) in headers {
        // A value that a target would read as another one is not passed on.
        if !value.is_empty() && !value.contains(char::is_control) && value.trim() == value {
            lines.extend(format!("{name}: {value}\r\n").into_bytes());
            continue;
        }

        let detail = format!(
            "targets get no header {name} for a user, because its claim is missing, or is an \
             e-mail address that is not verified"
        );
        front.warn(ctx.parse_ctx.worker_state, Reason::LoginClaimMissing, &detail);
    }
    lines
}

/// A user with the wrong value is everyday business, but these often mean a wrong set-up.
fn warn_of_claim(ctx: &RequestContext<'_>, front: &Frontend, reason: Reason, claim: &str) {
    let detail = match reason {
        Reason::LoginClaimMissing if front.config.client.is_some() => format!(
            "the provider has sent no claim {claim:?} for a user; check `scopes`, and which claims \
             the provider gives this client"
        ),
        Reason::LoginEmailUnverified => {
            "the provider does not mark a user's address with `email_verified`".to_owned()
        }
        _ => return,
    };
    front.warn(ctx.parse_ctx.worker_state, reason, &detail);
}
