//! All that a provider has said about a user.

use serde_json::{Value, json};

use super::LoginError;
use crate::jwt::Claims;

pub(super) const EMAIL: &str = "email";
/// Entra ID has the second one instead of the standard's.
const VERIFIED_CLAIMS: [&str; 2] = ["email_verified", "xms_edov"];
const NAME_CLAIMS: [&str; 3] = [EMAIL, "preferred_username", "name"];

/// The claims of a valid ID token, and maybe those of the userinfo endpoint.
#[derive(Debug)]
pub struct Identity {
    token: Claims,
    userinfo: Option<Claims>,
}

impl Identity {
    pub(super) fn new(token: Claims) -> Self {
        Self { token, userinfo: None }
    }

    /// A user of a password file. The operator has chosen the name, so an address counts as verified.
    pub fn of_user(name: &str) -> Self {
        let mut claims = json!({ "sub": name, "preferred_username": name, "name": name });
        if name.contains('@') {
            claims[EMAIL] = name.into();
            claims[VERIFIED_CLAIMS[0]] = true.into();
        }
        Self::new(Claims::parse(claims.to_string().as_bytes()).unwrap_or_default())
    }

    /// A user of whom only the `sub` is known.
    pub(super) fn of_subject(subject: &str) -> Self {
        let claims = json!({ "sub": subject });
        Self::new(Claims::parse(claims.to_string().as_bytes()).unwrap_or_default())
    }

    /// Adds the response of the userinfo endpoint (Core §5.3.2).
    ///
    /// # Errors
    /// If it is not JSON, or is about another user.
    pub fn add_userinfo(&mut self, json: &[u8]) -> Result<(), LoginError> {
        let claims = Claims::parse(json).ok_or(LoginError::invalid(
            "its userinfo is no JSON object; turn off signing and encryption for it",
        ))?;
        if claims.subject() != self.token.subject() {
            return Err(LoginError::invalid("its userinfo has another `sub` than the ID token"));
        }

        self.userinfo = Some(claims);
        Ok(())
    }

    /// Whether it has this claim. An e-mail address counts only if it is verified.
    pub fn has(&self, claim: &str) -> bool {
        self.source_of(claim).is_some()
    }

    /// Whether it has something that a user would recognize.
    pub fn has_name(&self) -> bool {
        NAME_CLAIMS.iter().any(|claim| self.text(claim).is_some())
    }

    /// Only for display, so it may be an address that is not verified.
    pub(super) fn name(&self) -> &str {
        let name = NAME_CLAIMS.iter().find_map(|claim| self.text(claim));
        name.or(self.token.subject()).unwrap_or_default()
    }

    pub(super) fn is_name_verified(&self) -> bool {
        let verified = self.source_of(EMAIL).and_then(|claims| claims.get(EMAIL));
        verified.is_some_and(|address| address == self.name())
    }

    pub(super) fn has_unverified_email(&self) -> bool {
        !self.has(EMAIL) && self.text(EMAIL).is_some()
    }

    /// Whether only the userinfo endpoint has sent this claim.
    pub(super) fn is_from_userinfo(&self, claim: &str) -> bool {
        self.source_of(claim).is_some_and(|source| !std::ptr::eq(source, &raw const self.token))
    }

    /// The first that has this claim.
    pub(super) fn source_of(&self, claim: &str) -> Option<&Claims> {
        self.sources().find(|claims| match claim {
            EMAIL => has_verified_email(claims),
            _ => claims.get(claim).is_some_and(|value| !value.is_null()),
        })
    }

    pub(super) fn text(&self, claim: &str) -> Option<&str> {
        self.sources().find_map(|own| own.get(claim)?.as_str().filter(|text| !text.is_empty()))
    }

    fn sources(&self) -> impl Iterator<Item = &Claims> {
        std::iter::once(&self.token).chain(&self.userinfo)
    }
}

/// With a second `@`, a rule and a mail server could disagree on the domain.
fn has_verified_email(claims: &Claims) -> bool {
    let address = claims.get(EMAIL).and_then(Value::as_str).unwrap_or_default();

    let flag =
        VERIFIED_CLAIMS.iter().filter_map(|name| claims.get(name)).find(|flag| !flag.is_null());
    let is_verified = flag.is_some_and(is_true);

    is_verified && address.matches('@').count() == 1
}

/// Amazon Cognito and Apple send `"true"`, Entra ID may send `"1"`, and LDAP attributes are `"TRUE"`.
fn is_true(flag: &Value) -> bool {
    match flag {
        Value::String(text) => text == "1" || text.eq_ignore_ascii_case("true"),
        _ => *flag == true || *flag == 1,
    }
}
