//! The MySQL probe, also for MariaDB: the greeting, a login, and perhaps the server's role.
//!
//! A connection that ends during the login counts as a handshake error, and after 100 of them the
//! server blocks our address (`max_connect_errors`), for clients too. A rejected login does not
//! count, so the probe finishes a login even if it already knows that it fails.

mod auth;
mod ed25519;
mod packet;

use evenkeel_config::{Login, ReplicationRole};
use evenkeel_types::{DialAddr, Reason};

use self::auth::{Authenticator, CACHING_SHA2_PASSWORD, NATIVE_PASSWORD};
use self::packet::{Connection, EOF, Greeting, LoginRequest, OK, ServerError};
use crate::checks::line_protocol::close;
use crate::checks::starttls::{self, StartTls};
use crate::error::ProbeError;
use crate::server_identity::ServerIdentity;
use crate::spec::CheckDestination;
use crate::transport::Transport;
use crate::unanswered::UnansweredConnections;

/// The most packets of a login, or of the result of a query.
const MAX_PACKETS: usize = 16;
/// The user name if none is configured.
const DEFAULT_USER: &str = "evenkeel";
/// Precedes further data of an authentication plug-in.
const AUTH_MORE_DATA: u8 = 1;
const COM_QUIT: u8 = 1;
const COM_QUERY: u8 = 3;
/// A statement without effect. Unlike a ping or `SELECT 1`, it fails on a Galera node that is not
/// ready.
const READY_QUERY: &str = "DO 1";
/// Replicas of Amazon Aurora set only `innodb_read_only`. The other variables identify the server.
const ROLE_QUERY: &str = "SHOW GLOBAL VARIABLES WHERE Variable_name IN \
    ('read_only', 'innodb_read_only', 'server_id', 'hostname', 'port')";

/// What to ask of a server.
#[derive(Clone, Copy)]
pub(crate) struct MysqlCheck<'a> {
    pub(crate) login: &'a Login,
    pub(crate) database: Option<&'a str>,
    pub(crate) role: ReplicationRole,
    pub(crate) call: &'a CheckDestination,
    pub(crate) server: &'a ServerIdentity,
}

impl MysqlCheck<'_> {
    pub(crate) async fn run(self, transport: Transport) -> Result<(), ProbeError> {
        let unanswered = self.call.unanswered.as_deref();
        let connection = Some(Connection { transport, sequence: 0 });
        let (mut plain, greeting) = AwaitedGreeting { connection, unanswered }.read().await?;
        // Without an account, TLS would protect nothing.
        let has_account = self.login.user.is_some() || self.requires_login();
        let tls = self.call.starttls.as_deref();
        match tls.filter(|tls| tls.is_required || (has_account && tls.is_wanted())) {
            Some(tls) if greeting.offers_tls => {
                let result = self.run_over_tls(plain, &greeting, tls).await;
                tls.record(&result);
                result
            }
            Some(tls) if tls.is_required => {
                Err(self.abandon(&mut plain, self.request(false), starttls::not_offered()).await)
            }
            _ => self.run_session(&mut plain, &greeting, false).await,
        }
    }

    fn requires_login(&self) -> bool {
        self.login.password.is_some()
            || self.database.is_some()
            || self.role != ReplicationRole::Any
    }

    fn request(&self, uses_tls: bool) -> LoginRequest<'_> {
        let user = self.login.user.as_deref().unwrap_or(DEFAULT_USER);
        LoginRequest { user, database: self.database, uses_tls }
    }

    async fn run_over_tls(
        self,
        mut plain: Connection,
        greeting: &Greeting,
        tls: &StartTls,
    ) -> Result<(), ProbeError> {
        plain.write(&self.request(true).head()).await?;
        let secured = tls.connect(plain.transport).await?;
        let mut connection = Connection { transport: secured.transport, sequence: plain.sequence };
        match secured.untrusted {
            Some(error) => Err(self.abandon(&mut connection, self.request(true), error).await),
            None => self.run_session(&mut connection, greeting, true).await,
        }
    }

    /// Finishes the login without revealing the account, and returns `error`.
    async fn abandon(
        self,
        connection: &mut Connection,
        request: LoginRequest<'_>,
        error: ProbeError,
    ) -> ProbeError {
        self.call.fail_on_timeout(Some(error.clone()));
        // The server expects the same capabilities as in the request for TLS.
        let database = request.database.map(|_| "");
        let request = LoginRequest { user: DEFAULT_USER, database, ..request };
        let mut login = Authenticator::new(None, false);
        if connection.write(&request.encode(NATIVE_PASSWORD, &[])).await.is_ok()
            && let Ok(None) = authenticate(connection, &mut login).await
        {
            quit(connection).await;
        }
        error
    }

    async fn run_session(
        self,
        connection: &mut Connection,
        greeting: &Greeting,
        uses_tls: bool,
    ) -> Result<(), ProbeError> {
        let is_local = matches!(self.call.destination.addr(), DialAddr::Unix(_));
        let password = self.login.password.as_ref().map(|password| password.0.as_bytes());
        let mut login = Authenticator::new(password, uses_tls || is_local);
        let is_sha2 = greeting.plugin == CACHING_SHA2_PASSWORD;
        let plugin = if is_sha2 { CACHING_SHA2_PASSWORD } else { NATIVE_PASSWORD };
        let first = self.request(uses_tls).encode(plugin, &login.start(plugin, &greeting.nonce));
        connection.write(&first).await?;
        self.call.fail_on_timeout(Some(delayed_login(password.is_some())));
        let rejection = authenticate(connection, &mut login).await;
        self.call.fail_on_timeout(None);
        match rejection? {
            Some(error) if !is_about_account(error.code) => Err(classify(&error, "it responded")),
            Some(_) if !self.requires_login() => Ok(()),
            Some(error) => Err(match login.obstacle {
                Some(obstacle) => ProbeError::with_detail(Reason::ProbeLogin, obstacle),
                None => classify(&error, "it responded"),
            }),
            None => {
                let result = self.run_queries(connection).await;
                quit(connection).await;
                result
            }
        }
    }

    async fn run_queries(self, connection: &mut Connection) -> Result<(), ProbeError> {
        if self.requires_login() {
            query(connection, READY_QUERY).await?;
        }
        if self.role == ReplicationRole::Any {
            return Ok(());
        }
        let is_flag = |row: &[u8]| row.windows(9).any(|word| word == b"read_only");
        let all = query(connection, ROLE_QUERY).await?;
        let (rows, identity): (Vec<_>, Vec<_>) = all.into_iter().partition(|row| is_flag(row));
        if !identity.is_empty() {
            self.server.set(&identity);
        }
        if rows.is_empty() {
            return Err(ProbeError::with_detail(Reason::ProbeFailed, "it has no `read_only`"));
        }
        // A row ends with the length and the text of its value.
        let is_replica = !rows.iter().all(|row| row.ends_with(b"\x03OFF"));
        if is_replica == (self.role == ReplicationRole::Replica) {
            return Ok(());
        }
        let is = if is_replica { "it is read-only" } else { "it is not read-only" };
        Err(ProbeError::with_detail(Reason::ProbeWrongRole, is))
    }
}

/// A connection before the greeting. If its probe times out, it may be kept for the next one.
struct AwaitedGreeting<'a> {
    connection: Option<Connection>,
    unanswered: Option<&'a UnansweredConnections>,
}

impl AwaitedGreeting<'_> {
    async fn read(mut self) -> Result<(Connection, Greeting), ProbeError> {
        let packet = self.connection.as_mut().ok_or(Reason::ProbeFailed)?.read().await;
        let connection = self.connection.take().ok_or(Reason::ProbeFailed)?;
        if let Some(unanswered) = self.unanswered {
            unanswered.handle_answer();
        }
        Ok((connection, parse_greeting(&packet?)?))
    }
}

impl Drop for AwaitedGreeting<'_> {
    fn drop(&mut self) {
        if let (Some(connection), Some(unanswered)) = (self.connection.take(), self.unanswered) {
            unanswered.handle_timeout(connection.transport);
        }
    }
}

/// The greeting, or the error that the server sends instead.
fn parse_greeting(packet: &[u8]) -> Result<Greeting, ProbeError> {
    match ServerError::parse(packet) {
        Some(error) => Err(classify(&error, "its greeting is")),
        None => Greeting::parse(packet),
    }
}

/// Responds to the server until it accepts the login, or rejects it with the returned error.
async fn authenticate(
    connection: &mut Connection,
    login: &mut Authenticator<'_>,
) -> Result<Option<ServerError>, ProbeError> {
    for _ in 0..MAX_PACKETS {
        let packet = connection.read().await?;
        if let Some(error) = ServerError::parse(&packet) {
            return Ok(Some(error));
        }
        let response = match &packet[..] {
            [OK, ..] => return Ok(None),
            // `Protocol::AuthSwitchRequest`.
            [EOF, request @ ..] => {
                let (plugin, challenge) = packet::split_string(request);
                Some(login.start(&String::from_utf8_lossy(plugin), challenge))
            }
            // MariaDB may leave out the first byte.
            [AUTH_MORE_DATA, data @ ..] | data => login.handle_data(data),
        };
        if let Some(response) = response {
            connection.write(&response).await?;
        }
    }
    Err(ProbeError::with_detail(Reason::ProbeFailed, "its login exchange does not finish"))
}

/// Runs a statement, and returns its rows.
async fn query(connection: &mut Connection, text: &str) -> Result<Vec<Vec<u8>>, ProbeError> {
    connection.command(COM_QUERY, text).await?;
    // One EOF packet ends the columns, and another the rows.
    let mut rows: Option<Vec<Vec<u8>>> = None;
    for index in 0..MAX_PACKETS {
        let packet = connection.read().await?;
        if let Some(error) = ServerError::parse(&packet) {
            return Err(classify(&error, "it responded"));
        }
        match (packet.first().copied(), rows.as_mut()) {
            (Some(OK), _) if index == 0 => return Ok(Vec::new()),
            (Some(EOF), Some(rows)) => return Ok(std::mem::take(rows)),
            (Some(EOF), None) => rows = Some(Vec::new()),
            (_, Some(rows)) => rows.push(packet),
            (_, None) => {}
        }
    }
    Err(packet::not_mysql())
}

/// Ends the session, or else the server logs an aborted connection.
async fn quit(connection: &mut Connection) {
    if connection.command(COM_QUIT, "").await.is_ok() {
        close(&mut connection.transport).await;
    }
}

fn delayed_login(has_password: bool) -> ProbeError {
    let advice = if has_password { "check the password" } else { "set `user` and `password`" };
    let what = format!(
        "it greets, but does not finish the login; if connection_control delays it, {advice}"
    );
    ProbeError::with_detail(Reason::ProbeTimeout, what)
}

/// Whether an error concerns only the probe's account, so that the server may work for others. For
/// an unknown user, servers imitate a random account, including these errors.
fn is_about_account(code: u16) -> bool {
    match code {
        // Access is denied, or the database does not exist.
        1044 | 1045 | 1049 | 1698 => true,
        // The account has reached a limit on connections or queries.
        1203 | 1226 => true,
        // Its plug-in is outdated or not loaded, or TLS is required.
        1251 | 1275 | 1524 | 3159 => true,
        // Its password has expired.
        1820 | 1862 => true,
        // It is locked: the codes of MySQL, then those of MariaDB.
        3118 | 3955 | 4150 | 4151 => true,
        _ => false,
    }
}

const TOO_MANY_CONNECTIONS: u16 = 1040;

fn classify(error: &ServerError, introduction: &str) -> ProbeError {
    let detail = format!("{introduction}: {}", error.message);
    if error.code == TOO_MANY_CONNECTIONS {
        return ProbeError::Full { detail };
    }

    // 1129: our address is blocked; 1130: no account allows it.
    let is_denied = is_about_account(error.code) || matches!(error.code, 1129 | 1130);
    let reason = if is_denied { Reason::ProbeLogin } else { Reason::ProbeNotReady };
    ProbeError::with_detail(reason, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(code: u16, text: &str) -> Vec<u8> {
        [&[0xff], &code.to_le_bytes()[..], text.as_bytes()].concat()
    }

    #[test]
    fn an_error_in_place_of_the_greeting_fails() {
        for (code, text, reason) in [
            (1053, "Server shutdown in progress", Reason::ProbeNotReady),
            (1129, "Host '10.0.0.1' is blocked", Reason::ProbeLogin),
            (1130, "Host '10.0.0.1' is not allowed to connect", Reason::ProbeLogin),
        ] {
            let expected = ProbeError::with_detail(reason, format!("its greeting is: {text}"));
            assert_eq!(parse_greeting(&error(code, text)), Err(expected));
        }
    }

    #[test]
    fn too_many_connections_mean_that_the_server_is_full() {
        let detail = "its greeting is: Too many connections".to_owned();
        let greeting = error(1040, "Too many connections");
        assert_eq!(parse_greeting(&greeting), Err(ProbeError::Full { detail }));
        assert!(!is_about_account(1040));
    }

    #[test]
    fn errors_of_the_server_differ_from_those_of_an_account() {
        for (code, text, is_account) in [
            (1045, "Access denied for user 'evenkeel'@'10.0.0.1'", true),
            (1226, "User 'probe' has exceeded the 'max_connections_per_hour' resource", true),
            (1524, "Plugin 'mysql_native_password' is not loaded", true),
            (3955, "Account is blocked for 1 day(s)", true),
            (4151, "Access denied, this account is locked", true),
            (1047, "WSREP has not yet prepared node for application use", false),
            (1053, "Server shutdown in progress", false),
            (3032, "The server is currently in offline mode", false),
        ] {
            let error = ServerError::parse(&error(code, &format!("#HY000{text}"))).unwrap();
            let reason = if is_account { Reason::ProbeLogin } else { Reason::ProbeNotReady };
            assert_eq!(is_about_account(code), is_account, "{text}");
            assert_eq!(
                classify(&error, "a"),
                ProbeError::with_detail(reason, format!("a: {text}"))
            );
        }
    }
}
