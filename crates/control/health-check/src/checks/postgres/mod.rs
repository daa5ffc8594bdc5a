//! The PostgreSQL probe: the server must accept a session, and perhaps have a role.

mod error;

use bytes::BytesMut;
use evenkeel_config::{Login, ReplicationRole};
use evenkeel_types::Reason;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256};
use postgres_protocol::message::backend::{DataRowBody, Message};
use postgres_protocol::message::frontend;

use self::error::ServerError;
use crate::checks::line_protocol::{close, receive, send};
use crate::checks::starttls::{self, Secured, StartTls};
use crate::error::ProbeError;
use crate::server_identity::ServerIdentity;
use crate::transport::Transport;

/// The maximum size of one message; an error with all its details has a few hundred bytes.
const MAX_MESSAGE_BYTES: u32 = 64 << 10;
/// The user name if none is configured.
const DEFAULT_USER: &str = "evenkeel";

/// What to ask of a server. Without a role, the probe need not be able to log in, like
/// `pg_isready`.
#[derive(Clone, Copy)]
pub(crate) struct PostgresCheck<'a> {
    pub(crate) login: &'a Login,
    pub(crate) database: Option<&'a str>,
    pub(crate) role: ReplicationRole,
    pub(crate) tls: Option<&'a StartTls>,
    pub(crate) server: &'a ServerIdentity,
}

impl PostgresCheck<'_> {
    pub(crate) async fn run(self, mut transport: Transport) -> Result<(), ProbeError> {
        let Some(tls) = self.tls.filter(|tls| tls.is_wanted()) else {
            let ended = self.run_session(transport).await;
            if let Some(tls) = self.tls.filter(|_| ended.has_no_rule) {
                tls.resume();
            }
            return ended.result;
        };
        let attempt = match request_tls(&mut transport).await {
            Ok(true) => tls.connect(transport).await,
            Ok(false) if tls.is_required => return Err(starttls::not_offered()),
            Ok(false) => return self.run_session(transport).await.result,
            Err(error) => Err(error),
        };
        let ended = match attempt {
            Ok(Secured { transport, untrusted: None }) => self.run_session(transport).await,
            Ok(Secured { mut transport, untrusted: Some(error) }) => {
                close(&mut transport).await;
                return Err(error);
            }
            Err(error) => SessionEnd { result: Err(error), has_no_rule: false },
        };
        if ended.has_no_rule {
            tls.avoid();
        } else {
            tls.record(&ended.result);
        }
        ended.result
    }

    async fn run_session(self, mut transport: Transport) -> SessionEnd {
        let mut session = Session::new(&mut transport, self.role != ReplicationRole::Any);
        let result = session.run(self).await;
        close(session.transport).await;
        SessionEnd { result, has_no_rule: session.has_no_rule }
    }
}

struct SessionEnd {
    result: Result<(), ProbeError>,
    /// No rule of the server allows this connection, but one may with the other choice of TLS.
    has_no_rule: bool,
}

/// Whether the server agrees to TLS.
async fn request_tls(transport: &mut Transport) -> Result<bool, ProbeError> {
    let mut session = Session::new(transport, true);
    let request = session.send(|out| {
        frontend::ssl_request(out);
        Ok(())
    });
    request.await?;
    receive(session.transport, &mut session.received).await?;
    match session.received[..] {
        [b'S'] => Ok(true),
        [b'N'] => Ok(false),
        // A server that cannot take another connection may send an error instead.
        [b'E', ..] => Err(session.next_message().await.err().unwrap_or_else(not_postgres)),
        _ => Err(not_postgres()),
    }
}

fn not_postgres() -> ProbeError {
    ProbeError::with_detail(Reason::ProbeFailed, "its response is not valid PostgreSQL protocol")
}

struct Session<'t> {
    transport: &'t mut Transport,
    received: BytesMut,
    /// The login must succeed.
    requires_login: bool,
    /// See [`SessionEnd::has_no_rule`].
    has_no_rule: bool,
}

impl<'t> Session<'t> {
    fn new(transport: &'t mut Transport, requires_login: bool) -> Self {
        Self { transport, received: BytesMut::new(), requires_login, has_no_rule: false }
    }

    async fn run(&mut self, check: PostgresCheck<'_>) -> Result<(), ProbeError> {
        let user = check.login.user.as_deref().unwrap_or(DEFAULT_USER);
        let database = check.database.unwrap_or(user);
        let parameters =
            [("user", user), ("database", database), ("application_name", "evenkeel-probe")];
        self.send(|out| frontend::startup_message(parameters, out)).await?;
        if !self.log_in(user, check.login).await? {
            return Ok(());
        }
        let result = match check.role {
            ReplicationRole::Any => Ok(()),
            role => self.expect_role(role, check.server).await,
        };
        // Errors do not affect the result.
        let terminate = self.send(|out| {
            frontend::terminate(out);
            Ok(())
        });
        let _ = terminate.await;
        result
    }

    async fn send(
        &mut self,
        write: impl FnOnce(&mut BytesMut) -> std::io::Result<()>,
    ) -> Result<(), ProbeError> {
        let mut out = BytesMut::new();
        write(&mut out).map_err(|_| Reason::ProbeFailed)?;
        send(self.transport, &out).await
    }

    /// Returns the next message other than notices and parameter updates. A server error fails the
    /// probe, unless it only rejects a login that need not succeed; the result is then `None`.
    async fn next_message(&mut self) -> Result<Option<Message>, ProbeError> {
        loop {
            // The parser would reserve memory for any length.
            if let [_, a, b, c, d, ..] = self.received[..]
                && u32::from_be_bytes([a, b, c, d]) > MAX_MESSAGE_BYTES
            {
                return Err(not_postgres());
            }
            match Message::parse(&mut self.received).map_err(|_| not_postgres())? {
                Some(
                    Message::NoticeResponse(_)
                    | Message::ParameterStatus(_)
                    | Message::BackendKeyData(_),
                ) => {}
                Some(Message::ErrorResponse(body)) => {
                    let error = ServerError::parse(&body);
                    self.has_no_rule = error.is_about_rules();
                    return error.check(self.requires_login).map(|()| None);
                }
                Some(message) => return Ok(Some(message)),
                None => receive(self.transport, &mut self.received).await?,
            }
        }
    }

    /// Returns whether the server is ready for a query. If not, the login need not succeed, and
    /// the connection must be closed without another message: the server logs an error for any
    /// that is not a password.
    async fn log_in(&mut self, user: &str, login: &Login) -> Result<bool, ProbeError> {
        let password = login.password.as_ref().map(|password| password.0.as_bytes());
        loop {
            let Some(message) = self.next_message().await? else { return Ok(false) };
            match (message, password) {
                (Message::AuthenticationOk, _) => {}
                (Message::ReadyForQuery(_), _) => return Ok(true),
                (Message::AuthenticationCleartextPassword, Some(password)) => {
                    self.send(|out| frontend::password_message(password, out)).await?;
                }
                (Message::AuthenticationMd5Password(body), Some(password)) => {
                    let hash = md5_hash(user.as_bytes(), password, body.salt());
                    self.send(|out| frontend::password_message(hash.as_bytes(), out)).await?;
                }
                (Message::AuthenticationSasl(_), Some(password)) => {
                    if !self.scram(password).await? {
                        return Ok(false);
                    }
                }
                _ if !self.requires_login => return Ok(false),
                (
                    Message::AuthenticationCleartextPassword
                    | Message::AuthenticationMd5Password(_)
                    | Message::AuthenticationSasl(_),
                    _,
                ) => {
                    let what = "it asks for a password, but none is configured";
                    return Err(ProbeError::with_detail(Reason::ProbeLogin, what));
                }
                _ => {
                    let what = "it requires an unsupported authentication method";
                    return Err(ProbeError::with_detail(Reason::ProbeLogin, what));
                }
            }
        }
    }

    /// SCRAM-SHA-256 (RFC 7677), up to the server's proof. `false` if the server rejects a login
    /// that need not succeed.
    async fn scram(&mut self, password: &[u8]) -> Result<bool, ProbeError> {
        let odd = |_| {
            ProbeError::with_detail(
                Reason::ProbeLogin,
                "the login failed: the server's SCRAM signature is invalid",
            )
        };
        let mut scram = ScramSha256::new(password, ChannelBinding::unsupported());
        self.send(|out| frontend::sasl_initial_response(SCRAM_SHA_256, scram.message(), out))
            .await?;
        match self.next_message().await? {
            Some(Message::AuthenticationSaslContinue(body)) => {
                scram.update(body.data()).map_err(odd)?;
            }
            Some(_) => return Err(not_postgres()),
            None => return Ok(false),
        }
        self.send(|out| frontend::sasl_response(scram.message(), out)).await?;
        match self.next_message().await? {
            Some(Message::AuthenticationSaslFinal(body)) => {
                scram.finish(body.data()).map(|()| true).map_err(odd)
            }
            Some(_) => Err(not_postgres()),
            None => Ok(false),
        }
    }

    async fn expect_role(
        &mut self,
        role: ReplicationRole,
        server: &ServerIdentity,
    ) -> Result<(), ProbeError> {
        let query = "SELECT pg_postmaster_start_time(), pg_is_in_recovery()";
        self.send(|out| frontend::query(query, out)).await?;
        let mut is_replica = None;
        // PgBouncer drops its connection to the server if a client leaves before the query's end.
        loop {
            match self.next_message().await? {
                Some(Message::DataRow(row)) => {
                    is_replica = Some(is_true(&row));
                    server.set(&row.buffer());
                }
                Some(Message::ReadyForQuery(_)) if is_replica.is_some() => break,
                Some(Message::ReadyForQuery(_)) | None => return Err(Reason::ProbeFailed.into()),
                Some(_) => {}
            }
        }
        if is_replica == Some(role == ReplicationRole::Replica) {
            return Ok(());
        }
        let is = if is_replica == Some(true) { "it is a replica" } else { "it is a primary" };
        Err(ProbeError::with_detail(Reason::ProbeWrongRole, is))
    }
}

/// Whether the last column is true, as text.
fn is_true(row: &DataRowBody) -> bool {
    row.buffer().last() == Some(&b't')
}
