//! JSON objects in tokens and key sets. Duplicate members are rejected, because other programs
//! might use the other value.

use std::fmt;

use data_encoding::BASE64URL_NOPAD;
use evenkeel_types::Reason;
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

/// A JSON object, at all depths without repeated members.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct JsonObject(pub(super) Map<String, Value>);

/// Decodes a part of a token. Only canonical base64url is accepted, so that a token has exactly one
/// spelling.
pub(super) fn decode(part: &str) -> Result<Vec<u8>, Reason> {
    BASE64URL_NOPAD.decode(part.as_bytes()).map_err(|_| Reason::TokenMalformed)
}

impl JsonObject {
    /// Decodes a part of a token.
    pub(super) fn decode(part: &str) -> Result<Self, Reason> {
        Self::parse(&decode(part)?).map_err(|_| Reason::TokenMalformed)
    }

    pub(super) fn parse(json: &[u8]) -> Result<Self, serde_json::Error> {
        match serde_json::from_slice(json)? {
            StrictValue(Value::Object(members)) => Ok(Self(members)),
            _ => Err(Error::custom("expected an object")),
        }
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// A text, if it is there.
    pub(super) fn text(&self, name: &str) -> Result<Option<&str>, Reason> {
        match self.0.get(name) {
            None => Ok(None),
            Some(Value::String(text)) => Ok(Some(text)),
            Some(_) => Err(Reason::TokenMalformed),
        }
    }
}

/// A value without repeated members.
struct StrictValue(Value);

impl<'de> Deserialize<'de> for StrictValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(StrictVisitor).map(Self)
    }
}

struct StrictVisitor;

impl<'de> Visitor<'de> for StrictVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E: Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut all = Vec::new();
        while let Some(StrictValue(item)) = items.next_element()? {
            all.push(item);
        }
        Ok(all.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Value, A::Error> {
        let mut all = Map::new();
        while let Some(name) = members.next_key::<String>()? {
            // Checked before the value is read, so that the error has the line of the name.
            if all.contains_key(&name) {
                return Err(A::Error::custom("a member is repeated"));
            }
            all.insert(name, members.next_value::<StrictValue>()?.0);
        }
        Ok(all.into())
    }
}
