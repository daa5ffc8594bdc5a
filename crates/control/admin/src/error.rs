//! Converts rejections into HTTP responses.

use axum::Json;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use evenkeel_admin_api::{ErrorBody, ErrorDetail};
use evenkeel_state::RegistryError;
use evenkeel_types::Reason;

use crate::control::ApiRejection;

/// The header that carries the reason of every rejection, as on the data path.
pub(crate) const REASON_HEADER: &str = "x-evenkeel-reason";

impl IntoResponse for ApiRejection {
    fn into_response(self) -> Response {
        let status = self.reason.api_status().and_then(|status| StatusCode::from_u16(status).ok());
        let status = status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let mut response =
            (status, Json(body(self.reason, self.message, self.at, self.problems))).into_response();
        let headers = response.headers_mut();
        headers.insert(REASON_HEADER, HeaderValue::from_static(self.reason.as_str()));
        if self.reason == Reason::Unauthorized {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }
}

/// The body of every rejection.
pub(crate) fn body(
    reason: Reason,
    message: String,
    at: Option<String>,
    problems: Vec<String>,
) -> ErrorBody {
    ErrorBody { error: ErrorDetail { reason: reason.as_str().to_owned(), message, at, problems } }
}

impl From<RegistryError> for ApiRejection {
    fn from(error: RegistryError) -> Self {
        Self::new(error.reason(), error.to_string())
    }
}
