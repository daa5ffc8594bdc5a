//! Responses with a [static file](crate::files).

use std::sync::Arc;

use evenkeel_config::Page;

use super::local::{
    LocalResponse, ResponseOptions, finish_head, finish_with_body, finish_with_stream,
    reason_phrase,
};
use crate::files::body::Content;
use crate::files::conditions::Selection;
use crate::files::lookup::Representation;
use crate::files::media_type::content_type;

/// Writes the response with the selected part of a file. `has_body_filters`: the route has filters
/// for response bodies, which see only streams.
pub(crate) fn write_file(
    out: &mut LocalResponse,
    (file, content): &(Arc<Representation>, Content),
    selection: Selection,
    has_body_filters: bool,
    options: ResponseOptions<'_>,
) {
    let status = selection.status();
    let length = file.length;
    out.head.start_response(status, reason_phrase(status).as_bytes());
    let range = match selection {
        Selection::Whole => 0..length,
        Selection::Part(range) => {
            out.head
                .add("content-range", format!("bytes {}-{}/{length}", range.start, range.end - 1));
            range
        }
        Selection::NotModified => {
            // With the type and the coding, compression treats it like the complete response.
            out.head.append(&file.fields);
            out.stream = has_body_filters.then(|| content.body(0..0));
            return finish_head(out, options);
        }
        Selection::PreconditionFailed => return finish_with_body(out, b"", options),
        Selection::Unsatisfiable => {
            out.head.add("content-range", format!("bytes */{length}"));
            return finish_with_body(out, b"", options);
        }
    };
    out.head.append(&file.fields);
    match content {
        Content::Small(bytes) if !has_body_filters => {
            finish_with_body(out, &bytes[range.start as usize..range.end as usize], options);
        }
        _ => finish_with_stream(
            out,
            content.body(range.clone()),
            Some(range.end - range.start),
            options,
        ),
    }
}

/// Writes the response with the listing of a folder.
pub(crate) fn write_listing(out: &mut LocalResponse, page: String, options: ResponseOptions<'_>) {
    out.head.start_response(200, reason_phrase(200).as_bytes());
    out.head.add("content-type", "text/html; charset=utf-8");
    out.head.add("cache-control", "no-cache");

    let length = page.len() as u64;
    let content = Content::Small(page.into_bytes().into());
    finish_with_stream(out, content.body(0..length), Some(length), options);
}

/// Redirects from a folder's name to the same with a slash.
pub(crate) fn write_folder_redirect(
    out: &mut LocalResponse,
    url: &[u8],
    options: ResponseOptions<'_>,
) {
    out.head.start_response(301, reason_phrase(301).as_bytes());
    out.head.add("location", url);
    finish_with_body(out, b"", options);
}

/// Writes the response of a route with `respond.file`.
pub(crate) fn write_page(
    out: &mut LocalResponse,
    status: u16,
    page: &Page,
    options: ResponseOptions<'_>,
) {
    out.head.start_response(status, reason_phrase(status).as_bytes());
    out.head.add("content-type", content_type((*page.name).as_ref(), &page.content));
    finish_with_body(out, &page.content, options);
}
