//! What a route does with a request, and the tables `respond` and `redirect`.

use std::sync::Arc;

use evenkeel_types::{PoolName, Reason, Regex};

use crate::policies::action::tables::rewrite::prefix;
use crate::policies::edit::tables::errors::Page;
use crate::policies::limit::tables::client_key::ClientKey;
use evenkeel_schema::prelude::*;
use evenkeel_schema::tree::Data;
use evenkeel_schema::values::redirect_location::{RedirectLocation, location};

table! {
    /// Sends a fixed response, without a target.
    RESPOND: RespondKeys = "listener.NAME.route.respond", alone status;

    /// The status code.
    status: Option<u16> = count(200, 599).required();
    /// The body, in plain text.
    /// Why this default: The status is usually enough.
    body: Text = prose(MAX_TEXT_BYTES).or_text("");
    /// A file with the body, of at most 1 MiB, which is read at a reload. Its extension gives the
    /// media type.
    file: Text = text("a file name", MAX_PATH_BYTES).privileged();
}

table! {
    /// Redirects the client.
    REDIRECT: RedirectKeys = "listener.NAME.route.redirect", alone to;

    /// The new URL or path. `{host}` stands for the request's host without its port, `{path}` for
    /// its path in canonical form, and `{query}` for its query with the `?`, or nothing if there is
    /// none: `https://{host}{path}{query}` is the same page over HTTPS. All variables of `headers`
    /// can be used.
    to: Text = text("a URL such as \"https://example.com/\", or a path", MAX_URL_BYTES).required();
    /// Removes these segments from the beginning of `{path}`.
    strip_prefix: Text = text("a path such as \"/old\"", MAX_PATH_BYTES);
    /// Puts this before `{path}`. With both keys, `/old` becomes `/new`, and `/old/a` `/new/a`.
    add_prefix: Text = text("a path such as \"/new\"", MAX_PATH_BYTES);
    /// 301, 302, 303, 307 or 308. Browsers cache 301 and 308.
    /// Why this default: It keeps the method and is not cached. A wrong 301 or 308 stays in browser
    /// caches for months.
    status: u16 = count(301, 308).or(307);
}

/// What a route does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Forward to a pool.
    Pool(PoolName),
    /// Forward to the agents of one endpoint.
    Endpoint {
        /// A pool for any endpoint.
        pool: PoolName,
        /// Which one.
        endpoint: PoolName,
    },
    /// Forward to one of several pools.
    Split {
        /// Each with its share; not all of them 0.
        shares: Vec<(PoolName, u32)>,
        /// What keeps a client in the same pool.
        by: Option<ClientKey>,
    },
    /// Serve the route's `files`, and nothing else.
    Files,
    /// Reject the request or connection. Only contributed routes do this.
    Reject(Reason),
    /// Send a local response.
    Respond {
        /// 200 to 599.
        status: u16,
        /// The body, as plain text.
        body: Arc<str>,
        /// The file that is the body instead.
        file: Option<Page>,
    },
    /// Redirect the client.
    Redirect {
        /// Where to.
        to: RedirectLocation,
        /// 301, 302, 303, 307 or 308.
        status: u16,
    },
}

impl Action {
    /// Whether the response depends on how a target or the file system reads the request's path.
    pub fn serves_path(&self) -> bool {
        !matches!(self, Self::Respond { .. } | Self::Redirect { .. } | Self::Reject(_))
    }

    /// The pools that it may lead to.
    pub fn pools(&self) -> impl Iterator<Item = &PoolName> {
        let (one, several) = match self {
            Self::Pool(pool) | Self::Endpoint { pool, .. } => (Some(pool), &[][..]),
            Self::Split { shares, .. } => (None, &shares[..]),
            Self::Files | Self::Respond { .. } | Self::Redirect { .. } | Self::Reject(_) => {
                (None, &[][..])
            }
        };
        one.into_iter().chain(several.iter().map(|(pool, _)| pool))
    }
}

pub(crate) fn respond(reader: &Reader<'_, RespondKeys>) -> Option<Action> {
    reader.required(RESPOND.status)?;
    let status = reader.get(RESPOND.status);
    let body = reader.text(RESPOND.body).unwrap_or_default();
    let file = reader.item(RESPOND.file).and_then(|item| Page::read(&item));
    if file.is_some() && reader.has(RESPOND.body) {
        reader.conflict(RESPOND.file, "a response has either `body` or `file`", "remove one");
    } else if let Some(status @ (204 | 205 | 304)) = status
        && (!body.is_empty() || file.is_some())
    {
        let key = if file.is_some() { RESPOND.file } else { RESPOND.body };
        let message = format!("a response with status {status} cannot have a body");
        reader.conflict(key, message, format!("remove `{}`", key.name()));
    }
    Some(Action::Respond { status: status?, body: body.into(), file })
}

pub(crate) fn redirect(reader: &Reader<'_, RedirectKeys>, regex: Option<&Regex>) -> Option<Action> {
    let item = reader.required(REDIRECT.to)?;
    let to = reader
        .text(REDIRECT.to)
        .and_then(|to| location(to, regex).map_err(|value_error| item.report(value_error)).ok());
    if let Some(Data::Integer(status)) = reader.item(REDIRECT.status).map(|item| item.value)
        && ![301, 302, 303, 307, 308].contains(status)
    {
        let advice = "use 301 or 308 (permanent), or 302, 303 or 307 (temporary)";
        reader.conflict(REDIRECT.status, format!("{status} is not a redirect status"), advice);
        return None;
    }
    let strip = prefix(reader, REDIRECT.strip_prefix);
    let add = prefix(reader, REDIRECT.add_prefix);
    Some(Action::Redirect {
        to: to?.with_prefixes(strip, add),
        status: reader.get(REDIRECT.status),
    })
}
