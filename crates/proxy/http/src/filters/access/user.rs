//! The user in the access log.

use std::rc::Rc;

use evenkeel_state::VerifiedToken;

use super::login;
use crate::filters::FilterState;

/// The user of a request's session, or the subject of its verified token.
pub(crate) fn authenticated_user(state: &FilterState) -> Option<&str> {
    login::user(state).or_else(|| state.get::<Rc<VerifiedToken>>()?.claims.subject())
}
