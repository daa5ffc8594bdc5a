//! Checks one RoutePolicy by itself, and resolves its references.

use evenkeel_config::contribution::ContributedRoute;
use evenkeel_config::{KeyDefinition, Role};
use evenkeel_translation::fail_closed::first_rejection;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::keys::{self, BACKEND, Replacement, SECRET, URLS};
use super::targets::Targets;
use super::{Keys, USERS_FILE, combine};
use crate::gateway::Problem;
use crate::gateway::backends::Backends;
use crate::gateway::listeners::Listener;
use crate::gateway::outcome::PolicyOutcome;
use crate::gateway::references::References;
use crate::kind::{Kind, ObjectId};
use crate::objects::Object;
use crate::output::describe;
use crate::service_url::AuthUrl;
use crate::spec::gateway::Reference;

/// Stands for the key set while the other keys are checked. Nothing fetches it.
const ANY_KEY_SET: &str = "http://keys.invalid/";

pub(super) struct Policy<'o> {
    /// Each with its listener or rule.
    pub(super) targets: Vec<(ObjectId, Option<String>)>,
    /// As a route has them, but without the pool of `forward_auth`.
    keys: Keys,
    auth_service: Option<Reference>,
    pub(super) users: Option<&'o [u8]>,
    /// If it is `rejected`, its targets reject their requests.
    pub(super) outcome: PolicyOutcome,
    pub(super) missing_target: Option<Problem>,
    /// Why it cannot apply to one of its routes.
    pub(super) conflict: Option<Problem>,
}

impl<'o> Policy<'o> {
    pub(super) fn read(
        object: &'o Object<Json>,
        references: &References<'o>,
        backends: &Backends<'_, 'o>,
    ) -> Self {
        let Targets { found, mistake, missing } = Targets::of(object, references.objects);
        let mut keys = object.spec.as_object().cloned().unwrap_or_default();
        keys.remove("targetRefs");

        let outcome = PolicyOutcome {
            id: object.id.clone(),
            generation: object.generation,
            gateways: Vec::new(),
            rejected: None,
            unresolved: None,
        };
        let mut policy = Self {
            targets: found,
            keys,
            auth_service: None,
            users: None,
            outcome,
            missing_target: missing,
            conflict: None,
        };

        let checked = check_keys(&policy.keys)
            .and_then(|()| policy.resolve(references, backends))
            .and_then(|()| policy.check_values());
        policy.outcome.rejected = checked.err().or(mistake);
        policy
    }

    pub(super) fn add_ancestor(&mut self, listener: &Listener<'_>) {
        let gateway = &listener.gateway.id.name;
        if !self.outcome.gateways.contains(gateway) {
            self.outcome.gateways.push(gateway.clone());
        }
    }

    /// Its keys for a route of this listener, or why it is invalid.
    pub(super) fn keys_for(
        &self,
        listener: &Listener<'o>,
        backends: &mut Backends<'_, 'o>,
    ) -> Result<Keys, &str> {
        if let Some(problem) = &self.outcome.rejected {
            return Err(&problem.message);
        }

        let mut keys = self.keys.clone();
        if let Some(service) = &self.auth_service {
            let pool = backends.pool(&self.outcome.id, service, listener);
            keys[BACKEND.table][BACKEND.key] =
                pool.ok_or("the TLS settings for its backendRef are invalid")?.into();
        }
        Ok(keys)
    }

    fn resolve(
        &mut self,
        references: &References<'o>,
        backends: &Backends<'_, 'o>,
    ) -> Result<(), Problem> {
        self.auth_service = take_reference(&mut self.keys, &BACKEND)?;
        if self.auth_service.is_none() && self.keys.contains_key(BACKEND.table) {
            return Err(invalid("forward_auth needs a backendRef".to_owned()));
        }

        let id = &self.outcome.id;
        let service = self.auth_service.as_ref().map(|service| backends.resolve(id, service));
        let secret = take_reference(&mut self.keys, &SECRET)?;
        let users = secret.map(|secret| users(id, &secret, references)).transpose();

        match service.transpose().and(users) {
            Ok(users) => self.users = users,
            Err(problem) => {
                let message = problem.message.clone();
                self.outcome.unresolved = Some(problem);
                return Err(invalid(message));
            }
        }
        if self.users.is_some() {
            self.keys[SECRET.table][SECRET.key] = USERS_FILE.into();
        }
        Ok(())
    }

    /// The balancer's own reader decides, so the two cannot disagree.
    fn check_values(&self) -> Result<(), Problem> {
        let mut keys = self.keys.clone();
        if self.auth_service.is_some() {
            keys[BACKEND.table][BACKEND.key] = "probe".into();
        }

        // Whether the firewall exists shows when the route is contributed.
        let firewall = keys.get_mut("firewall").and_then(|table| table.get_mut("name"));
        if let Some(name) = firewall.filter(|name| name.is_string()) {
            *name = "probe".into();
        }

        // So does the provider of a login, without which its other keys cannot be read.
        keys.remove("login");

        // The key set may come from another policy. One with HTTPS would need the system's authorities.
        let jwt = keys.entry("jwt").or_insert_with(|| json!({}));
        if combine::only_narrows(jwt) {
            jwt["jwks"] = ANY_KEY_SET.into();
        }
        for key in URLS {
            let Some(url) = jwt.get_mut(key) else { continue };
            if let Err(error) = AuthUrl::parse(url.as_str().unwrap_or_default(), "") {
                return Err(invalid(format!("jwt.{key}: {error}")));
            }
            *url = ANY_KEY_SET.into();
        }

        let route = ContributedRoute::new("probe", "probe").pool("probe").with_missing_keys(&keys);
        let route = route.file(USERS_FILE, self.users.unwrap_or_default());
        first_rejection(route).map_or(Ok(()), |rejection| Err(invalid(describe(&rejection))))
    }
}

fn check_keys(written: &Keys) -> Result<(), Problem> {
    if written.is_empty() {
        return Err(invalid("it has nothing but targetRefs".to_owned()));
    }

    for (name, value) in written {
        if value.is_null() {
            return Err(invalid(format!("{name} has no value")));
        }

        // `jwt: false` would switch a guard off.
        let takes_table = keys::all().any(|key| key.name == name && key.kind.section().is_some());
        if keys::role(name) == Some(Role::Guard) && takes_table && !value.is_object() {
            return Err(invalid(format!("{name} must be a table of keys")));
        }
    }
    check_table(written, &Vec::from_iter(keys::all()), None, "")
}

/// `path` is empty, or the keys that lead to the table, each with a final dot.
fn check_table(
    table: &Keys,
    known: &[&KeyDefinition],
    reference: Option<&str>,
    path: &str,
) -> Result<(), Problem> {
    for (name, value) in table.iter().filter(|(name, _)| Some(name.as_str()) != reference) {
        let Some(key) = known.iter().find(|key| key.name == name) else {
            let names: Vec<_> = known.iter().map(|key| key.name).chain(reference).collect();
            return Err(invalid(format!(
                "{path}{name} is not a key of a RoutePolicy; use {}",
                names.join(", ")
            )));
        };
        if key.kind.section().is_none() {
            continue;
        }

        let entries = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        for inner in entries.iter().filter_map(Json::as_object) {
            check_table(inner, &keys::inner(key), keys::reference(key), &format!("{path}{name}."))?;
        }
    }
    Ok(())
}

fn take_reference(
    keys: &mut Keys,
    Replacement { table, reference, .. }: &Replacement,
) -> Result<Option<Reference>, Problem> {
    let written = keys.get_mut(*table).and_then(|table| table.as_object_mut()?.remove(*reference));
    let read = written.as_ref().map(Reference::deserialize).transpose();
    read.map_err(|error| invalid(format!("{table}.{reference}: {error}")))
}

fn users<'o>(
    policy: &ObjectId,
    secret: &Reference,
    references: &References<'o>,
) -> Result<&'o [u8], Problem> {
    if !secret.is(Kind::Secret, Kind::Secret) {
        return Err(Problem::new("InvalidKind", format!("{:?} is not a Secret", secret.name)));
    }

    let name = references.permitted(policy, secret, Kind::Secret)?;
    let secret = references.objects.secrets.get(&name);
    secret.and_then(|secret| secret.spec.users.as_deref()).ok_or_else(|| {
        Problem::new("InvalidSecretRef", format!("there is no Secret {name} with the key \"auth\""))
    })
}

fn invalid(message: String) -> Problem {
    Problem::new("Invalid", message)
}
