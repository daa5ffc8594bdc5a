//! Reads and compares JSON values.

use serde_json::Value;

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
