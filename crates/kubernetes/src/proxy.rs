//! Corrects the proxy that `kube` takes from `HTTPS_PROXY`, where kubectl would choose differently.

use std::net::IpAddr;

use evenkeel_http_client::ProxySettings;
use kube::Config;

/// Does not quote the value, which may have a password.
#[derive(Debug, thiserror::Error)]
#[error("the proxy in HTTPS_PROXY or proxy-url must begin with http://, https:// or socks5://")]
pub(crate) struct InvalidProxy;

pub(crate) fn correct(config: &mut Config) -> Result<(), InvalidProxy> {
    let Some(proxy) = config.proxy_url.take() else { return Ok(()) };

    // The `proxy-url` of a kubeconfig may well lead to the loopback address of another machine.
    let is_from_environment = variable("HTTPS_PROXY").parse().ok().as_ref() == Some(&proxy);
    if is_from_environment && is_direct(config) {
        return Ok(());
    }

    config.proxy_url = match proxy.scheme_str() {
        Some("http" | "https" | "socks5" | "socks5h") => Some(proxy),
        Some(_) => return Err(InvalidProxy),
        None => Some(format!("http://{proxy}").parse().map_err(|_| InvalidProxy)?),
    };
    Ok(())
}

fn is_direct(config: &Config) -> bool {
    let server = &config.cluster_url;
    let host = server.host().unwrap_or_default().trim_matches(['[', ']']).to_ascii_lowercase();
    let is_loopback = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());

    let is_listed = ProxySettings::from_environment().is_exception(server);
    is_loopback || is_listed || server.scheme_str() == Some("http")
}

/// The name in upper case takes precedence.
fn variable(name: &str) -> String {
    let read = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    read(name).or_else(|| read(&name.to_ascii_lowercase())).unwrap_or_default()
}
