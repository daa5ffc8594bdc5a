//! `[login.NAME]`: the users with passwords, or the OpenID provider, of a login.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_auth::login::SealingKeys;
use evenkeel_auth::{Users, unwrap_secrets};
use evenkeel_route::HostPattern;
use evenkeel_types::LoginName;

use super::basic_auth::{named_hash, users_of};
use super::openid::{OpenId, metadata_path};
use super::openid_client::OpenIdClient;
use crate::redirects::{is_local, redirect_tls};
use evenkeel_schema::diagnostics::suggest::nearest;
use evenkeel_schema::prelude::*;
use evenkeel_schema::values::secret::{self, Secret, SecretSource};
use evenkeel_schema::values::service_url::{self, ServiceUrl, service_url_without_token};

/// Anyone gets a sealed value by asking for a page, and can then try to guess its key.
const MIN_SECRET_BYTES: usize = 32;
/// Providers generate at least this much, while people rarely type it.
const MIN_CLIENT_SECRET_BYTES: usize = 20;

const SCOPE: ValueKind = ValueKind::Text { what: "a scope such as \"groups\"", max: MAX_URL_BYTES };
const OPENID_SCOPE: &str = "openid";
const DEFAULT_LIFETIME: Duration = seconds(12 * 3_600);
/// The name of a login that is written in a route. It is in paths and in the names of cookies.
const INLINE_NAME: &str = "users";

section! {
    /// The accounts with which users [log in](../guides/login.md) for the routes that name this table in
    /// `login`. It needs one of `users`, `hashes` and `openid`.
    LOGIN_PROVIDER: LoginProviderKeys = "login.NAME";
    pub struct LoginProvider, read(reader, name: Option<LoginName>);

    /// A password file, as for `basic_auth.users`. Its users log in on a page of the balancer. The file
    /// is read again when it changes.
    pub users as file: Option<String> = text("a file name", MAX_PATH_BYTES).privileged();
    /// The users with their hashes, instead of a file, as for `basic_auth.hashes`.
    pub hashes: Vec<(String, String)> = map(),
        read reader.texts(LOGIN_PROVIDER.hashes, named_hash),
        print |provider, out| out.pairs(LOGIN_PROVIDER.hashes, &provider.hashes);
    /// The issuer of an OpenID Connect provider, or the URL of its `/.well-known/openid-configuration`.
    openid: Text = text("a URL such as \"https://id.example.com\"", MAX_URL_BYTES),
        print |provider, out| {
            out.maybe_text(LOGIN_PROVIDER.openid, provider.client.as_ref().map(|client| &client.url.url));
        };
    /// The provider's issuer, if `openid` is an [internal URL](../guides/login.md#an-internal-url-for-the-provider)
    /// that only the balancer uses.
    pub issuer: Option<String> = text("a URL such as \"https://id.example.com\"", MAX_URL_BYTES),
        read reader.item(LOGIN_PROVIDER.issuer).and_then(|item| item.read(issuer_url));
    /// The ID under which the balancer is registered at the provider. Required with `openid`.
    pub client_id: Option<String> = text("the ID of a client", MAX_URL_BYTES);
    let (client_secret, client_secret_from) =
        secret::read(reader, LOGIN_PROVIDER.client_secret, "CLIENT_SECRET", secret::password).unzip();
    /// The secret of that client. Without this key, the balancer is a public client.
    pub client_secret as client_secret_from: Option<SecretSource> = one(),
        read client_secret_from;
    let (secrets, secret_from) = secret::read(reader, LOGIN_PROVIDER.secret, "LOGIN_SECRET", secrets).unzip();
    /// The secret that seals cookies, of at least 32 bytes and the same on all nodes. It may be a list,
    /// separated by white space: the first secret seals, and all of them open. Without this key,
    /// `client_secret` seals them, or for users with passwords a generated secret.
    pub secret as secret_from: Option<SecretSource> = one(),
        read secret_from;
    /// The scopes that are requested, besides `openid`.
    /// Why this default: Every provider has these, and they give the user's address and name.
    pub scopes as listed_scopes: Vec<String> = one_or_list(&SCOPE, MAX_ENTRIES).or_texts(&["email", "profile"]),
        parse scope,
        print |provider, out| {
            if provider.client.is_some() {
                out.put(LOGIN_PROVIDER.scopes, &provider.listed_scopes);
            }
        };
    /// How long a session lasts. Afterwards, the user logs in again.
    /// Why this default: A working day needs one login.
    pub lifetime: Duration = time(seconds(1), seconds(400 * 24 * 3_600), DEFAULT_LIFETIME);
    /// The [one host](../guides/login.md#one-login-for-many-hosts) that has the provider's redirect
    /// address, or the form for passwords. A site with this login must serve it. Without this key, each
    /// host has its own.
    pub host: Option<String> = text("a host name such as \"login.example.com\"", MAX_URL_BYTES),
        read reader.item(LOGIN_PROVIDER.host).and_then(|item| item.read(host_name));
    /// Files with the certificates of trusted authorities. Without this key, those that the system
    /// trusts.
    ca: List = one_or_list(&ValueKind::CustomSyntax { what: "a file with certificates" }, MAX_ENTRIES).privileged(),
        print |provider, out| {
            if let Some(client) = &provider.client {
                let tls = client.url.tls.iter().chain(&client.redirect_tls);
                out.texts(LOGIN_PROVIDER.ca, tls.flat_map(|tls| &tls.ca));
            }
        };

    let has_users = file.is_some() || !hashes.is_empty();
    let () = check_kind(reader, has_users);
    let users = has_users.then(|| {
        users_of(reader, (LOGIN_PROVIDER.users, file.as_deref()), (LOGIN_PROVIDER.hashes, &hashes))
    });
    let written = WrittenClient { issuer: issuer.as_ref(), id: client_id.as_ref(), secret: client_secret, scopes: &listed_scopes, lifetime };
    let client = (!has_users).then(|| written.read(reader, name.clone(), secrets.clone()));
    let client = match client { Some(read) => read.map(Some), None => Some(None) };
    /// The table's name.
    pub name: LoginName => name?;
    /// The login is written in a route, and has no table.
    pub is_inline: bool => false;
    /// `None` with a provider.
    pub users: Option<Arc<Users>> => match users { Some(read) => Some(read?), None => None };
    /// The keys for cookies and the parameter `state`. `None` for users without `secret`.
    pub keys: Option<SealingKeys> => match client.as_ref()? {
        Some((_, keys)) => Some(keys.clone()),
        None => secrets.and_then(|secrets| SealingKeys::for_users(&secrets)),
    };
    /// `None` with users.
    pub client: Option<Arc<OpenIdClient>> => client?.map(|(client, _)| client);
}

/// The keys that describe the client of a provider.
struct WrittenClient<'w> {
    issuer: Option<&'w String>,
    id: Option<&'w String>,
    secret: Option<Secret>,
    scopes: &'w [String],
    lifetime: Duration,
}

/// The providers of the configuration; `None` for an invalid one.
#[derive(Default)]
struct KnownProviders(RefCell<BTreeMap<String, Option<Arc<LoginProvider>>>>);

impl LoginProvider {
    /// The login for users that are written in a route.
    pub(super) fn inline(
        file: Option<String>,
        hashes: Vec<(String, String)>,
        users: Arc<Users>,
    ) -> Option<Self> {
        Some(Self {
            name: LoginName::new(INLINE_NAME).ok()?,
            is_inline: true,
            file,
            hashes,
            users: Some(users),
            lifetime: DEFAULT_LIFETIME,
            host: None,
            secret_from: None,
            keys: None,
            client: None,
            issuer: None,
            client_id: None,
            client_secret_from: None,
            listed_scopes: Vec::new(),
        })
    }

    /// The same login with the new content of a password file; `None` if that changes nothing.
    pub fn with_users(&self, file: &str, users: &Arc<Users>) -> Option<Self> {
        let is_outdated = self.file.as_deref() == Some(file) && self.users.as_ref() != Some(users);
        is_outdated.then(|| Self { users: Some(Arc::clone(users)), ..self.clone() })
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

        cx.shared::<KnownProviders>().0.replace(all.into_iter().collect());
        valid
    }

    /// Lets contributed routes name the providers of the configuration.
    pub fn offer_to_contributions(cx: &ReadContext<'_>, all: &[Arc<Self>]) {
        let named = all.iter().map(|own| (own.name.to_string(), Some(Arc::clone(own))));
        cx.shared::<KnownProviders>().0.replace(named.collect());
    }

    /// The provider that a route names.
    pub(super) fn named(item: &Item<'_>) -> Option<Arc<Self>> {
        let name = item.text()?;
        let known = item.cx.shared::<KnownProviders>();
        let known = known.0.borrow();

        if let Some(provider) = known.get(name) {
            return provider.clone();
        }

        let advice = match nearest(name, known.keys().map(String::as_str)) {
            Some(near) => format!("did you mean {near:?}?"),
            None => "add a table [login.NAME] to the configuration file, and write that NAME here"
                .to_owned(),
        };
        item.problem(format!("there is no login provider {name:?}"), Some(advice));
        None
    }
}

impl WrittenClient<'_> {
    /// The client, and the keys of its sessions.
    fn read(
        self,
        reader: &Reader<'_, LoginProviderKeys>,
        name: Option<LoginName>,
        secrets: Option<Vec<String>>,
    ) -> Option<(Arc<OpenIdClient>, SealingKeys)> {
        if !reader.has(LOGIN_PROVIDER.openid) {
            return None;
        }
        let url = metadata_url(reader);
        reader.required(LOGIN_PROVIDER.client_id);
        let secrets = secrets.or_else(|| derived_secret(reader, self.secret.as_ref()));

        let url = url?;
        let is_plain = url.tls.is_none();
        let redirect_tls = if is_plain { redirect_tls(reader, LOGIN_PROVIDER.ca) } else { None };
        let issuers = OpenId::new(self.issuer.unwrap_or(&url.url), true).issuers;
        let keys = SealingKeys::new(&secrets?, &issuers[0], self.id?)?;

        let client = OpenIdClient {
            name: name?,
            url,
            issuer: self.issuer.cloned(),
            issuers,
            redirect_tls,
            client_id: self.id?.clone(),
            client_secret: self.secret,
            scopes: with_openid(self.scopes),
            lifetime: self.lifetime,
        };
        Some((Arc::new(client), keys))
    }
}

/// A login has either users or a provider.
fn check_kind(reader: &Reader<'_, LoginProviderKeys>, has_users: bool) {
    fn reject<V>(reader: &Reader<'_, LoginProviderKeys>, key: Key<LoginProviderKeys, V>) {
        if reader.has(key) {
            let message = format!("`{}` is for a provider, but this login has users", key.name());
            reader.conflict(key, message, "remove it, or write a second [login.NAME]");
        }
    }

    if has_users {
        reject(reader, LOGIN_PROVIDER.openid);
        reject(reader, LOGIN_PROVIDER.issuer);
        reject(reader, LOGIN_PROVIDER.client_id);
        reject(reader, LOGIN_PROVIDER.client_secret);
        reject(reader, LOGIN_PROVIDER.scopes);
        reject(reader, LOGIN_PROVIDER.ca);
    } else if !reader.has(LOGIN_PROVIDER.openid) && !reader.has(LOGIN_PROVIDER.users) {
        let advice =
            "write users = \"FILE\" for a password file, or openid = \"URL\" for a provider";
        reader.conflict(
            LOGIN_PROVIDER.openid,
            "this login has neither `users` nor `openid`",
            advice,
        );
    }
}

fn host_name(text: &str) -> Result<String, ValueError> {
    let advice = "write one name without a port, such as \"login.example.com\"";
    let pattern = text.parse::<HostPattern>();
    let pattern = pattern.map_err(|error| ValueError::new(error.to_string(), advice))?;
    let name = pattern.exact().map(str::to_owned);
    name.ok_or_else(|| ValueError::new(format!("{text:?} stands for several hosts"), advice))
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
