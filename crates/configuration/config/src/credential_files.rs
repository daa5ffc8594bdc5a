//! The files with the passwords and tokens that admit clients. They are read again when they change,
//! and replace their part of the running configuration.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use evenkeel_auth::Users;
use evenkeel_schema::diagnostics::value_error::ValueError;
use evenkeel_schema::values::secret::parse_token;
use evenkeel_tls::sha256;

use crate::{Config, Listener, Secret, SecretSource, Service, TunnelService};

/// A file as the configuration names it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum CredentialFile {
    /// The `users` of `basic_auth` or of a login.
    Users(PathBuf),
    /// A token of agents or of the admin API.
    Token(PathBuf),
}

/// The content of a [`CredentialFile`].
#[derive(Debug, Clone)]
pub enum Credentials {
    /// Names with the hashes of their passwords.
    Users(Arc<Users>),
    /// A bearer token.
    Token(Secret),
}

impl CredentialFile {
    /// Relative to the configuration file.
    pub fn path(&self) -> &PathBuf {
        let (Self::Users(path) | Self::Token(path)) = self;
        path
    }

    /// A content that admits nobody. `unknown` is a random token.
    pub fn withdrawn(&self, unknown: Secret) -> Credentials {
        match self {
            Self::Users(_) => Credentials::Users(Arc::default()),
            Self::Token(_) => Credentials::Token(unknown),
        }
    }

    /// Checks its text as a reload would.
    ///
    /// # Errors
    /// What is wrong with it, without any secret.
    pub fn parse(&self, text: &str) -> Result<Credentials, ValueError> {
        match self {
            Self::Token(_) => parse_token(text).map(Credentials::Token),
            Self::Users(_) => match Users::parse(text) {
                Ok(users) => Ok(Credentials::Users(Arc::new(users))),
                Err(bad) => {
                    Err(ValueError::without_advice(format!("line {}: {}", bad.line, bad.what)))
                }
            },
        }
    }
}

impl Config {
    /// The files whose changes take effect without a reload.
    pub fn credential_files(&self) -> BTreeSet<CredentialFile> {
        let routes = self.listeners.iter().flat_map(|listener| listener.routes());
        let of_routes = routes.flat_map(|route| {
            let guards = &route.policies.access_control;
            let of_login = guards.login.iter().flat_map(|login| &login.provider.file);
            guards.basic_auth.iter().flat_map(|auth| &auth.file).chain(of_login)
        });
        let of_logins = self.logins.iter().flat_map(|login| &login.file);
        let of_docker = self.docker.iter().flat_map(|docker| &docker.users_files);
        let users = of_routes.chain(of_logins).chain(of_docker.map(|(file, _)| file));

        let tunnels = self.listeners.iter().filter_map(|listener| listener.tunnel());
        let of_agents = tunnels.flat_map(|tunnel| {
            tunnel.tokens.iter().flatten().map(|token| &token.from).chain([&tunnel.token_from])
        });
        let of_admin =
            self.admin.iter().flat_map(|admin| [&admin.token_from, &admin.read_token_from]);
        let tokens = of_agents.chain(of_admin).filter_map(|source| match source {
            Some(SecretSource::File(path)) => Some(CredentialFile::Token(path.clone())),
            _ => None,
        });
        users.map(|file| CredentialFile::Users(file.into())).chain(tokens).collect()
    }

    /// Uses this content wherever the file is named. Returns whether that is a change.
    ///
    /// # Errors
    /// If the two tokens of the admin API would be equal. They then stay as they are.
    pub fn set_credentials(
        &mut self,
        file: &CredentialFile,
        content: &Credentials,
    ) -> Result<bool, ValueError> {
        let mut is_changed = false;
        match content {
            Credentials::Users(users) => {
                let file = file.path().to_string_lossy();
                for listener in &mut self.listeners {
                    is_changed |= set_users(listener, &file, users);
                }
                for login in &mut self.logins {
                    if let Some(new) = login.with_users(&file, users) {
                        *login = Arc::new(new);
                        is_changed = true;
                    }
                }
                let is_outdated =
                    |(name, own): &(String, Arc<Users>)| *name == file && own != users;
                if let Some(docker) = &mut self.docker
                    && docker.users_files.iter().any(is_outdated)
                {
                    let files = Arc::make_mut(docker).users_files.iter_mut();
                    files.filter(|one| is_outdated(one)).for_each(|one| one.1 = Arc::clone(users));
                    is_changed = true;
                }
            }
            Credentials::Token(token) => {
                let source = Some(SecretSource::File(file.path().clone()));
                is_changed = self.set_admin_token(source.as_ref(), token)?;
                for listener in &mut self.listeners {
                    if let Some(old) = listener.tunnel()
                        && let Some(new) = with_token(old, source.as_ref(), token)
                    {
                        Arc::make_mut(listener).service = Service::Tunnel(new);
                        is_changed = true;
                    }
                }
            }
        }
        Ok(is_changed)
    }

    fn set_admin_token(
        &mut self,
        source: Option<&SecretSource>,
        token: &Secret,
    ) -> Result<bool, ValueError> {
        let Some(admin) = &mut self.admin else { return Ok(false) };
        let (own, other) = if admin.token_from.as_ref() == source {
            (&mut admin.token, &admin.read_token)
        } else if admin.read_token_from.as_ref() == source {
            (&mut admin.read_token, &admin.token)
        } else {
            return Ok(false);
        };

        if other.as_ref() == Some(token) {
            return Err(ValueError::without_advice("`admin.read_token` would equal `admin.token`"));
        }
        Ok(own.replace(token.clone()).as_ref() != Some(token))
    }
}

fn set_users(listener: &mut Arc<Listener>, file: &str, users: &Arc<Users>) -> bool {
    let routes = listener.routes().iter().enumerate();
    let changed: Vec<_> =
        routes.filter_map(|(at, route)| Some((at, route.with_users(file, users)?))).collect();
    if changed.is_empty() {
        return false;
    }

    if let Service::Http(http) = &mut Arc::make_mut(listener).service {
        let routes = &mut Arc::make_mut(http).routes;
        changed.into_iter().for_each(|(at, route)| routes[at] = Arc::new(route));
    }
    true
}

/// `None` if nothing would change.
fn with_token(
    old: &TunnelService,
    source: Option<&SecretSource>,
    token: &Secret,
) -> Option<TunnelService> {
    let mut new = old.clone();
    if new.token_from.as_ref() == source {
        new.token = Some(token.clone());
    }
    for entry in new.tokens.iter_mut().flatten().filter(|entry| entry.from.as_ref() == source) {
        entry.sha256 = Secret(sha256(token.0.as_bytes()));
    }
    (new != *old).then_some(new)
}
