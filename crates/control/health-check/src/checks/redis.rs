//! The Redis probe: `PING`, after logging in, and perhaps the server's role.

use evenkeel_config::{Login, ReplicationRole};
use evenkeel_types::Reason;

use crate::checks::line_protocol::LineConnection;
use crate::error::ProbeError;
use crate::server_identity::ServerIdentity;
use crate::transport::Transport;

/// The most lines of `INFO replication` that are read.
const MAX_INFO_LINES: usize = 64;

pub(crate) async fn check(
    transport: &mut Transport,
    login: &Login,
    role: ReplicationRole,
    server: &ServerIdentity,
) -> Result<(), ProbeError> {
    let mut lines = LineConnection::new(transport);
    if let Some(password) = &login.password {
        log_in(&mut lines, login, &password.0).await?;
    }
    lines.send(&command(&["PING"])).await?;
    let mut response = lines.line().await?;
    if response.starts_with("-NOAUTH") && login.user.is_some() {
        // A user with `nopass` must log in, too, with any password.
        log_in(&mut lines, login, "").await?;
        lines.send(&command(&["PING"])).await?;
        response = lines.line().await?;
    }
    expect("+PONG", &response)?;
    if role == ReplicationRole::Any {
        return Ok(());
    }
    lines.send(&command(&["ROLE"])).await?;
    let first = lines.line().await?;
    if !first.starts_with('*') {
        return Err(classify_error(&first));
    }
    // The first element is a bulk string: its length, then its value.
    lines.line().await?;
    let is = lines.line().await?;
    let wanted = if role == ReplicationRole::Primary { "master" } else { "slave" };
    if is != wanted {
        return Err(ProbeError::with_detail(Reason::ProbeWrongRole, format!("its role is {is:?}")));
    }
    if role == ReplicationRole::Replica {
        return check_sync(&mut lines).await;
    }
    if let Some(id) = run_id(&mut lines).await {
        server.set(&id);
    }
    Ok(())
}

/// The random ID of the server's process. `None` if an ACL denies `INFO`.
async fn run_id(lines: &mut LineConnection<'_>) -> Option<String> {
    lines.send(&command(&["INFO", "server"])).await.ok()?;
    // The rest of `ROLE` comes first, with seven lines for each replica.
    for _ in 0..16 * MAX_INFO_LINES {
        let line = lines.line().await.ok()?;
        if line.starts_with("run_id:") {
            return Some(line);
        }
        if line.is_empty() || line.starts_with('-') {
            break;
        }
    }
    None
}

/// Reads the rest of a replica's `ROLE`. One that has lost its primary still has the data, but one that
/// has never reached it serves an empty or old database.
async fn check_sync(lines: &mut LineConnection<'_>) -> Result<(), ProbeError> {
    // The host with its length, the port, and the length of the state.
    for _ in 0..4 {
        lines.line().await?;
    }
    if lines.line().await? == "connected" {
        return Ok(());
    }

    // The offset, which is -1 in both cases.
    lines.line().await?;
    lines.send(&command(&["INFO", "replication"])).await?;
    // An ACL may deny the command.
    if !lines.line().await?.starts_with('$') {
        return Ok(());
    }
    for _ in 0..MAX_INFO_LINES {
        match lines.line().await?.as_str() {
            "" => break,
            "master_link_down_since_seconds:-1" => {
                let what = "it has not yet loaded the data of its primary";
                return Err(ProbeError::with_detail(Reason::ProbeNotReady, what));
            }
            _ => {}
        }
    }
    Ok(())
}

async fn log_in(
    lines: &mut LineConnection<'_>,
    login: &Login,
    password: &str,
) -> Result<(), ProbeError> {
    let words: Vec<&str> =
        ["AUTH"].into_iter().chain(login.user.as_deref()).chain([password]).collect();
    lines.send(&command(&words)).await?;
    expect("+OK", &lines.line().await?)
}

/// Encodes a command as a RESP array, which can hold any argument.
fn command(words: &[&str]) -> Vec<u8> {
    let word = |word: &&str| format!("${}\r\n{word}\r\n", word.len());
    format!("*{}\r\n{}", words.len(), words.iter().map(word).collect::<String>()).into_bytes()
}

fn expect(good: &str, response: &str) -> Result<(), ProbeError> {
    if response == good { Ok(()) } else { Err(classify_error(response)) }
}

fn classify_error(response: &str) -> ProbeError {
    let Some(error) = response.strip_prefix('-') else {
        return ProbeError::with_detail(
            Reason::ProbeFailed,
            "its response is not valid Redis protocol",
        );
    };
    // If `AUTH` is disabled, the server repeats its arguments, and so the password.
    let error = error.split(", with args").next().unwrap_or(error);
    let detail = format!("it responded: {error}");
    if error.contains("max number of clients") {
        return ProbeError::Full { detail };
    }

    let reason = match error.split(' ').next() {
        Some("LOADING" | "MASTERDOWN" | "MISCONF" | "BUSY" | "CLUSTERDOWN" | "OOM") => {
            Reason::ProbeNotReady
        }
        Some("NOAUTH" | "WRONGPASS" | "NOPERM" | "DENIED") => Reason::ProbeLogin,
        _ if error.contains("AUTH") => Reason::ProbeLogin,
        _ => Reason::ProbeFailed,
    };
    ProbeError::with_detail(reason, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_sent_with_their_length() {
        assert_eq!(command(&["AUTH", "a b"]), b"*2\r\n$4\r\nAUTH\r\n$3\r\na b\r\n");
    }

    #[test]
    fn errors_have_their_reason() {
        for (response, expected) in [
            ("-LOADING Redis is loading the dataset in memory", Reason::ProbeNotReady),
            ("-MISCONF Redis is configured to save RDB snapshots, but …", Reason::ProbeNotReady),
            ("-NOAUTH Authentication required.", Reason::ProbeLogin),
            ("-WRONGPASS invalid username-password pair or user is disabled.", Reason::ProbeLogin),
            ("-ERR AUTH <password> called without any password configured", Reason::ProbeLogin),
            ("-DENIED Redis is running in protected mode", Reason::ProbeLogin),
            ("-ERR unknown command", Reason::ProbeFailed),
            ("HTTP/1.1 400 Bad Request", Reason::ProbeFailed),
        ] {
            let ProbeError::Target { reason, detail } = expect("+PONG", response).unwrap_err()
            else {
                panic!()
            };
            assert_eq!((reason, detail.is_some()), (expected, true), "{response}");
        }
        let full = expect("+PONG", "-ERR max number of clients reached");
        assert!(matches!(full, Err(ProbeError::Full { .. })), "{full:?}");
        assert_eq!(expect("+PONG", "+PONG"), Ok(()));
    }
}
