//! Properties that hold for any header lines. Run by the fuzz targets `headers::cookies` and
//! `add_forwarded`, and on seeded mutations by an ordinary test.

use evenkeel_http1::{
    Fields, ForwardingInfo, Head, HeadLimits, HeaderScratch, ParseProgress, ParseStatus,
    add_forwarded, cookie, forwarded_for, is_loop, parse_request,
};

const MARK: &str = "_ek0123456789abcdef";

/// The fields of a request with these lines; `None` if it is rejected, or larger than `room`
/// allows.
fn with_fields<T>(lines: &[u8], room: usize, read: impl FnOnce(&Fields<'_>) -> T) -> Option<T> {
    let head = [b"GET / HTTP/1.0\r\n", lines, b"\r\n\r\n"].concat();
    let mut scratch = HeaderScratch::new();
    let limits = HeadLimits { head_bytes: 1_000 * room, headers: 12 * room, target_bytes: 10 };
    match parse_request(&head, &limits, &mut ParseProgress::new(), &mut scratch) {
        Ok(ParseStatus::Complete(request)) => Some(read(&request.fields)),
        _ => None,
    }
}

/// A cookie is found if and only if a naive parser of all cookies finds it.
pub fn cookies(lines: &[u8]) {
    with_fields(lines, 1, |fields| {
        let all =
            fields.find_all("cookie").map(String::from_utf8_lossy).collect::<Vec<_>>().join(";");
        let mut pairs = all.split(';').filter_map(|pair| pair.trim_ascii().split_once('='));
        let expected =
            pairs.find(|(name, _)| *name == "id").map(|(_, value)| match value.trim_ascii() {
                quoted if quoted.len() > 1 && quoted.starts_with('"') && quoted.ends_with('"') => {
                    &quoted[1..quoted.len() - 1]
                }
                plain => plain,
            });
        assert_eq!(cookie(fields, "id").map(String::from_utf8_lossy).as_deref(), expected);
    });
}

/// Whatever a client claims, the next hop finds its true address and our mark; without trust, none
/// of its claims.
pub fn forwarding(lines: &[u8]) {
    for trust in [false, true] {
        let client = Some([192, 0, 2, 1].into());
        let forwarding = ForwardingInfo { client, proto: "http", host: "a:1", trust, mark: MARK };
        let sent = with_fields(lines, 1, |fields| {
            let _ = (forwarded_for(fields), is_loop(fields, MARK));
            let mut out = Head::default();
            out.add_received(fields, forwarding.skip());
            add_forwarded(&mut out, fields, &forwarding);
            out.field_text().to_vec()
        });
        let Some(sent) = sent else { return };
        let check = |fields: &Fields<'_>| {
            assert_eq!((forwarded_for(fields), is_loop(fields, MARK)), (client, true));
            let ours = [
                ("x-forwarded-for", "192.0.2.1"),
                ("x-forwarded-proto", "http"),
                ("x-forwarded-host", "a:1"),
                ("forwarded", "for=192.0.2.1;host=\"a:1\";proto=http;by"),
            ];
            for (name, own) in ours {
                let values: Vec<_> = fields.find_all(name).map(String::from_utf8_lossy).collect();
                let [value] = &values[..] else { panic!("{name}: {values:?}") };
                // Only marks follow the last `=`.
                assert!(
                    trust || value.rsplit_once('=').map_or(&**value, |(before, _)| before) == own,
                    "{value}"
                );
            }
            assert!(trust || fields.find("x-real-ip").is_none());
        };
        with_fields(&sent, 4, check).unwrap();
    }
}
