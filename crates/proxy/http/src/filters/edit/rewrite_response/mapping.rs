//! Translates URLs and cookies between a target's view and its client's.

use std::net::IpAddr;

use evenkeel_http1::without_port;

use crate::sources::origin::Dialled;

/// How the target's view of one request differs from the client's. Each method returns `None` if
/// its input stays as it is.
#[derive(Debug, Clone, Copy)]
pub(super) struct Mapping<'m> {
    pub(super) client_prefix: &'m [u8],
    pub(super) target_prefix: &'m [u8],
    pub(super) announced: &'m [u8],
    pub(super) client_host: &'m [u8],
    pub(super) target_host: &'m [u8],
    /// The path that the target got.
    pub(super) target_path: &'m [u8],
    pub(super) dialled: Dialled<'m>,
    pub(super) is_client_secure: bool,
    pub(super) is_target_secure: bool,
}

impl<'m> Mapping<'m> {
    /// Maps an absolute path, with any query and fragment.
    fn path(self, path: &[u8]) -> Option<Vec<u8>> {
        let unmapped = below(path, self.target_prefix);
        // A target that uses `X-Forwarded-Prefix` has added it already. If both prefixes fit, the
        // longer one is meant.
        let announced = below(path, self.announced).filter(|rest| {
            !self.announced.is_empty() && unmapped.is_none_or(|other| rest.len() < other.len())
        });
        let mut mapped = match announced {
            Some(rest) => [self.announced, below(rest, self.target_prefix)?].concat(),
            None => [self.client_prefix, unmapped?].concat(),
        };
        if !mapped.starts_with(b"/") {
            mapped.insert(0, b'/');
        }
        // Browsers would read `//host` and `/\host` as the name of another site.
        (!matches!(mapped[..], [_, b'/' | b'\\' | b'\t', ..])).then_some(mapped)
    }

    /// Maps a URL or a reference. Those of other sites, and relative paths, stay.
    pub(super) fn url(self, url: &[u8]) -> Option<Vec<u8>> {
        let Url { scheme, host, path } = Url::parse(url)?;
        if scheme.is_empty() {
            return self.path(path);
        }
        let is_https = scheme.eq_ignore_ascii_case(b"https://");
        let is_clients = is_same_host(host, self.client_host);
        let default_port = if is_https { 443 } else { 80 };
        let origin = if self.client_host.is_empty()
            || !(is_clients || self.is_targets(host, default_port, path))
        {
            return None;
        } else if self.is_client_secure {
            [b"https://", self.client_host]
        } else if is_clients {
            [scheme, host]
        } else if is_https && !self.is_target_secure {
            // The target demands HTTPS: the client's own scheme would lead to a loop.
            [scheme, name(self.client_host)]
        } else {
            [b"http://", self.client_host]
        };
        let path = if path.starts_with(b"/") { path.to_vec() } else { [b"/", path].concat() };
        Some([origin[0], origin[1], &self.path(&path).unwrap_or(path)].concat())
    }

    /// Whether the target means itself by a URL with this host and path.
    fn is_targets(self, host: &[u8], default_port: u16, path: &[u8]) -> bool {
        let own = name(host);
        let text = |bytes| str::from_utf8(bytes).unwrap_or_default();
        let is = |known: &[u8]| own.eq_ignore_ascii_case(name(known));
        let port =
            host.get(own.len() + 1..).map_or(Some(default_port), |port| text(port).parse().ok());
        let ip = ip_address(own);
        let is_known_name = is(self.client_host)
            || self.dialled_names().any(is)
            || is(b"localhost")
            || ip.is_some_and(|ip| ip.is_loopback() || ip.is_unspecified());
        let is_dialled = self.dialled.addresses.iter().any(|address| {
            Some(address.port()) == port && (is_known_name || Some(address.ip()) == ip)
        });
        // Many servers add their own port to the name that they got. Behind an agent or a port
        // mapping it is unknown, but a redirect that only adds a slash is not for another service.
        let adds_slash =
            matches!(path.strip_prefix(self.target_path), Some([b'/'] | [b'/', b'?', ..]));
        is_dialled
            || is_same_host(host, self.target_host)
            || is(self.target_host) && (!is(self.client_host) || adds_slash)
    }

    /// Maps a client's URL to the target's view.
    pub(super) fn request_url(self, url: &[u8]) -> Option<Vec<u8>> {
        let Url { scheme, host, path } = Url::parse(url)?;
        let origin: [&[u8]; 2] = match scheme {
            [] => [b"", b""],
            _ if !is_same_host(host, self.client_host) => return None,
            _ if self.is_target_secure => [b"https://", self.target_host],
            _ => [b"http://", self.target_host],
        };
        let rest = below(path, self.client_prefix)?;
        let slash: &[u8] = if rest.starts_with(b"/") { b"" } else { b"/" };
        Some([origin[0], origin[1], self.target_prefix, slash, rest].concat())
    }

    /// Maps a value such as `5; url=/next`.
    pub(super) fn refresh(self, value: &[u8]) -> Option<Vec<u8>> {
        let mut at = value.windows(4).position(|part| part.eq_ignore_ascii_case(b"url="))? + 4;
        at += usize::from(matches!(value.get(at), Some(b'\'' | b'"')));
        Some([&value[..at], &self.url(&value[at..])?].concat())
    }

    /// Maps the attributes of a cookie, unless its name is `own`.
    pub(super) fn cookie(self, cookie: &[u8], own: &[u8]) -> Option<Vec<u8>> {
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
        if domain.is_empty() || is_in_domain(self.client_host, domain) {
            return false;
        }

        // Some applications copy a whole authority, with its brackets and port.
        let bare = name(domain);
        let is_own_address = ip_address(domain).or_else(|| ip_address(bare)).is_some_and(|ip| {
            let is_dialled = self.dialled.addresses.iter().any(|address| address.ip() == ip);
            is_dialled || ip.is_loopback() || ip.is_unspecified()
        });

        let mut names = self.dialled_names().chain([self.target_host, b"localhost"]);
        is_own_address || names.any(|host| is_in_domain(host, bare))
    }

    fn dialled_names(self) -> impl Iterator<Item = &'m [u8]> {
        self.dialled.names.iter().map(|name| name.trim_end_matches('.').as_bytes())
    }
}

/// Maps each `<URL>` outside of quotes, as in `Link` and WebDAV's `If`.
pub(super) fn map_bracketed(
    mut value: &[u8],
    map: impl Fn(&[u8]) -> Option<Vec<u8>>,
) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(value.len());
    let mut is_quoted = false;
    while let Some(&byte) = value.split_off_first() {
        out.push(byte);
        match byte {
            b'"' => is_quoted = !is_quoted,
            b'\\' if is_quoted => out.extend(value.split_off_first()),
            b'<' if !is_quoted => {
                let url = value.split_off(..value.iter().position(|byte| *byte == b'>')?)?;
                out.extend_from_slice(map(url).as_deref().unwrap_or(url));
            }
            _ => {}
        }
    }
    Some(out)
}

/// An HTTP URL, or an absolute path with an empty scheme and host.
struct Url<'u> {
    /// With its slashes.
    scheme: &'u [u8],
    host: &'u [u8],
    /// With any query and fragment.
    path: &'u [u8],
}

impl<'u> Url<'u> {
    fn parse(url: &'u [u8]) -> Option<Self> {
        let split = [&b"http://"[..], b"https://", b"//"].into_iter().find_map(|scheme| {
            url.split_at_checked(scheme.len()).filter(|(own, _)| own.eq_ignore_ascii_case(scheme))
        });
        let Some((scheme, rest)) = split else {
            let is_path = url.starts_with(b"/") && !url.starts_with(b"/\\");
            return is_path.then_some(Self { scheme: b"", host: b"", path: url });
        };
        let (host, path) =
            rest.split_at(rest.iter().position(|byte| b"/?#".contains(byte)).unwrap_or(rest.len()));
        (!host.contains(&b'@')).then_some(Self { scheme, host, path })
    }
}

/// What follows `prefix` in `path`, if that begins with its whole segments.
fn below<'p>(path: &'p [u8], prefix: &[u8]) -> Option<&'p [u8]> {
    path.strip_prefix(prefix).filter(|rest| matches!(rest, [] | [b'/' | b'?' | b'#' | b';', ..]))
}

/// A host without its port.
fn name(host: &[u8]) -> &[u8] {
    str::from_utf8(host).map_or(host, |host| without_port(host).as_bytes())
}

fn ip_address(name: &[u8]) -> Option<IpAddr> {
    str::from_utf8(name).ok()?.trim_matches(['[', ']']).parse().ok()
}

fn is_in_domain(host: &[u8], domain: &[u8]) -> bool {
    let host = name(host);
    let (before, end) = host.split_at(host.len().saturating_sub(domain.len()));
    end.eq_ignore_ascii_case(domain) && matches!(before, [] | [.., b'.'])
}

fn is_same_host(one: &[u8], other: &[u8]) -> bool {
    without_default_port(one).eq_ignore_ascii_case(without_default_port(other))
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
        target_path: b"/docs",
        dialled: Dialled { names: &[], addresses: &[] },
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

    #[test]
    fn a_cookie_domain_by_which_we_reach_the_target_is_removed() {
        let addresses = ["10.0.0.3:80", "[fd00::3]:80"].map(|address| address.parse().unwrap());
        let names = ["shop.svc.".into()];
        let dialled = Mapping { dialled: Dialled { names: &names, addresses: &addresses }, ..SHOP };
        let is_removed = |mapping: Mapping<'_>, domain: &str| {
            mapped(&format!("a=1; Domain={domain}"), |cookie| mapping.cookie(cookie, b"")) == "a=1"
        };

        let own = "10.0.0.3 10.0.0.3:80 fd00::3 [fd00::3]:80 shop.svc .svc localhost 127.0.0.1";
        for domain in own.split(' ') {
            assert!(is_removed(dialled, domain), "{domain}");
        }
        for domain in ["10.0.0.4", "example", "other.svc", ""] {
            assert!(!is_removed(dialled, domain), "{domain}");
        }
        assert!(!is_removed(Mapping { client_host: b"10.0.0.3:8443", ..dialled }, "10.0.0.3"));
    }
}
