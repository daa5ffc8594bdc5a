//! `ipAllowList` and `basicAuth`.

use std::collections::BTreeMap;
use std::net::IpAddr;

use evenkeel_config::{AddressGroup, ForwardedTrust, key};
use ipnet::IpNet;

use super::super::catalog::Middleware;
use super::super::options::Options;
use super::super::terms::network;
use super::super::unsupported::Unsupported;
use super::branch::Branch;
use super::context::Context;

pub(super) fn allow_list(
    options: &Options<'_>,
    branch: &mut Branch,
    cx: &mut Context<'_>,
) -> Result<(), Unsupported> {
    options.only(&["sourcerange"])?;
    options.required("sourcerange")?;
    branch.add_guard("allow", cx)?;

    let networks: Result<Vec<_>, _> =
        options.list("sourcerange").into_iter().map(network).collect();
    let networks = networks?;
    branch.set(key!("allow"), Vec::from_iter(networks.iter().map(IpNet::to_string)));

    let how = "`allow` checks the client behind a trusted proxy, not that proxy";
    match cx.listener.http().map(|http| &http.settings.trust_forwarded) {
        None | Some(ForwardedTrust::Off) => {}
        Some(ForwardedTrust::Networks(proxies)) if are_apart(proxies, &networks) => {
            cx.effects.differs(how);
        }
        Some(_) => cx.tests_forwarded_address(how)?,
    }
    Ok(())
}

/// Whether neither the proxies nor their clients can be in these networks.
fn are_apart(proxies: &[AddressGroup], networks: &[IpNet]) -> bool {
    let is_private = |network: &IpNet| {
        [network.network(), network.broadcast()].iter().all(|ip| match ip {
            IpAddr::V4(ip) => ip.is_private() || ip.is_loopback(),
            IpAddr::V6(ip) => ip.is_unique_local() || ip.is_loopback(),
        })
    };
    let is_public = |proxy: &AddressGroup| matches!(proxy, AddressGroup::Network(proxy) if !is_private(proxy) && networks.iter().all(|own| !proxy.contains(own)));
    networks.iter().all(is_private) && proxies.iter().all(is_public)
}

pub(super) fn basic_auth(
    middleware: &Middleware<'_>,
    branch: &mut Branch,
    cx: &mut Context<'_>,
) -> Result<(), Unsupported> {
    let options = &middleware.options;
    if branch.request.contains_key("authorization")
        || branch.guard_headers.contains("authorization")
    {
        return Err(Unsupported::Order("a change of `authorization`"));
    }
    branch.add_guard(key!("basic_auth"), cx)?;

    branch.route = branch.route.clone().file(&middleware.name, users(middleware, cx)?);
    branch.set(key!("basic_auth.users"), &middleware.name);
    branch.set(key!("basic_auth.realm"), options.text("realm").unwrap_or("traefik"));

    if let Some(header) = options.text("headerfield") {
        if branch.has_guard(key!("forward_auth")) {
            return Err(Unsupported::Order("`forwardauth`, which must not get `headerfield`"));
        }
        branch.add_guard_header(header)?;
        branch.set(key!("basic_auth.user_header"), header);
    }
    if options.flag("removeheader") {
        branch.request.insert("authorization".to_owned(), String::new());
    }
    Ok(())
}

/// The content of a users file.
fn users(middleware: &Middleware<'_>, cx: &Context<'_>) -> Result<String, Unsupported> {
    let mut hashes = BTreeMap::new();
    if let Some(file) = middleware.options.text("usersfile") {
        let mut files = cx.environment.docker.users_files.iter();
        let found = files.find(|(name, _)| name == file && middleware.author.is_none());
        let (_, users) = found.ok_or(Unsupported::NeedsDefinition("a label cannot name a file"))?;
        hashes.extend(users.entries());
    }

    for user in middleware.options.list("users") {
        let parts = user
            .split_once(':')
            .filter(|(_, hash)| !hash.contains(':') && !user.contains(char::is_control));
        let (name, hash) = parts.ok_or(Unsupported::invalid("users"))?;
        hashes.insert(name, hash);
    }

    // No password fits an empty hash, which is a common way to deny all requests.
    hashes.retain(|_, hash| !hash.is_empty());
    Ok(hashes.iter().map(|(name, hash)| format!("{name}:{hash}\n")).collect())
}
