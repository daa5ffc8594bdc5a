//! Recognises long polls, links and redirects, for the diagnosis of problems.

use std::hash::{DefaultHasher, Hash, Hasher};

use evenkeel_http1::Head;
use evenkeel_state::Redirect;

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

/// The redirect of a response, if its `Location` is an absolute URL or path.
pub(crate) fn redirect(request: &Head, is_secure: bool, response: &Head) -> Option<Redirect> {
    let location = str::from_utf8(response.get("location")?).ok()?;
    let host = str::from_utf8(request.get("host")?).ok()?;

    let to = if location.starts_with('/') {
        url_hash(is_secure, host, location)
    } else {
        let (scheme, rest) = location.split_once("://")?;
        let (host, target) = rest.find('/').map_or((rest, "/"), |slash| rest.split_at(slash));
        url_hash(scheme == "https", host, target)
    };
    Some(Redirect { from: url_hash(is_secure, host, request.target()), to })
}

/// Leaves out the text of a query, which in a loop through a login page grows with each round.
fn url_hash(is_secure: bool, host: &str, target: &str) -> u32 {
    let host = host.trim_end_matches(if is_secure { ":443" } else { ":80" });
    let path = target.split_inclusive('?').next();

    let mut hasher = DefaultHasher::new();
    (is_secure, host, path).hash(&mut hasher);
    hasher.finish() as u32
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
            let mut request = Head::default();
            request.start_request("GET", target);
            request.add("host", "a.test");
            let mut response = Head::default();
            response.start_response(302, b"Found");
            response.add("location", location);

            let Redirect { from, to } = redirect(&request, is_secure, &response).unwrap();
            assert_eq!(from == to, is_loop, "{target} → {location}");
        }
    }
}
