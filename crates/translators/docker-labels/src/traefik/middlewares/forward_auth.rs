//! `forwardAuth`, and the pool of its service.

use std::collections::BTreeSet;

use evenkeel_config::contribution::{ContributedPool, object_name};
use evenkeel_config::key;
use serde_json::Value as Json;

use super::super::catalog::Middleware;
use super::super::unsupported::Unsupported;
use super::super::url::Url;
use super::branch::Branch;
use super::context::{Context, Environment};
use crate::containers::name;

const SUPPORTED: [&str; 9] = [
    "address",
    "trustforwardheader",
    "authrequestheaders",
    "authresponseheaders",
    "maxresponsebodysize",
    "maxbodysize",
    "addauthcookiestoresponse",
    "preservelocationheader",
    "tls.insecureskipverify",
];

pub(super) fn apply(
    middleware: &Middleware<'_>,
    branch: &mut Branch,
    cx: &mut Context<'_>,
) -> Result<(), Unsupported> {
    let options = &middleware.options;
    options.only(&SUPPORTED)?;
    branch.require_original_url()?;
    if branch.request.iter().any(|(name, value)| describes_request(name, value, cx)) {
        return Err(Unsupported::Order("a change of a header that describes the request"));
    }
    branch.add_guard(key!("forward_auth"), cx)?;

    let address = Url::parse(options.required("address")?).filter(|url| url.scheme != "h2c");
    let address = address.ok_or(Unsupported::invalid("address"))?;
    let name = object_name(&format!("docker-auth.{}", middleware.name.replace('@', ".")));
    let pool = pool(&name, &address, middleware, cx.environment)?;
    branch.set(key!("forward_auth.pool"), &name);
    branch.set(key!("forward_auth.host"), address.authority);
    branch.set(key!("forward_auth.path"), address.path);
    branch.set(key!("forward_auth.timeout"), "30s");
    cx.effects.pools.insert(name, pool);

    let copied = options.list("authresponseheaders").into_iter();
    let copied: BTreeSet<_> = copied.map(str::to_ascii_lowercase).collect();
    for header in &copied {
        branch.add_guard_header(header)?;
    }
    branch.set(key!("forward_auth.copy_headers"), Vec::from_iter(copied));

    if !options.list("authrequestheaders").is_empty() {
        cx.effects.differs("the authentication service gets all headers of the request");
    }

    let credentials = ["authorization", "cookie"].map(str::to_owned).into_iter();
    branch.credentials = credentials.filter(|name| !branch.request.contains_key(name)).collect();
    cx.effects.differs(
        "clients get all cookies of the authentication service, and its `location` as it is",
    );
    Ok(())
}

/// Whether a header rule changes what the service is told about the request.
pub(super) fn describes_request(name: &str, value: &str, cx: &Context<'_>) -> bool {
    match name {
        "x-forwarded-proto" => value != cx.scheme(),
        _ => ["x-forwarded-", "x-original-", "x-real-ip", "forwarded"]
            .iter()
            .any(|start| name.starts_with(start)),
    }
}

fn pool(
    name: &str,
    address: &Url<'_>,
    middleware: &Middleware<'_>,
    environment: &Environment<'_>,
) -> Result<ContributedPool, Unsupported> {
    let targets = match middleware.author {
        Some(author) => reachable_containers(author, address, environment),
        None => BTreeSet::from([format!("{}:{}", address.host, address.port)]),
    };
    if targets.is_empty() {
        return Err(Unsupported::NeedsDefinition(
            "its address is no healthy container in a network of the one that defines it",
        ));
    }

    let pool = ContributedPool::new(name).targets(targets);
    if address.scheme != "https" {
        return Ok(pool);
    }
    let verifies = !middleware.options.flag("tls.insecureskipverify");
    Ok(pool.set(key!("tls.server_name"), address.host).set(key!("tls.verify"), verifies))
}

/// Resolves a host among the containers that `author` can reach itself. With DNS, a label could lead
/// to our loopback interface, or to a network that only we are in.
fn reachable_containers(
    author: &Json,
    address: &Url<'_>,
    environment: &Environment<'_>,
) -> BTreeSet<String> {
    let Environment { docker, reader, ready, .. } = environment;
    let networks = author["NetworkSettings"]["Networks"].as_object().into_iter().flatten();
    let mut networks: Vec<_> = networks.map(|(name, _)| name.as_str()).collect();
    let preferred = author["Labels"]["traefik.docker.network"].as_str();
    networks.sort_by_key(|name| {
        (
            Some(*name) != preferred,
            Some(*name) != docker.network.as_deref(),
            reader.is_unshared(name),
        )
    });

    let project = "com.docker.compose.project";
    let is_service = |one: &Json| {
        one["Labels"]["com.docker.compose.service"] == address.host
            && one["Labels"][project] == author["Labels"][project]
    };
    // A container of another project must not become a replica by taking the service's name.
    let has_service = is_service(author) || ready.iter().any(|one| is_service(one));

    let port = address.port.to_string();
    let target = |container: &&Json| {
        let network = networks.iter().find(|network| reader.is_attached(container, network))?;
        let ip = &container["NetworkSettings"]["Networks"][network]["IPAddress"];
        let is_named = if has_service {
            is_service(container)
        } else {
            name(container) == address.host || ip == address.host
        };
        let target = reader.target(container, Some(&port), Some(network)).ok()?;
        is_named.then(|| target.address.to_string())
    };
    ready.iter().filter_map(target).collect()
}
