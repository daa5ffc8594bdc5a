//! Sets keys from text and from JSON, as labels, annotations and the objects of Kubernetes have them.

use serde_json::{Map, Value as Json};

use super::objects::{ContributedPool, ContributedRoute};
use crate::edit::typed_word;
use crate::sections::pool::pools::PoolKeys;
use crate::short_forms;
use evenkeel_policy::model::merge::{Layer, add_missing};
use evenkeel_policy::route_keys::RouteKeys;
use evenkeel_schema::definition::{Section, Table as _};
use evenkeel_schema::tree::{Data, Table, Value};

impl ContributedRoute {
    /// Like [`set`](Self::set), with the value written as for `evenkeel route add`: text, or else a
    /// number, a flag, a list or a table in TOML. It cannot reach another key.
    pub fn set_word(mut self, key: &str, value: &str) -> Self {
        set_word(&mut self.keys, RouteKeys::SECTION, key, value);
        self
    }

    /// Adds the keys of `outer` that it lacks, also within tables. Lists of headers to `remove` are
    /// joined. Only for the sources in this workspace.
    #[doc(hidden)]
    pub fn with_missing_keys(mut self, outer: &Map<String, Json>) -> Self {
        let outer = outer.iter().map(|(name, value)| (name.clone(), value_of(value.clone())));
        add_missing(&mut self.keys, &outer.collect(), Layer::AttachedPolicy);
        self
    }
}

impl ContributedPool {
    /// Like [`ContributedRoute::set_word`].
    pub fn set_word(mut self, key: &str, value: &str) -> Self {
        set_word(&mut self.keys, PoolKeys::SECTION, key, value);
        self
    }
}

fn set_word(keys: &mut Table, section: &Section, key: &str, value: &str) {
    let path: Vec<&str> = key.split('.').collect();
    let value = value_of(typed_word(&path, value, section));

    short_forms::expand(keys, &Table::new().with(key, value.clone()));
    keys.set(key, value);
}

fn value_of(json: Json) -> Value {
    match json {
        Json::String(text) => text.into(),
        Json::Bool(flag) => flag.into(),
        Json::Number(number) => number.as_i64().map_or(Value::new(Data::FLOAT), Into::into),
        Json::Array(entries) => entries.into_iter().map(value_of).collect(),
        Json::Object(members) => {
            Table::from_iter(members.into_iter().map(|(name, one)| (name, value_of(one)))).into()
        }
        Json::Null => "".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_further_key_keeps_the_check_of_a_short_form() {
        let pool = ContributedPool::new("a").set_word("health", "/up").set_word("health.rise", "5");
        let health = pool.keys.get("health").unwrap().data.as_table().unwrap();

        let names: Vec<_> = health.members().iter().map(|key| key.name.as_str()).collect();
        assert_eq!(names, ["check", "path", "rise"]);
    }
}
