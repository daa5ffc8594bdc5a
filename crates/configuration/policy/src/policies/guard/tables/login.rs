//! `login` of a route: which users it admits, and what a session must hold for that.

use std::net::IpAddr;
use std::sync::Arc;

use evenkeel_auth::login::{ClaimTest, Identity, Session};
use evenkeel_route::ValueMatcher;
use evenkeel_types::Reason;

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

section! {
    /// Requires a [login](../guides/login.md) at an OpenID Connect provider. A browser that asks for a
    /// page is sent there, and other clients get 401 (`login-required`). It needs one of `require`,
    /// `emails` and `everyone`. If the route also has `basic_auth` or a `jwt` table of its own, a
    /// password or a token is accepted instead.
    LOGIN: LoginKeys = "listener.NAME.route.login", alone provider;
    pub struct RouteLogin, read(reader), validate;

    /// The name of a `[login.NAME]`.
    provider: Text = text("the name of a login provider", 64).required(),
        print |login, out| out.text(LOGIN.provider, &login.provider.name);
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

    let provider = reader.required(LOGIN.provider).and_then(|item| LoginProvider::named(&item));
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

        if !self.emails.is_empty() && !self.provider.scopes.iter().any(|scope| scope == EMAIL) {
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
