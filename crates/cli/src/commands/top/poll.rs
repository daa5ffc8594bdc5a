//! The thread that talks to the API.

use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender};
use std::time::Duration;

use evenkeel_admin_api::{PREFIX, Plan};

use super::action::Action;
use super::views::{Page, ViewQuery};
use crate::client::{ApiClient, ApiError, ChangeRequest};
use crate::commands::target::last_target;

const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) enum PollerRequest {
    Show(ViewQuery),
    PlanReload,
    Execute(Action),
}

#[derive(Debug)]
pub(super) enum PollerResponse {
    Page(Result<Box<Page>, ApiError>),
    Planned(Action),
    /// With the command that would have done the same.
    Done(String),
    Failed(ApiError),
}

/// Reads the page every second and after every request, until the screen is gone.
pub(super) fn run(
    mut client: ApiClient,
    requests: &Receiver<PollerRequest>,
    responses: &SyncSender<PollerResponse>,
) {
    let mut query = ViewQuery::default();
    let mut newest = 0;
    loop {
        let first = match requests.recv_timeout(REFRESH_INTERVAL) {
            Err(RecvTimeoutError::Disconnected) => return,
            first => first.ok(),
        };
        for request in first.into_iter().chain(requests.try_iter()) {
            let response = match request {
                PollerRequest::Show(wanted) => {
                    query = wanted;
                    continue;
                }
                PollerRequest::PlanReload => plan_reload(&mut client).map(PollerResponse::Planned),
                PollerRequest::Execute(action) => execute(&mut client, action),
            };
            let _ = responses.send(response.unwrap_or_else(PollerResponse::Failed));
        }
        let _ = responses
            .send(PollerResponse::Page(Page::read(&mut client, &query, &mut newest).map(Box::new)));
    }
}

/// Makes the change, unless it needs a second confirmation. That is decided here, because the page
/// on the screen may be older than the previous change.
fn execute(client: &mut ApiClient, action: Action) -> Result<PollerResponse, ApiError> {
    if let Some(target) = &action.takes_out
        && let Some(warning) = last_target::warning(client, &target.pool, &target.address)
    {
        return Ok(PollerResponse::Planned(action.despite(&warning)));
    }
    client.change(ChangeRequest::new(action.method, &action.path, action.body))?;
    Ok(PollerResponse::Done(action.command))
}

fn plan_reload(client: &mut ApiClient) -> Result<Action, ApiError> {
    let Plan { mut changes, effects, wider_access, hints, .. } =
        client.submit(ChangeRequest::post(&format!("{PREFIX}/reload?dry_run=1")))?;
    if changes.is_empty() {
        changes.push("Nothing would change.".to_owned());
    }
    changes.extend(wider_access);
    changes.extend(effects.into_iter().map(|effect| format!("→ {}", effect.text)).chain(hints));
    Ok(Action::reload(changes))
}
