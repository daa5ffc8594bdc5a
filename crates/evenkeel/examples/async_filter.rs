//! An asynchronous filter of your own: rejects requests that contain a banned word, and hides the
//! digits in text responses while they stream.

use std::sync::Arc;

use evenkeel::extend::{AsyncFilter, AsyncRequest, Body, BoxError, Decision, Extensions};
use evenkeel::prelude::*;
use tokio::sync::RwLock;

struct Moderator {
    /// The rest of the program may change them at any time.
    banned_words: Arc<RwLock<Vec<String>>>,
}

impl AsyncFilter for Moderator {
    async fn request(&self, request: &mut AsyncRequest<'_>) -> Result<Decision, BoxError> {
        // A longer body gets a 413.
        let body = request.read_body(64 * 1024).await?;
        let text = String::from_utf8_lossy(&body);
        if self.banned_words.read().await.iter().any(|word| text.contains(word)) {
            return Ok(Decision::Respond { status: 422, body: "mind your language\n".into() });
        }
        // Without it, targets do not compress their responses.
        request.headers.remove(&"accept-encoding".parse()?);
        request.transform_response(|response| {
            let mut types = response.headers.values("content-type");
            types.any(|name| name.starts_with(b"text/")).then_some(hide_digits)
        });
        Ok(Decision::Pass)
    }
}

async fn hide_digits(body: &mut Body) -> Result<(), BoxError> {
    while let Some(mut piece) = body.read().await {
        piece.iter_mut().filter(|byte| byte.is_ascii_digit()).for_each(|digit| *digit = b'*');
        body.write(piece).await;
    }
    Ok(())
}

pub(crate) fn extended(builder: ConfigBuilder) -> ConfigBuilder {
    let moderator = Moderator { banned_words: Arc::new(RwLock::new(vec!["darn".to_owned()])) };
    builder
        .extensions(Extensions::new().async_filter("moderator", moderator))
        .listener("filters = ['moderator']")
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    let builder = ConfigBuilder::new().listen_address("127.0.0.1:8080");
    let builder = builder.upstream_servers(["127.0.0.1:8081", "127.0.0.1:8082"]);
    Ok(Server::new(extended(builder).build()).run().await?)
}
