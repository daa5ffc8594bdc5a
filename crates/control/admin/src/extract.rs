//! Extractors for request parameters. A rejection carries the position of the error.
//!
//! Everything is validated before anything is done, so a rejected request changes nothing.

use std::borrow::Cow;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{FromRequest, FromRequestParts, Path, Query, Request};
use axum::http::request::Parts;
use evenkeel_types::{Reason, TargetAddr, TextError, decode_text};
use serde::Deserialize;
use serde::de::{DeserializeOwned, Deserializer, Unexpected, Visitor};
use tokio::sync::OwnedSemaphorePermit;

use crate::app::{ApiResult, AppState};
use crate::control::ApiRejection;

/// The longest JSON body; realistic ones have a unix path and five numbers.
pub(crate) const MAX_BODY_BYTES: usize = 64 << 10;

/// The longest configuration: the same limit as for the file.
pub(crate) const MAX_CONFIG_BYTES: usize = evenkeel_config::limits::MAX_FILE_BYTES;

/// How long a whole body may take to arrive: enough for 16 MiB at 5 Mbit/s.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// A JSON object as the body.
pub(crate) struct JsonObject<T>(pub(crate) T);

/// TOML text as the body, and its permit, since only a few texts may be in memory at the same time.
pub(crate) struct TomlBody(pub(crate) String, pub(crate) OwnedSemaphorePermit);

/// No body, or `{}`, for requests that are fully described by their path.
pub(crate) struct EmptyBody;

/// The query, without unknown parameters.
pub(crate) struct QueryParams<T>(pub(crate) T);

/// The variable segments of the path, percent-decoded.
pub(crate) struct PathParams<T>(pub(crate) T);

impl<S: Send + Sync, T: DeserializeOwned> FromRequest<S> for JsonObject<T> {
    type Rejection = ApiRejection;

    async fn from_request(request: Request, _state: &S) -> Result<Self, ApiRejection> {
        let bytes = read(request.into_body(), MAX_BODY_BYTES).await?;
        object(&bytes).map(Self)
    }
}

impl FromRequest<Arc<AppState>> for TomlBody {
    type Rejection = ApiRejection;

    async fn from_request(request: Request, app: &Arc<AppState>) -> Result<Self, ApiRejection> {
        let permit = Arc::clone(&app.config_uploads).try_acquire_owned();
        let permit = permit.map_err(|_| {
            ApiRejection::new(Reason::Overloaded, "too many configurations are being sent at once")
        })?;
        let bytes = read(request.into_body(), MAX_CONFIG_BYTES).await?;
        Ok(Self(text(&bytes, "configuration")?.into_owned(), permit))
    }
}

impl<S: Send + Sync> FromRequest<S> for EmptyBody {
    type Rejection = ApiRejection;

    async fn from_request(request: Request, _state: &S) -> Result<Self, ApiRejection> {
        let bytes = read(request.into_body(), MAX_BODY_BYTES).await?;
        if text(&bytes, "body")?.trim_ascii().is_empty() {
            return Ok(Self);
        }
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Empty {}
        object::<Empty>(&bytes).map(|Empty {}| Self)
    }
}

impl<S: Send + Sync, T: DeserializeOwned> FromRequestParts<S> for QueryParams<T> {
    type Rejection = ApiRejection;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, ApiRejection> {
        match Query::<T>::try_from_uri(&parts.uri) {
            Ok(Query(params)) => Ok(Self(params)),
            Err(error) => Err(parse_error("the query is malformed", &error)),
        }
    }
}

impl<S: Send + Sync, T: DeserializeOwned + Send> FromRequestParts<S> for PathParams<T> {
    type Rejection = ApiRejection;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiRejection> {
        match Path::<T>::from_request_parts(parts, state).await {
            Ok(Path(segments)) => Ok(Self(segments)),
            Err(error) => Err(bad_input(error.body_text()).at("path")),
        }
    }
}

/// An empty query. Any parameter is an error, such as a filter that this path does not support.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NoParams {}

/// The extractor for paths without query parameters.
pub(crate) type EmptyQuery = QueryParams<NoParams>;

/// A target's address in a path, a query or a body; `at` is its position for errors.
pub(crate) fn address(text: &str, at: &str) -> ApiResult<TargetAddr> {
    evenkeel_config::target_address(text).map_err(|error| bad_input(error).at(at))
}

/// A rejection for an invalid request.
pub(crate) fn bad_input(message: impl Into<String>) -> ApiRejection {
    ApiRejection::new(Reason::BadInput, message)
}

/// Accepts `0`, `1`, `true` or `false` in a query.
pub(crate) fn flag<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    struct FlagVisitor;
    impl Visitor<'_> for FlagVisitor {
        type Value = bool;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("0, 1, true or false")
        }

        fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<bool, E> {
            match text {
                "1" | "true" => Ok(true),
                "0" | "false" => Ok(false),
                _ => Err(E::invalid_value(Unexpected::Str(text), &self)),
            }
        }
    }
    deserializer.deserialize_str(FlagVisitor)
}

async fn read(body: Body, limit: usize) -> Result<Bytes, ApiRejection> {
    let whole = tokio::time::timeout(BODY_TIMEOUT, axum::body::to_bytes(body, limit)).await;
    let Ok(read) = whole else {
        let message = format!("the body did not arrive within {} s", BODY_TIMEOUT.as_secs());
        return Err(ApiRejection::new(Reason::BodyTimeout, message));
    };
    read.map_err(|error| {
        let is_long =
            error.source().is_some_and(<dyn Error>::is::<http_body_util::LengthLimitError>);
        if is_long {
            ApiRejection::new(Reason::BodyTooLarge, format!("the body has more than {limit} bytes"))
        } else {
            bad_input("the body is incomplete")
        }
    })
}

/// Decodes a body; `what` names it in the rejection.
fn text<'b>(bytes: &'b [u8], what: &str) -> Result<Cow<'b, str>, ApiRejection> {
    decode_text(bytes).map_err(|TextError { line, column, .. }| {
        bad_input(format!("the {what} is not UTF-8 text")).at(format!("{line}:{column}"))
    })
}

fn object<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, ApiRejection> {
    let text = text(bytes, "body")?;
    let bytes = text.as_bytes();
    // serde would otherwise accept `["10.0.0.1:80", 1]` as an object, in the order of its fields.
    if !bytes.trim_ascii_start().starts_with(b"{") {
        let blank = bytes.len() - bytes.trim_ascii_start().len();
        let (line, column) = position_after(&bytes[..blank]);
        return Err(bad_input("the body must be a JSON object").at(format!("{line}:{column}")));
    }
    match axum::Json::<T>::from_bytes(bytes) {
        Ok(axum::Json(value)) => Ok(value),
        Err(error) => Err(parse_error("the body is malformed", &error)),
    }
}

/// Builds a rejection with the parser's message and a position: the field if known, otherwise line
/// and column.
fn parse_error(what: &str, error: &dyn Error) -> ApiRejection {
    // The innermost cause has the details: `field: message at line 1 column 2`, as far as they are
    // known.
    let cause =
        std::iter::successors(error.source(), |cause: &&dyn Error| (*cause).source()).last();
    let text = cause.map_or_else(|| error.to_string(), ToString::to_string);
    let (field, message) = split_field(&text);
    let rejection = bad_input(format!("{what}: {message}"));
    match field
        .map(str::to_owned)
        .or_else(|| quoted_field_name(message))
        .or_else(|| line_and_column(message))
    {
        Some(at) => rejection.at(at),
        None => rejection,
    }
}

/// Splits a message into the path of a field, which is a single word, and the rest. If there is no
/// field, several words precede the first colon.
fn split_field(text: &str) -> (Option<&str>, &str) {
    let is_path =
        |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'-' | b'.' | b'[' | b']');
    match text.split_once(": ") {
        Some((field, message)) if !field.is_empty() && field.bytes().all(is_path) => {
            (Some(field), message)
        }
        _ => (None, text),
    }
}

/// The name in a message about a missing or unknown field.
fn quoted_field_name(message: &str) -> Option<String> {
    let rest = ["missing field `", "unknown field `", "duplicate field `"]
        .iter()
        .find_map(|start| message.strip_prefix(start))?;
    rest.split_once('`').map(|(name, _)| name.to_owned())
}

/// The position at the end of serde_json's messages.
fn line_and_column(message: &str) -> Option<String> {
    let (_, place) = message.rsplit_once(" at line ")?;
    place.split_once(" column ").map(|(line, column)| format!("{line}:{column}"))
}

/// The line and column, counted from 1 and in bytes, of what follows these bytes.
fn position_after(before: &[u8]) -> (usize, usize) {
    let line = before.iter().filter(|b| **b == b'\n').count() + 1;
    let column = before.iter().rev().take_while(|b| **b != b'\n').count() + 1;
    (line, column)
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_admin_api::{EditTarget, NewTarget};

    fn at(text: &str) -> String {
        let rejection = object::<NewTarget>(text.as_bytes()).unwrap_err();
        assert_eq!(rejection.reason, Reason::BadInput);
        rejection.at.unwrap_or_default()
    }

    #[test]
    fn rejection_has_a_position() {
        assert_eq!(at(r#"{"address": "a:1", "weight": "x"}"#), "weight");
        assert_eq!(at(r#"{"address": "a:1", "weight": null}"#), "weight");
        assert_eq!(at(r#"{"address": "a:1", "weight": 1e999999999}"#), "weight");
        assert_eq!(at(r#"{"address": "a:1", "wieght": 1}"#), "wieght");
        assert_eq!(at(r#"{"weight": 1}"#), "address");
        assert_eq!(at(r#"{"address": "a:1", "address": "b:1"}"#), "address");
        assert_eq!(at("{\"address\":\n \"a:1\",}"), "2:8");
        assert_eq!(at("\n  [\"a:1\"]"), "2:3");
        assert_eq!(at(""), "1:1");
        assert_eq!(at("{\"address\": \"a:1\"} x"), "1:20");
    }

    #[test]
    fn position_is_parsed_from_the_message() {
        let place = |text: &str| {
            let (field, message) = split_field(text);
            field
                .map(str::to_owned)
                .or_else(|| quoted_field_name(message))
                .or_else(|| line_and_column(message))
        };
        assert_eq!(
            place("weight: invalid type: null, expected u16 at line 1 column 15").unwrap(),
            "weight"
        );
        assert_eq!(place("a[0].b: x").unwrap(), "a[0].b");
        assert_eq!(place("invalid type: null, expected u16 at line 3 column 15").unwrap(), "3:15");
        assert_eq!(place("unknown field `x y`, expected one of").unwrap(), "x y");
        assert_eq!(place("odd"), None);
    }

    #[test]
    fn deep_or_endless_json_is_rejected_early() {
        // A parser that kept reading would report the depth or the premature end instead of the
        // first error.
        for (text, first) in [
            ("[".repeat(60_000), "must be a JSON object"),
            (r#"{"a":"#.repeat(12_000), "unknown field `a`"),
            (r#"{"weight":["#.repeat(6_000), "invalid type: sequence"),
        ] {
            let message = object::<EditTarget>(text.as_bytes()).unwrap_err().message;
            assert!(message.contains(first), "{message}");
        }
    }

    #[test]
    fn positions_count_from_one() {
        assert_eq!(position_after(b""), (1, 1));
        assert_eq!(position_after(b"ab\ncd"), (2, 3));
    }
}
