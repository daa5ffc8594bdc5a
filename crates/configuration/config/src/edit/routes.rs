//! Changes one route of a listener.

use evenkeel_types::RouteName;
use serde_json::{Map, Value as Json, json};
use toml_edit::{Item, Key, TableLike, Value};

use super::EditError;
use super::patch::{EmptiedTable, apply_patch, sets_value};
use crate::print::to_tree;
use crate::sections::listener::LISTENER;
use crate::sections::top_level::TOP;
use crate::{Config, Route};
use evenkeel_policy::route_keys::{self, ROUTE};
use evenkeel_schema::definition::{Section, Table as _, ValueKind};
use evenkeel_schema::diagnostics::problem::Problem;
use evenkeel_schema::diagnostics::value_error::ValueError;
use evenkeel_schema::entries;
use evenkeel_schema::entries::value_text;
use evenkeel_schema::tree::{self, Data, KeyPath, PathStep};

/// The keys of a route as they are written in a file. Whether they make sense is checked with the
/// whole configuration.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RouteKeys(Map<String, Json>);

impl RouteKeys {
    /// The keys as JSON, in the structure of the file. In a [`RouteChange::Merge`], null removes a
    /// key.
    pub fn of_json(keys: Map<String, Json>) -> Self {
        Self(keys)
    }

    /// Parses keys from a command line: `when.path=/buy/**`, `pool=shop`, `order=1`. A value is
    /// read as TOML, or as a string if it is not valid TOML or the key takes text. An empty value
    /// means null.
    ///
    /// # Errors
    /// What is wrong with the first word that has no such form.
    pub fn of_words<'w>(words: impl IntoIterator<Item = &'w str>) -> Result<Self, ValueError> {
        let mut keys = Map::new();
        for word in words {
            let rejected = || {
                ValueError::without_advice(format!(
                    "{word:?} is not a key with its value, such as pool=shop or when.path=/buy/**"
                ))
            };
            let (key, value) = word.split_once('=').ok_or_else(rejected)?;
            let path = Key::parse(key).map_err(|_| rejected())?;
            let path: Vec<&str> = path.iter().map(Key::get).collect();
            let leaf = typed_word(&path, value, route_keys::RouteKeys::SECTION);
            if let Json::Object(read) = nested(&path, leaf) {
                add_word(&mut keys, read);
            }
        }
        Ok(Self(keys))
    }

    /// The keys of a route, without those that have their defaults.
    pub fn of(route: &Route) -> Self {
        Self(written_keys(route.table("")))
    }

    /// The keys as JSON.
    pub fn json(&self) -> &Map<String, Json> {
        &self.0
    }

    /// The value of `site`.
    pub fn site(&self) -> Option<&str> {
        self.0.get(ROUTE.site.name())?.as_str()
    }

    pub(crate) fn to_tree(&self) -> tree::Table {
        tree::Table::from_iter(pairs(&self.0, Some(route_keys::RouteKeys::SECTION)))
    }

    /// The keys with their values as TOML, in the order of the manual.
    pub fn lines(&self) -> Vec<(String, String)> {
        let value = |(name, value): (String, entries::Value)| (name, value_text(&value));
        pairs(&self.0, Some(route_keys::RouteKeys::SECTION)).into_iter().map(value).collect()
    }
}

/// What to do with a route.
#[derive(Debug, Clone, PartialEq)]
pub enum RouteChange {
    /// Add it, after all others.
    Add(RouteKeys),
    /// Add it, or replace the one of this name, which keeps its place.
    Put(RouteKeys),
    /// Change these keys, and keep the others. A new action replaces the old one.
    Merge(RouteKeys),
    /// Remove it.
    Remove,
}

impl RouteChange {
    /// The keys that the route will have; `None` if it is removed.
    ///
    /// # Errors
    /// [`EditError::NoListener`], [`EditError::NoRoute`], [`EditError::RouteExists`], or
    /// [`EditError::InvalidName`].
    pub fn result(
        self,
        config: &Config,
        listener: &str,
        route: &str,
    ) -> Result<Option<RouteKeys>, EditError> {
        let known = find_route(config, listener, route)?;
        let missing = || EditError::NoRoute(route.to_owned());
        let mut keys = match (self, known) {
            (Self::Remove, Some(_)) => return Ok(None),
            (Self::Remove | Self::Merge(_), None) => return Err(missing()),
            (Self::Add(_), Some(_)) => return Err(EditError::RouteExists(route.to_owned())),
            (Self::Add(keys) | Self::Put(keys), _) => match null_in(&keys.0) {
                Some(key) => return Err(EditError::NoValue(key)),
                None => keys,
            },
            (Self::Merge(change), _) if change.0.contains_key(ROUTE.snippets.name()) => {
                return Err(EditError::Snippets);
            }
            (Self::Merge(change), Some((_, old))) => {
                let mut keys = RouteKeys::of(old);
                drop_other_actions(&mut keys.0, &change.0);
                apply_patch(&mut keys.0, &change.0, EmptiedTable::Keep);
                keys
            }
        };
        RouteName::new(route).map_err(|error| EditError::InvalidName(route.to_owned(), error))?;
        let name = keys.0.entry(ROUTE.name.name()).or_insert_with(|| route.into());
        if name != route {
            return Err(EditError::NameMismatch(route.to_owned()));
        }
        Ok(Some(keys))
    }
}

/// The place of a route among those of its listener, by its name or its conditions; see
/// [`Route::label`].
///
/// # Errors
/// [`EditError::NoListener`].
pub fn find_route<'c>(
    config: &'c Config,
    listener: &str,
    route: &str,
) -> Result<Option<(usize, &'c Route)>, EditError> {
    let found = config.listeners.iter().find(|known| known.name.as_str() == listener);
    let routes = found.ok_or_else(|| EditError::NoListener(listener.to_owned()))?.routes();
    Ok(routes
        .iter()
        .map(AsRef::as_ref)
        .enumerate()
        .find(|(_, known): &(_, &Route)| &*known.label == route))
}

/// The keys that a route of this listener inherits from: those of its site, and those of the listener.
pub fn outer_keys(config: &Config, listener: &str, route: &Route) -> Vec<Map<String, Json>> {
    let keys = RouteKeys::of(route);
    let site = keys.site().and_then(|name| find_route(config, listener, name).ok().flatten());

    let mut outer = Vec::new();
    if let Some((_, site)) = site
        && site.label != route.label
    {
        outer.push(RouteKeys::of(site).0);
    }

    let tables = config.listener(listener).map(|own| own.tables()).unwrap_or_default();
    if let Some(table) = tables.into_iter().next() {
        outer.push(written_keys(table));
    }
    outer
}

/// The keys that do not have their defaults.
fn written_keys(table: entries::TableEntries) -> Map<String, Json> {
    let entries = table.entries.into_iter().filter(|entry| !entry.is_default);
    entries.map(|entry| (entry.key.name.to_owned(), json_of_value(entry.value))).collect()
}

/// Where a new route goes: behind the others of its site, as in a file, or else behind all.
pub fn new_route_index(config: &Config, listener: &str, keys: &RouteKeys) -> usize {
    let routes = config.listener(listener).map_or(&[][..], |listener| listener.routes());
    let is_sibling = |route: &Route| {
        route.site.as_ref().is_some_and(|site| keys.site() == Some(site.name.as_str()))
    };

    routes.iter().rposition(|route| is_sibling(route)).map_or(routes.len(), |last| last + 1)
}

/// The configuration as a value tree, with these keys for the route at this index of a listener. An
/// index after the last route adds it, as does a new name for a route of a site; `None` removes it.
pub fn tree_with_route(
    config: &Config,
    listener: &str,
    at: usize,
    keys: Option<&RouteKeys>,
) -> tree::Table {
    let mut tree = to_tree(config);
    let table = tree.table_mut(TOP.listener.name()).table_mut(listener);
    let mut routes = match table.remove(LISTENER.route.name()).map(|routes| routes.data) {
        Some(Data::Array(routes)) => routes,
        _ => Vec::new(),
    };
    let mut route = keys.map(RouteKeys::to_tree);
    let is_inserted = keys.is_some_and(|keys| {
        let name = keys.0.get(ROUTE.name.name()).and_then(Json::as_str).unwrap_or_default();
        keys.site().is_some() && matches!(find_route(config, listener, name), Ok(None))
    });
    let replaced = at.min(routes.len())..routes.len().min(at + usize::from(!is_inserted));
    if let (Some(new), [old]) = (&mut route, &routes[replaced.clone()])
        && let Data::Table(old) = &old.data
    {
        for member in new.members_mut() {
            if let Some(known) = old.get(&member.name) {
                keep_order(&mut member.value, known);
            }
        }
    }

    routes.splice(replaced, route.map(Into::into));
    if !routes.is_empty() {
        table.set(LISTENER.route.name(), routes);
    }
    tree
}

/// Puts the keys of `new` in their order in `old`, with added keys last, as in a saved file.
/// [`RouteKeys`] are sorted by name, which would reorder the header fields of a route.
fn keep_order(new: &mut tree::Value, old: &tree::Value) {
    let (Data::Table(new), Data::Table(old)) = (&mut new.data, &old.data) else { return };

    for member in new.members_mut() {
        if let Some(known) = old.member(&member.name) {
            member.span = known.span.clone();
            keep_order(&mut member.value, &known.value);
        } else {
            let position = old.members().len() + member.span.start;
            member.span = position..position;
        }
    }
}

/// The key that a problem of [`tree_with_route`] is about, such as `when.path`, if it is in the
/// route at this index.
pub fn route_key(problem: &Problem, listener: &str, at: usize) -> Option<String> {
    let key = |name: &str| PathStep::Key(name.to_owned());
    let route =
        [key(TOP.listener.name()), key(listener), key(LISTENER.route.name()), PathStep::Index(at)];
    let steps = problem.path.as_ref()?.0.strip_prefix(&route)?;
    let keys = steps.iter().take_while(|step| matches!(step, PathStep::Key(_)));
    Some(KeyPath(keys.cloned().collect()).to_string()).filter(|key| !key.is_empty())
}

/// The value that a word gives the key at `path`; null if the word is empty.
pub(crate) fn typed_word(path: &[&str], word: &str, section: &Section) -> Json {
    let text = if word.is_empty() { Json::Null } else { word.into() };
    if (word.starts_with(['"', '\'']) || !takes_text(&nested(path, text.clone()), section))
        && let Ok(parsed) = word.trim().parse()
    {
        return json_of(&Item::Value(parsed));
    }
    text
}

fn nested(path: &[&str], leaf: Json) -> Json {
    path.iter().rfold(leaf, |inner, key| json!({ *key: inner }))
}

/// Whether the only key in these nested tables takes its word as a text, even if that looks like a
/// number, as in `respond.body=123`.
fn takes_text(json: &Json, section: &Section) -> bool {
    let Some((name, inner)) = json.as_object().and_then(|object| object.iter().next()) else {
        return false;
    };
    let Some(key) = section.key(name) else { return false };
    let is_text = |kind: &ValueKind| {
        matches!(
            kind,
            ValueKind::Text { .. }
                | ValueKind::CustomSyntax { .. }
                | ValueKind::KeywordOr { .. }
                | ValueKind::MultilineText { .. }
        )
    };
    match (&key.kind, inner) {
        (ValueKind::List { of, .. }, Json::String(word)) => is_text(of) && !word.starts_with('['),
        (kind, Json::String(_)) => is_text(kind),
        (ValueKind::Map | ValueKind::SecretMap, _) => true,
        (ValueKind::ListMap, Json::Object(map)) => {
            !map.values().filter_map(Json::as_str).any(|word| word.starts_with('['))
        }
        (kind, _) => kind.section().is_some_and(|section| takes_text(inner, section)),
    }
}

/// The members of an object as keys and values, in the order of the section that defines them.
fn pairs(
    object: &Map<String, Json>,
    section: Option<&'static Section>,
) -> Vec<(String, entries::Value)> {
    let position = |name: &str| {
        section.and_then(|section| section.keys.iter().position(|key| key.name == name))
    };
    let mut members: Vec<_> = object.iter().filter(|(_, value)| !value.is_null()).collect();
    members.sort_by_key(|(name, _)| position(name).unwrap_or(usize::MAX));
    let pair = |(name, value): (&String, &Json)| {
        let inner =
            section.and_then(|section| section.key(name)).and_then(|key| key.kind.section());
        (name.clone(), value_of_json(value, inner))
    };
    members.into_iter().map(pair).collect()
}

fn value_of_json(json: &Json, section: Option<&'static Section>) -> entries::Value {
    match json {
        Json::String(text) => entries::Value::Text(text.clone()),
        Json::Array(list) => {
            entries::Value::List(list.iter().map(|value| value_of_json(value, section)).collect())
        }
        Json::Object(object) => entries::Value::Table(pairs(object, section)),
        plain => entries::Value::Plain(plain.to_string()),
    }
}

pub(super) fn json_of_value(value: entries::Value) -> Json {
    match value {
        entries::Value::Text(text) => text.into(),
        // Numbers and booleans are written alike.
        entries::Value::Plain(text) => serde_json::from_str(&text).unwrap_or(Json::String(text)),
        entries::Value::List(list) => list.into_iter().map(json_of_value).collect(),
        entries::Value::Table(pairs) => pairs
            .into_iter()
            .map(|(key, value)| (key, json_of_value(value)))
            .collect::<Map<_, _>>()
            .into(),
    }
}

pub(super) fn json_of(item: &Item) -> Json {
    let table = |table: &dyn TableLike| {
        table
            .iter()
            .map(|(key, item)| (key.to_owned(), json_of(item)))
            .collect::<Map<_, _>>()
            .into()
    };
    match item {
        Item::None => Json::Null,
        Item::Table(inner) => table(inner),
        Item::ArrayOfTables(tables) => tables.iter().map(|inner| table(inner)).collect(),
        Item::Value(Value::InlineTable(inner)) => table(inner),
        Item::Value(Value::Array(array)) => {
            array.iter().map(|value| json_of(&Item::Value(value.clone()))).collect()
        }
        Item::Value(Value::String(text)) => text.value().as_str().into(),
        Item::Value(Value::Integer(number)) => (*number.value()).into(),
        Item::Value(Value::Float(number)) => (*number.value()).into(),
        Item::Value(Value::Boolean(flag)) => (*flag.value()).into(),
        Item::Value(Value::Datetime(time)) => time.value().to_string().into(),
    }
}

/// A route has one action: if a change has another one, the old one goes.
fn drop_other_actions(keys: &mut Map<String, Json>, change: &Map<String, Json>) {
    let actions =
        [ROUTE.pool.name(), ROUTE.split.name(), ROUTE.respond.name(), ROUTE.redirect.name()];
    let is_set = |action: &&&str| change.get(**action).is_some_and(sets_value);
    // `files` can go with a pool, but not with these.
    for fixed in [ROUTE.respond.name(), ROUTE.redirect.name()] {
        if is_set(&&fixed) {
            keys.remove(ROUTE.files.name());
            keys.remove(ROUTE.php.name());
        } else if is_set(&&ROUTE.files.name()) {
            keys.remove(fixed);
        }
    }
    if let Some(new) = actions.iter().find(is_set) {
        actions
            .iter()
            .filter(|action| *action != new)
            .for_each(|action| drop(keys.remove(*action)));
        if *new != ROUTE.split.name() {
            keys.remove(ROUTE.split_by.name());
        }
    }
}

/// Adds the keys of one word of a command line to those of the earlier words. Nulls are kept.
fn add_word(object: &mut Map<String, Json>, change: Map<String, Json>) {
    for (key, value) in change {
        match (object.get_mut(&key), value) {
            (Some(Json::Object(known)), Json::Object(inner)) => add_word(known, inner),
            (_, value) => {
                object.insert(key, value);
            }
        }
    }
}

/// The first key that is null, such as `when.path`.
fn null_in(object: &Map<String, Json>) -> Option<String> {
    object.iter().find_map(|(key, value)| match value {
        Json::Null => Some(key.clone()),
        Json::Object(inner) => null_in(inner).map(|inner| format!("{key}.{inner}")),
        _ => None,
    })
}
