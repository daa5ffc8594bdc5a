//! A route's guards: the keys with which it rejects or limits requests.

use crate::{AccessList, Action, Policies, Route};

impl Route {
    /// The keys of the guards that do not apply to a request that matches this route but reaches a
    /// target through `taken`.
    pub fn guards_skipped_by(&self, taken: &Self) -> Vec<&'static str> {
        if !taken.action.serves_path() {
            return Vec::new();
        }

        let mut missing = self.guards_missing_in(&taken.policies);
        // A site's guards are merged into its routes, so they may differ there and still apply.
        if let Some(member) = &taken.site
            && self.is_site()
            && self.name.as_ref() == Some(&member.name)
        {
            missing.retain(|key| member.skipped.iter().any(|guard| guard.as_str() == *key));
        }
        missing
    }

    /// The keys of this route's guards that `other` lacks. Any limit stands in for another of its
    /// kind, but access control must be the same.
    pub(crate) fn guards_missing_in(&self, other: &Policies) -> Vec<&'static str> {
        fn differs<T: PartialEq>(own: Option<&T>, other: Option<&T>) -> bool {
            own.is_some() && own != other
        }
        let own = &self.policies.access_control;
        let theirs = &other.access_control;
        let AccessList { allow, deny } = &own.access;
        let services = &self.policies.subrequests;
        let auth = other.subrequests.forward_auth.as_ref();
        let guards = [
            (
                "respond",
                matches!(self.action, Action::Respond { status: 400.., .. } | Action::Reject(_)),
            ),
            ("allow", differs(allow.as_ref(), theirs.access.allow.as_ref())),
            ("deny", deny.iter().any(|net| !theirs.access.deny.contains(net))),
            (
                "basic_auth",
                own.basic_auth.as_ref().is_some_and(|own| {
                    theirs
                        .basic_auth
                        .as_ref()
                        .is_none_or(|theirs| theirs.file != own.file || theirs.users != own.users)
                }),
            ),
            ("jwt", differs(own.jwt.own(), theirs.jwt.own())),
            ("forward_auth", differs(services.forward_auth.as_ref(), auth)),
            ("external", differs(services.external.as_ref(), other.subrequests.external.as_ref())),
            ("filters", self.policies.filters.iter().any(|one| !other.filters.contains(one))),
            ("rate_limit", own.rate_limit.is_some() && theirs.rate_limit.is_none()),
            ("max_requests", own.max_requests.is_some() && theirs.max_requests.is_none()),
            ("max_body_bytes", own.max_body_bytes.is_some() && theirs.max_body_bytes.is_none()),
        ];
        guards.into_iter().filter(|(_, is_missing)| *is_missing).map(|(key, _)| key).collect()
    }
}
