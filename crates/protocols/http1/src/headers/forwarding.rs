//! The headers that identify the client to the target: `X-Forwarded-…`, and `Forwarded` (RFC 7239).

use std::io::Write as _;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use crate::char_class::{QUOTABLE, TOKEN, classes_of};
use crate::fields::FieldKind;
use crate::head_writer::write_text;
use crate::{FieldKinds, Fields, Head};

/// The client information to forward to the target.
#[derive(Debug, Clone, Copy)]
pub struct ForwardingInfo<'a> {
    /// The client's address; `None` for a unix socket, which is written as `unknown`.
    pub client: Option<IpAddr>,
    /// `http` or `https`.
    pub proto: &'a str,
    /// The requested `Host`, with its port; left out if empty.
    pub host: &'a str,
    /// The request came from a trusted proxy: keep its values and append ours. Otherwise replace
    /// them.
    pub trust: bool,
    /// A mark by which we recognise our own requests if they come back: `_ek` and 16 hexadecimal
    /// digits, a valid obfuscated node identifier (RFC 7239 §6.3); empty: no mark. Marks from
    /// earlier hops are kept even without trust, since a loop may pass through several proxies.
    pub mark: &'a str,
}

/// The prefix of a loop detection mark.
const LOOP_MARK_PREFIX: &str = "_ek";
const LOOP_MARK_LEN: usize = LOOP_MARK_PREFIX.len() + 16;
/// A request with this many marks is in a loop, even if none of them is ours.
const MAX_LOOP_MARKS: usize = 16;

/// How many of the last addresses in `X-Forwarded-For` are repeated in `Forwarded`.
const MAX_CONVERTED_ADDRESSES: usize = 16;

/// Whether the request has already passed the proxy with this `mark`, or too many other proxies.
pub fn is_loop(fields: &Fields<'_>, mark: &str) -> bool {
    let mut count = 0;
    marks(fields).any(|found| {
        count += 1;
        found == mark.as_bytes() || count >= MAX_LOOP_MARKS
    })
}

fn marks<'b>(fields: &Fields<'b>) -> impl Iterator<Item = &'b [u8]> {
    fields.values(FieldKind::Forwarded).flat_map(|value| {
        let is_mark = |part: &&[u8]| {
            part.starts_with(LOOP_MARK_PREFIX.as_bytes())
                && part[LOOP_MARK_PREFIX.len()..].iter().all(u8::is_ascii_hexdigit)
        };
        memchr::memchr_iter(LOOP_MARK_PREFIX.as_bytes()[0], value)
            .filter_map(move |at| value.get(at..at + LOOP_MARK_LEN))
            .filter(is_mark)
    })
}

/// What trusted proxies report about the client.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ForwardedClient {
    /// Its address, by `X-Forwarded-For`.
    pub ip: Option<IpAddr>,
    /// Whether it uses TLS, by `X-Forwarded-Proto`, or else by `Forwarded`.
    pub is_secure: Option<bool>,
}

/// The client that the nearest proxy has seen, by the last element of `X-Forwarded-For`.
pub fn forwarded_for(fields: &Fields<'_>) -> Option<IpAddr> {
    forwarded_client(fields, |_| false).ip
}

/// Reads the forwarding headers of a request from a trusted proxy.
///
/// Walks `X-Forwarded-For` from the right, up to the first address that is not that of another
/// trusted proxy; the client controls everything before it. An element that is no address ends the
/// walk at the proxy that wrote it. If proxies append to the scheme too, it is read at the same
/// position.
pub fn forwarded_client(fields: &Fields<'_>, is_proxy: impl Fn(IpAddr) -> bool) -> ForwardedClient {
    let mut ip = None;
    let mut hops = 0;
    for address in from_right(fields, FieldKind::XForwardedFor).map_while(parse_address) {
        ip = Some(address);
        hops += 1;
        if !is_proxy(address) {
            break;
        }
    }
    let hops = hops.max(1);
    let scheme = from_right(fields, FieldKind::XForwardedProto).take(hops).last();
    let is_secure = scheme.and_then(is_secure_scheme).or_else(|| forwarded_proto(fields, hops));
    ForwardedClient { ip, is_secure }
}

/// The elements of a list, the last one first.
fn from_right<'b>(fields: &Fields<'b>, kind: FieldKind) -> impl Iterator<Item = &'b [u8]> {
    fields.values(kind).rev().flat_map(|value| value.rsplit(|&b| b == b',')).map(<[u8]>::trim_ascii)
}

/// Some proxies add the port, and some write an IPv4 address as `::ffff:a.b.c.d`, which no rule for
/// IPv4 would match.
fn parse_address(element: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(element).ok()?;
    let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    let with_port = || text.parse::<SocketAddr>().map(|address| address.ip());
    bare.parse::<IpAddr>().or_else(|_| with_port()).ok().map(|ip| ip.to_canonical())
}

/// Whether the client uses TLS, by the element of `Forwarded` that is `hops` from the right.
fn forwarded_proto(fields: &Fields<'_>, hops: usize) -> Option<bool> {
    let element = from_right(fields, FieldKind::Forwarded).take(hops).last()?;
    element.split(|&b| b == b';').find_map(|pair| {
        let (name, value) = pair.trim_ascii().split_at_checked("proto=".len())?;
        let unquoted = value.strip_prefix(b"\"").and_then(|value| value.strip_suffix(b"\""));
        is_secure_scheme(unquoted.unwrap_or(value)).filter(|_| name.eq_ignore_ascii_case(b"proto="))
    })
}

/// Some proxies report a WebSocket handshake as `ws` or `wss`.
fn is_secure_scheme(scheme: &[u8]) -> Option<bool> {
    let is = |name: &[u8]| scheme.eq_ignore_ascii_case(name);
    if is(b"https") || is(b"wss") {
        Some(true)
    } else {
        (is(b"http") || is(b"ws")).then_some(false)
    }
}

impl ForwardingInfo<'_> {
    /// The fields that [`Head::add_received`] must skip: those that
    /// [`add_forwarded`] adds and, without trust, all related ones (`X-Forwarded-Port`,
    /// `X-Forwarded-Prefix`, `X-Real-IP`, …).
    pub fn skip(&self) -> FieldKinds {
        const WRITTEN: FieldKinds = FieldKinds::NONE
            .with(FieldKind::XForwardedFor)
            .with(FieldKind::XForwardedProto)
            .with(FieldKind::XForwardedHost)
            .with(FieldKind::Forwarded);
        if self.trust { WRITTEN } else { FieldKinds::FORWARDED }
    }
}

/// Adds `X-Forwarded-For`, `-Proto`, `-Host` and `Forwarded`, each as one line.
///
/// With trust, `X-Forwarded-For` and `Forwarded` get one more element, while `X-Forwarded-Proto`
/// and `-Host` keep the value of the last such line, which the nearest proxy wrote.
pub fn add_forwarded(head: &mut Head, fields: &Fields<'_>, forwarding: &ForwardingInfo<'_>) {
    let ForwardingInfo { proto, host, trust, mark, .. } = *forwarding;
    let client = forwarding.client.map(|client| client.to_canonical());
    let ipv4 = if let Some(IpAddr::V4(v4)) = client { Some(Ipv4Text::of(v4)) } else { None };
    let [proto, host] = [proto, host].map(ClassifiedText::of);
    let received = |kind| if trust { last_value(fields, kind) } else { None };
    head.add_unchecked("X-Forwarded-For", |out| {
        if trust {
            write_received_values(out, fields, FieldKind::XForwardedFor);
        }
        match (&ipv4, client) {
            (Some(text), _) => text.write(out),
            (None, Some(client)) => write_ip(out, client),
            // Many applications read the last element, and the previous proxy's value is more
            // useful than `unknown`.
            (None, None) if out.ends_with(b", ") => out.truncate(out.len() - 2),
            (None, None) => out.extend_from_slice(b"unknown"),
        }
    });
    head.add_unchecked("X-Forwarded-Proto", |out| match received(FieldKind::XForwardedProto) {
        Some(value) => out.extend_from_slice(value),
        None => match trust.then(|| forwarded_proto(fields, 1)).flatten() {
            Some(is_secure) => out.extend_from_slice(if is_secure { b"https" } else { b"http" }),
            None => proto.write(out),
        },
    });
    if !host.text.is_empty() || (trust && fields.get(FieldKind::XForwardedHost).is_some()) {
        head.add_unchecked("X-Forwarded-Host", |out| match received(FieldKind::XForwardedHost) {
            Some(value) => out.extend_from_slice(value),
            None => host.write(out),
        });
    }
    // One more `forwarded-element` (RFC 7239 §4); addresses with colons are quoted (§6).
    head.add_unchecked("Forwarded", |out| {
        if trust && last_value(fields, FieldKind::Forwarded).is_none() {
            write_converted(out, fields, forwarding);
        }
        if trust {
            write_received_values(out, fields, FieldKind::Forwarded);
        }
        out.extend_from_slice(b"for=");
        match (&ipv4, client) {
            (Some(text), _) => text.write(out),
            // Writing to a vector does not fail.
            (None, Some(client)) => drop(write!(out, "\"[{client}]\"")),
            (None, None) => out.extend_from_slice(b"unknown"),
        }
        if !host.text.is_empty() {
            out.extend_from_slice(b";host=");
            host.write_token_or_quoted(out);
        }
        out.extend_from_slice(b";proto=");
        proto.write_token_or_quoted(out);
        if !mark.is_empty() {
            out.extend_from_slice(b";by=");
            if !trust {
                marks(fields).for_each(|mark| out.extend_from_slice(mark));
            }
            out.extend_from_slice(mark.as_bytes());
        }
    });
}

/// What a trusted proxy has said in `X-Forwarded-*`, as elements of `Forwarded` (RFC 7239 §7.4),
/// each followed by `, `. Without them, an application that prefers `Forwarded` would take the
/// proxy for the client.
fn write_converted(out: &mut Vec<u8>, fields: &Fields<'_>, own: &ForwardingInfo<'_>) {
    let first = |kind| {
        let value = last_value(fields, kind)?.split(|&b| b == b',').next()?;
        str::from_utf8(value.trim_ascii()).ok()
    };
    let [proto, host] = [FieldKind::XForwardedProto, FieldKind::XForwardedHost].map(first);
    let addresses = || from_right(fields, FieldKind::XForwardedFor).filter(|one| !one.is_empty());
    let count =
        addresses().take(MAX_CONVERTED_ADDRESSES).count().max(proto.or(host).is_some().into());
    for hop in (0..count).rev() {
        out.extend_from_slice(b"for=");
        match addresses().nth(hop).map_or(own.client, parse_address).map(|ip| ip.to_canonical()) {
            Some(IpAddr::V4(v4)) => Ipv4Text::of(v4).write(out),
            // Writing to a vector does not fail.
            Some(v6) => drop(write!(out, "\"[{v6}]\"")),
            None => out.extend_from_slice(b"unknown"),
        }
        for (name, value) in
            [(";host=", host.unwrap_or(own.host)), (";proto=", proto.unwrap_or(own.proto))]
        {
            if hop + 1 == count && !value.is_empty() {
                out.extend_from_slice(name.as_bytes());
                ClassifiedText::of(value).write_token_or_quoted(out);
            }
        }
        out.extend_from_slice(b", ");
    }
}

/// The received values, each followed by `, `.
fn write_received_values(out: &mut Vec<u8>, fields: &Fields<'_>, kind: FieldKind) {
    for value in fields.values(kind).filter(|value| !value.is_empty()) {
        out.extend_from_slice(value);
        out.extend_from_slice(b", ");
    }
}

fn last_value<'b>(fields: &Fields<'b>, kind: FieldKind) -> Option<&'b [u8]> {
    fields.values(kind).next_back().filter(|value| !value.is_empty())
}

/// A text that is written several times, but scanned only once.
#[derive(Clone, Copy)]
struct ClassifiedText<'t> {
    text: &'t str,
    classes: u8,
}

impl<'t> ClassifiedText<'t> {
    #[inline]
    fn of(text: &'t str) -> Self {
        let is_scheme = matches!(text, "http" | "https");
        Self {
            text,
            classes: if is_scheme { TOKEN | QUOTABLE } else { classes_of(text.as_bytes()) },
        }
    }

    #[inline(always)]
    fn write(self, out: &mut Vec<u8>) {
        if self.classes & QUOTABLE != 0 {
            out.extend_from_slice(self.text.as_bytes());
        } else {
            write_text(out, self.text.as_bytes());
        }
    }

    #[inline(always)]
    fn write_token_or_quoted(self, out: &mut Vec<u8>) {
        if !self.text.is_empty() && self.classes & TOKEN != 0 {
            return out.extend_from_slice(self.text.as_bytes());
        }
        out.push(b'"');
        if self.classes & QUOTABLE != 0 {
            out.extend_from_slice(self.text.as_bytes());
        } else {
            write_escaped(out, self.text);
        }
        out.push(b'"');
    }
}

#[cold]
fn write_escaped(out: &mut Vec<u8>, text: &str) {
    for piece in text.as_bytes().split_inclusive(|b| matches!(b, b'"' | b'\\')) {
        match piece {
            [start @ .., special @ (b'"' | b'\\')] => {
                write_text(out, start);
                out.extend_from_slice(&[b'\\', *special]);
            }
            _ => write_text(out, piece),
        }
    }
}

/// The address as text; an IPv4-mapped IPv6 address is written as IPv4.
pub fn write_ip(out: &mut Vec<u8>, ip: IpAddr) {
    match ip.to_canonical() {
        IpAddr::V4(v4) => Ipv4Text::of(v4).write(out),
        IpAddr::V6(v6) => {
            // Writing to a vector does not fail.
            let _ = write!(out, "{v6}");
        }
    }
}

/// An IPv4 address as text. Every request needs this, and it is many times as fast as `Display`.
struct Ipv4Text {
    bytes: [u8; 20],
    len: usize,
}

impl Ipv4Text {
    /// For each octet: its digits and a dot, and their number.
    const OCTETS: [([u8; 4], u8); 256] = {
        let mut table = [([0; 4], 0); 256];
        let mut index = 0;
        while index < table.len() {
            let octet = index as u8;
            let digits = [b'0' + octet / 100, b'0' + octet / 10 % 10, b'0' + octet % 10, b'.'];
            let zeros = (octet < 100) as u8 + (octet < 10) as u8;
            table[index] = ((u32::from_le_bytes(digits) >> (8 * zeros)).to_le_bytes(), 4 - zeros);
            index += 1;
        }
        table
    };

    #[inline]
    fn of(address: Ipv4Addr) -> Self {
        let mut bytes = [0; 20];
        let mut len = 0;
        for octet in address.octets() {
            let (digits, count) = Self::OCTETS[usize::from(octet)];
            // The mask changes nothing, and saves a bounds check.
            bytes[len & 15..][..4].copy_from_slice(&digits);
            len += usize::from(count);
        }
        Self { bytes, len: len - 1 }
    }

    #[inline]
    fn write(&self, out: &mut Vec<u8>) {
        let end = out.len() + self.len;
        // A copy of a fixed size is a single instruction.
        out.extend_from_slice(&self.bytes[..16]);
        out.truncate(end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{HeadLimits, HeaderScratch, ParseProgress, ParseStatus, parse_request};

    /// What is forwarded of a request with `fields`, except `Host`.
    fn forwarded_lines(fields: &str, forwarding: &ForwardingInfo<'_>) -> Vec<String> {
        let bytes = format!("GET / HTTP/1.1\r\nHost: a\r\n{fields}\r\n");
        let limits = HeadLimits { head_bytes: 4_096, headers: 100, target_bytes: 100 };
        let mut progress = ParseProgress::new();
        let mut scratch = HeaderScratch::new();
        let mut out = Head::default();
        match parse_request(bytes.as_bytes(), &limits, &mut progress, &mut scratch) {
            Ok(ParseStatus::Complete(head)) => {
                out.start_request(head.method_text, head.target);
                out.add_received(&head.fields, forwarding.skip());
                add_forwarded(&mut out, &head.fields, forwarding);
            }
            other => panic!("{other:?}"),
        }
        let out = out.as_bytes().to_vec();
        let mut again = HeaderScratch::new();
        assert!(matches!(
            parse_request(&out, &limits, &mut progress, &mut again),
            Ok(ParseStatus::Complete(_))
        ));
        String::from_utf8(out)
            .unwrap()
            .lines()
            .skip(2)
            .filter(|line| !line.is_empty())
            .map(str::to_owned)
            .collect()
    }

    #[test]
    fn client_address_comes_from_the_nearest_proxy() {
        let of = |fields: &str| {
            let bytes = format!("GET / HTTP/1.1\r\nHost: a\r\n{fields}\r\n");
            let limits = HeadLimits { head_bytes: 4_096, headers: 100, target_bytes: 100 };
            match parse_request(
                bytes.as_bytes(),
                &limits,
                &mut ParseProgress::new(),
                &mut HeaderScratch::new(),
            ) {
                Ok(ParseStatus::Complete(head)) => {
                    forwarded_for(&head.fields).map(|ip| ip.to_string())
                }
                other => panic!("{other:?}"),
            }
        };
        for (fields, client) in [
            ("X-Forwarded-For: 192.0.2.1\r\n", Some("192.0.2.1")),
            ("X-Forwarded-For: 10.0.0.1, 192.0.2.1\r\n", Some("192.0.2.1")),
            ("X-Forwarded-For: 10.0.0.1\r\nX-Forwarded-For: 2001:db8::1\r\n", Some("2001:db8::1")),
            ("X-Forwarded-For: 192.0.2.1:4711\r\n", Some("192.0.2.1")),
            ("X-Forwarded-For: 10.0.0.1, [2001:db8::1]:443\r\n", Some("2001:db8::1")),
            ("X-Forwarded-For: ::ffff:10.0.0.1\r\n", Some("10.0.0.1")),
            ("X-Forwarded-For: [::ffff:a00:1]:443\r\n", Some("10.0.0.1")),
            ("X-Forwarded-For: 10.0.0.1, unknown\r\n", None),
            ("X-Forwarded-For: 10.0.0.1,\r\n", None),
            ("", None),
        ] {
            assert_eq!(of(fields).as_deref(), client, "{fields}");
        }
    }

    #[test]
    fn the_walk_ends_at_the_first_address_that_is_no_trusted_proxy() {
        for (fields, ip, is_secure) in [
            ("For: 6.6.6.6, 192.0.2.1, 10.0.0.2", Some("192.0.2.1"), None),
            ("For: 10.0.0.9, 192.0.2.1|For: 10.0.0.2:80,10.0.0.3", Some("192.0.2.1"), None),
            ("For: 10.0.0.1, 10.0.0.2", Some("10.0.0.1"), None),
            ("For: 6.6.6.6, unknown, 10.0.0.2", Some("10.0.0.2"), None),
            ("For: [2001:db8::1], ::ffff:10.0.0.2", Some("2001:db8::1"), None),
            ("Proto: HTTPS", None, Some(true)),
            ("Proto: wss", None, Some(true)),
            ("Proto: ftp", None, None),
            ("For: 192.0.2.1|Proto: https, http", Some("192.0.2.1"), Some(false)),
            ("For: 192.0.2.1, 10.0.0.2|Proto: https, http", Some("192.0.2.1"), Some(true)),
            ("For: 192.0.2.1, 10.0.0.2|Proto: https", Some("192.0.2.1"), Some(true)),
            ("Forwarded: proto=http, for=6.6.6.6; Proto=\"https\"", None, Some(true)),
            ("Forwarded: proto=https|Proto: http", None, Some(false)),
        ] {
            let lines = fields.replace("For:", "X-Forwarded-For:").replace('|', "\r\n");
            let lines = lines.replace("Proto:", "X-Forwarded-Proto:");
            let bytes = format!("GET / HTTP/1.1\r\nHost: a\r\n{lines}\r\n\r\n");
            let limits = HeadLimits { head_bytes: 4_096, headers: 100, target_bytes: 100 };
            let mut scratch = HeaderScratch::new();
            let parsed =
                parse_request(bytes.as_bytes(), &limits, &mut ParseProgress::new(), &mut scratch);
            let Ok(ParseStatus::Complete(head)) = parsed else { panic!("{fields}") };
            let found = forwarded_client(&head.fields, |ip| ip.to_string().starts_with("10."));
            let ip = ip.map(|ip| ip.parse().unwrap());
            assert_eq!(found, ForwardedClient { ip, is_secure }, "{fields}");
        }
    }

    fn of(client: &str, trust: bool) -> ForwardingInfo<'static> {
        ForwardingInfo {
            client: client.parse().ok(),
            proto: "http",
            host: "a.example:80",
            trust,
            mark: "",
        }
    }

    const INCOMING_HEADERS: &str = "X-Forwarded-For: 6.6.6.6\r\nx-forwarded-for: 7.7.7.7, 8.8.8.8\r\nX-Forwarded-Proto: ftp\r\n\
        X-Forwarded-Proto: https\r\nX-Forwarded-Host: b\r\nX-Forwarded-Port: 1\r\nX-Forwarded-Prefix: /admin\r\nX-Real-IP: 6.6.6.6\r\n\
        X_Forwarded_For: 6.6.6.6\r\nForwarded: for=6.6.6.6\r\n";

    #[test]
    fn untrusted_headers_are_replaced() {
        let expected = [
            "X-Forwarded-For: 192.0.2.17",
            "X-Forwarded-Proto: http",
            "X-Forwarded-Host: a.example:80",
            "Forwarded: for=192.0.2.17;host=\"a.example:80\";proto=http",
        ];
        assert_eq!(forwarded_lines("", &of("192.0.2.17", false)), expected);
        assert_eq!(forwarded_lines(INCOMING_HEADERS, &of("192.0.2.17", false)), expected);
    }

    #[test]
    fn marks_of_earlier_hops_are_kept_with_and_without_trust() {
        let first = "_ek0123456789abcdef";
        let second = "_ekfedcba9876543210";
        for trust in [false, true] {
            let hop = |fields: &str, mark| {
                forwarded_lines(fields, &ForwardingInfo { mark, ..of("192.0.2.17", trust) })
            };
            let once = hop("Forwarded: for=_ekx;by=_hidden\r\n", first).pop().unwrap();
            assert!(once.ends_with(&format!(";by={first}")), "{once}");
            assert_eq!(once.contains("hidden"), trust);
            let twice = hop(&format!("{once}\r\n"), second).pop().unwrap();
            assert!(twice.contains(first) && twice.ends_with(second), "{twice}");
        }
    }

    #[test]
    fn trusted_headers_are_kept_and_appended_to() {
        let expected = [
            "X-Forwarded-Port: 1",
            "X-Forwarded-Prefix: /admin",
            "X-Real-IP: 6.6.6.6",
            "X-Forwarded-For: 6.6.6.6, 7.7.7.7, 8.8.8.8, 192.0.2.17",
            "X-Forwarded-Proto: https",
            "X-Forwarded-Host: b",
            "Forwarded: for=6.6.6.6, for=192.0.2.17;host=\"a.example:80\";proto=http",
        ];
        assert_eq!(forwarded_lines(INCOMING_HEADERS, &of("192.0.2.17", true)), expected);
        assert_eq!(
            forwarded_lines("", &of("192.0.2.17", true)),
            forwarded_lines("", &of("192.0.2.17", false))
        );
        let empty = "X-Forwarded-For:\r\nX-Forwarded-Proto:\r\nForwarded:\r\n";
        assert_eq!(
            forwarded_lines(empty, &of("192.0.2.17", true)),
            forwarded_lines("", &of("192.0.2.17", false))
        );
    }

    #[test]
    fn connection_header_cannot_strip_forwarding_headers() {
        let nominated = "Connection: X-Forwarded-For, X-Forwarded-Host, Forwarded\r\n";
        assert_eq!(forwarded_lines(nominated, &of("192.0.2.17", false)).len(), 4);
        assert_eq!(
            forwarded_lines(&format!("{nominated}{INCOMING_HEADERS}"), &of("192.0.2.17", true))
                .len(),
            7
        );
    }

    #[test]
    fn proxy_without_an_address_keeps_the_received_value() {
        let lines = forwarded_lines("X-Forwarded-For: 6.6.6.6, 7.7.7.7\r\n", &of("a socket", true));
        assert!(lines.contains(&"X-Forwarded-For: 6.6.6.6, 7.7.7.7".to_owned()), "{lines:?}");
    }

    #[test]
    fn addresses_of_all_kinds() {
        for (client, address, element) in [
            ("1.20.255.0", "1.20.255.0", "1.20.255.0"),
            ("::ffff:10.0.0.1", "10.0.0.1", "10.0.0.1"),
            ("2001:db8::1", "2001:db8::1", "\"[2001:db8::1]\""),
            ("a socket", "unknown", "unknown"),
        ] {
            let lines = forwarded_lines(
                "",
                &ForwardingInfo { host: "", proto: "https", ..of(client, false) },
            );
            let forwarded = format!("Forwarded: for={element};proto=https");
            let address = format!("X-Forwarded-For: {address}");
            assert_eq!(lines, [&address, "X-Forwarded-Proto: https", &forwarded]);
        }
    }

    #[test]
    fn hosts_are_quoted_when_they_must_be() {
        for (host, element) in [
            ("a-b.example", "host=a-b.example"),
            ("[::1]:80", "host=\"[::1]:80\""),
            ("a\"b\\c", "host=\"a\\\"b\\\\c\""),
            ("a\r\nb", "host=\"a  b\""),
        ] {
            let lines = forwarded_lines("", &ForwardingInfo { host, ..of("10.0.0.1", false) });
            assert_eq!(lines[3], format!("Forwarded: for=10.0.0.1;{element};proto=http"));
        }
    }

    #[test]
    fn every_octet_is_written_as_std_does() {
        for octet in 0..=u8::MAX {
            let ip = IpAddr::from([octet, !octet, 0, octet]);
            let mut out = b"for=".to_vec();
            write_ip(&mut out, ip);
            assert_eq!(out, format!("for={ip}").as_bytes());
        }
    }
}
