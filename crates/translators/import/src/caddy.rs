//! Caddy: each address of a Caddyfile becomes a site, and its directives become routes.
//!
//! `syntax` resolves snippets and imports, and `handlers` sorts the directives as Caddy does.
//! `interpreter` runs them for one case of requests, and `outcome` turns the result into a route.

mod addresses;
mod directives;
mod dns;
mod expression;
mod handlers;
mod interpreter;
mod listeners;
mod matchers;
mod on_demand;
mod options;
mod order;
mod outcome;
mod placeholders;
mod request;
mod sandbox;
mod syntax;
mod tls;
mod tokens;
mod uri;

pub(crate) use listeners::{Endpoint, endpoints, translate};
pub(crate) use sandbox::{added, block, sandboxed_copy, write};
pub(crate) use syntax::{read, sites};
