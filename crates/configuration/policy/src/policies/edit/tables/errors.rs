//! `errors`: pages for browsers instead of the built-in error responses.

use std::fmt;
use std::sync::Arc;

use evenkeel_types::{Reason, decode_text};

use crate::parsed_files::ParsedFiles;
use crate::policies::inheritance::setting_section;
use evenkeel_schema::prelude::*;

section! {
    /// Pages for clients whose `Accept` begins with `text/html`; others still get JSON or a gRPC
    /// status. The status and `x-evenkeel-reason` stay. See [error pages](../guides/error-pages.md).
    ERRORS: ErrorsKeys = "listener.NAME.route.errors";
    pub struct ErrorPages, read(reader);

    /// An HTML file for a reason, a status or a class of them, tried in this order, such as
    /// `{ no-target = "down.html", 404 = "404.html", 5xx = "error.html" }`. Those of a route come
    /// before the listener's. Files are read at a reload, and may have 1 MiB.
    pub pages: Vec<(String, Page)> = map().privileged(),
        read reader.texts(ERRORS.pages, |key, item, _| error_page(key, item)),
        print |errors, out| out.pairs(ERRORS.pages, &errors.pages);
    /// Also replace the body of a target's response if there is a page for its status. Without this
    /// key, the listener decides, and by default such responses pass unchanged.
    pub replace: Option<bool> = inherited_flag();
}

setting_section!(ErrorPages);

/// A file that is read with the configuration, as the body of a response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page {
    /// Its path, as written.
    pub name: Box<str>,
    /// Its bytes; UTF-8 for an error page.
    pub content: Arc<[u8]>,
}

impl ErrorPages {
    /// The page for a response. A target's response has no `reason`.
    pub fn find(&self, status: u16, reason: Option<Reason>) -> Option<&Page> {
        let keys = [
            reason.map_or("", Reason::as_str),
            &status.to_string(),
            &format!("{}xx", status / 100),
        ];

        // A challenge or a start is no error, so the pages for its status would mislead.
        let is_no_error = matches!(reason, Some(Reason::Challenged | Reason::Waking));
        let count = if is_no_error { 1 } else { keys.len() };
        keys[..count]
            .iter()
            .find_map(|key| self.pages.iter().find(|(own, _)| own == key))
            .map(|(_, page)| page)
    }
}

impl Page {
    /// Reads the file that `item` names.
    pub fn read(item: &Item<'_>) -> Option<Self> {
        let name = item.plain()?;
        let report = |cause| item.problem(format!("{name:?} cannot be read: {cause}"), None);
        let read = || item.cx.source().page_file(name).map(Arc::from).map_err(report).ok();
        let content = item.cx.shared::<ParsedFiles>().pages.get_or_read(&[name], read)?;
        Some(Self { name: name.into(), content })
    }
}

impl fmt::Display for Page {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

fn error_page(key: &str, item: &Item<'_>) -> Option<(String, Page)> {
    let is_status =
        matches!(key.as_bytes(), b"4xx" | b"5xx" | [b'4' | b'5', b'0'..=b'9', b'0'..=b'9']);
    if !is_status && Reason::ALL.iter().all(|reason| reason.as_str() != key) {
        let advice = "write a status from 400 to 599, 4xx, 5xx, or a reason such as no-target";
        item.problem(
            format!("{key:?} is neither an error status nor a reason"),
            Some(advice.into()),
        );
        return None;
    }
    let Page { name, content } = Page::read(item)?;
    let report = |error| item.problem(format!("{name:?} cannot be read: {error}"), None);
    let decode = || {
        let text = decode_text(&content).map_err(report).ok()?;
        let is_unchanged = text.as_bytes() == &*content;
        Some(if is_unchanged { Arc::clone(&content) } else { text.as_bytes().into() })
    };

    let content = item.cx.shared::<ParsedFiles>().error_pages.get_or_read(&[&name], decode)?;
    Some((key.to_owned(), Page { name, content }))
}
