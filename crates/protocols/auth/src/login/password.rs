//! A login with users and passwords instead of a provider: its form, and what browsers hold.

use std::time::Duration;

use data_encoding::BASE64URL_NOPAD;
use serde::{Deserialize, Serialize};

use super::attempt::Attempt;
use super::seal::{Binding, SealingKeys, Seed, derive};
use crate::Users;

const TICKET_PURPOSE: &str = "ticket";
/// A browser follows a redirect at once, but the clocks of nodes may differ.
const TICKET_LIFETIME: Duration = Duration::from_secs(120);

/// Says that a browser has sent a user's password.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserProof {
    /// The user's name.
    pub name: String,
    /// In seconds since the Unix epoch.
    issued: u64,
    /// Derived from the hash of the password, so that a new password ends the proof.
    digest: String,
}

/// What a [`UserProof`] is sealed for. It cannot be opened for the other purpose.
#[derive(Debug, Clone, Copy)]
pub enum ProofPurpose {
    /// It admits the user.
    Session,
    /// It gives the browser a limit of its own on wrong passwords, and outlasts the session.
    KnownBrowser,
}

/// Carries a session from the host with the form to the host that has begun the attempt.
#[derive(Serialize, Deserialize)]
pub struct Ticket {
    /// Only its browser may use the ticket.
    pub attempt: Attempt,
    /// The session.
    pub proof: UserProof,
    issued: u64,
}

/// What the form posts.
#[derive(Default)]
pub struct PasswordForm {
    /// Without the spaces that phones append.
    pub name: String,
    /// As it was typed.
    pub password: String,
    /// See [`form_token`].
    pub token: String,
}

impl UserProof {
    /// `None` if there is no such user. `now` is the time since the Unix epoch.
    pub fn new(users: &Users, name: &str, now: Duration) -> Option<Self> {
        Some(Self { name: name.to_owned(), issued: now.as_secs(), digest: digest(users, name)? })
    }

    /// When it ends, since the Unix epoch.
    pub fn expires(&self, lifetime: Duration) -> Duration {
        Duration::from_secs(self.issued).saturating_add(lifetime)
    }

    /// The value of a cookie; `None` only if the cipher fails.
    pub fn seal(
        &self,
        purpose: ProofPurpose,
        keys: &SealingKeys,
        binding: Binding<'_>,
        seed: Seed,
    ) -> Option<String> {
        keys.seal(purpose.name(), binding, self, seed)
    }

    /// `None` unless it was sealed for this place, and its user still has the same password. It may
    /// have expired.
    pub fn open(
        purpose: ProofPurpose,
        keys: &SealingKeys,
        binding: Binding<'_>,
        users: &Users,
        cookie: &str,
    ) -> Option<Self> {
        let proof: Self = keys.open(purpose.name(), binding, cookie)?;
        (digest(users, &proof.name)? == proof.digest).then_some(proof)
    }
}

impl ProofPurpose {
    fn name(self) -> &'static str {
        match self {
            Self::Session => "user",
            Self::KnownBrowser => "known-browser",
        }
    }
}

impl Ticket {
    /// `now` is the time since the Unix epoch.
    pub fn new(attempt: Attempt, proof: UserProof, now: Duration) -> Self {
        Self { attempt, proof, issued: now.as_secs() }
    }

    /// The text for a URL; `None` only if the cipher fails.
    pub fn seal(&self, keys: &SealingKeys, binding: Binding<'_>, seed: Seed) -> Option<String> {
        keys.seal(TICKET_PURPOSE, binding, self, seed)
    }

    /// `None` unless it was sealed for this place.
    pub fn open(keys: &SealingKeys, binding: Binding<'_>, text: &str) -> Option<Self> {
        keys.open(TICKET_PURPOSE, binding, text)
    }

    /// Whether the browser with this cookie may use it now.
    pub fn belongs_to(&self, browser: &[u8], now: Duration) -> bool {
        self.attempt.belongs_to(browser, now)
            && now.saturating_sub(Duration::from_secs(self.issued)) < TICKET_LIFETIME
    }
}

impl PasswordForm {
    /// Reads `application/x-www-form-urlencoded`. A missing field is empty.
    pub fn parse(body: &[u8]) -> Self {
        let mut form = Self::default();
        for (name, value) in form_urlencoded::parse(body) {
            match &*name {
                "username" => value.trim().clone_into(&mut form.name),
                "password" => form.password = value.into_owned(),
                "token" => form.token = value.into_owned(),
                _ => {}
            }
        }
        form
    }
}

/// The hidden field of the form for the browser with this random cookie. Another site cannot know it.
pub fn form_token(browser: &str) -> String {
    BASE64URL_NOPAD.encode(&derive(browser.as_bytes(), &["form"]))
}

fn digest(users: &Users, name: &str) -> Option<String> {
    let digest = derive(users.hash_of(name)?.as_bytes(), &["user", name]);
    Some(BASE64URL_NOPAD.encode(&digest[..16]))
}
