//! `rewrite_response`: maps the URLs and cookies in a target's response back to what the client
//! sees, after `rewrite` has changed the prefix or the host.

use evenkeel_config::{AffinitySource, ResponseRewrite};
use evenkeel_http1::Head;
use evenkeel_net::Pooled;

use crate::filters::{
    CompileContext, Explanation, Filter, FilterState, Flow, Phase, RequestContext, ResponseInfo,
    Stop,
};

const FORWARDED_PREFIX: &str = "x-forwarded-prefix";

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    let policies = ctx.policies()?;
    let prefix = |prefix: &Option<Box<str>>| {
        prefix.as_deref().unwrap_or_default().trim_end_matches('/').into()
    };
    Some(Box::new(ResponseRewriteFilter {
        config: policies.rewrite_response.clone()?,
        stripped: prefix(&policies.rewrite.strip_prefix),
        added: prefix(&policies.rewrite.add_prefix),
    }))
}

#[derive(Debug)]
struct ResponseRewriteFilter {
    config: ResponseRewrite,
    /// `strip_prefix` and `add_prefix`, without a trailing slash.
    stripped: Box<str>,
    added: Box<str>,
}

/// What the response phase needs of the request.
struct SavedRequest {
    client_host: Pooled<Vec<u8>>,
    target_host: Pooled<Vec<u8>>,
    /// The `X-Forwarded-Prefix` that the target got.
    announced: Pooled<Vec<u8>>,
    /// The name of our affinity cookie, which is not the target's to map.
    own_cookie: Pooled<Vec<u8>>,
    is_stripped: bool,
    is_target_secure: bool,
}

impl Filter for ResponseRewriteFilter {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead, Phase::ResponseHead]
    }

    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        head: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        let copy = |bytes: &[u8]| {
            let mut copy = ctx.parse_ctx.buffers.byte_vec();
            copy.extend_from_slice(bytes);
            copy
        };
        let is_stripped = self.is_stripped_from(&ctx.target.path);
        let mut announced = copy(head.get(FORWARDED_PREFIX).unwrap_or_default());
        // A trusted proxy's prefix comes before ours, while that of a header rule replaces it.
        let is_from_rule = !announced.is_empty()
            && Some(&announced[..]) != ctx.request.fields.find(FORWARDED_PREFIX);
        if self.config.forwarded_prefix && is_stripped && !is_from_rule {
            announced.pop_if(|last| *last == b'/');
            announced.extend_from_slice(self.stripped.as_bytes());
            head.remove(FORWARDED_PREFIX);
            head.add(FORWARDED_PREFIX, &*announced);
        }
        let pool =
            ctx.route_match.pool(ctx.parse_ctx.view, ctx.pool_index).map(|pool| &pool.config);
        let own_cookie =
            match pool.and_then(|pool| pool.affinity.as_ref()).map(|affinity| &affinity.by) {
                Some(AffinitySource::Cookie(cookie)) => cookie.name.as_bytes(),
                _ => b"",
            };
        let saved = SavedRequest {
            client_host: copy(ctx.request.host.as_bytes()),
            target_host: copy(head.get("host").unwrap_or_default()),
            announced,
            own_cookie: copy(own_cookie),
            is_stripped,
            is_target_secure: pool.is_some_and(|pool| pool.tls.is_some()),
        };
        state.insert(ctx.parse_ctx.worker_state, saved);
        Ok(Flow::Continue)
    }

    fn response_head(&self, head: &mut Head, response: ResponseInfo, state: &FilterState) {
        let Some(saved) = state.get::<SavedRequest>().filter(|_| !response.is_local) else {
            return;
        };
        let mapping = Mapping {
            client_prefix: if saved.is_stripped { self.stripped.as_bytes() } else { b"" },
            target_prefix: self.added.as_bytes(),
            announced: &saved.announced,
            client_host: &saved.client_host,
            target_host: &saved.target_host,
            is_client_secure: response.is_secure,
            is_target_secure: saved.is_target_secure,
        };
        if self.config.location {
            head.map_values("location", |url| mapping.url(url));
            head.map_values("content-location", |url| mapping.url(url));
            head.map_values("refresh", |value| mapping.refresh(value));
        }
        if self.config.cookies {
            head.map_values("set-cookie", |cookie| mapping.cookie(cookie, &saved.own_cookie));
        }
    }

    fn explain(&self, ctx: &RequestContext<'_>, state: &FilterState, out: &mut Explanation) {
        let Some(saved) = state.get::<SavedRequest>() else { return };
        let what = match (self.config.location, self.config.cookies) {
            (true, true) => "redirects and cookies",
            (true, false) => "redirects",
            (false, true) => "cookies",
            (false, false) => return,
        };
        let from = format!("{}{}", String::from_utf8_lossy(&saved.target_host), self.added);
        let to =
            format!("{}{}", ctx.request.host, if saved.is_stripped { &self.stripped } else { "" });
        out.effects.push(("rewrite_response", format!("{what} for {from}/ are mapped to {to}/")));
    }
}

impl ResponseRewriteFilter {
    /// Whether `rewrite` strips the prefix from this path: repeated slashes count as one.
    fn is_stripped_from(&self, path: &str) -> bool {
        let mut segments = path.split('/').filter(|segment| !segment.is_empty());
        let mut wanted = self.stripped.split('/').filter(|segment| !segment.is_empty());
        !self.stripped.is_empty() && wanted.all(|wanted| segments.next() == Some(wanted))
    }
}

/// How the target's view of one request differs from the client's. Each method returns `None` if
/// its input stays as it is.
#[derive(Debug, Clone, Copy)]
struct Mapping<'m> {
    client_prefix: &'m [u8],
    target_prefix: &'m [u8],
    announced: &'m [u8],
    client_host: &'m [u8],
    target_host: &'m [u8],
    is_client_secure: bool,
    is_target_secure: bool,
}

impl Mapping<'_> {
    /// Maps an absolute path, with any query and fragment.
    fn path(self, path: &[u8]) -> Option<Vec<u8>> {
        // A target that uses `X-Forwarded-Prefix` has done it already.
        if !self.announced.is_empty() && below(path, self.announced).is_some() {
            return None;
        }
        let rest = below(path, self.target_prefix)?;
        let mut mapped = [self.client_prefix, rest].concat();
        if !mapped.starts_with(b"/") {
            mapped.insert(0, b'/');
        }
        // Browsers would read `//host` and `/\host` as the name of another site.
        (!matches!(mapped[..], [_, b'/' | b'\\' | b'\t', ..])).then_some(mapped)
    }

    /// Maps a URL or a reference. Those of other sites, and relative paths, stay.
    fn url(self, url: &[u8]) -> Option<Vec<u8>> {
        let scheme_len = [&b"http://"[..], b"https://", b"//"].into_iter().find_map(|scheme| {
            url.get(..scheme.len())
                .filter(|begin| begin.eq_ignore_ascii_case(scheme))
                .map(<[u8]>::len)
        });
        let Some(scheme_len) = scheme_len else {
            return self
                .path(Some(url).filter(|url| url.starts_with(b"/") && !url.starts_with(b"/\\"))?);
        };
        let (scheme, rest) = url.split_at(scheme_len);
        let (host, path) =
            rest.split_at(rest.iter().position(|byte| b"/?#".contains(byte)).unwrap_or(rest.len()));
        let is_https = scheme.eq_ignore_ascii_case(b"https://");
        let is =
            |known| without_default_port(host).eq_ignore_ascii_case(without_default_port(known));
        // Many servers add their own port to the name that they got.
        let has_internal_name = name(host).eq_ignore_ascii_case(name(self.target_host))
            && !name(host).eq_ignore_ascii_case(name(self.client_host));
        let origin = if is(self.client_host) {
            [scheme, host]
        } else if self.client_host.is_empty() || !(is(self.target_host) || has_internal_name) {
            return None;
        } else if self.is_client_secure {
            [b"https://", self.client_host]
        } else if is_https && !self.is_target_secure {
            // The target demands HTTPS: the client's own scheme would lead to a loop.
            [scheme, name(self.client_host)]
        } else {
            [b"http://", self.client_host]
        };
        let path = if path.starts_with(b"/") { path.to_vec() } else { [b"/", path].concat() };
        Some([origin[0], origin[1], &self.path(&path).unwrap_or(path)].concat())
    }

    /// Maps a value such as `5; url=/next`.
    fn refresh(self, value: &[u8]) -> Option<Vec<u8>> {
        let mut at = value.windows(4).position(|part| part.eq_ignore_ascii_case(b"url="))? + 4;
        at += usize::from(matches!(value.get(at), Some(b'\'' | b'"')));
        Some([&value[..at], &self.url(&value[at..])?].concat())
    }

    /// Maps the attributes of a cookie, unless its name is `own`.
    fn cookie(self, cookie: &[u8], own: &[u8]) -> Option<Vec<u8>> {
        let mut parts = cookie.split(|byte| *byte == b';');
        let mut mapped = parts.next()?.to_vec();
        let (cookie_name, _) = attribute(&mapped);
        // Browsers reject a `__Host-` cookie whose path is not `/`.
        let is_host_cookie =
            cookie_name.get(..7).is_some_and(|begin| begin.eq_ignore_ascii_case(b"__Host-"));
        if is_host_cookie || (cookie_name == own && !own.is_empty()) {
            return None;
        }
        for part in parts {
            let (key, value) = attribute(part);
            if key.eq_ignore_ascii_case(b"path")
                && let Some(path) = self.cookie_path(value)
            {
                mapped.extend_from_slice(b"; Path=");
                mapped.extend(path);
            } else if !(key.eq_ignore_ascii_case(b"domain") && self.is_internal_domain(value)) {
                mapped.push(b';');
                mapped.extend_from_slice(part);
            }
        }
        Some(mapped)
    }

    fn cookie_path(self, path: &[u8]) -> Option<Vec<u8>> {
        // A path that covers the whole application must cover the bare prefix, too.
        let covers_all =
            below(self.target_prefix, path.strip_suffix(b"/").unwrap_or(path)).is_some();
        self.path(if covers_all { self.target_prefix } else { path })
            .filter(|_| path.starts_with(b"/"))
    }

    /// Whether browsers would reject a cookie for this domain, which only the target is in. Without
    /// the attribute, the cookie is for the client's host.
    fn is_internal_domain(self, domain: &[u8]) -> bool {
        let domain = domain.strip_prefix(b".").unwrap_or(domain);
        let covers = |host| {
            let host = name(host);
            let (before, end) = host.split_at(host.len().saturating_sub(domain.len()));
            end.eq_ignore_ascii_case(domain) && matches!(before, [] | [.., b'.'])
        };
        covers(self.target_host) && !covers(self.client_host)
    }
}

/// What follows `prefix` in `path`, if that begins with its whole segments.
fn below<'p>(path: &'p [u8], prefix: &[u8]) -> Option<&'p [u8]> {
    path.strip_prefix(prefix).filter(|rest| matches!(rest, [] | [b'/' | b'?' | b'#' | b';', ..]))
}

/// A host without its port.
fn name(host: &[u8]) -> &[u8] {
    match host.iter().rposition(|byte| !byte.is_ascii_digit()) {
        Some(colon) if host[colon] == b':' => &host[..colon],
        _ => host,
    }
}

fn without_default_port(host: &[u8]) -> &[u8] {
    host.strip_suffix(b":80").or_else(|| host.strip_suffix(b":443")).unwrap_or(host)
}

/// The name and value of a cookie or of one of its attributes.
fn attribute(part: &[u8]) -> (&[u8], &[u8]) {
    let mut halves = part.splitn(2, |byte| *byte == b'=').map(<[u8]>::trim_ascii);
    (halves.next().unwrap_or_default(), halves.next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHOP: Mapping<'_> = Mapping {
        client_prefix: b"/shop",
        target_prefix: b"",
        announced: b"",
        client_host: b"www.example:8443",
        target_host: b"app.internal",
        is_client_secure: true,
        is_target_secure: false,
    };
    const ANNOUNCED: Mapping<'_> = Mapping { announced: b"/shop", ..SHOP };
    const ADDED: Mapping<'_> = Mapping { client_prefix: b"", target_prefix: b"/app", ..SHOP };
    const PLAIN: Mapping<'_> = Mapping { is_client_secure: false, ..SHOP };

    fn mapped(input: &str, map: impl Fn(&[u8]) -> Option<Vec<u8>>) -> String {
        map(input.as_bytes())
            .map_or_else(|| input.to_owned(), |out| String::from_utf8(out).unwrap())
    }

    #[test]
    fn own_urls_are_mapped() {
        for (mapping, url, expected) in [
            (SHOP, "/login?next=/a#b", "/shop/login?next=/a#b"),
            (SHOP, "/", "/shop/"),
            (SHOP, "/shop/cart", "/shop/shop/cart"),
            (ANNOUNCED, "/shop-2/cart", "/shop/shop-2/cart"),
            (SHOP, "http://app.internal/a", "https://www.example:8443/shop/a"),
            (SHOP, "HTTP://App.Internal:8080?a", "https://www.example:8443/shop/?a"),
            (SHOP, "//app.internal:80/a", "https://www.example:8443/shop/a"),
            (SHOP, "https://www.example:8443/a", "https://www.example:8443/shop/a"),
            (ANNOUNCED, "http://app.internal/shop/a", "https://www.example:8443/shop/a"),
            (ADDED, "/app/a", "/a"),
            (ADDED, "/app?a", "/?a"),
            (ADDED, "http://app.internal/other", "https://www.example:8443/other"),
            (PLAIN, "https://app.internal/a", "https://www.example/shop/a"),
            (
                Mapping { is_target_secure: true, ..PLAIN },
                "https://app.internal/a",
                "http://www.example:8443/shop/a",
            ),
            (
                Mapping { target_host: b"[::1]:81", ..SHOP },
                "http://[::1]/",
                "https://www.example:8443/shop/",
            ),
        ] {
            assert_eq!(mapped(url, |url| mapping.url(url)), expected, "{url}");
        }
    }

    #[test]
    fn other_urls_stay() {
        for (mapping, url) in [
            (SHOP, "https://id.example/login?back=http://app.internal/"),
            (SHOP, "//id.example/a"),
            (SHOP, "http://app.internal.example/a"),
            (SHOP, "http://app.internal@id.example/a"),
            (SHOP, "https://www.example:9000/a"),
            (SHOP, "next"),
            (SHOP, "../a"),
            (SHOP, "?a"),
            (SHOP, ""),
            (SHOP, "app://callback"),
            (ANNOUNCED, "/shop"),
            (ANNOUNCED, "/shop/cart"),
            (ADDED, "/application"),
            (ADDED, "/app//evil.example"),
            (ADDED, "/app/\\evil.example"),
            (Mapping { client_host: b"", ..SHOP }, "http://app.internal/a"),
        ] {
            assert_eq!(mapped(url, |url| mapping.url(url)), url);
        }
    }

    #[test]
    fn the_url_of_a_refresh_is_mapped() {
        for (value, expected) in
            [("0; URL=/a", "0; URL=/shop/a"), ("5;url='/a'", "5;url='/shop/a'"), ("5", "5")]
        {
            assert_eq!(mapped(value, |value| SHOP.refresh(value)), expected);
        }
    }

    #[test]
    fn cookie_attributes_are_mapped() {
        for (mapping, cookie, expected) in [
            (SHOP, "a=1; path=/; HttpOnly", "a=1; Path=/shop; HttpOnly"),
            (SHOP, "a=Path=/;Path = /cart", "a=Path=/; Path=/shop/cart"),
            (SHOP, "a=1; Path=", "a=1; Path="),
            (SHOP, "a=1", "a=1"),
            (SHOP, "a=1; Domain=.INTERNAL; Secure", "a=1; Secure"),
            (SHOP, "a=1; Domain=www.example", "a=1; Domain=www.example"),
            (SHOP, "a=1; Domain=pp.internal", "a=1; Domain=pp.internal"),
            (SHOP, "__Host-a=1; Path=/; Secure", "__Host-a=1; Path=/; Secure"),
            (SHOP, "ek-app=1; Path=/", "ek-app=1; Path=/"),
            (ANNOUNCED, "a=1; Path=/shop", "a=1; Path=/shop"),
            (ADDED, "a=1; Path=/app/", "a=1; Path=/"),
            (ADDED, "a=1; Path=/", "a=1; Path=/"),
            (ADDED, "a=1; Path=/app/cart", "a=1; Path=/cart"),
        ] {
            assert_eq!(mapped(cookie, |cookie| mapping.cookie(cookie, b"ek-app")), expected);
        }
    }
}
