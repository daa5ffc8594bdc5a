//! Applies the middlewares of a router in Traefik's order.
//!
//! A middleware that treats requests differently, as a redirect for some URLs does, divides a branch
//! into branches with exclusive conditions. Each becomes a route. A branch that responds by itself
//! skips the later middlewares, so it has exactly the guards and headers of the earlier ones.

mod access;
mod branch;
mod context;
mod forward_auth;
mod headers;
mod paths;
mod redirects;
mod sablier;
mod traffic;

use super::catalog::Middleware;
use super::terms::Term;
use super::unsupported::Unsupported;
use branch::Branch;
pub(super) use context::{Context, Effects, Environment};

/// For one alternative of a rule.
const MAX_BRANCHES: usize = 64;

/// `rule` is one alternative of the router's rule.
pub(super) fn apply(
    chain: &[Middleware<'_>],
    rule: &[Term],
    cx: &mut Context<'_>,
) -> Result<Vec<Branch>, Unsupported> {
    let mut branches = vec![Branch::new(rule)];
    for middleware in chain {
        for branch in std::mem::take(&mut branches) {
            let results = step(middleware, branch, cx);
            branches.extend(results.map_err(|why| why.in_middleware(&middleware.name))?);
            if branches.len() > MAX_BRANCHES {
                return Err(Unsupported::feature("a chain with so many cases"));
            }
        }
    }
    Ok(branches)
}

fn step(
    middleware: &Middleware<'_>,
    mut branch: Branch,
    cx: &mut Context<'_>,
) -> Result<Vec<Branch>, Unsupported> {
    let options = &middleware.options;
    match &*middleware.kind {
        _ if branch.has_action => {}
        "chain" => {}
        "contenttype" => cx.effects.differs("a response without `Content-Type` gets none"),
        "redirectscheme" => return redirects::scheme(options, branch, cx),
        "redirectregex" => return redirects::regex(options, branch, cx),
        "stripprefix" => return paths::strip_prefix(options, branch, cx),
        "stripprefixregex" => return paths::strip_regex(options, branch, cx),
        "addprefix" => return paths::add_prefix(options, branch),
        "replacepath" => paths::replace(options, &mut branch)?,
        "replacepathregex" => return paths::replace_regex(options, branch, cx),
        "headers" => return headers::apply(options, branch, cx),
        "ipallowlist" | "ipwhitelist" => access::allow_list(options, &mut branch, cx)?,
        "basicauth" => access::basic_auth(middleware, &mut branch, cx)?,
        "forwardauth" => forward_auth::apply(middleware, &mut branch, cx)?,
        "ratelimit" => traffic::rate_limit(options, &mut branch, cx)?,
        "inflightreq" => traffic::concurrency_limit(options, &mut branch, cx)?,
        "buffering" => traffic::buffering(options, &mut branch, cx)?,
        "compress" => traffic::compress(options, &mut branch, cx)?,
        "retry" => traffic::retry(options, cx)?,
        "plugin" if middleware.is_sablier() => sablier::apply(options, cx)?,
        kind => return Err(Unsupported::Feature(format!("the type `{kind}`"))),
    }
    Ok(vec![branch])
}
