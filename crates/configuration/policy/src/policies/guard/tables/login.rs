//! `login` of a route: which users it admits, and what a session must hold for that.

use std::net::IpAddr;
use std::sync::Arc;

use evenkeel_auth::login::{ClaimTest, Identity, Session};
use evenkeel_route::ValueMatcher;
use evenkeel_types::Reason;

use super::basic_auth::{named_hash, users_of};
use super::jwt::{header, required_claim};
use super::login_provider::LoginProvider;
use crate::addresses::group::{AddressGroup, CLIENTS};
use evenkeel_schema::prelude::*;

const EMAIL: &str = "email";
const ADDRESS: ValueKind = ValueKind::Text {
    what: "an address such as \"anna@example.com\" or \"*@example.com\"",
    max: 254,
};
const MAX_ADDRESSES: usize = 10_000;
/// What [`Identity::of_user`] has.
const CLAIMS_OF_USERS: [&str; 4] = ["sub", "name", "preferred_username", EMAIL];

section! {
    /// Requires a [login](../guides/login.md), with a password or at an OpenID Connect provider. A
    /// browser that asks for a page is sent there, and other clients get 401 (`login-required`). With an
    /// OpenID Connect provider, it needs one of `require`, `emails` and `everyone`. If the route also has
    /// `basic_auth` or a `jwt` table of its own, a password or a token is accepted instead.
    LOGIN: LoginKeys = "listener.NAME.route.login", alone provider;
    pub struct RouteLogin, read(reader), validate;

    /// The name of a `[login.NAME]`. Required without `users` and `hashes`.
    provider: Text = text("the name of a login provider", 64),
        print |login, out| {
            if !login.provider.is_inline {
                out.text(LOGIN.provider, &login.provider.name);
            }
        };
    /// A password file. It is short for a `[login.users]` with only that key.
    users: Option<String> = text("a file name", MAX_PATH_BYTES).privileged(),
        print |login, out| {
            if login.provider.is_inline {
                out.put(LOGIN.users, &login.provider.file);
            }
        };
    /// The users with their hashes. It is short for a `[login.users]` with only that key.
    hashes: Vec<(String, String)> = map(),
        print |login, out| {
            if login.provider.is_inline {
                out.pairs(LOGIN.hashes, &login.provider.hashes);
            }
        };
    /// Claims that the user must have, as for `jwt.require`: `{ groups = "editors" }`. Other users get
    /// 403 (`login-denied`). Those of a route apply in addition to its site's.
    pub require: Vec<(String, ValueMatcher)> = list_map(),
        read reader.texts(LOGIN.require, required_claim),
        print |login, out| out.list_pairs(LOGIN.require, &login.require);
    /// The user's verified e-mail address must be one of these. `*@example.com` stands for all addresses
    /// of that domain.
    pub emails: Vec<String> = one_or_list(&ADDRESS, MAX_ADDRESSES),
        parse address;
    /// Admit everyone who has an account at the provider, unless `require` or `emails` says otherwise.
    /// Why this default: At Google, and wherever people can register, that is the whole world.
    pub everyone: bool = flag(false);
    /// Headers that pass claims to targets: `{ x-user = "email" }`. If a client sends such a header
    /// itself, it is [removed](../guides/access-control.md#identity-headers).
    pub headers: Vec<(Box<str>, String)> = map(),
        read reader.texts(LOGIN.headers, header),
        print |login, out| out.pairs(LOGIN.headers, &login.headers);
    /// Clients from these networks need no login. A route with its own `require` or `emails` does not
    /// inherit this from its site.
    pub skip_from: Vec<AddressGroup> = one_or_list(&CLIENTS, MAX_NETWORKS);

    let provider = provider_of(reader);
    /// Where users log in.
    pub provider: Arc<LoginProvider> => provider?;
}

/// What a route does with a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Admission {
    /// It admits the user. The headers have an empty value for a claim that the user lacks.
    Admitted(Vec<(Box<str>, String)>),
    /// It rejects the user, for this reason and claim.
    Rejected(Reason, String),
    /// The session is older than a rule, and cannot decide it.
    Undecided,
}

/// One condition on one claim.
struct Rule<'l> {
    claim: &'l str,
    text: String,
    matches: Box<dyn Fn(&str) -> bool + 'l>,
}

impl RouteLogin {
    /// Applies the route's rules to a session.
    pub fn admit(&self, session: &Session) -> Admission {
        let mut is_decided = true;
        for Rule { claim, text, matches } in self.rules() {
            match session.test(claim, &text, &matches) {
                ClaimTest::Passed => {}
                ClaimTest::Failed(reason) => return Admission::Rejected(reason, claim.to_owned()),
                ClaimTest::Undecided => is_decided = false,
            }
        }

        let headers =
            self.headers.iter().map(|(name, claim)| Some((name.clone(), session.text(claim)?)));
        match headers.collect() {
            Some(headers) if is_decided => Admission::Admitted(headers),
            _ => Admission::Undecided,
        }
    }

    /// Adds to a new session what [`admit`](Self::admit) needs.
    pub fn prepare(&self, identity: &Identity, session: &mut Session) {
        for (_, claim) in &self.headers {
            session.keep(identity, claim);
        }
        for Rule { claim, text, matches } in self.rules() {
            session.keep_for(identity, claim, &text, &matches);
        }
    }

    /// The claims that it uses.
    pub fn claims(&self) -> impl Iterator<Item = &str> {
        let of_headers = self.headers.iter().map(|(_, claim)| claim.as_str());
        self.rules().map(|rule| rule.claim).chain(of_headers)
    }

    /// Whether this client needs no login. One without an address does.
    pub fn is_skipped_for(&self, client: Option<IpAddr>) -> bool {
        client.is_some_and(|ip| AddressGroup::any_has(&self.skip_from, ip.to_canonical()))
    }

    /// Like [`is_skipped_for`](Self::is_skipped_for), but also true while a list has no content.
    pub fn may_be_skipped_for(&self, client: Option<IpAddr>) -> bool {
        let Some(ip) = client else { return false };
        self.skip_from.iter().any(|group| group.contains(ip.to_canonical()) != Some(false))
    }

    /// Whether `emails` has this address, or all that this pattern stands for.
    pub(crate) fn lists(&self, address: &str) -> bool {
        let domain = address.find('@').map(|at| &address[at..]);
        self.emails.iter().any(|listed| match listed.strip_prefix('*') {
            Some(wanted) => domain.is_some_and(|own| own.eq_ignore_ascii_case(wanted)),
            None => listed.eq_ignore_ascii_case(address),
        })
    }

    fn rules(&self) -> impl Iterator<Item = Rule<'_>> {
        let required = self.require.iter().map(|(claim, wanted)| Rule {
            claim,
            text: wanted.to_string(),
            matches: Box::new(|value| wanted.matches(value.as_bytes())),
        });
        let listed = (!self.emails.is_empty()).then(|| Rule {
            claim: EMAIL,
            text: self.emails.join(" "),
            matches: Box::new(|address| self.lists(address)),
        });
        required.chain(listed)
    }

    fn validate(&self, reader: &Reader<'_, LoginKeys>) {
        // An empty list looks as if nobody were admitted.
        if reader.has(LOGIN.emails) && reader.entries(LOGIN.emails).is_empty() {
            let advice = "write at least one address, or remove `emails`";
            reader.conflict(LOGIN.emails, "`emails` is empty", advice);
        } else if self.provider.users.is_some() {
            self.check_claims_of_users(reader);
        } else if self.require.is_empty() && !reader.has(LOGIN.emails) && !self.everyone {
            let advice = "add `emails`, or `require` as in require.groups = \"staff\"; \
                          to admit every account of the provider, write everyone = true";
            reader.conflict(LOGIN.require, "`login` does not say who is admitted", advice);
        }

        if self.require.iter().filter(|(claim, _)| claim == EMAIL).count() > 1 {
            let message = "a list in `require` needs all of its values, but a user has one address";
            reader.conflict(LOGIN.require, message, "write these addresses in `emails`");
        }
        self.hint_at_mistakes(reader);
    }

    fn check_claims_of_users(&self, reader: &Reader<'_, LoginKeys>) {
        let is_unknown = |claim: &&String| !CLAIMS_OF_USERS.contains(&claim.as_str());
        let message = |claim| format!("a user with a password has no claim {claim:?}");
        let advice = "the claim \"sub\" has the user's name";

        for claim in self.require.iter().map(|(claim, _)| claim).filter(is_unknown) {
            reader.conflict(LOGIN.require, message(claim), advice);
        }
        for claim in self.headers.iter().map(|(_, claim)| claim).filter(is_unknown) {
            reader.conflict(LOGIN.headers, message(claim), advice);
        }
    }

    fn hint_at_mistakes(&self, reader: &Reader<'_, LoginKeys>) {
        let position = reader.key_position(LOGIN.provider);
        for (_, wanted) in &self.require {
            if let ValueMatcher::Exact(text) = wanted
                && text.contains('|')
                && !text.contains(char::is_numeric)
            {
                let advice = format!("for any of its parts, write \"~{text}\"");
                reader.cx.hint(&position, format!("{text:?} is required as one value"), advice);
            }
        }

        if let Some(client) = &self.provider.client
            && !self.emails.is_empty()
            && !client.scopes.iter().any(|scope| scope == EMAIL)
        {
            let message =
                "`emails` needs the user's address, but the scope `email` is not requested";
            reader.cx.hint(&position, message, "add it to `scopes`");
        }

        for (name, claim) in &self.headers {
            if ["access_token", "id_token", "refresh_token"].contains(&claim.as_str()) {
                let message = format!("the header {name} stays empty, since {claim} is no claim");
                reader.cx.hint(
                    &position,
                    message,
                    "for targets that need a token, use `forward_auth`",
                );
            } else if claim.starts_with("x-") && !name.starts_with("x-") {
                let message = format!("this passes the claim {claim:?} in the header {name}");
                reader.cx.hint(
                    &position,
                    message,
                    format!("did you mean headers.{claim} = {name:?}?"),
                );
            }
        }
    }
}

fn provider_of(reader: &Reader<'_, LoginKeys>) -> Option<Arc<LoginProvider>> {
    let file: Option<String> = reader.get(LOGIN.users);
    let hashes = reader.texts(LOGIN.hashes, named_hash);
    if file.is_none() && hashes.is_empty() {
        return LoginProvider::named(&reader.required(LOGIN.provider)?);
    }

    // Logins without a table share one name, so one source could take the form of another's host.
    if !reader.cx.source().has_environment() {
        let message = "a contributed route cannot have the users of a login";
        let advice =
            "write them in a [login.NAME] of the configuration file, and name it in `provider`";
        reader.conflict(LOGIN.hashes, message, advice);
        return None;
    }
    if reader.has(LOGIN.provider) {
        let message = "`provider` cannot be used with `users` or `hashes`";
        reader.conflict(LOGIN.provider, message, "keep one of them");
    }

    let users = users_of(reader, (LOGIN.users, file.as_deref()), (LOGIN.hashes, &hashes))?;
    LoginProvider::inline(file, hashes, users).map(Arc::new)
}

fn address(text: &str) -> Result<String, ValueError> {
    let is_plain = |part: &str| {
        !part.is_empty() && !part.contains(|own: char| own.is_whitespace() || "@*,".contains(own))
    };
    match text.split_once('@') {
        Some((user, domain)) if (user == "*" || is_plain(user)) && is_plain(domain) => {
            Ok(text.to_owned())
        }
        _ => Err(ValueError::new(
            format!("{text:?} is not an e-mail address"),
            "write \"anna@example.com\", or \"*@example.com\" for a whole domain",
        )),
    }
}
