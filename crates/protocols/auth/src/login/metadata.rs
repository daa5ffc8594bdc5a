//! What a provider says about itself (OpenID Connect Discovery 1.0 §3).

use serde_json::Value;

use super::internal_url::InternalUrl;
use super::{Client, LoginError, LogoutHint, OFFLINE_SCOPE, form, quoted};

const GOOGLE: &str = "https://accounts.google.com";
const BROWSER_ENDPOINTS: [&str; 2] = ["authorization_endpoint", "end_session_endpoint"];

/// The checked metadata of a provider.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Metadata {
    /// As its tokens spell it.
    pub issuer: String,
    /// Where browsers log in.
    pub authorization_endpoint: String,
    /// Where a code is exchanged for tokens.
    pub token_endpoint: String,
    /// Where further claims are.
    pub userinfo_endpoint: Option<String>,
    /// Where its keys are. `None` if it signs only with the client's secret.
    pub jwks_uri: Option<String>,
    /// The provider may sign ID tokens with the client's secret.
    pub offers_hmac: bool,
    /// It lists the scope `offline_access`.
    pub offers_offline_access: bool,
    pub(super) end_session_endpoint: Option<String>,
    /// The method to try first.
    pub auth_method: AuthMethod,
    /// It names itself in each authorization response (RFC 9207).
    pub(super) names_issuer: bool,
    internal_url: Option<InternalUrl>,
}

/// Where the client's secret is sent (Core §9).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuthMethod {
    /// `client_secret_basic`: in `Authorization`.
    Basic,
    /// `client_secret_post`: in the body.
    Post,
}

impl AuthMethod {
    /// The method to try if this one is rejected.
    #[must_use]
    pub fn other(self) -> Self {
        match self {
            Self::Basic => Self::Post,
            Self::Post => Self::Basic,
        }
    }
}

impl Metadata {
    /// Reads the metadata of a provider that must call itself one of `issuers`. `internal` is the URL
    /// under which the balancer reaches the provider, if that is not the issuer.
    ///
    /// # Errors
    /// If it cannot be used for the authorization code flow.
    pub fn parse(
        json: &str,
        issuers: &[String; 2],
        internal: Option<&str>,
    ) -> Result<Self, LoginError> {
        let all: Value = serde_json::from_str(json).map_err(|error| {
            LoginError::invalid(format!("its OpenID configuration is not JSON: {error}"))
        })?;
        let missing =
            |name: &str| LoginError::invalid(format!("its OpenID configuration has no `{name}`"));

        let issuer = all["issuer"].as_str().ok_or_else(|| missing("issuer"))?;
        let is_public = issuers.iter().any(|own| own == issuer);
        if !is_public && internal != Some(issuer.trim_end_matches('/')) {
            let advice = match issuer.contains("{tenantid}") {
                true => "write the ID of your tenant in `openid`",
                false => "write that in `openid`, or in `issuer` if `openid` is an internal URL",
            };
            let detail = format!("it names another issuer, {}; {advice}", quoted(issuer));
            return Err(LoginError::invalid(detail));
        }

        let internal_url = internal.map(|internal| InternalUrl {
            public: issuers[0].clone(),
            internal: internal.to_owned(),
            is_in_metadata: !is_public,
        });

        let optional = |name: &str| {
            let Some(url) = all[name].as_str() else { return Ok(None) };
            let checked = match &internal_url {
                None => endpoint(name, url, issuer),
                Some(both) if BROWSER_ENDPOINTS.contains(&name) => {
                    endpoint(name, &both.for_browsers(url), &both.public)
                }
                Some(both) => endpoint(name, &both.for_balancer(url), &both.internal),
            };
            checked.map(Some)
        };
        let required = |name| optional(name)?.ok_or_else(|| missing(name));
        let list = |name: &str| -> Vec<&str> {
            all[name].as_array().into_iter().flatten().filter_map(Value::as_str).collect()
        };

        let algorithms = list("id_token_signing_alg_values_supported");
        let has_no_keys =
            !algorithms.is_empty() && algorithms.iter().all(|name| name.starts_with("HS"));
        let methods = list("token_endpoint_auth_methods_supported");
        let needs_post =
            methods.contains(&"client_secret_post") && !methods.contains(&"client_secret_basic");

        Ok(Self {
            issuer: issuer.to_owned(),
            authorization_endpoint: required("authorization_endpoint")?,
            token_endpoint: required("token_endpoint")?,
            userinfo_endpoint: optional("userinfo_endpoint")?,
            jwks_uri: if has_no_keys { None } else { Some(required("jwks_uri")?) },
            offers_hmac: algorithms.iter().any(|name| name.starts_with("HS")),
            offers_offline_access: list("scopes_supported").contains(&OFFLINE_SCOPE),
            end_session_endpoint: optional("end_session_endpoint")?,
            auth_method: if needs_post { AuthMethod::Post } else { AuthMethod::Basic },
            names_issuer: all["authorization_response_iss_parameter_supported"] == true,
            internal_url,
        })
    }

    /// Where the balancer itself reaches a URL that is meant for browsers.
    pub fn direct_url(&self, url: &str) -> String {
        self.internal_url.as_ref().map_or_else(|| url.to_owned(), |both| both.for_balancer(url))
    }

    /// Where a browser ends its session at the provider (RP-Initiated Logout 1.0 §2).
    pub fn logout_url(&self, client: Client<'_>, hint: Option<&LogoutHint>) -> Option<String> {
        let endpoint = self.end_session_endpoint.as_ref()?;

        let mut parameters = vec![("client_id", client.id)];
        if let Some(LogoutHint(token)) = hint {
            parameters.push(("id_token_hint", token));
        }
        Some(form::add_to_url(endpoint, &parameters))
    }

    pub(super) fn is_google(&self) -> bool {
        self.issuer == GOOGLE
    }

    /// Google documents a second spelling for its tokens.
    pub(super) fn is_issuer(&self, name: &str) -> bool {
        name == self.issuer
            || self.internal_url.as_ref().is_some_and(|both| both.is_alias(name))
            || self.is_google() && GOOGLE.strip_prefix("https://") == Some(name)
    }
}

/// Such a URL gets secrets, or is sent to browsers in a header.
fn endpoint(name: &str, url: &str, issuer: &str) -> Result<String, LoginError> {
    let has_scheme =
        url.starts_with("https://") || url.starts_with("http://") && issuer.starts_with("http://");
    if has_scheme && url.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#') {
        return Ok(url.to_owned());
    }
    Err(LoginError::invalid(format!("its `{name}` is {}, which is no https:// URL", quoted(url))))
}
