//! The claims of a token.

use std::borrow::Cow;
use std::time::Duration;

use evenkeel_types::Reason;
use serde_json::{Map, Value};

use super::strict_json::JsonObject;

/// The claims of a verified token.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Claims {
    all: Map<String, Value>,
    not_before: Option<Duration>,
    expires: Option<Duration>,
}

impl Claims {
    pub(super) fn new(JsonObject(all): JsonObject) -> Result<Self, Reason> {
        let time = |name| all.get(name).map(time).transpose();
        Ok(Self { not_before: time("nbf")?, expires: time("exp")?, all })
    }

    /// Reads claims that come without a signature, as from a userinfo endpoint.
    pub(crate) fn parse(json: &[u8]) -> Option<Self> {
        Self::new(JsonObject::parse(json).ok()?).ok()
    }

    pub(crate) fn get(&self, path: &str) -> Option<&Value> {
        find(&self.all, path)
    }

    /// All claims, as a JSON object.
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(&self.all).unwrap_or_default()
    }

    /// `nbf`: from when on it is valid, since the Unix epoch.
    pub fn not_before(&self) -> Option<Duration> {
        self.not_before
    }

    /// `exp`: from when on it is not valid any more, since the Unix epoch.
    pub fn expires(&self) -> Option<Duration> {
        self.expires
    }

    /// `sub`: the token's subject.
    pub fn subject(&self) -> Option<&str> {
        self.all.get("sub")?.as_str()
    }

    /// A claim as one text, as a header or a key can have it: `None` if it is missing, null or an
    /// object. The values of a list are separated by commas; those that have one themselves are
    /// left out, since they would look like two.
    pub fn text(&self, path: &str) -> Option<Cow<'_, str>> {
        match find(&self.all, path)? {
            Value::Array(items) => {
                let items = items.iter().filter_map(text).filter(|item| !item.contains(','));
                Some(items.collect::<Vec<_>>().join(",").into())
            }
            value => text(value),
        }
    }

    /// The values of a claim, as text: none if it is missing, null or an object, and several if it
    /// is a list. A dot leads into an object, as in `realm_access.roles`, unless the name itself
    /// has it, as in `https://example.com/roles`. The texts `scope` and `scp` are lists, too,
    /// separated by spaces (RFC 8693 §4.2).
    pub fn values(&self, path: &str) -> Vec<Cow<'_, str>> {
        match find(&self.all, path) {
            Some(Value::String(scopes)) if matches!(path, "scope" | "scp") => {
                scopes.split(' ').filter(|scope| !scope.is_empty()).map(Cow::Borrowed).collect()
            }
            Some(Value::Array(items)) => items.iter().filter_map(text).collect(),
            value => value.and_then(text).into_iter().collect(),
        }
    }

    /// Whether a claim is missing, null or an empty list. One that merely has no usable value is
    /// not.
    pub fn is_empty(&self, path: &str) -> bool {
        find(&self.all, path)
            .is_none_or(|value| value.is_null() || value.as_array().is_some_and(Vec::is_empty))
    }
}

/// A time in seconds since the Unix epoch (RFC 7519 §2, `NumericDate`).
fn time(value: &Value) -> Result<Duration, Reason> {
    let seconds = value.as_f64().ok_or(Reason::TokenMalformed)?;
    Ok(if seconds < 0.0 {
        Duration::ZERO
    } else {
        Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX)
    })
}

fn find<'c>(object: &'c Map<String, Value>, path: &str) -> Option<&'c Value> {
    object.get(path).or_else(|| {
        path.match_indices('.')
            .find_map(|(dot, _)| find(object.get(&path[..dot])?.as_object()?, &path[dot + 1..]))
    })
}

fn text(value: &Value) -> Option<Cow<'_, str>> {
    match value {
        Value::String(text) => Some(text.into()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string().into()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}
