//! Targets that are listed outside of the configuration, in the same form.

pub mod listing;

use std::collections::{HashMap, HashSet};

use evenkeel_types::{Labels, MAX_NAME_BYTES, TargetName, TextError, decode_text};
use serde_json::{Map, Value as Json, json};

use crate::Target;
use crate::json_budget::{JsonBudget, JsonTooLarge};
use crate::sections::pool::pools::POOL;
use crate::sections::pool::targets::{LISTING, ListingKeys, Schemes, TARGET, target};
use crate::toml_tables::has_more_tables;
use evenkeel_schema::diagnostics::problem::{PendingDiagnostic, Position};
use evenkeel_schema::entries::Value;
use evenkeel_schema::entries::value_text;
use evenkeel_schema::limits::{MAX_PROBLEMS, MAX_TARGETS, MAX_VALUES};
use evenkeel_schema::read::{Item, ReadContext, Reader};
use evenkeel_schema::source::EmptySource;
use evenkeel_schema::tree;
use evenkeel_schema::tree::size::{TooManyValues, check_json_values, count_toml_values};
use evenkeel_schema::values::address::{normalized_key, target_address};
use evenkeel_schema::values::unsafe_chars::escape_unsafe_chars;

/// How much of a skipped entry its message quotes.
const MAX_QUOTED_BYTES: usize = 120;

/// A list of targets in which an unusable entry does not affect the others.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TargetList {
    /// The usable entries, each address once.
    pub targets: Vec<Target>,
    /// Why entries were skipped, in one line each; at most 100.
    pub skipped: Vec<String>,
}

/// Why a document has no usable list of targets.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TargetListError {
    /// The document is not text.
    #[error(transparent)]
    Encoding(#[from] TextError),
    /// Parsing the document would take too much memory.
    #[error(transparent)]
    TooLarge(#[from] TooManyValues),
    /// The same, because of its many objects or lists.
    #[error(transparent)]
    OverBudget(#[from] JsonTooLarge),
    /// The document is not TOML, or not JSON.
    #[error("{0}")]
    Syntax(String),
    /// The list is missing, or has an unusable entry.
    #[error("{0}")]
    Content(String),
}

/// For callers that only show the error.
impl From<TargetListError> for String {
    fn from(error: TargetListError) -> Self {
        error.to_string()
    }
}

/// Why a port of a Kubernetes Service has no targets.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ServiceError {
    /// This program has no Kubernetes client.
    #[error("it needs the program evenkeel-kubernetes")]
    NoClient,
    /// The Service or its port is missing, or cannot be used.
    #[error("{0}")]
    Unusable(String),
}

impl TargetList {
    /// Reads `targets = […]` from TOML, as in a pool.
    ///
    /// A table for each target (`[[targets]]`) is rejected, because the first half of such a file
    /// is valid TOML while it is still being written. A list without its closing bracket is not.
    ///
    /// # Errors
    /// The first problem, in one line, if the text is not such a list or no entry is usable.
    pub fn of_toml(text: &str) -> Result<Self, TargetListError> {
        if text.lines().any(|line| line.trim_start().starts_with("[[")) {
            let message = "it must be a single list: targets = [ … ]";
            return Err(TargetListError::Content(message.to_owned()));
        }
        count_toml_values(text, MAX_VALUES)?;
        if has_more_tables(text, MAX_TARGETS) {
            return Err(TargetListError::Content(format!("it has more than {MAX_TARGETS} tables")));
        }

        let locate = |offset| {
            let before = &text[..text.floor_char_boundary(offset)];
            format!("line {}: ", before.matches('\n').count() + 1)
        };
        let table = tree::Table::parse(text).map_err(|error| {
            let at = error.span().map_or(0, |span| span.start);
            let place = locate(at);
            TargetListError::Syntax(match crate::load::lookalike::find(text, at) {
                Some(found) => format!("{place}{}; {}", found.message, found.advice),
                None => format!("{place}this is not TOML: {}", error.message()),
            })
        })?;
        read(table, &[], locate, |_, item| {
            let address = item.value.as_table().and_then(|entry| entry.get(TARGET.address.name()));
            let span = address.map_or(&item.position.span, |address| &address.span);
            text.get(span.clone()).unwrap_or_default().to_owned()
        })
        .map_err(TargetListError::Content)
    }

    /// Reads the same in JSON: `{"targets": ["10.0.0.1:80", {"address": "10.0.0.2:80", "weight":
    /// 3}]}`, or only the list. Other members are ignored. An entry may also be a group with
    /// `targets` of its own, as in Prometheus's service discovery. Its targets get its
    /// `labels`. `null` is an empty list or group, because that is how Go programs write one.
    ///
    /// # Errors
    /// The first problem, in one line, if the text is not such a list or no entry is usable.
    pub fn of_json(text: &[u8]) -> Result<Self, TargetListError> {
        let json = parse_json(text, MAX_VALUES)?;
        let list = entries(group_targets(&json).unwrap_or(&json));
        let list =
            list.ok_or_else(|| TargetListError::Content("it has no list `targets`".to_owned()))?;
        // Groups often repeat an address, which must not count towards the limit.
        let mut seen = HashSet::new();
        let mut entries = Vec::new();
        let mut shared_labels = Vec::new();
        for member in list {
            let (group, labels) = match group_entries(member) {
                Some(group) => (group, labels_of_json(group_member(member, TARGET.labels.name()))),
                None => (std::slice::from_ref(member), Labels::default()),
            };
            for entry in group {
                if entry.as_str().is_none_or(|address| seen.insert(address)) {
                    entries.push(entry);
                    shared_labels.push(labels.clone());
                }
            }
        }
        let targets: tree::Value = entries.iter().map(|entry| value(entry)).collect();
        let quote = |index: usize, _: &Item<'_>| {
            let address = entries[index].get(TARGET.address.name());
            value_text(&value(address.filter(|json| !json.is_null()).unwrap_or(entries[index])))
        };
        let table = tree::Table::new().with(POOL.targets.name(), targets);
        read(table, &shared_labels, |_| String::new(), quote).map_err(TargetListError::Content)
    }

    fn require_all(self) -> Result<Vec<Target>, TargetListError> {
        match self.skipped.into_iter().next() {
            Some(problem) => Err(TargetListError::Content(problem)),
            None => Ok(self.targets),
        }
    }
}

/// Parses JSON from another program, unless it has more than `max_values` keys and values, or
/// exceeds [`JsonBudget::for_listings`].
///
/// # Errors
/// Why it cannot be used, in one line.
#[doc(hidden)]
pub fn parse_json(text: &[u8], max_values: usize) -> Result<Json, TargetListError> {
    let text = decode_text(text)?;
    check_json_values(&text, max_values)?;
    JsonBudget::for_listings().spend(text.as_bytes())?;
    serde_json::from_str(&text)
        .map_err(|error| TargetListError::Syntax(format!("it is not JSON: {error}")))
}

/// Like [`TargetList::of_toml`], but every entry must be usable.
///
/// # Errors
/// The first problem, in one line.
pub fn targets_of_toml(text: &str) -> Result<Vec<Target>, TargetListError> {
    TargetList::of_toml(text)?.require_all()
}

/// Like [`TargetList::of_json`], but every entry must be usable.
///
/// # Errors
/// The first problem, in one line.
pub fn targets_of_json(text: &[u8]) -> Result<Vec<Target>, TargetListError> {
    TargetList::of_json(text)?.require_all()
}

/// Writes targets so that [`targets_of_json`] reads them; `more` has further members.
pub fn targets_to_json(targets: &[Target], more: &[(&str, Json)]) -> String {
    let entry = |target: &Target| {
        let mut entry = json!({
            "address": target.address.to_string(),
            "weight": target.weight.as_u16(),
            "priority": target.priority,
            "max_connections": target.max_connections,
        });
        if let Some(name) = &target.name {
            entry["name"] = name.as_str().into();
        }
        if !target.labels.is_empty() {
            entry["labels"] = target.labels.iter().collect();
        }
        if let Some(port) = target.health_port {
            entry["health_port"] = port.into();
        }
        entry
    };
    let mut object: Map<String, Json> =
        more.iter().map(|(key, value)| ((*key).to_owned(), value.clone())).collect();
    object.insert(POOL.targets.name().to_owned(), targets.iter().map(entry).collect());
    Json::Object(object).to_string()
}

fn value(json: &Json) -> Value {
    match json {
        Json::String(text) => Value::Text(text.clone()),
        Json::Array(list) => Value::List(list.iter().map(value).collect()),
        // A member that is null is one that is absent.
        Json::Object(object) => {
            let written = object.iter().filter(|(_, value)| !value.is_null());
            Value::Table(written.map(|(key, inner)| (key.clone(), value(inner))).collect())
        }
        Json::Null => Value::Text(String::new()),
        plain => Value::Plain(plain.to_string()),
    }
}

/// The labels in an object of another program's JSON, as far as they are valid.
pub fn labels_of_json(object: Option<&Json>) -> Labels {
    let members = object.and_then(Json::as_object).into_iter().flatten();
    Labels::of_metadata(members.filter_map(|(name, value)| Some((name.as_str(), value.as_str()?))))
}

fn group_targets(json: &Json) -> Option<&Json> {
    group_member(json, POOL.targets.name())
}

/// A member of an object. Prometheus ignores the case of its name.
fn group_member<'j>(json: &'j Json, name: &str) -> Option<&'j Json> {
    let mut members = json.as_object()?.iter();
    members.find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
}

fn entries(list: &Json) -> Option<&[Json]> {
    if list.is_null() { Some(&[]) } else { list.as_array().map(Vec::as_slice) }
}

/// The entries of a group; `None` if this is not a group.
fn group_entries(entry: &Json) -> Option<&[Json]> {
    match (group_targets(entry), entry) {
        (Some(list), _) => entries(list),
        (None, Json::Null) => Some(&[]),
        (None, Json::Object(members))
            if members.keys().all(|key| key.eq_ignore_ascii_case("labels")) =>
        {
            Some(&[])
        }
        (None, _) => None,
    }
}

/// Reads a list. `locate` returns the prefix for a message about an offset, and `quote` the address
/// of the entry with an index, or else the whole entry. An entry without labels of its own gets the
/// `shared_labels` with its index.
fn read(
    mut table: tree::Table,
    shared_labels: &[Labels],
    locate: impl Fn(usize) -> String,
    quote: impl Fn(usize, &Item<'_>) -> String,
) -> Result<TargetList, String> {
    let describe = |problem: PendingDiagnostic| {
        let advice = problem.advice.map_or(String::new(), |advice| format!("; {advice}"));
        format!("{}{}{advice}", locate(problem.position.span.start), problem.message)
    };
    normalize_names(&mut table);
    let cx = ReadContext::new(&EmptySource, crate::all_sections);
    let reader: Reader<'_, ListingKeys> =
        Reader::open(&cx, &table, Position::default(), String::new());
    let items = reader.required(LISTING.targets).map(|list| list.entries()).unwrap_or_default();
    if let Some(problem) = cx.take_problems().into_iter().next() {
        return Err(describe(problem));
    }
    let mut list = TargetList::default();
    let mut indexes = HashMap::new();
    for (number, item) in items.iter().enumerate() {
        let entry = read_entry(item).filter(|_| !cx.has_problems());
        if let Some(mut entry) = entry {
            if entry.labels.is_empty() {
                entry.labels = shared_labels.get(number).cloned().unwrap_or_default();
            }
            let index =
                *indexes.entry(normalized_key(&entry.address)).or_insert(list.targets.len());
            match list.targets.get(index) {
                None => list.targets.push(entry),
                Some(first) if *first == (Target { address: first.address.clone(), ..entry }) => {}
                Some(_) => item.problem("its address is listed before with other settings", None),
            }
        }
        if let Some(problem) = cx.take_problems().into_iter().next()
            && list.skipped.len() < MAX_PROBLEMS
        {
            list.skipped.push(describe(problem) + &quoted_entry(&quote(number, item)));
        }
    }
    match list.skipped.first() {
        Some(problem) if list.targets.is_empty() => Err(problem.clone()),
        _ => Ok(list),
    }
}

/// A name is only a label, so one that another system has chosen must not cost a target.
fn normalize_names(listing: &mut tree::Table) {
    for member in listing.members_mut() {
        let tree::Data::Array(entries) = &mut member.value.data else { continue };
        for entry in entries {
            if let tree::Data::Table(entry) = &mut entry.data
                && let Some(name) = entry.remove(TARGET.name.name())
                && let Some(name) = name.data.as_str().filter(|name| !name.is_empty())
            {
                let is_valid = |c: char| TargetName::new(c.encode_utf8(&mut [0; 4])).is_ok();
                let valid = name.chars().map(|c| if is_valid(c) { c } else { '-' });
                entry.set(
                    TARGET.name.name(),
                    valid.take(MAX_NAME_BYTES).collect::<String>().as_str(),
                );
            }
        }
    }
}

fn read_entry(item: &Item<'_>) -> Option<Target> {
    let mut schemes = Schemes::default();
    let entry = target(item, POOL.targets.name(), &mut schemes);
    if let Some(https) = &schemes.https
        && let Err(problem) = target_address(https.text().unwrap_or_default())
    {
        https.problem(problem, None);
    }
    entry
}

/// The end of a message that names an entry by its address, unless that may contain a password.
fn quoted_entry(entry: &str) -> String {
    if entry.contains('@') {
        return String::new();
    }
    let entry = &entry[..entry.floor_char_boundary(MAX_QUOTED_BYTES)];
    format!(" (in {})", escape_unsafe_chars(entry))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(
        targets: Result<Vec<Target>, TargetListError>,
    ) -> Result<Vec<String>, TargetListError> {
        let one = |t: &Target| {
            format!("{} {} {} {:?}", t.address, t.weight.as_u16(), t.priority, t.max_connections)
        };
        targets.map(|targets| targets.iter().map(one).collect())
    }

    #[test]
    fn both_forms_mean_the_same() {
        let expected = ["10.0.0.1:80 1 0 None", "db:5432 3 1 Some(7)"].map(str::to_owned).to_vec();
        let toml = "# ours\ntargets = [\n \"10.0.0.1:80\",\n { address = \"db:5432\", weight = 3, priority = 1, \
                    max_connections = 7 },\n]\n";
        assert_eq!(shown(targets_of_toml(toml)), Ok(expected.clone()));
        let list =
            r#"["10.0.0.1:80",{"address":"db:5432","weight":3,"priority":1,"max_connections":7}]"#;
        for json in [
            list.to_owned(),
            format!(r#"{{"version": 7, "targets": {list}}}"#),
            format!(r#"[{{"targets": {list}, "labels": {{"job": "x"}}}}]"#),
            targets_to_json(&targets_of_toml(toml).unwrap(), &[("source", "x".into())]),
        ] {
            assert_eq!(shown(targets_of_json(json.as_bytes())), Ok(expected.clone()), "{json}");
        }
        assert_eq!(targets_of_json(b"[]").unwrap(), targets_of_toml("targets = []").unwrap());
    }

    #[test]
    fn whole_numbers_may_have_a_point_or_quotes() {
        let read = |number: &str| {
            let entry = |is: &str| {
                let keys = ["weight", "priority", "max_connections", "health_port"];
                let pairs = keys.map(|key| format!("{key:?}{is}{number}")).join(",");
                format!(r#"[{{"address"{is}"a:1", {pairs}}}]"#)
            };
            let toml = format!("targets = {}", entry("="));
            let pool = format!(
                "listener.a = {{ bind = ':2', protocol = 'tcp', pool = 'a' }}\npool.a.{toml}"
            );
            let config = crate::load(&pool, "a.toml", &EmptySource).ok();
            [
                targets_of_json(entry(":").as_bytes()).ok(),
                targets_of_toml(&toml).ok(),
                config.map(|config| config.pools[0].targets.clone()),
            ]
        };

        assert!(read("3").iter().all(Option::is_some));
        for number in ["3.0", "3.00", r#""3""#, r#""3.0""#] {
            assert_eq!(read(number), read("3"), "{number}");
        }
        for number in ["3.5", "-3.0", "1001.0", r#""1001""#, r#""3.5""#, r#""""#, r#""3.0.0""#] {
            assert_eq!(read(number), [None, None, None], "{number}");
        }
    }

    #[test]
    fn problems_are_named() {
        for (text, problem) in [
            ("", "line 1: `targets` is missing"),
            ("targets = [\"a\"]", "line 1: the port is missing"),
            (
                "\ntargets = ['a:1', { address = 'a:1', weight = 2 }]",
                "line 2: its address is listed",
            ),
            ("targets = [{ address = \"a:1\", wieght = 2 }]", "line 1: "),
            ("targets = [\"https://a\"]", "line 1: TLS is configured for the whole pool"),
            ("algorithm = \"first\"\ntargets = []", "line 1: "),
            ("[[targets]]\naddress = \"a:1\"", "it must be a single list"),
        ] {
            let found = targets_of_toml(text).unwrap_err().to_string();
            assert!(found.starts_with(problem), "{text:?}: {found}");
        }
        for (text, problem) in [
            ("{}", "it has no list"),
            ("7", "it has no list"),
            ("[7]", "each entry of `targets` must be"),
            ("[{\"targets\": [null]}]", "the address is empty"),
            ("[\"a:1\"", "it is not JSON"),
        ] {
            let found = targets_of_json(text.as_bytes()).unwrap_err().to_string();
            assert!(found.starts_with(problem), "{text:?}: {found}");
        }
    }

    #[test]
    fn duplicates_and_empty_groups_are_not_problems() {
        for (json, count) in [
            (r#"[{"targets": ["a:1", "a:1"]}, {"targets": ["A.:1", "b:1"]}]"#, 2),
            (r#"["10.0.0.1:1", "[::ffff:10.0.0.1]:1", {"address": "10.0.0.1:1"}]"#, 1),
            (r#"[null, {}, {"labels": {"job": "x"}}, {"targets": null}, {"targets": ["a:1"]}]"#, 1),
            (r#"[{"Targets": ["a:1"], "Labels": null}]"#, 1),
            (r#"{"targets": null}"#, 0),
            ("null", 0),
        ] {
            assert_eq!(targets_of_json(json.as_bytes()).map(|all| all.len()), Ok(count), "{json}");
        }
        assert_eq!(targets_of_toml("targets = ['a:1', 'a:1']").unwrap().len(), 1);
    }

    #[test]
    fn unusable_entry_is_skipped_and_named() {
        for (entry, expected) in [
            (r#""web""#, "(in \"web\")"),
            (r#""$(touch x):80""#, "$(touch x)"),
            (r#""https://web""#, "TLS is configured for the whole pool"),
            (r#"{"address": "b:1", "weight": -1}"#, "(in \"b:1\")"),
            (r#"{"address": "b:1", "weight": 18446744073709551615}"#, "(in \"b:1\")"),
            (r#"{"address": "a:1", "weight": 2}"#, "listed before with other settings"),
            (r#"{"targets": "b:1"}"#, "targets"),
            (r#"{"targets": [7]}"#, "(in 7)"),
            (r#""user:secret@web:80""#, "a user or a password"),
        ] {
            let json = format!(r#"["a:1", {entry}, "c:1"]"#);
            let TargetList { targets, skipped } = TargetList::of_json(json.as_bytes()).unwrap();
            assert_eq!(shown(Ok(targets)).unwrap(), ["a:1 1 0 None", "c:1 1 0 None"], "{entry}");
            assert!(skipped.len() == 1 && skipped[0].contains(expected), "{entry}: {skipped:?}");
            assert!(!skipped[0].contains("secret"), "{skipped:?}");
        }
        assert!(TargetList::of_json(br#"["web"]"#).is_err(), "no entry is usable");
    }

    #[test]
    fn a_truncated_file_never_parses() {
        let toml =
            "# ours\ntargets = [\n  \"a:1\", # first\n  { address = \"b:1\", weight = 3 },\n]\n";
        let end = toml.rfind(']').unwrap();
        for at in 0..=end {
            assert!(targets_of_toml(&toml[..at]).is_err(), "{:?}", &toml[..at]);
        }
        let json = r#"{"targets": ["a:1", {"address": "b:1"}], "more": 1}"#;
        for at in 0..json.len() {
            assert!(targets_of_json(&json.as_bytes()[..at]).is_err(), "{:?}", &json[..at]);
        }
    }
}
