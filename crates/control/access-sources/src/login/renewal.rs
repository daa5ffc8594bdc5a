//! Spends the refresh token of a session, and brings its claims up to date.

use std::time::Duration;

use evenkeel_auth::login::{
    Grant, LoginError, Metadata, Refresh, Session, SessionRecord, TokenRequest, Tokens,
};

use super::client::{ProviderClient, unix_time};

/// No browser waits that long. But a provider may have rotated the token, so its response must not be
/// lost.
const TIMEOUT: Duration = Duration::from_secs(20);

impl ProviderClient {
    /// The next version of a session. It has ended if the provider refuses.
    pub(super) async fn renew(
        &self,
        metadata: &Metadata,
        mut record: SessionRecord,
    ) -> Result<SessionRecord, LoginError> {
        // The token had no room in the cookie, and the process that kept it has ended.
        let Some(grant @ Grant { token: Some(token), .. }) = &record.session.grant else {
            return Ok(record.refused());
        };

        let request = |method| TokenRequest::refresh(method, self.config.client(), token);
        let reply = self.request_as_client(metadata, &request, TIMEOUT).await?;
        let Refresh::Granted(terms, tokens) = Refresh::parse(reply.status, &reply.body)? else {
            return Ok(record.refused());
        };

        // The old token is spent, so nothing that fails from here on may lose the new one.
        let mut renewed = grant.renewed(&terms, self.holder(), unix_time());
        if let Some(tokens) = tokens {
            // Gitea renews the tokens of a disabled user, but then sends a page instead of the userinfo.
            match self.describes_user(metadata, &tokens).await {
                Some(false) if renewed.has_userinfo => return Ok(record.refused()),
                Some(true) => renewed.has_userinfo = true,
                _ => {}
            }
            if let Some(session) = self.with_new_claims(metadata, &tokens, &record).await {
                // Only a new login tells whether the user has lost the claim, or refreshes leave it out.
                if session.has_lost_claim(&record.session) {
                    return Ok(record.refused());
                }
                record.session = session;
            }
        }
        record.session.grant = Some(renewed);
        Ok(record)
    }

    /// `None` if the claims cannot be had, so that the old ones stay.
    async fn with_new_claims(
        &self,
        metadata: &Metadata,
        tokens: &Tokens,
        record: &SessionRecord,
    ) -> Option<Session> {
        if !tokens.has_id_token() {
            return self.with_new_userinfo(metadata, tokens, record).await;
        }

        let identity = self.verify(metadata, tokens, None).await.ok()?;
        if !record.session.grant.as_ref()?.is_for(&identity) {
            return None;
        }

        let issued = record.session.issued();
        let mut session =
            self.session_of(metadata, tokens, identity, &record.host, issued).await.ok()?;

        // A provider that no longer even names the user has sent only the claims that it must.
        if record.session.has_name() && !session.has_name() {
            session.restore_from(&record.session);
        }
        Some(session)
    }

    async fn with_new_userinfo(
        &self,
        metadata: &Metadata,
        tokens: &Tokens,
        record: &SessionRecord,
    ) -> Option<Session> {
        let body = self.userinfo(metadata.userinfo_endpoint.as_ref()?, tokens).await.ok()?;
        let mut identity = record.session.grant.as_ref()?.identity();
        identity.add_userinfo(&body).ok()?;

        let mut described = Session::new(&identity, record.session.issued());
        for rule in self.rules_of(&record.host) {
            rule.prepare(&identity, &mut described);
        }

        let mut session = record.session.clone();
        session.update_from_userinfo(described);
        Some(session)
    }
}
