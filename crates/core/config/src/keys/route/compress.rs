//! Response compression.

use evenkeel_types::ContentCoding;

use crate::keys::ValueKind;
use crate::limits::{MAX_BODY_BYTES, MAX_ENTRIES};
use crate::schema::keyword::keywords;
use crate::schema::table::table;
use crate::schema::value_spec::*;

const BROTLI: &str = "write \"br\", as clients do";
const DEFLATE: &str = "write \"gzip\": clients disagree about what `deflate` means";

table! {
    /// Compresses responses for clients that accept it. Responses that are already compressed are
    /// left unchanged, as are partial responses (206), gRPC, and responses with
    /// `cache-control: no-transform` or a digest. Data from the target is flushed at once, so event
    /// streams work. Do not use it for pages that contain a secret together with text from the
    /// request: the response length would leak the secret to attackers (BREACH).
    COMPRESS: Compress = "listener.NAME.compress", alone algorithms;

    /// The codings to offer, most preferred first. If a client prefers one of them, it gets that.
    /// Why this default: They are ordered by the CPU time needed for the same size.
    algorithms: List = one_or_list(
        &ValueKind::Keyword { words: keywords::<ContentCoding>, later: &[("brotli", BROTLI), ("deflate", DEFLATE)] },
        ContentCoding::ALL.len()).or_texts(&["zstd", "br", "gzip"]);
    /// Shorter responses are not compressed. A response of unknown length counts as long enough.
    /// Why this default: Compressing less saves no packet.
    min_bytes: u64 = size(0, MAX_BODY_BYTES).or(1_024);
    /// The types to compress, such as `text/html`, `text/*` or `*+json`. Images, videos and
    /// archives are compressed already.
    /// Why this default: Other large content is usually compressed already.
    types: List = one_or_list(&ValueKind::CustomSyntax { what: "a media type such as \"text/html\", \"text/*\" or \"*+json\"" }, MAX_ENTRIES)
        .or_texts(&["text/*", "*+json", "*+xml", "application/json", "application/javascript", "application/xml", "application/wasm"]);
}
