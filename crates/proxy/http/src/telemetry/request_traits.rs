//! Recognises long polls, links and redirects, for the diagnosis of problems.

use std::hash::{DefaultHasher, Hash, Hasher};

use evenkeel_http1::Head;
use evenkeel_state::Redirect;
use percent_encoding::percent_decode_str;

/// Parts of the URLs with which clients commonly wait for news. Socket.IO has `transport=polling`,
/// Kubernetes `watch`, Consul `wait`, Matrix and Exchange `sync`, and Telegram `getUpdates`.
const LONG_POLL_WORDS: [&str; 12] = [
    "poll",
    "watch",
    "wait",
    "sync",
    "updates",
    "events",
    "stream",
    "subscribe",
    "listen",
    "notif",
    "comet",
    "signalr",
];
/// How much of a URL is searched for these words.
const MAX_SEARCHED_BYTES: usize = 160;

/// Returns true if the URL or the headers suggest that the server holds the request on purpose.
pub(crate) fn may_be_long_poll(request: &Head) -> bool {
    let url = request.target().as_bytes();
    let url = &url[..url.len().min(MAX_SEARCHED_BYTES)];
    let has_word =
        |word: &str| url.windows(word.len()).any(|part| part.eq_ignore_ascii_case(word.as_bytes()));

    LONG_POLL_WORDS.into_iter().any(has_word)
        || request.get("accept").is_some_and(|accept| accept.starts_with(b"text/event-stream"))
}

/// Returns true if the `Referer` has the host of the request.
pub(crate) fn is_from_own_page(request: &Head) -> bool {
    let Some(referer) = request.get("referer") else { return false };

    // In `https://host/path`, the host follows the second slash.
    let host = referer.split(|byte| *byte == b'/').nth(2);
    host.is_some() && host == request.get("host")
}

/// The redirect of a response, if its `Location` is an absolute URL or path. Leaves out the text of
/// queries, which in a loop through a login page grows with each round.
pub(crate) fn redirect(from: Url<'_>, response: &Head) -> Option<Redirect> {
    let to = destination(from, response)?;
    Some(Redirect { from: from.without_query().id(), to: to.without_query().id() })
}

/// Like [`redirect`], with whole URLs. `None` if the client returns with a cookie that it did not have,
/// since the same URL may then be served.
pub(crate) fn exact_redirect(from: Url<'_>, request: &Head, response: &Head) -> Option<Redirect> {
    if response.get_all("set-cookie").any(|cookie| !has_cookie_named_like(request, cookie)) {
        return None;
    }

    let is_own = is_own_relative_url(from.target, response.get("location")?);
    let to = destination(from, response).or(is_own.then_some(from))?;

    let to = if to.wraps(from) { from } else { to };
    Some(Redirect { from: from.id(), to: to.id() })
}

/// Whether a relative reference (RFC 3986 §4.2) is the last segment and the query of `target`, or only its
/// query.
fn is_own_relative_url(target: &str, location: &[u8]) -> bool {
    let path_end = target.find('?').unwrap_or(target.len());
    let segment = target[..path_end].rfind('/').map_or(0, |slash| slash + 1);

    let relative = location.strip_prefix(b"./").unwrap_or(location);
    relative == &target.as_bytes()[segment..] || location == &target.as_bytes()[path_end..]
}

/// A URL as a client sees it.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Url<'h> {
    is_secure: bool,
    host: &'h str,
    target: &'h str,
}

impl<'h> Url<'h> {
    pub(crate) fn new(is_secure: bool, host: &'h str, target: &'h str) -> Self {
        let host = host.trim_end_matches(if is_secure { ":443" } else { ":80" });
        Self { is_secure, host, target }
    }

    fn without_query(self) -> Self {
        Self { target: self.target.split_inclusive('?').next().unwrap_or_default(), ..self }
    }

    /// Whether it is `inner` with the whole of `inner` in its query, as when a login page demands a login.
    fn wraps(self, inner: Self) -> bool {
        let Some((_, query)) = self.target.split_once('?') else { return false };

        self.without_query() == inner.without_query()
            && (query.contains(inner.target)
                || percent_decode_str(query).decode_utf8_lossy().contains(inner.target))
    }

    fn id(self) -> u32 {
        let mut hasher = DefaultHasher::new();
        self.hash(&mut hasher);
        hasher.finish() as u32
    }
}

/// The URL in `Location`, if that is an absolute URL or path.
fn destination<'h>(from: Url<'h>, response: &'h Head) -> Option<Url<'h>> {
    let location = str::from_utf8(response.get("location")?).ok()?;
    if location.starts_with('/') {
        return Some(Url { target: location, ..from });
    }

    let (scheme, rest) = location.split_once("://")?;
    let (host, target) = rest.find('/').map_or((rest, "/"), |slash| rest.split_at(slash));
    Some(Url::new(scheme == "https", host, target))
}

fn has_cookie_named_like(request: &Head, set_cookie: &[u8]) -> bool {
    let name = set_cookie.split_inclusive(|byte| *byte == b'=').next().unwrap_or_default();
    let mut cookies = request.get_all("cookie").flat_map(|field| field.split(|byte| *byte == b';'));

    cookies.any(|cookie| cookie.trim_ascii_start().starts_with(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_redirect_to_the_same_url_leads_to_itself() {
        for (is_secure, target, location, is_loop) in [
            (true, "/", "https://a.test:443", true),
            (false, "/login?to=/", "/login?to=/login", true),
            (false, "/", "https://a.test/", false),
            (false, "/", "http://www.a.test/", false),
            (false, "/shop", "/shop/", false),
            (false, "/", "/?lang=en", false),
        ] {
            let url = Url::new(is_secure, "a.test", target);
            let mut response = Head::default();
            response.start_response(302, b"Found");
            response.add("location", location);

            let Redirect { from, to } = redirect(url, &response).unwrap();
            assert_eq!(from == to, is_loop, "{target} → {location}");
        }
    }

    #[test]
    fn an_exact_redirect_returns_only_with_the_same_query_and_cookies() {
        for (location, set_cookie, is_loop) in [
            ("/list?page=1", None, true),
            ("/list?page=1", Some("id=2; Path=/"), true),
            ("/list?page=1", Some("lang=en"), false),
            ("/list?page=1&lang=en", None, false),
            ("list?page=1", None, true),
            ("./list?page=1", None, true),
            ("?page=1", None, true),
            ("?page=2", None, false),
            ("list/?page=1", None, false),
            ("/list?next=%2Flist%3Fpage%3D1", None, true),
            ("/list?next=/list?page=1", None, true),
            ("/login?next=/list?page=1", None, false),
        ] {
            let mut request = Head::default();
            request.start_request("GET", "/list?page=1");
            request.add("host", "a.test");
            request.add("cookie", "theme=dark; id=1");
            let mut response = Head::default();
            response.start_response(302, b"Found");
            response.add("location", location);
            if let Some(cookie) = set_cookie {
                response.add("set-cookie", cookie);
            }

            let url = Url::new(false, "a.test", request.target());
            let redirect = exact_redirect(url, &request, &response);
            assert_eq!(redirect.is_some_and(|it| it.from == it.to), is_loop, "{location}");
        }
    }
}
