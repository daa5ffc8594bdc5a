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
    /// The file could not be used when the process started, so there is no content.
    pub is_missing: bool,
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
            .find_map(|key| self.pages.iter().find(|(own, page)| own == key && !page.is_missing))
            .map(|(_, page)| page)
    }
}

impl Page {
    /// Reads the file that `item` names.
    pub fn read(item: &Item<'_>) -> Option<Self> {
        let name = item.plain()?;
        let read = || {
            let content = item.cx.source().page_file(name);
            content.map(Arc::from).map_err(|cause| report(item, name, &cause)).ok()
        };
        Self::of(item, name, item.cx.shared::<ParsedFiles>().pages.get_or_read(&[name], read))
    }

    fn of(item: &Item<'_>, name: &str, content: Option<Arc<[u8]>>) -> Option<Self> {
        let is_missing = content.is_none();
        if is_missing && !item.cx.source().is_starting() {
            return None;
        }
        Some(Self { name: name.into(), content: content.unwrap_or_default(), is_missing })
    }
}

fn report(item: &Item<'_>, name: &str, cause: &dyn fmt::Display) {
    let message = format!("{name:?} cannot be read: {cause}");
    if item.cx.source().is_starting() {
        let effect = "clients get a built-in error page until it is fixed and reloaded";
        item.cx.hint(&item.position, message, effect);
    } else {
        item.problem(message, None);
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
    let page = Page::read(item)?;
    if page.is_missing {
        return Some((key.to_owned(), page));
    }

    let Page { name, content, .. } = page;
    let decode = || {
        let text = decode_text(&content).map_err(|error| report(item, &name, &error)).ok()?;
        let is_unchanged = text.as_bytes() == &*content;
        Some(if is_unchanged { Arc::clone(&content) } else { text.as_bytes().into() })
    };

    let content = item.cx.shared::<ParsedFiles>().error_pages.get_or_read(&[&name], decode);
    Some((key.to_owned(), Page::of(item, &name, content)?))
}
