//! Exchanges a code for tokens, and validates the ID token (Core §3.1.3).

use std::time::Duration;

use data_encoding::BASE64;
use evenkeel_types::Reason;
use evenkeel_types::percent::encode_component;
use serde_json::Value;

use super::{
    Attempt, AuthMethod, Client, GrantTerms, Identity, LoginError, LogoutHint, Metadata, form,
    quoted,
};
use crate::jwt::{Claims, ValidationRules, VerifyingKeys, names_hmac};

/// By how much the provider's clock may differ from ours.
const LEEWAY: Duration = Duration::from_secs(120);

/// What is posted to the token endpoint.
pub struct TokenRequest {
    /// The value of `Authorization`.
    pub authorization: Option<String>,
    /// In `application/x-www-form-urlencoded`.
    pub body: String,
}

/// A successful response of the token endpoint.
pub struct Tokens {
    /// For the userinfo endpoint. It fits into a header.
    pub access_token: String,
    /// Empty after a refresh that has brought none (Core §12.2).
    id_token: String,
    /// The refresh token, if there is one.
    pub terms: GrantTerms,
}

/// The provider's response to a refresh token.
pub enum Refresh {
    /// The user is still welcome. There are no tokens if the access token cannot be used.
    Granted(GrantTerms, Option<Tokens>),
    /// The provider no longer accepts the token.
    Refused,
}

impl TokenRequest {
    /// The request for the code of this attempt.
    pub fn new(
        method: AuthMethod,
        client: Client<'_>,
        attempt: &Attempt,
        code: &str,
        redirect_uri: &str,
    ) -> Self {
        let verifier = attempt.verifier();
        let parameters = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", redirect_uri),
            ("code_verifier", &verifier),
        ];
        Self::authenticated(method, client, parameters)
    }

    /// The request that spends a refresh token.
    pub fn refresh(method: AuthMethod, client: Client<'_>, token: &str) -> Self {
        let parameters = vec![("grant_type", "refresh_token"), ("refresh_token", token)];
        Self::authenticated(method, client, parameters)
    }

    fn authenticated<'p>(
        method: AuthMethod,
        client: Client<'p>,
        mut parameters: Vec<(&'p str, &'p str)>,
    ) -> Self {
        let mut authorization = None;
        match client.secret {
            None => parameters.push(("client_id", client.id)),
            Some(secret) if method == AuthMethod::Post => {
                parameters.extend([("client_id", client.id), ("client_secret", secret)]);
            }
            Some(secret) => {
                let pair = format!("{}:{}", encode_component(client.id), encode_component(secret));
                authorization = Some(format!("Basic {}", BASE64.encode(pair.as_bytes())));
            }
        }
        Self { authorization, body: form::encode(&parameters) }
    }
}

impl Tokens {
    /// Reads the response of the token endpoint.
    ///
    /// # Errors
    /// `LoginMismatch` if only this code is at fault, and otherwise what is wrong with the set-up.
    pub fn parse(status: u16, body: &[u8]) -> Result<Self, LoginError> {
        let members = Claims::parse(body).unwrap_or_default();
        let text = |name| member(&members, name);
        if status != 200 || text("error").is_some() {
            return Err(rejection(status, text("error"), text("error_description")));
        }

        required(&members, "id_token")?;
        Self::of(&members)
    }

    /// Whether there is an ID token to [`verify`](Self::verify).
    pub fn has_id_token(&self) -> bool {
        !self.id_token.is_empty()
    }

    fn of(members: &Claims) -> Result<Self, LoginError> {
        let id_token = member(members, "id_token").unwrap_or_default();
        let access_token = required(members, "access_token")?;
        if !required(members, "token_type")?.eq_ignore_ascii_case("bearer")
            || !access_token.bytes().all(|byte| byte.is_ascii_graphic())
        {
            return Err(LoginError::invalid("its access token is no bearer token"));
        }
        let terms = terms_of(members);
        Ok(Self { access_token: access_token.to_owned(), id_token: id_token.to_owned(), terms })
    }

    /// `None` if the provider has no logout.
    pub fn into_logout_hint(self, metadata: &Metadata) -> Option<LogoutHint> {
        metadata.end_session_endpoint.is_some().then_some(LogoutHint(self.id_token))
    }

    /// Whether the key of the ID token is the client's secret (Core §10.1).
    pub fn is_signed_with_secret(&self) -> bool {
        names_hmac(&self.id_token)
    }

    /// Validates the ID token (Core §3.1.3.7). A refreshed one has no `attempt`. `now` is the time since
    /// the Unix epoch.
    ///
    /// # Errors
    /// `LoginClock` or `LoginInvalid`.
    pub fn verify(
        &self,
        keys: &VerifyingKeys,
        metadata: &Metadata,
        client: Client<'_>,
        attempt: Option<&Attempt>,
        now: Duration,
    ) -> Result<Identity, LoginError> {
        // Times are checked below, where a wrong clock can be told from a missing claim.
        let rules = ValidationRules {
            leeway: Duration::MAX,
            allow_missing_exp: true,
            ..Default::default()
        };
        let claims = rules.verify_any_length(keys, &self.id_token, now).map_err(|reason| {
            LoginError::invalid(format!("its ID token is rejected as {reason}"))
        })?;

        let text = |name| claims.get(name).and_then(Value::as_str);
        let audiences = claims.values("aud");
        let names_client = match claims.get("azp") {
            Some(party) => party == client.id,
            None => audiences.len() == 1,
        };

        let has_nonce = attempt.is_none_or(|attempt| text("nonce") == Some(&attempt.nonce()));

        for (is_valid, fault) in [
            (text("iss").is_some_and(|name| metadata.is_issuer(name)), "has another `iss`"),
            (audiences.iter().any(|one| one == client.id), "has another `aud`"),
            (names_client, "has another `azp`, or several audiences without one"),
            (has_nonce, "has another `nonce`"),
            (text("sub").is_some_and(|name| (1..=255).contains(&name.len())), "has no valid `sub`"),
        ] {
            if !is_valid {
                return Err(LoginError::invalid(format!("its ID token {fault}")));
            }
        }

        check_times(&claims, now)?;
        Ok(Identity::new(claims))
    }
}

impl Refresh {
    /// Reads the response of the token endpoint.
    ///
    /// # Errors
    /// If it says nothing about the user: the provider, a proxy before it, or the set-up is at fault.
    pub fn parse(status: u16, body: &[u8]) -> Result<Self, LoginError> {
        let members = Claims::parse(body).unwrap_or_default();
        let error = member(&members, "error");
        if status == 200 && error.is_none() && member(&members, "access_token").is_some() {
            return Ok(Self::Granted(terms_of(&members), Tokens::of(&members).ok()));
        }

        // Providers refuse with many words besides `invalid_grant`, so the others are listed.
        let failure = rejection(status, error, member(&members, "error_description"));
        let is_refusal = match error {
            _ if !matches!(status, 200 | 400 | 401 | 403) => false,
            Some("invalid_grant") => true,
            None | Some("server_error" | "temporarily_unavailable" | "slow_down") => false,
            Some("unknown_error" | "unsupported_grant_type") => false,
            Some(_) => failure.reason != Reason::LoginClientRejected,
        };
        if is_refusal { Ok(Self::Refused) } else { Err(failure) }
    }
}

fn member<'m>(members: &'m Claims, name: &str) -> Option<&'m str> {
    members.get(name)?.as_str().filter(|text| !text.is_empty())
}

fn required<'m>(members: &'m Claims, name: &str) -> Result<&'m str, LoginError> {
    let missing = || LoginError::invalid(format!("its token endpoint sends no `{name}`"));
    member(members, name).ok_or_else(missing)
}

fn terms_of(members: &Claims) -> GrantTerms {
    // ADFS sends the number as a string.
    let seconds = members.text("expires_in").and_then(|text| text.parse().ok());
    GrantTerms {
        refresh_token: member(members, "refresh_token").map(str::to_owned),
        expires_in: seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok()),
    }
}

fn check_times(claims: &Claims, now: Duration) -> Result<(), LoginError> {
    let issued = claims.get("iat").and_then(Value::as_f64);
    let (Some(issued), Some(expires)) = (issued, claims.expires()) else {
        return Err(LoginError::invalid("its ID token has no `iat` or no `exp`"));
    };

    // A token is issued while we wait for it, so only the future is suspicious.
    let ahead = issued - now.as_secs_f64();
    let is_early = ahead > LEEWAY.as_secs_f64()
        || claims.not_before().is_some_and(|begin| begin > now + LEEWAY);
    if !is_early && now < expires.saturating_add(LEEWAY) {
        return Ok(());
    }

    let state = if is_early { "is not valid yet" } else { "has expired" };
    let side = if ahead > 0.0 { "ahead of" } else { "behind" };
    let detail = format!(
        "its ID token {state}; its `iat` is {:.0} s {side} this machine's clock, so check both clocks",
        ahead.abs()
    );
    Err(LoginError::new(Reason::LoginClock, detail))
}

/// RFC 6749 §5.2.
fn rejection(status: u16, error: Option<&str>, description: Option<&str>) -> LoginError {
    let words = [error, description].into_iter().flatten().map(quoted).collect::<Vec<_>>();
    let said = format!("its token endpoint responds with status {status} {}", words.join(": "));
    let said = said.trim_end();

    let is_about_address =
        [error, description].into_iter().flatten().any(|text| text.contains("redirect_uri"));
    // This error is about an authenticated client, but Gitea and Keycloak also use it for a wrong
    // secret, and Gitea for an unknown code.
    let is_about_secret = error == Some("unauthorized_client")
        && description
            .map(str::to_ascii_lowercase)
            .is_some_and(|text| ["secret", "credentials"].iter().any(|word| text.contains(word)));
    let is_rejected = status == 401 || error == Some("invalid_client") || is_about_secret;

    match (status, error) {
        (429 | 500.., _) => LoginError::new(Reason::LoginUnavailable, said),
        _ if is_rejected => LoginError::new(
            Reason::LoginClientRejected,
            format!("{said}; check `client_id` and `client_secret`"),
        ),
        (_, Some(_)) if is_about_address => LoginError::new(Reason::LoginAddressRejected, said),
        (_, Some("invalid_grant")) => LoginError::new(Reason::LoginMismatch, said),
        _ => LoginError::invalid(said),
    }
}
