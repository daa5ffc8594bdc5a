//! `evenkeel origin`: a test server. It responds with its name and the request it received, and
//! misbehaves on request.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Query, Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use evenkeel_config::{read_duration, read_size};
use http_body_util::BodyExt;
use http_body_util::channel::Channel;
use serde::Deserialize;

use crate::cli::Origin;
use crate::exit::Exit;
use crate::output::{self, CliError};

/// How much of a body is made at a time.
const CHUNK_BYTES: usize = 64 * 1024;

/// Query parameters that override the command line for one request.
#[derive(Debug, Default, Deserialize)]
struct ResponseOverrides {
    delay: Option<String>,
    status: Option<u16>,
    size: Option<String>,
    cut: Option<String>,
}

/// Serves until it is stopped.
pub(crate) fn run(origin: Origin) -> Result<Exit, CliError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| CliError::failed(error.to_string()))?;
    runtime.block_on(serve(origin))
}

async fn serve(origin: Origin) -> Result<Exit, CliError> {
    let failed = |error| CliError::failed(format!("cannot listen on {}: {error}", origin.address));
    #[expect(clippy::disallowed_types, reason = "a server of its own, not the data plane")]
    let listener = tokio::net::TcpListener::bind(origin.address).await.map_err(failed)?;
    let at = listener.local_addr().map_err(failed)?;
    let name = origin.name.clone().unwrap_or_else(|| at.to_string());
    output::print(&format!("{name} listens on http://{at}/\n"))?;
    tokio::spawn(evenkeel_server::serve_health());
    let router =
        Router::new().fallback(respond).with_state(Arc::new(Origin { name: Some(name), ..origin }));
    axum::serve(listener, router).await.map_err(|error| CliError::failed(error.to_string()))?;
    Ok(Exit::Ok)
}

async fn respond(
    State(origin): State<Arc<Origin>>,
    Query(overrides): Query<ResponseOverrides>,
    request: Request,
) -> Result<Response, (StatusCode, String)> {
    let bad = |what: String| (StatusCode::BAD_REQUEST, what + "\n");
    let delay = overrides
        .delay
        .as_deref()
        .map(read_duration)
        .transpose()
        .map_err(|error| bad(error.into()))?
        .or(origin.delay);
    let size =
        overrides.size.as_deref().map(read_size).transpose().map_err(|error| bad(error.into()))?;
    let status = overrides.status.or(origin.status).unwrap_or(200);
    let status = StatusCode::from_u16(status).ok().filter(|status| !status.is_informational());
    let status = status.ok_or_else(|| bad("status must be 200 to 999".to_owned()))?;
    let name = origin.name.as_deref().unwrap_or_default();
    let echo = echo_request(name, request).await;
    tokio::time::sleep(delay.unwrap_or(Duration::ZERO)).await;
    let body = if overrides.cut.is_some() || size.is_some() {
        generated_body(size, overrides.cut.is_some())
    } else {
        Body::from(echo)
    };
    let mut response =
        (status, [(header::CONTENT_TYPE, "text/plain; charset=utf-8")], body).into_response();
    if let Ok(name) = HeaderValue::from_str(name) {
        response.headers_mut().insert("x-origin", name);
    }
    Ok(response)
}

/// The server's name, and the request as it arrived.
async fn echo_request(name: &str, request: Request) -> String {
    let (head, mut body) = request.into_parts();
    let mut text = format!("{name}\n\n{} {} {:?}\n", head.method, head.uri, head.version);
    for (name, value) in &head.headers {
        text.push_str(&format!("{name}: {}\n", String::from_utf8_lossy(value.as_bytes())));
    }
    let mut bytes = 0;
    while let Some(Ok(frame)) = body.frame().await {
        bytes += frame.data_ref().map_or(0, axum::body::Bytes::len);
    }
    if bytes > 0 {
        text.push_str(&format!("\n{bytes} bytes of body\n"));
    }
    text
}

/// A body of this size; `is_cut`: the connection breaks off in the middle.
fn generated_body(size: Option<u64>, is_cut: bool) -> Body {
    let (mut sender, body) = Channel::<axum::body::Bytes, std::io::Error>::new(1);
    let mut left = size.unwrap_or(CHUNK_BYTES as u64);
    let end = if is_cut { left / 2 } else { 0 };
    tokio::spawn(async move {
        while left > end {
            let piece = (left - end).min(CHUNK_BYTES as u64);
            let bytes = vec![b'x'; usize::try_from(piece).unwrap_or(CHUNK_BYTES)];
            if sender.send_data(bytes.into()).await.is_err() {
                return;
            }
            left -= piece;
        }
        if is_cut {
            sender.abort(std::io::ErrorKind::ConnectionAborted.into());
        }
    });
    Body::new(body)
}
