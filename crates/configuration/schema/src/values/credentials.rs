//! Recognises credentials, so that plans and logs can hide them, and the cache keeps their responses apart.
//!
//! This goes by names, and errs towards taking a value for a credential.

use std::borrow::Cow;

/// What is shown in place of a secret.
pub const HIDDEN: &str = "(hidden)";

const NAME_PARTS: [&str; 11] = [
    "auth",
    "cookie",
    "credential",
    "jwt",
    "key",
    "passphrase",
    "passw",
    "secret",
    "session",
    "signature",
    "token",
];
/// Common words that contain one of those parts.
const HARMLESS_WORDS: [&str; 6] =
    ["authelia", "authentik", "author", "authors", "keyword", "keywords"];
const BEARER: &str = "bearer ";

/// Whether a header, a cookie or a parameter with this name may carry a credential.
#[inline]
pub fn is_credential_name<N: AsRef<[u8]> + ?Sized>(name: &N) -> bool {
    has_name_part(name.as_ref()) && has_credential_word(name.as_ref())
}

fn has_credential_word(name: &[u8]) -> bool {
    // `Access-Control-Allow-Credentials` is only a flag.
    if find(name, "access-control-").is_some() {
        return false;
    }

    let is_harmless =
        |word: &[u8]| HARMLESS_WORDS.iter().any(|own| word.eq_ignore_ascii_case(own.as_bytes()));
    let mut words = name.split(|byte| matches!(byte, b'-' | b'_' | b'.'));
    words.any(|word| !is_harmless(word) && has_name_part(word))
}

/// The cache asks this for each header, so the parts are compared only where one of them could begin.
#[inline]
fn has_name_part(text: &[u8]) -> bool {
    /// For each letter, one bit for each letter that follows it at the beginning of a part.
    const SECOND_LETTERS: [u32; 32] = {
        let mut table = [0; 32];
        let mut at = 0;
        while at < NAME_PARTS.len() {
            let part = NAME_PARTS[at].as_bytes();
            table[(part[0] % 32) as usize] |= 1 << (part[1] % 32);
            at += 1;
        }
        table
    };

    text.array_windows().enumerate().any(|(at, [first, second])| {
        SECOND_LETTERS[usize::from(first % 32)] & (1 << (second % 32)) != 0
            && begins_with_name_part(&text[at..])
    })
}

#[cold]
fn begins_with_name_part(text: &[u8]) -> bool {
    NAME_PARTS.iter().any(|part| {
        text.get(..part.len()).is_some_and(|own| own.eq_ignore_ascii_case(part.as_bytes()))
    })
}

/// The text up to its first credential, which follows `Bearer` or a name such as `api_key=`. `None`
/// if it has no credential.
pub fn before_credential(text: &str) -> Option<&str> {
    let is_in_name = |character: char| character.is_alphanumeric() || "-_.".contains(character);
    let assignment = text.match_indices('=').find(|(at, _)| {
        let name = text[..*at].rsplit(|character| !is_in_name(character)).next();
        let name = name.unwrap_or_default();

        // The label of a route has this prefix before the name of any cookie.
        is_credential_name(name.strip_prefix("cookie.").unwrap_or(name))
    });

    let after_name = assignment.map(|(at, _)| at + 1);
    let after_scheme = find(text.as_bytes(), BEARER).map(|at| at + BEARER.len());
    let end = after_name.into_iter().chain(after_scheme).min()?;
    Some(&text[..end])
}

/// A URL without the values of the query parameters that may carry a credential.
pub fn url_without_credentials(url: &str) -> Cow<'_, str> {
    let Some((base, query)) = url.split_once('?') else { return url.into() };

    let parameters = query.split('&').map(|parameter| match parameter.split_once('=') {
        Some((name, _)) if is_credential_name(name) => format!("{name}={HIDDEN}"),
        _ => parameter.to_owned(),
    });
    format!("{base}?{}", parameters.collect::<Vec<_>>().join("&")).into()
}

/// Where an ASCII word begins in a text, regardless of case.
fn find(text: &[u8], word: &str) -> Option<usize> {
    text.windows(word.len()).position(|part| part.eq_ignore_ascii_case(word.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_recognised_by_their_names() {
        for name in [
            "Authorization",
            "x-api-key",
            "X_API_KEY",
            "set-cookie",
            "DB_PASSWORD",
            "x-authentik-jwt",
        ] {
            assert!(is_credential_name(name), "{name}");
        }
        for name in [
            "x-real-ip",
            "cache-control",
            "Access-Control-Allow-Credentials",
            "query.author",
            "x-authentik-groups",
            "",
        ] {
            assert!(!is_credential_name(name), "{name}");
        }
    }

    #[test]
    fn a_text_is_cut_at_its_first_credential() {
        for (text, expected) in [
            ("path=/é header.x-api-key=\"a b\" query.token=c", Some("path=/é header.x-api-key=")),
            ("cookie.session=a", Some("cookie.session=")),
            ("--password=a", Some("--password=")),
            ("x-own: Bearer a; token=b", Some("x-own: Bearer ")),
            ("path=/keys/** cookie.beta=1 header.x-canary=1", None),
            ("=", None),
        ] {
            assert_eq!(before_credential(text), expected, "{text}");
        }
    }

    #[test]
    fn a_url_keeps_its_other_parameters() {
        let shown = url_without_credentials("http://a/key?tag=v2&token=abc&passing");
        assert_eq!(shown, "http://a/key?tag=v2&token=(hidden)&passing");
        assert_eq!(url_without_credentials("http://a/key"), "http://a/key");
    }
}
