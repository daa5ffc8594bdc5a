//! Notices that the session behind an upgraded connection has ended. Such a connection sends no further
//! cookie, and may be a terminal.

use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;

use evenkeel_auth::login::SessionRecord;
use evenkeel_config::Config;
use evenkeel_net::rt;
use evenkeel_state::Worker;

use super::browser::unix_time;
use super::decisions::{Decision, Validity};
use crate::filters::FilterState;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The session of a request.
pub(crate) struct SessionWatch(Rc<Decision>);

impl SessionWatch {
    /// `None` unless a login has admitted the request.
    pub(crate) fn of(state: &FilterState) -> Option<Self> {
        let decision = state.get::<Rc<Decision>>()?;
        decision.result.is_ok().then(|| Self(Rc::clone(decision)))
    }

    /// Waits until the user is removed, has another password, or is refused by the provider. The end of
    /// the session's lifetime does not count, since it would interrupt a user who is welcome.
    pub(crate) async fn ended(&self, worker: &Worker) {
        let mut checked = Weak::new();
        loop {
            rt::sleep(POLL_INTERVAL).await;
            let has_ended = match &self.0.validity {
                Validity::Unknown => return std::future::pending().await,
                Validity::Grant(record) => is_refused(record, worker),
                Validity::Password { login, user, hash } => {
                    let config = worker.config();
                    let is_new =
                        !std::mem::replace(&mut checked, Arc::downgrade(&config)).ptr_eq(&checked);
                    is_new && self.has_lost_password(&config, login, user, hash)
                }
            };
            if has_ended {
                return;
            }
        }
    }

    fn has_lost_password(&self, config: &Config, login: &str, user: &str, hash: &str) -> bool {
        let routes = config.listeners.iter().flat_map(|listener| listener.routes());
        let logins = routes.filter_map(|route| route.login_at(login, &self.0.host));

        let mut all = logins.filter_map(|login| login.provider.users.as_ref()).peekable();
        all.peek().is_some() && all.all(|users| users.hash_of(user) != Some(hash))
    }
}

/// Has the token renewed when it is due. Only its holder may do that: the browser may have had it renewed
/// by an unconnected node, and this connection would not learn of that.
fn is_refused(record: &SessionRecord, worker: &Worker) -> bool {
    let latest = worker.renewals.get(record.id()).unwrap_or_else(|| record.clone());
    let is_due = latest.session.grant.as_ref().is_some_and(|grant| {
        grant.expires() <= unix_time() && grant.holder == worker.secret_fingerprint()
    });

    let has_ended = latest.is_ended;
    if is_due {
        worker.renewals.handle_request(latest);
    }
    has_ended
}
