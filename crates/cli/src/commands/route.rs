//! `evenkeel route`: show and change the routes of a listener while it serves.

use evenkeel_admin_api::{
    Outlasts, Plan, Route as ApiRoute, RouteKeys as ApiRouteKeys, route_path, routes_path,
};
use evenkeel_config::edit::RouteKeys;

use crate::cli::{GlobalArgs, Route, SaveArgs};
use crate::client::{ApiClient, ChangeRequest};
use crate::commands::config::reload;
use crate::exit::Exit;
use crate::output::{self, CliError, sanitize};

/// Follows a change that is only in the running configuration.
pub(super) const UNSAVED: &str = "until the next reload or restart; --save keeps it\n";

/// Makes the change, or prints the routes.
pub(crate) fn run(global: &GlobalArgs, route: &Route) -> Result<Exit, CliError> {
    let message = execute(&mut ApiClient::new(global)?, route)?;
    output::print(&message)
}

fn execute(client: &mut ApiClient, route: &Route) -> Result<String, CliError> {
    match route {
        Route::List { listener, route } => list(client, listener.as_str(), route.as_deref()),
        Route::Add { place, keys, save } => {
            let mut keys = read(keys)?;
            keys.0.insert("name".to_owned(), place.name.as_str().into());
            let path = with_save(routes_path(place.listener.as_str()), *save);
            send_change(client, ChangeRequest::post(&path).with_json(&keys))
        }
        Route::Set { place, keys, save } => {
            let path = with_save(route_path(place.listener.as_str(), place.name.as_str()), *save);
            send_change(client, ChangeRequest::patch(&path).with_json(&read(keys)?))
        }
        Route::Remove { listener, route, save } => {
            let path = with_save(route_path(listener.as_str(), route), *save);
            send_change(client, ChangeRequest::delete(&path))
        }
    }
}

fn list(client: &mut ApiClient, listener: &str, only: Option<&str>) -> Result<String, CliError> {
    let mut routes: Vec<ApiRoute> = client.read(&routes_path(listener))?;
    if let Some(only) = only {
        routes.retain(|route| route.route == only);
        if routes.is_empty() {
            return Err(CliError::failed(format!("listener {listener} has no route {only:?}")));
        }
    }
    let block = |route: ApiRoute| {
        // What `remove` needs to know of a route without a name.
        let label = if route.keys.0.contains_key("name") {
            String::new()
        } else {
            format!("# {}\n", sanitize(&route.route))
        };
        let keys = RouteKeys::of_json(route.keys.0.into_iter().collect());
        let lines = keys
            .lines()
            .into_iter()
            .map(|(key, value)| sanitize(&format!("{key} = {value}")) + "\n");
        format!("{label}[[listener.{listener}.route]]\n{}", lines.collect::<String>())
    };
    Ok(routes.into_iter().map(block).collect::<Vec<_>>().join("\n"))
}

fn read(words: &[String]) -> Result<ApiRouteKeys, CliError> {
    let keys = RouteKeys::of_words(words.iter().map(String::as_str)).map_err(CliError::usage)?;
    Ok(ApiRouteKeys(keys.json().clone().into_iter().collect()))
}

fn with_save(path: String, save: SaveArgs) -> String {
    if save.save { path + "?save=1" } else { path }
}

fn send_change(client: &mut ApiClient, change: ChangeRequest<'_>) -> Result<String, CliError> {
    let plan: Plan = client.submit(change)?;
    if plan.fleet_revision.is_some() {
        return Ok(reload::render(&plan));
    }

    let is_unsaved = client.outlasts() == Some(Outlasts::Nothing);
    Ok(reload::render(&plan) + if is_unsaved { UNSAVED } else { "saved\n" })
}
