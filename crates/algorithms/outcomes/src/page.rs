//! Tells the pages of a site apart without keeping their paths.

use crate::request_line::RequestLine;

/// The extensions of files that a page refers to.
const ASSET_EXTENSIONS: &str =
    "ico png jpg jpeg gif svg webp avif css js mjs map woff woff2 ttf txt webmanifest";
/// The last segments of the paths that monitors ask for.
const MONITOR_NAMES: &str = "health healthz healthcheck livez readyz ready alive ping status up";

/// The host, the method and the path of a request. Digits in the path are left out, since they are
/// usually IDs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Page {
    /// A hash, which an upgrade passes to the next release.
    pub id: u32,
    /// The path looks like that of an asset or a health check. These often work while pages fail.
    pub is_minor: bool,
}

impl Page {
    /// The page that a request with this `Host` and this line asks for.
    pub fn of(host: &[u8], line: &RequestLine) -> Self {
        let line = line.as_bytes();
        let without_digits = line.iter().filter(|byte| !byte.is_ascii_digit());

        // This is FNV-1a.
        let add = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
        let id = host.iter().chain(without_digits).fold(0x811c_9dc5, add);

        Self { id, is_minor: is_minor(line) }
    }
}

fn is_minor(line: &[u8]) -> bool {
    let mut segments = line.rsplit(|byte| *byte == b'/');
    let name = segments.find(|segment| !segment.is_empty()).unwrap_or_default();

    let mut parts = name.split(|byte| *byte == b'.');
    let stem = parts.next().unwrap_or_default();
    let extension = parts.next_back().unwrap_or_default();

    is_listed(stem, MONITOR_NAMES) || is_listed(extension, ASSET_EXTENSIONS)
}

fn is_listed(word: &[u8], list: &str) -> bool {
    let mut known_words = list.as_bytes().split(|byte| *byte == b' ');
    !word.is_empty() && known_words.any(|known| known.eq_ignore_ascii_case(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(host: &str, path: &str) -> Page {
        Page::of(host.as_bytes(), &RequestLine::of(format!("GET {path} HTTP/1.1").as_bytes()))
    }

    #[test]
    fn assets_and_health_checks_are_minor() {
        for path in ["/favicon.ico", "/a/app.min.JS?v=1", "/api/health/", "/status.php"] {
            assert!(page("a", path).is_minor, "{path}");
        }
        for path in ["/", "/index.php", "/health/plans", "/js", "/?file=a.png"] {
            assert!(!page("a", path).is_minor, "{path}");
        }
    }

    #[test]
    fn only_ids_and_queries_are_left_out() {
        assert_eq!(page("a", "/items/17?b"), page("a", "/items/4"));
        assert_ne!(page("a", "/items"), page("a", "/cart"));
        assert_ne!(page("a1", "/"), page("a2", "/"));
    }
}
