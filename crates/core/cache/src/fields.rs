//! The fields that are stored (RFC 9111 §3.1), select a variant (§4.1) and validate it (§4.3).

use evenkeel_http1::{FieldName, Head};

/// The parser has removed the other hop-by-hop fields. These are written for each client.
const UNSTORED: [&str; 6] = [
    "connection",
    "transfer-encoding",
    "content-length",
    "age",
    "set-cookie",
    "proxy-authentication-info",
];
/// These describe the stored body, so a 304 cannot change them (§3.2).
const BOUND_TO_BODY: [&str; 4] = ["content-encoding", "content-md5", "content-range", "etag"];
/// With these, a request may get less than the complete response.
const SELECTORS: [&str; 4] = ["range", "if-range", "if-none-match", "if-modified-since"];
/// Each validator, and the condition that carries it.
const VALIDATORS: [(&str, &str); 2] =
    [("etag", "if-none-match"), ("last-modified", "if-modified-since")];

/// The part of a response's head that all clients get.
pub fn copy_stored_fields(response: &Head) -> Head {
    let mut head = response.clone();
    head.remove_if(|name| is_among(name, &UNSTORED));
    head
}

/// A stored head with the fields of a 304.
pub fn updated_head(stored: &Head, not_modified: &Head) -> Head {
    let is_updated = |name: FieldName<'_>| {
        let is_same =
            |(new, _): (FieldName<'_>, _)| new.as_bytes().eq_ignore_ascii_case(name.as_bytes());
        !is_among(name, &BOUND_TO_BODY) && not_modified.iter().any(is_same)
    };

    let mut head = stored.clone();
    // A layer that compresses often adds its `Vary` only to complete responses.
    head.remove_if(|name| is_updated(name) && !name.is("vary"));
    head.append_if(not_modified, |name| is_updated(name) && !name.is("vary"));

    for name in list_items(not_modified, "vary") {
        if !list_items(stored, "vary").any(|known| known.eq_ignore_ascii_case(name)) {
            head.add("vary", name);
        }
    }
    head
}

/// Whether a conditional request can validate this response.
pub fn has_validator(response: &Head) -> bool {
    VALIDATORS.iter().any(|(name, _)| response.get(name).is_some())
}

/// Writes the request for the complete response, unless that is still the `stored` one.
pub fn make_fetch_request(out: &mut Head, request: &Head, stored: Option<&Head>) {
    out.start_request("GET", request.target());
    out.append(request);
    out.remove_if(|name| is_among(name, &SELECTORS));

    for (validator, condition) in VALIDATORS {
        if let Some(value) = stored.and_then(|stored| stored.get(validator)) {
            out.add(condition, value);
        }
    }
}

/// Whether a request may have a signature over its method, range and conditions, as those for object
/// stores do. Such a request must reach its target unchanged.
pub fn is_signed(request: &Head) -> bool {
    let has_signature = |credentials: &[u8]| {
        let scheme = credentials.split(|byte| *byte == b' ').next().unwrap_or_default();
        !scheme.eq_ignore_ascii_case(b"basic") && !scheme.eq_ignore_ascii_case(b"bearer")
    };
    // A presigned URL lists its fields in `X-Amz-SignedHeaders` or `X-Goog-SignedHeaders`.
    let signs_fields = |parameter: &str| {
        let (name, fields) = parameter.split_once('=').unwrap_or_default();
        name.ends_with("-SignedHeaders") && (fields.contains("range") || fields.contains("if-"))
    };

    request.get_all("authorization").any(has_signature)
        || request.get("signature").is_some()
        || request.target().split(['?', '&']).skip(1).any(signs_fields)
}

/// Whether a query has the signature of a presigned URL of S3, Google Cloud or Azure.
pub fn is_presigned(query: &str) -> bool {
    const SIGNATURES: [&str; 4] = ["x-amz-signature", "x-goog-signature", "signature", "sig"];
    let parameters = query.split('&').filter_map(|parameter| parameter.split_once('='));
    let mut names = parameters.map(|(name, _)| name);
    names.any(|name| SIGNATURES.iter().any(|signature| name.eq_ignore_ascii_case(signature)))
}

/// Whether the cache may send [its own request](make_fetch_request) in place of this one.
pub fn allows_fetch_request(request: &Head) -> bool {
    let is_plain =
        request.method() == "GET" && !request.iter().any(|(name, _)| is_among(name, &SELECTORS));
    is_plain || !is_signed(request)
}

/// The request fields that a response depends on.
pub(crate) fn varying_names(response: &Head) -> Box<[Box<str>]> {
    let listed = list_items(response, "vary");
    let mut names: Vec<Box<str>> =
        listed.map(|name| String::from_utf8_lossy(name).to_ascii_lowercase().into()).collect();

    // nginx compresses without `Vary` by default.
    if response.get("content-encoding").is_some() {
        names.push("accept-encoding".into());
    }

    names.sort_unstable();
    names.dedup();
    names.into()
}

/// Replaces `out` by the values that a request has for these fields.
pub(crate) fn write_selector(out: &mut Vec<u8>, names: &[Box<str>], request: &Head) {
    out.clear();
    for name in names {
        let is_token_list = matches!(&**name, "accept-encoding" | "accept-language");

        // To many targets, `x_lang` is `x-lang`. To the others it is not, so its spelling counts.
        for (field, value) in request.iter().filter(|(field, _)| field.is_read_as(name)) {
            if !field.is(name) {
                out.push(b'\r');
                out.extend_from_slice(field.as_bytes());
            }

            if is_token_list {
                out.push(b',');
                out.extend(value.iter().filter(|byte| **byte != b' ').map(u8::to_ascii_lowercase));
            } else {
                out.push(0);
                out.extend_from_slice(value);
            }
        }
        out.push(b'\n');
    }
}

/// The tokens in all fields with this name.
pub(crate) fn list_items<'h>(head: &'h Head, name: &'static str) -> impl Iterator<Item = &'h [u8]> {
    let items = head.get_all(name).flat_map(|list| list.split(|byte| b", \t".contains(byte)));
    items.filter(|item| !item.is_empty())
}

fn is_among(name: FieldName<'_>, names: &[&str]) -> bool {
    names.iter().any(|known| name.is(known))
}
