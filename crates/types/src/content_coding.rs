//! Content codings for body compression.

use std::fmt;

/// A content coding, as `Accept-Encoding` and `Content-Encoding` name it (RFC 9110 §8.4.1).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ContentCoding {
    /// Zstandard (RFC 8878).
    Zstd,
    /// Brotli (RFC 7932).
    Brotli,
    /// gzip (RFC 1952).
    Gzip,
}

impl ContentCoding {
    /// All variants.
    pub const ALL: &'static [Self] = &[Self::Zstd, Self::Brotli, Self::Gzip];

    /// The token used in header fields.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Zstd => "zstd",
            Self::Brotli => "br",
            Self::Gzip => "gzip",
        }
    }
}

impl fmt::Display for ContentCoding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// How much CPU time compression may take. The codings' own numbers are not comparable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CompressionLevel {
    /// The least time.
    Fastest,
    /// Most of the gain, in a fraction of the time of `Smallest`.
    Balanced,
    /// The fewest bytes that are affordable for every response.
    Smallest,
}

impl CompressionLevel {
    /// All levels, fastest first.
    pub const ALL: &'static [Self] = &[Self::Fastest, Self::Balanced, Self::Smallest];

    /// Its name in a configuration.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Fastest => "fastest",
            Self::Balanced => "balanced",
            Self::Smallest => "smallest",
        }
    }
}
