//! `compress`: which responses are compressed.

use evenkeel_http_filters::{Compression, MediaRange};
use evenkeel_types::{CompressionLevel, ContentCoding};

use crate::policies::inheritance::SettingTable;
use evenkeel_schema::prelude::*;

const BROTLI: &str = "write \"br\", as clients do";

const DEFLATE: &str = "write \"gzip\": clients disagree about what `deflate` means";

table! {
    /// Compresses responses for clients that accept it. Responses that are already compressed are
    /// left unchanged, as are partial responses (206), gRPC, and responses with
    /// `cache-control: no-transform` or a digest. Data from the target is flushed at once, so event
    /// streams work. Do not use it for pages that contain a secret together with text from the
    /// request: the response length would leak the secret to attackers (BREACH).
    COMPRESS: CompressKeys = "listener.NAME.compress", alone algorithms;

    /// The codings to offer, most preferred first. If a client prefers one of them, it gets that.
    /// Why this default: They are ordered by the CPU time needed for the same size.
    algorithms: Vec<ContentCoding> = one_or_list(
        &ValueKind::Keyword { words: keywords::<ContentCoding>, later: &[("brotli", BROTLI), ("deflate", DEFLATE)] },
        ContentCoding::ALL.len()).or_texts(&["zstd", "br", "gzip"]);
    /// How much CPU time to spend. For gzip, Brotli and Zstandard, `fastest` is level 1, `balanced`
    /// 4, 4 and 3, and `smallest` 7, 5 and 7.
    /// Why this default: Higher levels save a few percent of the bytes for about twice the time.
    level: CompressionLevel = word().or_text("balanced");
    /// Shorter responses are not compressed. A response of unknown length counts as long enough.
    /// Why this default: Compressing less saves no packet.
    min_bytes: u64 = size(0, MAX_BODY_BYTES).or(1_024);
    /// The types to compress, such as `text/html`, `text/*` or `*+json`. Images, videos and
    /// archives are compressed already.
    /// Why this default: Other large content is usually compressed already.
    types: Vec<MediaRange> = one_or_list(&ValueKind::CustomSyntax { what: "a media type such as \"text/html\", \"text/*\" or \"*+json\"" }, MAX_ENTRIES)
        .or_texts(&["text/*", "*+json", "*+xml", "application/json", "application/javascript", "application/xml", "application/wasm"]);
}

impl SettingTable for Compression {
    type Keys = CompressKeys;

    fn read_table(reader: &Reader<'_, CompressKeys>) -> Option<Self> {
        if reader.has(COMPRESS.algorithms) && reader.entries(COMPRESS.algorithms).is_empty() {
            let advice = "add \"gzip\", or write compress = false";
            reader.conflict(COMPRESS.algorithms, "`algorithms` is empty", advice);
        }
        Some(Self {
            codings: reader.get(COMPRESS.algorithms),
            level: reader.get(COMPRESS.level),
            min_bytes: reader.get(COMPRESS.min_bytes),
            types: reader.get(COMPRESS.types),
        })
    }

    fn print_table(&self, out: &mut TableEntries) {
        out.put(COMPRESS.algorithms, &self.codings);
        out.put(COMPRESS.level, &self.level);
        out.put(COMPRESS.min_bytes, &self.min_bytes);
        out.put(COMPRESS.types, &self.types);
    }
}
