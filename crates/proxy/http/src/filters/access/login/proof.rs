//! What a client has proved to a login, in a form that later configurations can check again.

use std::cell::Cell;

use evenkeel_auth::login::{Binding, Identity, ProofPurpose, SealingKeys, Session, UserProof};
use evenkeel_config::{LoginProvider, RouteLogin};
use evenkeel_state::Worker;

use super::browser::unix_time;

/// The credentials behind a decision.
#[derive(Clone)]
pub(in crate::filters::access) struct Proof {
    pub(in crate::filters::access) login: String,
    pub(in crate::filters::access) host: String,
    pub(in crate::filters::access) secret: Secret,
}

#[derive(Clone)]
pub(in crate::filters::access) enum Secret {
    Cookie {
        cookie: String,
        is_secure: bool,
        id: SessionId,
    },
    /// From `Authorization`.
    Password {
        user: String,
        hash: String,
    },
}

/// The ID of a session, which notices its logout.
#[derive(Clone)]
pub(in crate::filters::access) struct SessionId {
    pub(in crate::filters::access) text: String,
    checked: Cell<u64>,
}

impl Proof {
    pub(in crate::filters::access) fn is_logged_out(&self, worker: &Worker) -> bool {
        match &self.secret {
            Secret::Cookie { id, .. } => id.is_logged_out(worker),
            Secret::Password { .. } => false,
        }
    }

    /// The session that these credentials have on a route with these rules, whatever its age.
    pub(in crate::filters::access) fn session(
        &self,
        rules: &RouteLogin,
        worker: &Worker,
    ) -> Option<Session> {
        let provider = &*rules.provider;
        if provider.name.as_str() != self.login {
            return None;
        }

        match &self.secret {
            Secret::Password { user, hash } => {
                let current = provider.users.as_ref()?.hash_of(user)?;
                (current == hash).then(|| session_of_user(rules, user))
            }
            Secret::Cookie { cookie, is_secure, .. } => {
                let keys = sealing_keys(provider, worker)?;
                let binding =
                    Binding { login: &self.login, host: &self.host, is_secure: *is_secure };
                let Some(users) = &provider.users else {
                    return Session::open(&keys, binding, cookie);
                };
                let proof = UserProof::open(ProofPurpose::Session, &keys, binding, users, cookie)?;
                Some(session_of_user(rules, &proof.name))
            }
        }
    }
}

impl SessionId {
    /// `text` is a [`session_id`](evenkeel_auth::login::session_id).
    pub(in crate::filters::access) fn new(text: String) -> Self {
        Self { text, checked: Cell::new(0) }
    }

    pub(super) fn is_logged_out(&self, worker: &Worker) -> bool {
        worker.renewals.is_logged_out(&self.text, &self.checked)
    }
}

/// For a user of a password file, whose claims follow from the name.
pub(super) fn session_of_user(rules: &RouteLogin, name: &str) -> Session {
    let identity = Identity::of_user(name);
    let mut session = Session::new(&identity, unix_time());
    rules.prepare(&identity, &mut session);
    session.keep_user(&identity);
    session
}

/// A login with passwords needs no secret of its own.
pub(super) fn sealing_keys(provider: &LoginProvider, worker: &Worker) -> Option<SealingKeys> {
    provider.keys.clone().or_else(|| worker.pass_key().sealing_keys())
}
