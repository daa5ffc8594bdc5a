//! `evenkeel fleet`: shows the nodes of a fleet, and changes their shared configuration.

mod init;

use std::fmt::Write as _;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use evenkeel_admin_api::{
    Fleet, FleetChange, FleetChangeState, FleetConfig, FleetNode, FleetNodeState, PREFIX, segment,
};
use evenkeel_config::{SHARED_ORIGIN, duration_text};
use evenkeel_types::Reason;

use crate::cli::{FleetApply, FleetCommand, GlobalArgs};
use crate::client::{ApiClient, ApiError, ChangeRequest};
use crate::commands::config::plan;
use crate::exit::Exit;
use crate::output::{self, CliError, sanitize};
use crate::table::{self, TableStyle};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a node may take to report. A crashed one counts as unreachable after ten seconds.
pub(super) const REPORT_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) fn run(global: &GlobalArgs, command: &FleetCommand) -> Result<Exit, CliError> {
    let mut client = ApiClient::new(global)?;
    match command {
        FleetCommand::Init { file, dry_run } => init::run(&mut client, file.as_deref(), *dry_run),
        FleetCommand::Apply(args) => apply(&mut client, args),
        FleetCommand::Status { json } => {
            let fleet: Fleet = client.read(&format!("{PREFIX}/fleet"))?;
            match json {
                true => output::print_json(&fleet),
                false => output::print(&table::fleet::page(&fleet, TableStyle::of_stdout())),
            }
        }
        FleetCommand::Show => {
            let FleetConfig { revision, config } =
                client.read(&format!("{PREFIX}/fleet/config"))?;
            output::eprint(&format!("revision {revision}\n"));

            let lines = config.lines().map(|line| sanitize(&line.replace('\t', "    ")) + "\n");
            match std::io::IsTerminal::is_terminal(&std::io::stdout()) {
                true => output::print(&lines.collect::<String>()),
                false => output::print(&config),
            }
        }
        FleetCommand::Forget { node } => {
            client.change(ChangeRequest::delete(&format!(
                "{PREFIX}/fleet/nodes/{}",
                segment(node)
            )))?;
            output::print(&format!("forgot {}\n", sanitize(node)))
        }
    }
}

/// The fleet whose store a process uses; `None` if it has none, or only reads a URL.
pub(super) fn of_process(client: &mut ApiClient) -> Result<Option<Fleet>, ApiError> {
    let fleet: Option<Fleet> = client.read_or_default(&format!("{PREFIX}/fleet"))?;
    Ok(fleet.filter(|fleet| !fleet.status.read_only))
}

/// After a change at run time, names the nodes that may not have it.
pub(super) fn warn_of_other_nodes(client: &mut ApiClient) {
    // The change itself has succeeded.
    let Ok(Some(fleet)) = of_process(client) else { return };

    for FleetNode { name, state, .. } in fleet.nodes {
        let cause = match state {
            FleetNodeState::Current => continue,
            FleetNodeState::Rejected => "rejects the shared configuration".to_owned(),
            other => format!("is {other}"),
        };
        output::warning(&sanitize(&format!("node {name} {cause}, and may not have this change")));
    }
}

/// Whether a running node has yet to finish with these targets of a pool, or with any of them.
pub(super) fn is_busy(node: &FleetNode, pool: &str, addresses: Option<&[String]>) -> bool {
    let mut of_pool = node.busy.iter().filter(|target| target.pool == pool);
    match node.state {
        FleetNodeState::Behind => true,
        FleetNodeState::Unreachable => false,
        _ => of_pool.any(|target| addresses.is_none_or(|all| all.contains(&target.address))),
    }
}

fn apply(client: &mut ApiClient, args: &FleetApply) -> Result<Exit, CliError> {
    let (text, path) = match evenkeel_server::read_config_text(&args.file) {
        Ok(read) => read,
        Err(error) => return output::config_error(error),
    };

    let mut query = String::new();
    if let Some(node) = &args.node {
        let _ = write!(query, "&node={}", segment(node));
    }
    if let Some(trial) = args.trial {
        let _ = write!(query, "&trial={}", duration_text(trial));
    }

    let expected =
        args.revision.map(|revision| format!("&revision={revision}")).unwrap_or_default();
    let planned = submit(client, &format!("dry_run=1{expected}{query}"), &text, &path)?;
    let exit = output::print(&plan::render(&planned.plan.unwrap_or_default()))?;
    if args.dry_run {
        return Ok(exit);
    }

    // What is applied is what the plan has shown.
    let mut change =
        submit(client, &format!("revision={}{query}", planned.revision), &text, &path)?;
    if change.state == FleetChangeState::Trial {
        output::print(&format!("trying it on {}\n", sanitize(&change.node)))?;
    }

    let status_path = format!("{PREFIX}/fleet/changes/{}", change.id);
    while change.state == FleetChangeState::Trial {
        thread::sleep(POLL_INTERVAL);
        change = read_patiently(client, &status_path)?;
    }

    let message = sanitize(&change.message);
    if change.state == FleetChangeState::Withdrawn {
        return Err(CliError::failed(format!(
            "withdrawn: {message}\nall nodes keep the configuration that they had"
        )));
    }
    if !message.is_empty() {
        output::print(&format!("{message}\n"))?;
    }
    report_nodes(client, change.revision)
}

/// The process calls the text `<fleet>`, so positions in problems and hints are rewritten.
fn submit(
    client: &mut ApiClient,
    query: &str,
    text: &str,
    path: &Path,
) -> Result<FleetChange, ApiError> {
    let rename = |line: &mut String| {
        *line = line.replace(&format!("{SHARED_ORIGIN}:"), &format!("{}:", path.display()));
    };

    // With a line end, even an empty file is a body.
    let body = if text.is_empty() { "\n" } else { text };
    let path = format!("{PREFIX}/fleet/config?{query}");
    let mut response = client.submit::<FleetChange>(ChangeRequest::put(&path, body.to_owned()));

    match &mut response {
        Err(ApiError::Rejected(detail)) => detail.problems.iter_mut().for_each(rename),
        Ok(change) => change.plan.iter_mut().flat_map(|plan| &mut plan.hints).for_each(rename),
        Err(_) => {}
    }
    response
}

/// Outlasts an election in etcd, or a restart of the node that is asked.
fn read_patiently<T: serde::de::DeserializeOwned>(
    client: &mut ApiClient,
    path: &str,
) -> Result<T, CliError> {
    let deadline = Instant::now() + REPORT_TIMEOUT;
    loop {
        match client.read(path) {
            Ok(read) => return Ok(read),
            Err(error)
                if Instant::now() < deadline
                    && (error.is_transient() || error.is(Reason::StoreUnavailable)) =>
            {
                thread::sleep(POLL_INTERVAL * 4);
            }
            Err(error) => {
                let rest = "the result is unknown, but all nodes will have the same configuration; see `evenkeel fleet status`";
                let cause = if error.is(Reason::StoreUnavailable) {
                    "etcd has failed".to_owned()
                } else {
                    error.to_string()
                };
                return Err(CliError::failed(format!("{cause}\n{rest}")));
            }
        }
    }
}

/// Prints a line for each node. Fails if a running one does not serve the revision.
fn report_nodes(client: &mut ApiClient, revision: u64) -> Result<Exit, CliError> {
    let deadline = Instant::now() + REPORT_TIMEOUT;
    let is_awaited =
        |node: &FleetNode| node.state == FleetNodeState::Behind && node.revision < revision;

    let fleet = loop {
        let fleet: Fleet = read_patiently(client, &format!("{PREFIX}/fleet"))?;
        let is_complete = fleet.status.store_error.is_none() && !fleet.nodes.iter().any(is_awaited);
        if is_complete || Instant::now() >= deadline {
            break fleet;
        }
        thread::sleep(POLL_INTERVAL);
    };

    let mut lines = String::new();
    let mut missing = 0;
    for node in &fleet.nodes {
        let result = match node.state {
            FleetNodeState::Unreachable => {
                "unreachable; it gets the change when it returns".to_owned()
            }
            FleetNodeState::Rejected => {
                format!("rejected: {}", node.rejection.as_deref().unwrap_or_default())
            }
            _ if is_awaited(node) => "has not reported".to_owned(),
            _ => "ok".to_owned(),
        };
        missing += usize::from(node.state == FleetNodeState::Rejected || is_awaited(node));
        let _ = writeln!(lines, "  {}", sanitize(&format!("{}: {result}", node.name)));
    }
    let exit = output::print(&format!("revision {revision}:\n{lines}"))?;

    match (fleet.status.store_error, missing) {
        (Some(error), _) => Err(CliError::failed(format!(
            "the change is stored, but the nodes cannot be asked: {}",
            sanitize(&error)
        ))),
        (None, 0) => Ok(exit),
        (None, _) => Err(CliError::failed(format!(
            "the change is stored, but {missing} of the running nodes still serve an earlier configuration; \
             correct them, or run `evenkeel rollback`"
        ))),
    }
}
