//! Reads the token, the certificates and the proxy's password that the command line refers to.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use evenkeel_agent::{AgentToken, HttpProxy, RemoteEndpoint, system_authorities};
use evenkeel_auth::unwrap_secret;
use evenkeel_net::rt::{self, mpsc};
use evenkeel_tls::{
    Certificate, ClientCertificate, ClientTlsConfig, TlsClient, TlsConnector, TrustStore, pem_text,
};
use evenkeel_types::{AgentKind, TargetAddr, decode_text};

use crate::cli::{self, AgentArgs, ServerAddress, Service};
use crate::log::log;

const TOKEN_VARIABLE: &str = "EVENKEEL_AGENT_TOKEN";
const PROXY_VARIABLE: &str = "EVENKEEL_PROXY_CREDENTIALS";

/// A wrong path may lead to a file of any size.
const MAX_TOKEN_BYTES: u64 = 64 << 10;
const MAX_PEM_BYTES: u64 = 4 << 20;

/// How often the files with the token and the certificate are read.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// An option or a variable that cannot be used. No message contains a secret.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CredentialsError {
    #[error("{path} cannot be used: {source}")]
    File { path: PathBuf, source: io::Error },
    #[error("{TOKEN_VARIABLE} cannot be used: {0}")]
    TokenVariable(#[source] io::Error),
    #[error("--ca and --certificate are not used without TLS; write https:// in --connect")]
    NoTls,
    #[error("the system trusts no authorities; install ca-certificates, or use --ca")]
    NoAuthorities,
    #[error("TLS cannot be set up: {0}")]
    Tls(#[source] io::Error),
    #[error("write --proxy as http://HOST:PORT, and put USER:PASSWORD in {PROXY_VARIABLE}")]
    Proxy,
}

/// The endpoint of each service, with all that is needed to connect to it.
pub(crate) fn remote_endpoints(
    args: &AgentArgs,
    services: &[Service],
) -> Result<Vec<Rc<RemoteEndpoint>>, CredentialsError> {
    let token = match &args.token_file {
        Some(path) => Some(read_token(path)?),
        None => {
            let token = variable(TOKEN_VARIABLE).map(|text| parse_token(&text));
            token.transpose().map_err(CredentialsError::TokenVariable)?
        }
    };

    let tls = balancer_tls(args)?;

    let remote = |service: &Service| {
        Ok(Rc::new(RemoteEndpoint {
            address: args.connect.address.clone(),
            path_prefix: args.connect.path_prefix.clone(),
            tls: tls.clone(),
            proxy: args.proxy.as_deref().map(proxy).transpose()?,
            endpoint: service.endpoint.clone(),
            token: AgentToken::new(token.clone()),
            tenant: args.tenant.clone(),
            name: args.name.clone(),
            weight: 1,
            congestion_control: None,
            has_ports: false,
            kind: if service.is_udp { AgentKind::Datagrams } else { AgentKind::Streams },
        }))
    };
    services.iter().map(remote).collect()
}

/// The TLS client for `--insecure-server`.
pub(crate) fn server_tls(
    args: &AgentArgs,
    server: &ServerAddress,
) -> Result<Option<TlsConnector>, CredentialsError> {
    if !args.insecure_server {
        return Ok(None);
    }

    let name = match server {
        ServerAddress::Other(TargetAddr::Name { host, .. }) => host,
        _ => "localhost",
    };
    Ok(Some(tls_client(None, None)?.connector(name)))
}

/// Gives `remotes` each new token in the file. While there is none, they keep the last one. A thread
/// reads the file, so that a file system that hangs holds up no connection.
pub(crate) fn follow_token_file(path: PathBuf, remotes: Vec<Rc<RemoteEndpoint>>) -> io::Result<()> {
    let (sender, mut tokens) = mpsc::channel::<String>(1);
    let poll = move || {
        let mut failures = 0_u32;
        while !sender.is_closed() {
            thread::sleep(POLL_INTERVAL);
            match read_token(&path) {
                Ok(token) => {
                    failures = 0;
                    let _ = sender.try_send(token);
                }
                Err(error) => {
                    failures = failures.saturating_add(1);
                    // The first time, the file may have been in the middle of being written.
                    if failures == 2 {
                        log!("error: {error}; the last token is used");
                    }
                }
            }
        }
    };
    thread::Builder::new().name("read-token".into()).spawn(poll)?;

    rt::spawn_local(async move {
        while let Some(token) = tokens.recv().await {
            remotes.iter().for_each(|remote| remote.token.replace(token.clone()));
        }
    });
    Ok(())
}

fn balancer_tls(args: &AgentArgs) -> Result<Option<TlsConnector>, CredentialsError> {
    let Some(name) = &args.connect.server_name else {
        let has_files = args.ca.is_some() || args.certificate.is_some();
        return if has_files { Err(CredentialsError::NoTls) } else { Ok(None) };
    };

    let authorities = match &args.ca {
        Some(path) => read_file(path, MAX_PEM_BYTES, parse_authorities)?,
        None => system_authorities().ok_or(CredentialsError::NoAuthorities)?,
    };

    let certificate = args.certificate.as_deref().map(read_certificate).transpose()?;
    let client = tls_client(Some(authorities), certificate)?;
    if let Some((path, own)) = args.certificate.clone().zip(client.certificate().cloned()) {
        follow_certificate(path, own).map_err(CredentialsError::Tls)?;
    }
    Ok(Some(client.connector(name)))
}

fn read_certificate(path: &Path) -> Result<Certificate, CredentialsError> {
    read_file(path, MAX_PEM_BYTES, |pem| Certificate::read_any(pem, pem).map_err(io::Error::other))
}

/// Uses each renewal of the file for further tunnels. While it is broken, the last certificate stays.
fn follow_certificate(path: PathBuf, own: Arc<ClientCertificate>) -> io::Result<()> {
    let poll = move || {
        loop {
            thread::sleep(POLL_INTERVAL);
            if read_certificate(&path).is_ok_and(|certificate| own.renew(&certificate)) {
                log!("the certificate {} has been renewed", path.display());
            }
        }
    };
    thread::Builder::new().name("read-cert".into()).spawn(poll).map(drop)
}

fn tls_client(
    authorities: Option<Arc<TrustStore>>,
    certificate: Option<Certificate>,
) -> Result<TlsClient, CredentialsError> {
    let config =
        ClientTlsConfig { authorities, certificate, allow_tls12: true, protocols: Vec::new() };
    TlsClient::new(config).map_err(|error| CredentialsError::Tls(io::Error::other(error)))
}

fn proxy(text: &str) -> Result<HttpProxy, CredentialsError> {
    let url = cli::url(text).map_err(|_| CredentialsError::Proxy)?;
    if url.server_name.is_some() || !url.path_prefix.is_empty() {
        return Err(CredentialsError::Proxy);
    }

    let credentials = variable(PROXY_VARIABLE).map(|text| text.trim().to_owned());
    Ok(HttpProxy { address: url.address, credentials })
}

/// An empty variable counts as unset.
fn variable(name: &str) -> Option<String> {
    let value = std::env::var_os(name).filter(|value| !value.is_empty())?;
    Some(value.to_string_lossy().into_owned())
}

fn read_token(path: &Path) -> Result<String, CredentialsError> {
    read_file(path, MAX_TOKEN_BYTES, |bytes| {
        parse_token(&decode_text(bytes).map_err(io::Error::other)?)
    })
}

fn parse_token(text: &str) -> io::Result<String> {
    let token = unwrap_secret(text);
    if !cli::is_header_value(&token) {
        let message = "it is empty, or has characters that are not allowed in an HTTP header";
        return Err(io::Error::other(message));
    }
    Ok(token)
}

fn parse_authorities(pem: &[u8]) -> io::Result<Arc<TrustStore>> {
    let mut authorities = TrustStore::default();
    authorities.add(&pem_text(pem).map_err(io::Error::other)?).map_err(io::Error::other)?;
    Ok(Arc::new(authorities))
}

fn read_file<T>(
    path: &Path,
    max_bytes: u64,
    parse: impl FnOnce(&[u8]) -> io::Result<T>,
) -> Result<T, CredentialsError> {
    let read = || {
        let mut bytes = Vec::new();
        File::open(path)?.take(max_bytes + 1).read_to_end(&mut bytes)?;
        if bytes.len() as u64 > max_bytes {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        parse(&bytes)
    };
    read().map_err(|source| CredentialsError::File { path: path.to_owned(), source })
}
