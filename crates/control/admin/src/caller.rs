//! Which local user sends a request, and what that user may do without the token.

use std::net::SocketAddr;
use std::sync::OnceLock;

use axum::http::HeaderMap;
use evenkeel_net::process::{has_socket, is_in_group, own_user, tcp_socket_owner};
use evenkeel_net::task::spawn_blocking;
use evenkeel_types::Reason;

use crate::control::{ApiRejection, ProcessControl};

const ROOT: u32 = 0;

/// The sender of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Caller {
    /// It has sent the admin token.
    Token,
    /// The peer credentials of a unix socket.
    Unix {
        user: u32,
        pid: Option<u32>,
    },
    /// A TCP connection, whose owner is looked up only if that matters.
    Tcp {
        from: SocketAddr,
        to: SocketAddr,
    },
    /// The owner of a connection, once it has been looked up.
    User(u32),
    Unknown,
}

impl Caller {
    /// Looks up the owner of a connection, unless an earlier request has left it in `known`. The
    /// look-up reads the system's whole table of sockets.
    pub(crate) async fn identify(
        self,
        known: &OnceLock<u32>,
        control: &dyn ProcessControl,
    ) -> Self {
        if matches!(self, Self::Token | Self::Unknown) {
            return self;
        }
        if let Some(user) = known.get() {
            return Self::User(*user);
        }

        let balancer = control.process_ids();
        match spawn_blocking(move || self.user(&balancer)).await {
            Ok(Some(user)) => Self::User(*known.get_or_init(|| user)),
            _ => Self::Unknown,
        }
    }

    /// Whether it is one of the balancer's own processes, which forwards a request to a unix socket.
    pub(crate) fn is_balancer(self, control: &dyn ProcessControl) -> bool {
        matches!(self, Self::Unix { pid: Some(pid), .. } if control.process_ids().contains(&pid))
    }

    /// A proxy's connection says nothing about its client.
    pub(crate) fn unless_proxied(self, headers: &HeaderMap) -> Self {
        let names = ["forwarded", "x-forwarded-for", "via"];
        if names.iter().any(|name| headers.contains_key(*name)) { Self::Unknown } else { self }
    }

    /// Rejects a change that uses the rights of the process, unless the caller has them anyway.
    /// `key` is where it uses them.
    pub(crate) async fn check_privileged(
        self,
        key: Option<String>,
        control: &dyn ProcessControl,
    ) -> Result<(), ApiRejection> {
        let Some(key) = key else { return Ok(()) };
        self.check(None, control).await.map_err(|denial| {
            let message = format!(
                "`{key}` uses the rights of the process, so this change needs the admin token, root \
                 or the user of the process; {denial}"
            );
            ApiRejection::new(Reason::Forbidden, message).at(key)
        })
    }

    /// Rejects a caller that could not read the private keys of the process anyway.
    pub(crate) async fn check_key_access(
        self,
        control: &dyn ProcessControl,
    ) -> Result<(), ApiRejection> {
        self.check(None, control).await.map_err(|denial| {
            let message = format!(
                "the use of a private key needs the admin token, root or the user of the process; {denial}"
            );
            ApiRejection::new(Reason::Forbidden, message)
        })
    }

    /// Rejects a caller that could not read a private configuration file anyway.
    pub(crate) async fn check_private_file(
        self,
        control: &dyn ProcessControl,
    ) -> Result<(), ApiRejection> {
        self.check(None, control).await.map_err(|denial| {
            let message = format!(
                "not every user can read this file, so it needs the admin token, root or the user \
                 of the process; {denial}"
            );
            ApiRejection::new(Reason::Forbidden, message)
        })
    }

    /// Rejects a caller that may not use the API without a token. `group` is `admin.group`.
    pub(crate) async fn check_operator(
        self,
        group: Option<String>,
        control: &dyn ProcessControl,
    ) -> Result<(), ApiRejection> {
        let checked = self.check(group.clone(), control).await;
        checked.map_err(|denial| {
            let (members, join) = match &group {
                Some(group) => (
                    format!("the group {group} (`admin.group`)"),
                    format!("add the user to {group}"),
                ),
                None => (
                    "`admin.group`".to_owned(),
                    "set `admin.group` to a group of that user".to_owned(),
                ),
            };
            let cure = match denial {
                Denial::User(_) => format!(
                    ". Use sudo, {join}, or set `admin.token`. Through `ssh -L`, the caller is \
                     the user who has logged in"
                ),
                Denial::Unknown => String::new(),
            };
            let message = format!(
                "without a token, the admin API serves only root, the user of the process and \
                 {members}; {denial}{cure}"
            );
            ApiRejection::new(Reason::Forbidden, message)
        })
    }

    /// Rejects a caller that could not read the credentials in the configuration file anyway.
    pub(crate) async fn check_credential_access(
        self,
        control: &dyn ProcessControl,
    ) -> Result<(), ApiRejection> {
        self.check(None, control).await.map_err(|denial| {
            let message = format!(
                "reading credentials needs the admin token, root or the user of the process; {denial}"
            );
            ApiRejection::new(Reason::Forbidden, message)
        })
    }

    async fn check(
        self,
        group: Option<String>,
        control: &dyn ProcessControl,
    ) -> Result<(), Denial> {
        if self == Self::Token {
            return Ok(());
        }

        let balancer = control.process_ids();
        let decide = move || {
            let user = self.user(&balancer).ok_or(Denial::Unknown)?;
            let is_admitted = [ROOT, own_user()].contains(&user)
                || group.is_some_and(|group| is_in_group(user, &group));
            if is_admitted { Ok(()) } else { Err(Denial::User(user)) }
        };
        spawn_blocking(decide).await.unwrap_or(Err(Denial::Unknown))
    }

    /// A connection from one of the `balancer`'s processes has no user: any caller can make the API
    /// a target, and then reach it through a listener.
    fn user(self, balancer: &[u32]) -> Option<u32> {
        match self {
            Self::Token | Self::Unknown => None,
            Self::User(user) => Some(user),
            Self::Unix { user, pid } => {
                pid.is_none_or(|pid| !balancer.contains(&pid)).then_some(user)
            }
            Self::Tcp { from, to } => {
                let owner = tcp_socket_owner(from, to)?;
                if owner.user != own_user() {
                    return Some(owner.user);
                }

                let is_ours =
                    balancer.iter().any(|pid| has_socket(*pid, owner.inode).unwrap_or(true));
                // If it was closed meanwhile, it may have been ours.
                (!is_ours && tcp_socket_owner(from, to) == Some(owner)).then_some(owner.user)
            }
        }
    }
}

/// Why a caller is not admitted.
#[derive(Debug, thiserror::Error)]
enum Denial {
    #[error("the caller is the user {0}")]
    User(u32),
    #[error(
        "the caller is unknown, as behind a proxy or without /proc: set `admin.token`, or bind the \
         API to a unix socket, and give every site that leads there a `login`"
    )]
    Unknown,
}
