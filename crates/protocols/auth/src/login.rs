//! The client's side of OpenID Connect: the authorization code flow (Core 1.0 §3.1, RFC 9700), and the
//! session that results from it.
//!
//! ```text
//! browser ──page──▶ Attempt, sealed into `state` ──▶ provider ──code, state──▶ Callback
//! Callback ──code──▶ provider ──▶ Tokens ──▶ Identity ──claims in use──▶ Session, sealed into a cookie
//! ```
//!
//! Nothing is stored between these steps, so any process with the same [`SealingKeys`] can take the
//! next one. Only the [`Renewals`] of refresh tokens and the logouts need a table.
//!
//! A login without a provider has a [`PasswordForm`], and keeps a [`UserProof`] in its cookie.

mod attempt;
mod form;
mod grant;
mod identity;
mod internal_url;
mod logout_hint;
mod metadata;
mod password;
mod renewals;
mod seal;
mod session;
#[cfg(test)]
mod tests;
mod tokens;

use evenkeel_types::Reason;

pub use attempt::{Attempt, Callback, Prompt, local_target};
pub use grant::{Grant, GrantTerms, session_id};
pub use identity::Identity;
pub use logout_hint::LogoutHint;
pub use metadata::{AuthMethod, Metadata};
pub use password::{PasswordForm, ProofPurpose, Ticket, UserProof, form_token};
pub use renewals::{RENEWAL_TIMEOUT, RENEWAL_WAIT, Renewals, SessionRecord, Standing};
pub use seal::{Binding, SealingKeys, Seed};
pub use session::{ClaimTest, Session};
pub use tokens::{Refresh, TokenRequest, Tokens};

/// The scope that asks for a refresh token (Core §11).
pub const OFFLINE_SCOPE: &str = "offline_access";

/// This balancer as a provider knows it.
#[derive(Clone, Copy)]
pub struct Client<'c> {
    /// The `client_id`.
    pub id: &'c str,
    /// `None` for a public client.
    pub secret: Option<&'c str>,
    /// The scopes that it asks for.
    pub scopes: &'c [String],
    /// It also asks for `offline_access`, without which some providers send no refresh token.
    pub is_offline: bool,
}

/// What a browser keeps of a login.
pub struct CompletedLogin {
    /// Sent with every request.
    pub session: Session,
    /// `None` if the provider has no logout.
    pub logout_hint: Option<LogoutHint>,
}

/// Why a login cannot be completed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{detail}")]
pub struct LoginError {
    /// What the user sees.
    pub reason: Reason,
    /// What the operator sees. It has no credentials, and nothing about the user.
    pub detail: String,
}

impl LoginError {
    /// An error with this reason.
    pub fn new(reason: Reason, detail: impl Into<String>) -> Self {
        Self { reason, detail: detail.into() }
    }

    /// The provider has sent something that a client must reject.
    pub fn invalid(detail: impl Into<String>) -> Self {
        Self::new(Reason::LoginInvalid, detail)
    }
}

/// A text of the provider, shortened and escaped for a message.
fn quoted(text: &str) -> String {
    format!("{:?}", format!("{text:.200}"))
}
