//! A description of an external interface, and its comparison with the frozen description of a release.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{env, fmt, fs};

use serde_json::Value;

use crate::release::Release;

/// Items, such as configuration keys, with their attributes. As text, each item is one tab-separated line.
#[derive(Debug, Default)]
pub(crate) struct Surface(BTreeMap<String, BTreeSet<String>>);

/// Whether users write the values that a schema describes, or read them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    /// May accept more types, and must not require more properties.
    Input,
    /// Must keep its exact types and its required properties.
    Output,
}

impl Surface {
    pub(crate) fn parse(text: &str) -> Self {
        let mut surface = Self::default();
        for line in text.lines() {
            let mut columns = line.split('\t');
            surface.item(columns.next().unwrap()).extend(columns.map(str::to_owned));
        }
        surface
    }

    /// Adds an item if it is new, and returns its attributes.
    pub(crate) fn item(&mut self, name: &str) -> &mut BTreeSet<String> {
        self.0.entry(name.to_owned()).or_default()
    }

    pub(crate) fn add(&mut self, item: &str, attribute: impl Into<String>) {
        self.item(item).insert(attribute.into());
    }

    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&str, &BTreeSet<String>) -> bool) {
        self.0.retain(|name, attributes| keep(name, attributes));
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Adds a JSON schema without its descriptions. In item names, `[]` is a list element and `*` is any key.
    pub(crate) fn add_schema(&mut self, path: &str, schema: &Value, direction: Direction) {
        let attributes = self.item(if path.is_empty() { "." } else { path });
        let types = types(schema);
        match direction {
            Direction::Input => attributes.extend(types.iter().map(|name| format!("type={name}"))),
            Direction::Output => {
                attributes.insert(format!("type={}", Vec::from_iter(types).join("|")));
            }
        }
        self.add_constraints(path, schema, direction);
    }

    fn add_constraints(&mut self, path: &str, schema: &Value, direction: Direction) {
        let child =
            |name: &str| if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") };
        let item = if path.is_empty() { "." } else { path };
        for keyword in ["default", "format", "minimum", "maximum", "maxLength", "maxItems"] {
            self.item(item)
                .extend(schema.get(keyword).map(|value| format!("{keyword}={}", plain(value))));
        }
        for value in elements(&schema["enum"]).chain(schema.get("const")) {
            self.add(item, format!("value={}", plain(value)));
        }
        for alternative in alternatives(schema) {
            self.add_constraints(path, alternative, direction);
        }
        if let Some(properties) = schema["properties"].as_object() {
            for (name, property) in properties {
                self.add_schema(&child(name), property, direction);
                let is_required = elements(&schema["required"]).any(|required| required == name);
                if is_required && direction == Direction::Output {
                    self.add(&child(name), "required");
                }
            }
            if direction == Direction::Input {
                self.add_requirements(item, elements(&schema["required"]).map(plain));
            }
        }
        if schema["items"].is_object() {
            self.add_schema(&format!("{path}[]"), &schema["items"], direction);
        }
        if schema["additionalProperties"].is_object() {
            self.add_schema(&child("*"), &schema["additionalProperties"], direction);
        }
    }

    /// Records what a user must supply for an item. The list may shrink, but not grow.
    pub(crate) fn add_requirements(&mut self, item: &str, names: impl IntoIterator<Item = String>) {
        self.add(
            item,
            format!("requires={}", Vec::from_iter(BTreeSet::from_iter(names)).join(",")),
        );
    }

    /// What `frozen` offers and this surface does not.
    fn breaking_changes(&self, frozen: &Self) -> Vec<String> {
        let mut changes = Vec::new();
        for (name, attributes) in &frozen.0 {
            let Some(current) = self.0.get(name) else {
                changes.push(format!("{name}: removed"));
                continue;
            };
            for attribute in attributes.iter().filter(|attribute| !is_kept(attribute, current)) {
                changes.push(format!("{name}: had {attribute}, now has {current:?}"));
            }
        }
        changes
    }

    /// Fails unless this surface offers everything in this frozen file of every release.
    #[track_caller]
    pub(crate) fn assert_compatible(&self, file: &str) {
        self.assert_compatible_since(Release::V0_1_0, file);
    }

    /// The same for a file that releases before `first` lack. With `EVENKEEL_COMPAT_RECORD=DIR`, the
    /// surface is first written to that directory, unless the file exists there.
    #[track_caller]
    pub(crate) fn assert_compatible_since(&self, first: Release, file: &str) {
        if let Some(dir) = env::var_os("EVENKEEL_COMPAT_RECORD") {
            let path = Path::new(&dir).join(file);
            if !path.exists() {
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, self.to_string()).unwrap();
            }
        }
        for release in Release::since(first) {
            let frozen = Self::parse(&release.read(file));
            let folder = release.folder();
            assert!(!frozen.0.is_empty(), "{folder}/{file} is empty");
            let changes = self.breaking_changes(&frozen);
            assert!(
                changes.is_empty(),
                "incompatible with {folder}/{file}:\n{}",
                changes.join("\n")
            );
        }
    }
}

impl fmt::Display for Surface {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, attributes) in &self.0 {
            f.write_str(name)?;
            attributes.iter().try_for_each(|attribute| write!(f, "\t{attribute}"))?;
            writeln!(f)?;
        }
        Ok(())
    }
}

/// Limits may be widened or lifted, and requirements dropped. Any other attribute must be unchanged.
fn is_kept(frozen: &str, current: &BTreeSet<String>) -> bool {
    let Some((key, old)) = frozen.split_once('=') else { return current.contains(frozen) };
    let new: Vec<&str> =
        current.iter().filter_map(|one| one.strip_prefix(key)?.strip_prefix('=')).collect();
    let number = |text: &str| text.parse::<f64>().unwrap();
    match key {
        "minimum" => new.is_empty() || new.iter().any(|new| number(new) <= number(old)),
        "maximum" | "maxLength" | "maxItems" => {
            new.is_empty() || new.iter().any(|new| number(new) >= number(old))
        }
        "requires" => new.iter().any(|new| {
            new.split_terminator(',').all(|name| old.split(',').any(|known| known == name))
        }),
        _ => new.contains(&old),
    }
}

/// The types that a schema allows. A reference counts as a type with the name of its target.
fn types(schema: &Value) -> BTreeSet<String> {
    let mut names: BTreeSet<String> = alternatives(schema).flat_map(types).collect();
    names.extend(elements(&schema["type"]).map(plain));
    names.extend(schema["type"].as_str().map(str::to_owned));
    names.extend(
        schema["$ref"].as_str().and_then(|path| path.rsplit('/').next()).map(str::to_owned),
    );
    // The two patterns of the configuration schema get names, so that units can be added.
    if let Some(pattern) = schema["pattern"].as_str() {
        names.extend(pattern.contains("ms").then(|| "duration".to_owned()));
        names.extend(pattern.contains("KiB").then(|| "size".to_owned()));
    }
    names
}

fn alternatives(schema: &Value) -> impl Iterator<Item = &Value> {
    ["anyOf", "oneOf", "allOf"].into_iter().flat_map(|keyword| elements(&schema[keyword]))
}

/// Fails unless the values are equal, apart from additional keys in `actual`.
pub(crate) fn assert_contains(actual: &Value, expected: &Value, path: &str) {
    if expected.is_object() {
        for (key, member) in members(expected) {
            assert_contains(&actual[key], member, &format!("{path}.{key}"));
        }
    } else if let Some(expected) = expected.as_array() {
        assert_eq!(elements(actual).count(), expected.len(), "{path}: {actual}");
        for (index, element) in expected.iter().enumerate() {
            assert_contains(&actual[index], element, &format!("{path}[{index}]"));
        }
    } else {
        assert_eq!(actual, expected, "{path}");
    }
}

/// The `type` attribute of a value. `null` stands for a missing value, and has none.
pub(crate) fn json_type(value: &Value) -> Option<String> {
    let name = match value {
        Value::Null => None,
        Value::Bool(_) => Some("boolean"),
        Value::Number(number) => Some(if number.is_f64() { "number" } else { "integer" }),
        Value::String(_) => Some("string"),
        Value::Array(_) => Some("array"),
        Value::Object(_) => Some("object"),
    };
    name.map(|name| format!("type={name}"))
}

/// The elements of a JSON array; none for any other value.
pub(crate) fn elements(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// The members of a JSON object; none for any other value.
pub(crate) fn members(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// A JSON value as text, without the quotes of a string.
pub(crate) fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

mod tests {
    use serde_json::json;

    use super::*;

    fn is_compatible(old: &Value, new: &Value, direction: Direction) -> bool {
        let [old, new] = [old, new].map(|schema| {
            let mut surface = Surface::default();
            surface.add_schema("", schema, direction);
            surface
        });
        new.breaking_changes(&Surface::parse(&old.to_string())).is_empty()
    }

    #[test]
    fn removals_fail_and_additions_pass() {
        let frozen = Surface::parse("a\ttype=counter\tlabel=pool\nb\n");
        let changes = |text| Surface::parse(text).breaking_changes(&frozen).len();
        assert_eq!(changes("a\ttype=counter\tlabel=pool\nb\n"), 0);
        assert_eq!(changes("a\ttype=counter\tlabel=pool\tlabel=zone\nb\tnew\nc\n"), 0);
        assert_eq!(changes("a\ttype=counter\tlabel=pool\n"), 1);
        assert_eq!(changes("a\ttype=gauge\tlabel=pool\nb\n"), 1);
        assert_eq!(changes("a\ttype=counter\tlabel=pools\nb\n"), 1);
        assert_eq!(changes(""), 2);
    }

    #[test]
    fn schema_changes_are_classified() {
        let old = json!({
            "type": "object",
            "description": "Old text.",
            "required": ["mode"],
            "properties": {
                "mode": { "enum": ["a", "b"] },
                "count": { "type": "integer", "minimum": 1, "maximum": 10, "default": 5 },
                "names": { "anyOf": [{ "type": "string" }, { "type": "array", "items": { "type": "string" } }] },
            },
        });
        // A change, and whether it is compatible for input and for output.
        for (pointer, value, input, output) in [
            ("/description", json!("New text."), true, true),
            ("/properties/mode/enum", json!(["c", "b", "a"]), true, true),
            ("/properties/mode/enum", json!(["a"]), false, false),
            ("/properties/count/type", json!("string"), false, false),
            ("/properties/count/type", json!(["integer", "null"]), true, false),
            ("/properties/count/minimum", json!(0), true, true),
            ("/properties/count/minimum", json!(2), false, false),
            ("/properties/count/maximum", json!(100), true, true),
            ("/properties/count/maximum", json!(9), false, false),
            ("/properties/count/default", json!(6), false, false),
            ("/properties/names", json!({ "type": "string" }), false, false),
            ("/properties/names/anyOf/1/items/type", json!("integer"), false, false),
            ("/required", json!([]), true, false),
            ("/required", json!(["mode", "count"]), false, true),
        ] {
            let mut new = old.clone();
            *new.pointer_mut(pointer).unwrap() = value;
            assert_eq!(is_compatible(&old, &new, Direction::Input), input, "{new}");
            assert_eq!(is_compatible(&old, &new, Direction::Output), output, "{new}");
        }
        let mut extended = old.clone();
        extended["properties"]["added"] = json!({ "type": "boolean" });
        for direction in [Direction::Input, Direction::Output] {
            assert!(is_compatible(&old, &extended, direction));
            assert!(!is_compatible(&extended, &old, direction));
        }
    }
}
