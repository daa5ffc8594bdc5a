//! Generates the JSON schema of a configuration from the definitions of its keys.

use evenkeel_config::{
    DefaultValue, KeyDefinition, SECRET_TABLE, Section, ValueKind, all_sections, duration_text,
    size_text,
};
use serde_json::{Map, Value, json};

/// The JSON schema (draft 2020-12) of the file, for editors that use it to complete and check TOML.
/// It accepts more than [`load`](evenkeel_config::load) where a schema cannot express a rule, for example
/// that a name must exist.
pub fn json_schema() -> Value {
    let mut schema = section(all_sections()[0]);
    if let Some(fields) = schema.as_object_mut() {
        fields.insert("$schema".into(), json!("https://json-schema.org/draft/2020-12/schema"));
        fields.insert("title".into(), json!("Evenkeel configuration"));
    }
    schema
}

fn section(section: &Section) -> Value {
    let keys = || section.all_keys().filter(|key| !matches!(key.kind, ValueKind::Unsupported));
    let properties: Map<String, Value> =
        keys().map(|key| (key.name.to_owned(), property(key))).collect();
    // An included file need not have a listener; only the whole configuration must.
    let needed = keys().filter(|key| {
        key.default_value == DefaultValue::Required && !matches!(key.kind, ValueKind::Named(_))
    });
    json!({
        "type": "object",
        "description": section.doc,
        "properties": properties,
        "required": needed.map(|key| key.name).collect::<Vec<_>>(),
        "additionalProperties": false,
    })
}

fn property(key: &KeyDefinition) -> Value {
    let mut schema = kind(&key.kind);
    if let Some(fields) = schema.as_object_mut() {
        if !key.doc.is_empty() {
            fields.insert("description".into(), json!(key.description()));
        }
        let default = match key.default_value {
            DefaultValue::Required | DefaultValue::Absent => None,
            DefaultValue::Flag(flag) => Some(json!(flag)),
            DefaultValue::Number(bytes) if matches!(key.kind, ValueKind::Size { .. }) => {
                Some(json!(size_text(bytes)))
            }
            DefaultValue::Number(number) => Some(json!(number)),
            DefaultValue::Time(time) => Some(json!(duration_text(time))),
            DefaultValue::Text(text) => Some(json!(text)),
            DefaultValue::Texts(texts) => Some(json!(texts)),
        };
        if let Some(default) = default {
            fields.insert("default".into(), default);
        }
    }
    schema
}

fn kind(of: &ValueKind) -> Value {
    let integer = |min: u64, max: u64| json!({ "type": "integer", "minimum": min, "maximum": max });
    let size = |min, max| json!({ "anyOf": [integer(min, max), { "type": "string", "pattern": "^[0-9]+(B|KiB|MiB|GiB)?$" }] });
    match of {
        ValueKind::Flag => json!({ "type": "boolean" }),
        ValueKind::FlagOr(list) => json!({ "anyOf": [{ "type": "boolean" }, kind(list)] }),
        ValueKind::Duration { .. } => {
            json!({ "type": "string", "pattern": "^(0|([0-9]+(ms|s|m|h|d))+)$" })
        }
        ValueKind::Count { min, max } => integer(*min, *max),
        ValueKind::CountOr { word, min, max } => {
            json!({ "anyOf": [integer(*min, *max), { "const": word }] })
        }
        ValueKind::Size { min, max } => size(*min, *max),
        ValueKind::SizeOr { word, min, max } => {
            json!({ "anyOf": [size(*min, *max), { "const": word }] })
        }
        ValueKind::Text { max, .. } | ValueKind::MultilineText { max } => {
            json!({ "type": "string", "maxLength": max })
        }
        ValueKind::CustomSyntax { .. } => json!({ "type": "string" }),
        ValueKind::KeywordOr { words, .. } => {
            json!({ "anyOf": [{ "enum": words }, { "type": "string" }] })
        }
        ValueKind::Keyword { words, .. } => json!({ "enum": words() }),
        ValueKind::List { of, max, alone } => {
            let list = json!({ "type": "array", "items": kind(of), "maxItems": max });
            if *alone { json!({ "anyOf": [kind(of), list] }) } else { list }
        }
        ValueKind::CustomSyntaxOr { table, .. } => {
            json!({ "anyOf": [{ "type": "string" }, section(table)] })
        }
        ValueKind::ListMap => {
            let value = json!({ "type": ["string", "array"], "items": { "type": "string" } });
            json!({ "type": "object", "additionalProperties": value })
        }
        ValueKind::SecretMap => {
            let value = json!({ "anyOf": [{ "type": "string" }, kind(&SECRET_TABLE)] });
            json!({ "type": "object", "additionalProperties": value })
        }
        ValueKind::Map => json!({ "type": "object", "additionalProperties": { "type": "string" } }),
        ValueKind::Counts { min, max, .. } => {
            json!({ "type": "object", "additionalProperties": integer(*min, *max) })
        }
        ValueKind::Table(inner) => section(inner),
        ValueKind::Switch { table, or, several } => {
            let plain = if or.is_some() { json!(["boolean", "string"]) } else { json!("boolean") };
            let list = several.then(|| json!({ "type": "array", "items": section(table) }));
            let all: Vec<Value> =
                [json!({ "type": plain }), section(table)].into_iter().chain(list).collect();
            json!({ "anyOf": all })
        }
        ValueKind::Tables(inner) => json!({ "type": "array", "items": section(inner) }),
        ValueKind::Named(inner) if inner.path == "listener.NAME" => {
            // An included file can add routes to a listener without repeating its other keys.
            let mut listener = section(inner);
            let required = std::mem::replace(&mut listener["required"], json!([]));
            listener["if"] = json!({ "required": ["route"], "maxProperties": 1 });
            listener["else"] = json!({ "required": required });
            json!({ "type": "object", "additionalProperties": listener })
        }
        ValueKind::Named(inner) => {
            json!({ "type": "object", "additionalProperties": section(inner) })
        }
        ValueKind::Unsupported => json!(false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_is_in_the_schema() {
        let schema = json_schema();
        assert_eq!(schema["properties"]["grace"]["default"], "30s");
        let text = schema.to_string();
        for key in all_sections().iter().flat_map(|section| section.keys.iter().copied()) {
            let is_there = text.contains(&format!("\"{}\":{{", key.name));
            assert!(is_there || matches!(key.kind, ValueKind::Unsupported), "{}", key.name);
        }
    }
}
