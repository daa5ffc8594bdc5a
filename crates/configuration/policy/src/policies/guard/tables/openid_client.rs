//! The part of a `[login.NAME]` that the requests to its provider need.

use std::time::Duration;

use evenkeel_auth::login::{Client, OFFLINE_SCOPE};
use evenkeel_types::LoginName;

use super::openid::OpenId;
use evenkeel_schema::values::secret::Secret;
use evenkeel_schema::values::service_url::{ServiceUrl, ServiceUrlTls};

/// The balancer as a client of an OpenID Connect provider.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenIdClient {
    /// The name of the login.
    pub name: LoginName,
    /// Where the provider's metadata is.
    pub url: ServiceUrl,
    /// `issuer`.
    pub issuer: Option<String>,
    /// The names that the provider may have for itself.
    pub issuers: [String; 2],
    /// For an `http://` URL: how to verify the endpoints that have `https://`.
    pub redirect_tls: Option<ServiceUrlTls>,
    /// `client_id`.
    pub client_id: String,
    /// The value of `client_secret`.
    pub client_secret: Option<Secret>,
    /// All scopes that are configured.
    pub scopes: Vec<String>,
    /// `lifetime`.
    pub lifetime: Duration,
}

impl OpenIdClient {
    /// The balancer as the provider knows it.
    pub fn client(&self) -> Client<'_> {
        let secret = self.client_secret.as_ref().map(|secret| secret.0.as_str());
        Client { id: &self.client_id, secret, scopes: &self.scopes, is_offline: false }
    }

    /// Whether `scopes` asks for a refresh token.
    pub fn has_offline_scope(&self) -> bool {
        self.scopes.iter().any(|scope| scope == OFFLINE_SCOPE)
    }

    /// The URL that stands for the issuer in the balancer's own requests, if `issuer` is set.
    pub fn internal_url(&self) -> Option<String> {
        let [without_slash, _] = OpenId::new(&self.url.url, true).issuers;
        self.issuer.is_some().then_some(without_slash)
    }

    /// The address to which the provider sends users back. `origin` is like `https://example.com`.
    pub fn redirect_uri(&self, origin: &str) -> String {
        format!("{origin}/_login/{}/callback", self.name)
    }
}
