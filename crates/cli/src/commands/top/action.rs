//! What can be changed from `top`, each with its effect and the command that does the same.

use evenkeel_admin_api::{
    PREFIX, Target, connection_path, connections_path, drain_path, target_path, targets_path,
};
use evenkeel_http_client::Method;
use serde_json::json;

/// What a row is about, if something can be done with it.
#[derive(Debug, Clone, Default)]
pub(super) enum RowSubject {
    #[default]
    Nothing,
    Pool(String),
    Agent(String),
    Target(Box<Target>),
    Connection {
        id: String,
        client: String,
    },
}

/// A change that waits for its confirmation.
#[derive(Debug, Clone)]
pub(super) struct Action {
    /// The arguments of `evenkeel` that do the same.
    pub(super) command: String,
    pub(super) effect: Vec<String>,
    pub(super) method: Method,
    pub(super) path: String,
    pub(super) body: Option<String>,
    /// The title of its dialog.
    pub(super) question: &'static str,
    /// The target that it takes out of service. If that is the last available one, the user is
    /// asked again.
    pub(super) takes_out: Option<Box<Target>>,
}

impl Action {
    fn new(command: String, effect: String, method: Method, path: String) -> Self {
        let effect = vec![effect];
        Self { command, effect, method, path, body: None, question: "Do this?", takes_out: None }
    }

    fn with(self, body: &serde_json::Value) -> Self {
        Self { body: Some(body.to_string()), ..self }
    }

    /// The same action, to be confirmed once more with this warning.
    pub(super) fn despite(self, warning: &str) -> Self {
        let effect = vec![format!("Warning: {warning}.")];
        Self {
            effect,
            question: "No other target is available. Do it anyway?",
            takes_out: None,
            ..self
        }
    }

    pub(super) fn reload(effect: Vec<String>) -> Self {
        Self {
            effect,
            ..Self::new("reload".into(), String::new(), Method::POST, format!("{PREFIX}/reload"))
        }
    }
}

impl RowSubject {
    /// The keys that apply, for the last line.
    pub(super) fn keys(&self) -> &'static str {
        match self {
            Self::Nothing => "",
            Self::Agent(_) => "m move  ",
            Self::Pool(_) => "enter targets  a add  ",
            Self::Target(_) => "d drain  e enable  w weight  ",
            Self::Connection { .. } => "c close  ",
        }
    }

    /// What must be typed before this key makes an action.
    pub(super) fn prompt(&self, key: char) -> Option<&'static str> {
        match (self, key) {
            (Self::Pool(_) | Self::Target(_), 'a') => Some("address of the new target"),
            (Self::Target(_), 'w') => Some("weight, 0 to 1000"),
            _ => None,
        }
    }

    /// The action for a key, given the input to its [`RowSubject::prompt`]; `None` if there is none
    /// or the input is invalid.
    pub(super) fn action(&self, key: char, typed: &str) -> Option<Action> {
        match (self, key) {
            (Self::Pool(pool), 'a') => add(pool, typed),
            (Self::Target(target), 'a') => add(&target.pool, typed),
            (Self::Target(target), key) => of_target(target, key, typed),
            (Self::Agent(id), 'm') => {
                let effect = "One of its tunnels moves to a node with spare capacity. If the move fails, it stays here.";
                Some(Action::new(
                    format!("agent move {id}"),
                    effect.into(),
                    Method::POST,
                    format!("{PREFIX}/agents/{id}/move"),
                ))
            }
            (Self::Connection { id, client }, 'c') => {
                let effect = format!(
                    "The connection of {client} is closed immediately, including any request in flight."
                );
                Some(Action::new(
                    format!("connection close {id}"),
                    effect,
                    Method::DELETE,
                    connection_path(id),
                ))
            }
            _ => None,
        }
    }
}

fn add(pool: &str, typed: &str) -> Option<Action> {
    let address = evenkeel_config::target_address(&evenkeel_config::with_default_host(typed))
        .ok()?
        .to_string();
    let effect =
        "It gets its share of the traffic as soon as it is up, until the next reload.".to_owned();
    let action = Action::new(
        format!("target add {pool} {address}"),
        effect,
        Method::POST,
        targets_path(pool),
    );
    Some(action.with(&json!({ "address": address })))
}

fn of_target(target: &Target, key: char, typed: &str) -> Option<Action> {
    let Target { pool, address, in_flight, .. } = target;
    let change = |subcommand: &str, method, effect| {
        Action::new(
            format!("target {subcommand} {pool} {address}"),
            effect,
            method,
            target_path(pool, address),
        )
    };
    let finishes = format!("Its work in flight ({in_flight}) is allowed to finish.");
    let action = match key {
        'd' => {
            let effect =
                format!("It gets no new work, except from clients with affinity to it. {finishes}");
            Action { path: drain_path(pool, address), ..change("drain", Method::POST, effect) }
        }
        'e' => change(
            "enable",
            Method::PATCH,
            "It gets its share of the traffic as soon as it is up.".into(),
        )
        .with(&json!({ "state": "enabled" })),
        'D' => change("disable", Method::PATCH, format!("It gets no traffic at all. {finishes}"))
            .with(&json!({ "state": "disabled" })),
        'x' => change(
            "remove",
            Method::DELETE,
            format!("It is removed from the pool until the next reload. {finishes}"),
        ),
        'w' => {
            let weight: u16 = typed.parse().ok()?;
            let effect = format!(
                "Its weight changes from {} to {weight}, until the next reload.",
                target.weight
            );
            change(&format!("set --weight {weight}"), Method::PATCH, effect)
                .with(&json!({ "weight": weight }))
        }
        'c' => Action::new(
            format!("connection close --pool {pool} --target {address}"),
            "Every connection whose current or last request went to it is closed immediately."
                .into(),
            Method::DELETE,
            connections_path(Some(pool), Some(address)),
        ),
        _ => return None,
    };
    let takes_out = matches!(key, 'd' | 'D' | 'x') || key == 'w' && typed.parse() == Ok(0_u16);
    Some(Action { takes_out: takes_out.then(|| Box::new(target.clone())), ..action })
}
