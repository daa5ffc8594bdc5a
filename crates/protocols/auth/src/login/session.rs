//! What a cookie says about its user: only the claims that rules use.
//!
//! A short claim is kept whole, so that any later rule can be tested against it. Of a long list, such
//! as 150 groups, only the matching values are kept, together with the rules that were tried. A rule
//! that the session cannot decide makes the user log in again.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use evenkeel_types::Reason;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::LoginError;
use super::grant::Grant;
use super::identity::{EMAIL, Identity};
use super::seal::{Binding, SealingKeys, Seed, derive};

const PURPOSE: &str = "session";
/// Browsers drop a cookie whose name and value have more than 4,096 bytes.
const MAX_COOKIE_BYTES: usize = 3_900;
/// A proxy in front, such as nginx, rejects a response whose head has more than 4 KiB, and the response
/// of a target may carry a renewed cookie.
const MAX_BYTES_WITH_TOKEN: usize = 2_800;
/// The longest e-mail address fits.
const MAX_WHOLE_BYTES: usize = 260;
const MAX_NAME_CHARS: usize = 100;

/// A logged-in user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// In seconds since the Unix epoch.
    issued: u64,
    name: String,
    /// The `sub`, if the user may have chosen `name` freely.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    subject: Option<String>,
    claims: BTreeMap<String, KeptClaim>,
    /// The names of the claims that the userinfo endpoint has sent.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    userinfo: BTreeSet<String>,
    /// The hash of the scopes that were requested, if a claim is missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    scopes: Option<u32>,
    /// `None` if the provider has sent no refresh token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grant: Option<Grant>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum KeptClaim {
    Missing,
    /// An e-mail address that does not count.
    Unverified,
    One(String),
    List(Vec<String>),
    /// The values that rules have matched, and the hashes of the rules that no value matches.
    Part {
        values: Vec<String>,
        rules: Vec<u32>,
    },
}

/// How a session relates to a rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClaimTest {
    /// A value of the claim matches.
    Passed,
    /// The user does not meet the rule, for this reason.
    Failed(Reason),
    /// The rule is newer than the session, and needs something that was not kept.
    Undecided,
}

impl Session {
    /// A session without claims. `now` is the time since the Unix epoch.
    pub fn new(identity: &Identity, now: Duration) -> Self {
        let name = identity.name().chars().take(MAX_NAME_CHARS).collect();
        Self {
            issued: now.as_secs(),
            name,
            subject: None,
            claims: BTreeMap::new(),
            userinfo: BTreeSet::new(),
            scopes: None,
            grant: None,
        }
    }

    /// When the user has logged in, since the Unix epoch.
    pub fn issued(&self) -> Duration {
        Duration::from_secs(self.issued)
    }

    /// Whether it is a later version of the other session.
    pub fn succeeds(&self, other: &Self) -> bool {
        let generation = |session: &Self| session.grant.as_ref().map(|grant| grant.generation);
        generation(self) > generation(other)
    }

    /// Keeps what [`user`](Self::user) needs.
    pub fn keep_user(&mut self, identity: &Identity) {
        if !identity.is_name_verified() {
            self.subject = identity.text("sub").map(str::to_owned);
        }
    }

    /// Keeps a claim with all its values.
    pub fn keep(&mut self, identity: &Identity, claim: &str) {
        self.note_source(identity, claim);
        self.claims.insert(claim.to_owned(), KeptClaim::whole(identity, claim));
    }

    /// Keeps enough of a claim to [`test`](Self::test) it. `rule` is the text of `matches`.
    pub fn keep_for(
        &mut self,
        identity: &Identity,
        claim: &str,
        rule: &str,
        matches: &dyn Fn(&str) -> bool,
    ) {
        self.note_source(identity, claim);
        let whole = KeptClaim::whole(identity, claim);
        let first = match whole.bytes() {
            ..=MAX_WHOLE_BYTES => whole.clone(),
            _ => KeptClaim::Part { values: Vec::new(), rules: Vec::new() },
        };

        let kept = self.claims.entry(claim.to_owned()).or_insert(first);
        let KeptClaim::Part { values, rules } = kept else { return };
        if rules.contains(&hash(rule)) || values.iter().any(|value| matches(value)) {
            return;
        }

        match whole.values().iter().find(|value| matches(value)) {
            Some(value) => values.push(value.clone()),
            None => rules.push(hash(rule)),
        }
    }

    /// Takes the claims of a session that was made from the userinfo alone. A claim that the userinfo
    /// lacks is lost if it came from there, and stays if it came from an ID token.
    pub fn update_from_userinfo(&mut self, newer: Self) {
        self.userinfo.extend(newer.userinfo);
        for (claim, kept) in newer.claims {
            if self.userinfo.contains(&claim) {
                self.claims.insert(claim, kept);
            }
        }
    }

    /// Whether it lacks a claim that an ID token has given to an earlier version.
    pub fn has_lost_claim(&self, earlier: &Self) -> bool {
        self.lost_claims(earlier).next().is_some()
    }

    /// Takes the user's name and the [lost claims](Self::has_lost_claim) from an earlier version.
    pub fn restore_from(&mut self, earlier: &Self) {
        let lost = self.lost_claims(earlier).map(|(claim, kept)| (claim.clone(), kept.clone()));
        let lost: Vec<(String, KeptClaim)> = lost.collect();
        self.claims.extend(lost);
        self.name.clone_from(&earlier.name);
        self.subject.clone_from(&earlier.subject);
    }

    /// Notes the scopes that were requested, after all claims have been kept.
    pub fn set_scopes(&mut self, scopes: &[String]) {
        let lacks_claim = self.claims.values().any(|kept| *kept == KeptClaim::Missing);
        self.scopes = lacks_claim.then(|| hash(&scopes.join(" ")));
    }

    /// Whether a login with these scopes might bring a claim that is missing.
    pub fn predates(&self, scopes: &[String]) -> bool {
        self.scopes.is_some_and(|own| own != hash(&scopes.join(" ")))
    }

    /// Whether a value of the claim matches a rule.
    pub fn test(&self, claim: &str, rule: &str, matches: &dyn Fn(&str) -> bool) -> ClaimTest {
        match self.claims.get(claim) {
            None => ClaimTest::Undecided,
            Some(KeptClaim::Missing) => ClaimTest::Failed(Reason::LoginClaimMissing),
            Some(KeptClaim::Unverified) => ClaimTest::Failed(Reason::LoginEmailUnverified),
            Some(kept) if kept.values().iter().any(|value| matches(value)) => ClaimTest::Passed,
            Some(KeptClaim::Part { rules, .. }) if !rules.contains(&hash(rule)) => {
                ClaimTest::Undecided
            }
            Some(_) => ClaimTest::Failed(Reason::LoginDenied),
        }
    }

    /// A claim as in a header; empty if the user has none. `None` if it was not kept whole.
    pub fn text(&self, claim: &str) -> Option<String> {
        match self.claims.get(claim)? {
            KeptClaim::Missing | KeptClaim::Unverified => Some(String::new()),
            KeptClaim::One(value) => Some(value.clone()),
            // A value with a comma would look like two.
            KeptClaim::List(values) => {
                let plain = values.iter().map(String::as_str).filter(|one| !one.contains(','));
                Some(plain.collect::<Vec<_>>().join(","))
            }
            KeptClaim::Part { .. } => None,
        }
    }

    /// Who the user is, for display only.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether [`name`](Self::name) is more than the `sub`.
    pub fn has_name(&self) -> bool {
        self.subject.as_ref() != Some(&self.name)
    }

    /// Who the user is, for logs: a verified address, or else the `sub`. A session of version 0.5.0 has
    /// only its [`name`](Self::name).
    pub fn user(&self) -> &str {
        self.subject.as_deref().unwrap_or(&self.name)
    }

    /// When it ends, since the Unix epoch.
    pub fn expires(&self, lifetime: Duration) -> Duration {
        self.issued().saturating_add(lifetime)
    }

    /// The value of the cookie. A refresh token that does not fit is left out.
    ///
    /// # Errors
    /// `LoginTooLarge` if a browser would drop it, and then ask for a login again and again.
    pub fn seal(
        &self,
        keys: &SealingKeys,
        binding: Binding<'_>,
        seed: Seed,
    ) -> Result<String, LoginError> {
        let sealed = keys.seal(PURPOSE, binding, self, seed);
        let sealed = sealed.ok_or(LoginError::new(Reason::Internal, "the cipher has failed"))?;
        let has_token = self.grant.as_ref().is_some_and(|grant| grant.token.is_some());
        if has_token && sealed.len() > MAX_BYTES_WITH_TOKEN {
            let mut shorter = self.clone();
            shorter.forget_token();
            return shorter.seal(keys, binding, seed);
        }
        if sealed.len() <= MAX_COOKIE_BYTES {
            return Ok(sealed);
        }

        let largest = self.claims.iter().max_by_key(|(_, kept)| kept.bytes());
        let detail = format!(
            "a session needs {} bytes, and a cookie holds {MAX_COOKIE_BYTES}; its largest claim is \
             {:?}, so remove that from `login.headers`, or let the provider send fewer values",
            sealed.len(),
            largest.map_or("", |(claim, _)| claim)
        );
        Err(LoginError::new(Reason::LoginTooLarge, detail))
    }

    /// `None` unless it was sealed for this place. It may have expired.
    pub fn open(keys: &SealingKeys, binding: Binding<'_>, cookie: &str) -> Option<Self> {
        keys.open(PURPOSE, binding, cookie)
    }

    fn lost_claims<'s>(
        &self,
        earlier: &'s Self,
    ) -> impl Iterator<Item = (&'s String, &'s KeptClaim)> {
        earlier.claims.iter().filter(|(claim, kept)| {
            **kept != KeptClaim::Missing
                && !earlier.userinfo.contains(*claim)
                && self.claims.get(*claim) == Some(&KeptClaim::Missing)
        })
    }

    fn note_source(&mut self, identity: &Identity, claim: &str) {
        if identity.is_from_userinfo(claim) {
            self.userinfo.insert(claim.to_owned());
        }
    }

    pub(super) fn forget_token(&mut self) {
        if let Some(grant) = &mut self.grant {
            grant.token = None;
        }
    }
}

impl KeptClaim {
    fn whole(identity: &Identity, claim: &str) -> Self {
        let Some(source) = identity.source_of(claim) else {
            let is_unverified = claim == EMAIL && identity.has_unverified_email();
            return if is_unverified { Self::Unverified } else { Self::Missing };
        };

        let mut values: Vec<_> = source.values(claim).into_iter().map(Cow::into_owned).collect();
        if values.len() == 1 && !source.get(claim).is_some_and(Value::is_array) {
            return Self::One(values.remove(0));
        }
        Self::List(values)
    }

    fn values(&self) -> &[String] {
        match self {
            Self::Missing | Self::Unverified => &[],
            Self::One(value) => std::slice::from_ref(value),
            Self::List(values) | Self::Part { values, .. } => values,
        }
    }

    /// With the quotes and commas of JSON.
    fn bytes(&self) -> usize {
        self.values().iter().map(|value| value.len() + 3).sum()
    }
}

/// A collision could only deny access.
fn hash(rule: &str) -> u32 {
    let [a, b, c, d, ..] = derive(b"rule", &[rule]);
    u32::from_be_bytes([a, b, c, d])
}
