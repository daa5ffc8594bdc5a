//! What a session keeps in order to ask the provider whether its user is still welcome (RFC 6749 §6).

use std::fmt;
use std::time::Duration;

use data_encoding::BASE64URL_NOPAD;
use serde::{Deserialize, Serialize};

use super::identity::Identity;
use super::seal::{Seed, derive};

/// For a provider that does not say when its tokens expire.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(300);
/// Some tokens outlast the session, whose user would then never be checked.
const MAX_LIFETIME: Duration = Duration::from_secs(3_600);
/// 132 random bits.
const ID_CHARS: usize = 22;
/// No renewal has a higher generation.
const LOGOUT_GENERATION: u32 = u32::MAX;

/// A refresh token, and when it must be used.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The same for all renewals of one login.
    pub(super) id: String,
    /// Counts the renewals.
    pub(super) generation: u32,
    /// In seconds since the Unix epoch.
    pub(super) expires: u64,
    pub(super) subject: String,
    /// Identifies the connected nodes, one of which has got this token.
    pub holder: u64,
    /// The provider's userinfo endpoint has described this user before.
    pub has_userinfo: bool,
    /// `None` in a cookie that has no room for it.
    pub token: Option<String>,
}

/// What a response of the token endpoint says about the next renewal.
#[derive(Default)]
pub struct GrantTerms {
    pub(super) refresh_token: Option<String>,
    pub(super) expires_in: Option<Duration>,
}

/// What a logout remembers of a session. Without a grant, a session has only one cookie.
pub fn session_id(cookie: &str, grant: Option<&Grant>) -> String {
    match grant {
        Some(grant) => grant.id.clone(),
        None => BASE64URL_NOPAD.encode(&derive(cookie.as_bytes(), &["session"])[..16]),
    }
}

impl Grant {
    /// `None` if the provider has sent no refresh token. `now` is the time since the Unix epoch.
    pub fn new(
        terms: &GrantTerms,
        identity: &Identity,
        holder: u64,
        now: Duration,
        seed: Seed,
    ) -> Option<Self> {
        Some(Self {
            id: seed.text("grant").chars().take(ID_CHARS).collect(),
            generation: 0,
            expires: terms.expires(now),
            subject: identity.text("sub")?.to_owned(),
            holder,
            has_userinfo: false,
            token: Some(terms.refresh_token.clone()?),
        })
    }

    /// The grant after a renewal. A provider that does not rotate its refresh tokens may send none.
    #[must_use]
    pub fn renewed(&self, terms: &GrantTerms, holder: u64, now: Duration) -> Self {
        Self {
            generation: self.generation.saturating_add(1),
            expires: terms.expires(now),
            holder,
            token: terms.refresh_token.clone().or_else(|| self.token.clone()),
            ..self.clone()
        }
    }

    /// When it must be renewed, since the Unix epoch.
    pub fn expires(&self) -> Duration {
        Duration::from_secs(self.expires)
    }

    /// Its user, without any other claim than `sub`.
    pub fn identity(&self) -> Identity {
        Identity::of_subject(&self.subject)
    }

    /// Whether it belongs to this user.
    pub fn is_for(&self, identity: &Identity) -> bool {
        identity.text("sub") == Some(&self.subject)
    }

    pub(super) fn logged_out(id: String, now: Duration) -> Self {
        Self {
            id,
            generation: LOGOUT_GENERATION,
            expires: now.as_secs(),
            subject: String::new(),
            holder: 0,
            has_userinfo: false,
            token: None,
        }
    }

    pub(super) fn is_logged_out(&self) -> bool {
        self.generation == LOGOUT_GENERATION
    }
}

impl GrantTerms {
    /// Rounded up, so that a new token is never due at once.
    fn expires(&self, now: Duration) -> u64 {
        let lifetime = self.expires_in.unwrap_or(DEFAULT_LIFETIME).min(MAX_LIFETIME);
        now.as_secs() + lifetime.as_secs() + 1
    }
}

impl fmt::Debug for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Grant({})", self.generation)
    }
}
