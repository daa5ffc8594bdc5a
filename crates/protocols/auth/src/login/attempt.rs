//! The authorization request, and the response with which the browser returns.

use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::BASE64URL_NOPAD;
use evenkeel_types::Reason;
use serde::{Deserialize, Serialize};

use super::seal::{Binding, SealingKeys, Seed, derive};
use super::{Client, LoginError, Metadata, OFFLINE_SCOPE, form, quoted};

const PURPOSE: &str = "state";
/// Enough to register, or to reset a password.
const LIFETIME: Duration = Duration::from_secs(3_600);
/// With the code, the callback must stay below the 8 KiB that servers commonly accept.
const MAX_TARGET_BYTES: usize = 3_000;

/// A login that has begun. The browser carries it in `state`, so each tab has its own.
#[derive(Clone, Serialize, Deserialize)]
pub struct Attempt {
    /// The nonce and the code verifier are derived from it.
    secret: String,
    /// A hash of the browser's cookie.
    browser: String,
    began: u64,
    target: String,
    /// The host at which it has begun, if the login has a `host` of its own that the browser passes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// An earlier attempt has failed in a way that another one may cure.
    #[serde(rename = "retry")]
    pub is_retry: bool,
    /// It asks for the scope `offline_access`, although the configuration does not.
    #[serde(default)]
    pub adds_offline_scope: bool,
}

/// Whether the provider shows its form.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Prompt {
    /// Unless the user has a session there.
    IfNeeded,
    /// Always, so that the user can choose another account.
    Always,
    /// Never; it returns with an error instead.
    Never,
}

/// The query with which a browser returns (RFC 6749 §4.1.2).
#[derive(Default)]
pub struct Callback {
    state: Option<String>,
    pub(super) code: Option<String>,
    issuer: Option<String>,
    error: Option<String>,
    description: Option<String>,
}

impl Attempt {
    /// `target` is the path and query that the browser has asked for, and `browser` its cookie.
    pub fn new(target: &str, browser: &[u8], now: Duration, seed: Seed) -> Self {
        Self {
            secret: seed.text("attempt"),
            browser: hash(browser),
            began: now.as_secs(),
            target: local_target(target).to_owned(),
            host: None,
            is_retry: false,
            adds_offline_scope: false,
        }
    }

    /// Where the browser goes afterwards. It begins with a slash, but maybe with two, so it must follow
    /// the origin in a `Location`.
    pub fn target(&self) -> &str {
        &self.target
    }

    /// Whether the browser with this cookie has begun it, and not too long ago.
    pub fn belongs_to(&self, browser: &[u8], now: Duration) -> bool {
        self.browser == hash(browser)
            && now.saturating_sub(Duration::from_secs(self.began)) < LIFETIME
    }

    /// The value of `state`; `None` only if the cipher fails.
    pub fn seal(&self, keys: &SealingKeys, binding: Binding<'_>, seed: Seed) -> Option<String> {
        keys.seal(PURPOSE, binding, self, seed)
    }

    /// The URL of the authorization request (Core §3.1.2.1), with PKCE (RFC 7636).
    pub fn url(
        &self,
        metadata: &Metadata,
        client: Client<'_>,
        redirect_uri: &str,
        state: &str,
        prompt: Prompt,
    ) -> String {
        let (mut scope, nonce) = (client.scopes.join(" "), self.nonce());
        if client.is_offline {
            scope.extend([" ", OFFLINE_SCOPE]);
        }
        let challenge = hash(self.verifier().as_bytes());
        let mut parameters = vec![
            ("response_type", "code"),
            ("client_id", client.id),
            ("redirect_uri", redirect_uri),
            ("scope", &scope),
            ("state", state),
            ("nonce", &nonce),
            ("code_challenge", &challenge),
            ("code_challenge_method", "S256"),
        ];

        match prompt {
            Prompt::IfNeeded => {}
            // Google does not offer `login`, and others reject `select_account`.
            Prompt::Always if metadata.is_google() => parameters.push(("prompt", "select_account")),
            Prompt::Always => parameters.push(("prompt", "login")),
            Prompt::Never => parameters.push(("prompt", "none")),
        }
        form::add_to_url(&metadata.authorization_endpoint, &parameters)
    }

    pub(super) fn nonce(&self) -> String {
        BASE64URL_NOPAD.encode(&derive(self.secret.as_bytes(), &["nonce"]))
    }

    pub(super) fn verifier(&self) -> String {
        BASE64URL_NOPAD.encode(&derive(self.secret.as_bytes(), &["verifier"]))
    }
}

impl Callback {
    /// `None` if a parameter is repeated (RFC 6749 §3.1).
    pub fn parse(query: &str) -> Option<Self> {
        let mut callback = Self::default();
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            let slot = match &*name {
                "state" => &mut callback.state,
                "code" => &mut callback.code,
                "iss" => &mut callback.issuer,
                "error" => &mut callback.error,
                "error_description" => &mut callback.description,
                _ => continue,
            };
            if slot.replace(value.into_owned()).is_some() {
                return None;
            }
        }
        Some(callback)
    }

    /// The attempt that it responds to; `None` unless that was sealed for this place.
    pub fn attempt(&self, keys: &SealingKeys, binding: Binding<'_>) -> Option<Attempt> {
        keys.open(PURPOSE, binding, self.state.as_deref()?)
    }

    /// Whether a provider has only said that it must see the user first (Core §3.1.2.6).
    pub fn only_needs_user(&self) -> bool {
        self.error.as_ref().is_some_and(|error| error.ends_with("_required"))
    }

    /// The authorization code.
    ///
    /// # Errors
    /// If the provider reports an error, or another provider has responded (RFC 9207 §2.4).
    pub fn code(&self, metadata: &Metadata) -> Result<&str, LoginError> {
        let is_expected = match &self.issuer {
            Some(issuer) => metadata.is_issuer(issuer),
            None => !metadata.names_issuer,
        };
        if !is_expected {
            let detail = "a browser has returned without the provider's `iss`, or with another one";
            return Err(LoginError::new(Reason::LoginMismatch, detail));
        }

        if let Some(error) = &self.error {
            let description = self.description.as_deref().unwrap_or_default();
            let detail = format!("the provider reports {}: {}", quoted(error), quoted(description));
            return Err(LoginError::new(Reason::LoginRefused, detail));
        }

        let code = self.code.as_deref().filter(|code| !code.is_empty());
        code.ok_or(LoginError::new(Reason::LoginMismatch, "a browser has returned without a code"))
    }
}

/// What a login returns to instead of `target`: a path that fits into a URL, and maybe its query.
pub fn local_target(target: &str) -> &str {
    let path = target.split('?').next().unwrap_or_default();
    let is_usable = |text: &&str| {
        text.starts_with('/') && text.len() <= MAX_TARGET_BYTES && !text.contains(char::is_control)
    };
    [target, path].into_iter().find(is_usable).unwrap_or("/")
}

fn hash(bytes: &[u8]) -> String {
    BASE64URL_NOPAD.encode(digest(&SHA256, bytes).as_ref())
}
