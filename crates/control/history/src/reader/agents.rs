//! Applies the filters that depend on what a user agent claims to be.

use std::collections::HashMap;
use std::rc::Rc;

use evenkeel_admin_api::{Audience, HistoryFilter};

use crate::user_agents::Agent;

/// The user agents that a report has met. Each is parsed once.
#[derive(Default)]
pub(super) struct Agents(HashMap<String, Rc<Agent>>);

impl Agents {
    pub(super) fn of_request(&mut self, method: &str, user_agent: &str) -> Rc<Agent> {
        if method.is_empty() && user_agent.is_empty() {
            return Rc::new(Agent::Unread);
        }
        self.get(user_agent)
    }

    pub(super) fn get(&mut self, user_agent: &str) -> Rc<Agent> {
        if let Some(known) = self.0.get(user_agent) {
            return Rc::clone(known);
        }

        let agent = Rc::new(Agent::parse(user_agent));
        self.0.insert(user_agent.to_owned(), Rc::clone(&agent));
        agent
    }
}

pub(super) fn matches(filter: &HistoryFilter, agent: &Agent) -> bool {
    let audience = match agent {
        Agent::Person { .. } => Some(Audience::People),
        Agent::Bot(_) => Some(Audience::Bots),
        Agent::Unread => None,
    };
    let names = [
        (&filter.browser, agent.browser()),
        (&filter.system, agent.system()),
        (&filter.bot, agent.bot()),
    ];

    filter.audience.is_none_or(|wanted| Some(wanted) == audience)
        && names.iter().all(|(wanted, name)| wanted.is_none() || wanted.as_deref() == *name)
}
