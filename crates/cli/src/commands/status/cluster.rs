//! `evenkeel status nodes`, `agents`, `endpoints` and `links`.

use evenkeel_admin_api::{Node, PREFIX};

use super::{PageError, list};
use crate::cli::StatusView;
use crate::client::ApiClient;
use crate::output::CliError;
use crate::table::{TableStyle, cluster as table};

pub(super) const VIEWS: [StatusView; 4] =
    [StatusView::Nodes, StatusView::Agents, StatusView::Endpoints, StatusView::Links];

pub(super) fn nodes(client: &mut ApiClient, states: &[String]) -> Result<Vec<Node>, PageError> {
    let all = list(client, "nodes")?;
    // A mistake must not look like "no node has a problem".
    if all.is_empty() {
        return Err(PageError::Cli(CliError::failed(
            "this process is not a node of a cluster: it was started without [cluster]",
        )));
    }
    if states.is_empty() {
        Ok(all)
    } else {
        list(client, &format!("nodes?status={}", states.join(",")))
    }
}

/// The part of the overview: the nodes that have a problem, if any.
pub(super) fn problems(
    client: &mut ApiClient,
    table_style: TableStyle,
) -> Result<String, PageError> {
    let nodes: Vec<Node> = client.read_or_default(&format!("{PREFIX}/nodes?status=problem"))?;
    Ok(if nodes.is_empty() {
        String::new()
    } else {
        format!("\nNodes that are not active:\n{}", table::nodes(&nodes, table_style))
    })
}
