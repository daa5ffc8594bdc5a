//! `[login.NAME]`: an OpenID provider at which users log in.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_auth::login::{Client, SealingKeys};
use evenkeel_auth::unwrap_secrets;
use evenkeel_types::LoginName;

use super::openid::{OpenId, metadata_path};
use crate::redirects::{is_local, redirect_tls};
use evenkeel_schema::diagnostics::suggest::nearest;
use evenkeel_schema::prelude::*;
use evenkeel_schema::values::secret::{self, Secret, SecretSource};
use evenkeel_schema::values::service_url::{
    self, ServiceUrl, ServiceUrlTls, service_url_without_token,
};

/// Anyone gets a sealed value by asking for a page, and can then try to guess its key.
const MIN_SECRET_BYTES: usize = 32;
/// Providers generate at least this much, while people rarely type it.
const MIN_CLIENT_SECRET_BYTES: usize = 20;

const SCOPE: ValueKind = ValueKind::Text { what: "a scope such as \"groups\"", max: MAX_URL_BYTES };
const OPENID_SCOPE: &str = "openid";

section! {
    /// An OpenID Connect provider, at which users [log in](../guides/login.md) for the routes that name
    /// it in `login`.
    LOGIN_PROVIDER: LoginProviderKeys = "login.NAME";
    pub struct LoginProvider, read(reader, name: Option<LoginName>);

    /// The provider's issuer, or the URL of its `/.well-known/openid-configuration`.
    openid: Text = text("a URL such as \"https://id.example.com\"", MAX_URL_BYTES).required(),
        print |provider, out| out.text(LOGIN_PROVIDER.openid, &provider.url.url);
    /// The provider's issuer, if `openid` is an [internal URL](../guides/login.md#an-internal-url-for-the-provider)
    /// that only the balancer uses.
    pub issuer: Option<String> = text("a URL such as \"https://id.example.com\"", MAX_URL_BYTES),
        read reader.item(LOGIN_PROVIDER.issuer).and_then(|item| item.read(issuer_url));
    /// The ID under which the balancer is registered at the provider.
    pub client_id?: String = text("the ID of a client", MAX_URL_BYTES).required();
    let (client_secret, client_secret_from) =
        secret::read(reader, LOGIN_PROVIDER.client_secret, "CLIENT_SECRET", secret::password).unzip();
    /// The secret of that client. Without this key, the balancer is a public client.
    pub client_secret as client_secret_from: Option<SecretSource> = one(),
        read client_secret_from;
    let (secrets, secret_from) = secret::read(reader, LOGIN_PROVIDER.secret, "LOGIN_SECRET", secrets).unzip();
    /// The secret that seals cookies, of at least 32 bytes and the same on all nodes. It may be a list,
    /// separated by white space: the first secret seals, and all of them open. Without this key,
    /// `client_secret` seals them.
    pub secret as secret_from: Option<SecretSource> = one(),
        read secret_from;
    /// The scopes that are requested, besides `openid`.
    /// Why this default: Every provider has these, and they give the user's address and name.
    pub scopes as listed_scopes: Vec<String> = one_or_list(&SCOPE, MAX_ENTRIES).or_texts(&["email", "profile"]),
        parse scope;
    /// How long a session lasts. Afterwards, the user's next page goes through the provider again.
    /// Why this default: A working day needs one login, and a disabled user is out by the next.
    pub lifetime: Duration = time(seconds(1), seconds(400 * 24 * 3_600), seconds(12 * 3_600));
    /// Files with the certificates of trusted authorities. Without this key, those that the system
    /// trusts.
    ca: List = one_or_list(&ValueKind::CustomSyntax { what: "a file with certificates" }, MAX_ENTRIES).privileged(),
        print |provider, out| {
            let tls = provider.url.tls.iter().chain(&provider.redirect_tls);
            out.texts(LOGIN_PROVIDER.ca, tls.flat_map(|tls| &tls.ca));
        };

    let url = metadata_url(reader);
    let issuers = url.as_ref().map(|url| OpenId::new(issuer.as_ref().unwrap_or(&url.url), true).issuers);
    let secrets = secrets.or_else(|| derived_secret(reader, client_secret.as_ref()));
    let keys = secrets.zip(issuers.as_ref()).zip(client_id.as_ref());
    let keys = keys.and_then(|((secrets, [issuer, _]), id)| SealingKeys::new(&secrets, issuer, id));
    let scopes = with_openid(&listed_scopes);
    let is_plain = url.as_ref().is_some_and(|url| url.tls.is_none());
    /// The table's name.
    pub name: LoginName => name?;
    /// Where the provider's metadata is.
    pub url: ServiceUrl => url?;
    /// For an `http://` URL: how to verify the endpoints that have `https://`.
    pub redirect_tls: Option<ServiceUrlTls> => if is_plain { redirect_tls(reader, LOGIN_PROVIDER.ca) } else { None };
    /// The names that the provider may have for itself.
    pub issuers: [String; 2] => issuers?;
    /// All scopes that are requested.
    pub scopes: Vec<String> => scopes;
    /// The value of `client_secret`.
    pub client_secret: Option<Secret> => client_secret;
    /// They seal cookies and the parameter `state`.
    pub keys: SealingKeys => keys?;
}

/// The providers of the file that is being read; `None` for an invalid one. A contribution has no such
/// list.
#[derive(Default)]
struct KnownProviders(RefCell<Option<ProvidersByName>>);

type ProvidersByName = BTreeMap<String, Option<Arc<LoginProvider>>>;

impl LoginProvider {
    /// The balancer as the provider knows it.
    pub fn client(&self) -> Client<'_> {
        let secret = self.client_secret.as_ref().map(|secret| secret.0.as_str());
        Client { id: &self.client_id, secret, scopes: &self.scopes }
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

    /// Its table, to print or to compare.
    pub fn tables(&self) -> Vec<TableEntries> {
        TableEntries::all(&["login", self.name.as_str()], |out| self.print(out))
    }

    /// Lets the routes that are read from now on name these providers. Returns the valid ones.
    pub fn offer(cx: &ReadContext<'_>, all: Vec<NamedSection<'_, Self>>) -> Vec<Arc<Self>> {
        let all = all.into_iter().map(|table| (table.name.to_owned(), table.value.map(Arc::new)));
        let all: Vec<_> = all.collect();
        let valid = all.iter().filter_map(|(_, provider)| provider.clone()).collect();

        cx.shared::<KnownProviders>().0.replace(Some(all.into_iter().collect()));
        valid
    }

    /// The provider that a route names.
    pub(super) fn named(item: &Item<'_>) -> Option<Arc<Self>> {
        let name = item.text()?;
        let known = item.cx.shared::<KnownProviders>();
        let known = known.0.borrow();

        let Some(known) = &*known else {
            let advice = "write this route in the configuration file".to_owned();
            item.problem("only the configuration file can use `login`", Some(advice));
            return None;
        };
        if let Some(provider) = known.get(name) {
            return provider.clone();
        }

        let advice = match nearest(name, known.keys().map(String::as_str)) {
            Some(near) => format!("did you mean {near:?}?"),
            None => "add a table [login.NAME], and write that NAME here".to_owned(),
        };
        item.problem(format!("there is no login provider {name:?}"), Some(advice));
        None
    }
}

fn metadata_url(reader: &Reader<'_, LoginProviderKeys>) -> Option<ServiceUrl> {
    let item = reader.required(LOGIN_PROVIDER.openid)?;
    let url = service_url_without_token(reader, LOGIN_PROVIDER.ca, &item)?;
    if url.tls.is_none() && !is_local(&url.address) {
        item.cx.hint(
            &item.position,
            "an attacker who can change the provider's responses can log in as anyone",
            "use https://, unless you trust the network path",
        );
    }
    Some(ServiceUrl { path: metadata_path(&url.path), ..url })
}

fn issuer_url(text: &str) -> Result<String, ValueError> {
    service_url::url(text)?;
    Ok(text.to_owned())
}

fn secrets(item: &Item<'_>, text: &str) -> Option<Vec<String>> {
    let all = unwrap_secrets(text);
    if all.is_empty() || all.iter().any(|secret| secret.len() < MIN_SECRET_BYTES) {
        let message = format!("each secret needs at least {MIN_SECRET_BYTES} bytes");
        item.problem(message, Some("make one with `openssl rand -hex 32`".to_owned()));
        return None;
    }
    Some(all)
}

/// The provider knows the client's secret too, but can name any user anyway.
fn derived_secret(
    reader: &Reader<'_, LoginProviderKeys>,
    client_secret: Option<&Secret>,
) -> Option<Vec<String>> {
    let message = match client_secret {
        // These have been reported.
        _ if reader.has(LOGIN_PROVIDER.secret) => return None,
        None if reader.has(LOGIN_PROVIDER.client_secret) => return None,

        Some(Secret(text)) if text.len() >= MIN_CLIENT_SECRET_BYTES => {
            return Some(vec![text.clone()]);
        }
        Some(_) => "`client_secret` is too short to seal cookies with",
        None => "this login has neither `client_secret` nor `secret`",
    };

    let advice =
        "run `openssl rand -hex 32 > login-secret`, and add secret.file = \"login-secret\"";
    reader.conflict(LOGIN_PROVIDER.client_secret, message, advice);
    None
}

fn scope(text: &str) -> Result<String, ValueError> {
    if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b',') {
        let advice = "write a list, such as [\"email\", \"groups\"]";
        return Err(ValueError::new(format!("{text:?} is not a single scope"), advice));
    }
    Ok(text.to_owned())
}

fn with_openid(scopes: &[String]) -> Vec<String> {
    let others = scopes.iter().filter(|scope| *scope != OPENID_SCOPE).cloned();
    std::iter::once(OPENID_SCOPE.to_owned()).chain(others).collect()
}
