//! `evenkeel status nodes`, `agents`, `endpoints` and `links`.

use evenkeel_api::{Agent, Endpoint, Link, Node, PREFIX};
use evenkeel_base::Reason;
use serde::de::DeserializeOwned;

use super::{Stop, shown};
use crate::cli::{self, View};
use crate::client::Client;
use crate::screen::Failure;
use crate::table::{Look, cluster as table};

pub(super) const VIEWS: [View; 4] = [View::Nodes, View::Agents, View::Endpoints, View::Links];

/// One of [`VIEWS`].
pub(super) fn page(client: &mut Client, view: View, asked: &cli::Status, look: Look) -> Result<String, Stop> {
    // A mistake must not look like "no node has a problem".
    if asked.node.is_some() || view == View::Nodes {
        let known: Vec<Node> = client.read(&format!("{PREFIX}/nodes"))?;
        if known.is_empty() {
            return Err(Stop::Asked(Failure::failed(
                "this process is not a node of a cluster: it was started without [cluster]",
            )));
        }
        if let Some(name) =
            asked.node.as_ref().filter(|name| known.iter().all(|node| node.name != name.as_str()))
        {
            return Err(Stop::Asked(Failure::usage(format!(
                "there is no node {name}; see `evenkeel status nodes`"
            ))));
        }
    }
    Ok(match view {
        View::Agents => {
            shown(asked, &list(client, asked, "agents", |one: &Agent| &one.nodes)?, look, table::agents)
        }
        View::Endpoints => shown(
            asked,
            &list(client, asked, "endpoints", |one: &Endpoint| &one.nodes)?,
            look,
            table::endpoints,
        ),
        View::Links => shown(
            asked,
            &list(client, asked, "links", |one: &Link| std::slice::from_ref(&one.node))?,
            look,
            table::links,
        ),
        _ => {
            let path = if asked.states.is_empty() {
                "nodes".to_owned()
            } else {
                format!("nodes?status={}", asked.states.join(","))
            };
            shown(
                asked,
                &list(client, asked, &path, |one: &Node| std::slice::from_ref(&one.name))?,
                look,
                table::nodes,
            )
        }
    })
}

/// The part of the overview: the nodes that have a problem, if any.
pub(super) fn problems(client: &mut Client, look: Look) -> Result<String, Stop> {
    let nodes: Vec<Node> = match client.read(&format!("{PREFIX}/nodes?status=problem")) {
        // The running process may be older than this one.
        Err(error) if error.is(Reason::NotFound) => Vec::new(),
        nodes => nodes?,
    };
    Ok(if nodes.is_empty() {
        String::new()
    } else {
        format!("\nNodes that are not active:\n{}", table::nodes(&nodes, look))
    })
}

fn list<T: DeserializeOwned>(
    client: &mut Client,
    asked: &cli::Status,
    path: &str,
    nodes: fn(&T) -> &[String],
) -> Result<Vec<T>, Stop> {
    let mut list: Vec<T> = client.read(&format!("{PREFIX}/{path}"))?;
    list.retain(|one| {
        asked.node.as_ref().is_none_or(|wanted| nodes(one).iter().any(|node| node == wanted.as_str()))
    });
    Ok(list)
}
