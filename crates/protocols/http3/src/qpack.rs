//! The field sections of QPACK (RFC 9204). Our settings allow clients no dynamic table, so no request
//! ever waits for another stream.

use evenkeel_http2::shared::{MAX_FIELDS, decode_integer, encode_integer, encode_value, huffman};
use evenkeel_http2::{FieldIter, FieldList};

use crate::{Code, EncoderTable, Error};

/// Decodes a field section. `None` if it has more than `max` bytes, as RFC 9114 §4.2.2 counts them.
///
/// # Errors
/// It is invalid, or refers to a dynamic table.
pub fn decode_fields<'f>(
    mut section: &[u8],
    list: &'f mut FieldList,
    max: usize,
) -> Result<Option<FieldIter<'f>>, Error> {
    list.bytes.clear();
    list.offsets.clear();
    // The required insert count is zero, and the base is not negative.
    if section.split_off_first() != Some(&0) || section.first().is_none_or(|base| *base >= 0x80) {
        return Err(Code::QpackDecompression.into());
    }
    decode_integer(&mut section, 7).ok_or(Code::QpackDecompression)?;
    while !section.is_empty() {
        decode_field(&mut section, list).ok_or(Code::QpackDecompression)?;
        if list.offsets.len() > MAX_FIELDS || list.size() > 2 * max {
            return Ok(None);
        }
    }
    Ok((list.size() <= max || list.size_with_joined_cookies() <= max).then(|| list.pairs()))
}

fn decode_field(section: &mut &[u8], list: &mut FieldList) -> Option<()> {
    let FieldList { bytes, offsets } = list;
    let mut indexed_value = None;
    match *section.first()? {
        0b1100_0000.. => {
            let (name, value) = STATIC_TABLE.get(decode_integer(section, 6)?)?;
            bytes.extend_from_slice(name.as_bytes());
            indexed_value = Some(value);
        }
        first if first & 0b1101_0000 == 0b0101_0000 => {
            bytes.extend_from_slice(STATIC_TABLE.get(decode_integer(section, 4)?)?.0.as_bytes());
        }
        first if first & 0b1110_0000 == 0b0010_0000 => decode_string(section, 3, bytes)?,
        _ => return None,
    }
    let value_at = bytes.len();
    match indexed_value {
        Some(value) => bytes.extend_from_slice(value.as_bytes()),
        None => decode_string(section, 7, bytes)?,
    }
    offsets.push((value_at, bytes.len()));
    Some(())
}

/// Its length begins in the last `bits` of a byte, after the flag for the Huffman code.
fn decode_string(section: &mut &[u8], bits: u32, out: &mut Vec<u8>) -> Option<()> {
    let is_huffman = *section.first()? & (1 << bits) != 0;
    let length = decode_integer(section, bits)?;
    let text = section.split_off(..length)?;
    if is_huffman {
        return huffman::decode(text, out);
    }
    out.extend_from_slice(text);
    Some(())
}

pub(crate) fn encode_fields<'f>(
    out: &mut Vec<u8>,
    table: &mut EncoderTable,
    status: Option<u16>,
    fields: impl Iterator<Item = (&'f [u8], &'f [u8])>,
) {
    let prefix_at = out.len();
    out.extend_from_slice(&[0, 0]);
    if let Some(status) = status {
        encode_field(out, b":status", &[100, 10, 1].map(|unit| b'0' + (status / unit % 10) as u8));
    }

    let base = table.acknowledged();
    let mut required_inserts = 0;
    for (name, value) in fields {
        if let Some(index) = table.find(name, value) {
            encode_integer(out, 0b1000_0000, 6, base - 1 - index);
            required_inserts = required_inserts.max(index + 1);
        } else if encode_field(out, name, value) == Representation::Literal {
            table.offer(name, value);
        }
    }

    // The count never wraps around (RFC 9204 §4.5.1.1), because nothing is evicted.
    if required_inserts > 0 {
        out[prefix_at] = required_inserts as u8 + 1;
        out[prefix_at + 1] = (base - required_inserts) as u8;
        table.handle_section_sent();
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Representation {
    Indexed,
    Literal,
}

/// Appends a field without the help of the dynamic table.
fn encode_field(out: &mut Vec<u8>, name: &[u8], value: &[u8]) -> Representation {
    let mut name_index = None;
    for (index, (known, known_value)) in STATIC_TABLE.iter().enumerate() {
        if known.as_bytes().eq_ignore_ascii_case(name) {
            if known_value.as_bytes() == value {
                encode_integer(out, 0b1100_0000, 6, index);
                return Representation::Indexed;
            }
            name_index.get_or_insert(index);
        }
    }

    if let Some(index) = name_index {
        encode_integer(out, 0b0101_0000, 4, index);
    } else {
        encode_integer(out, 0b0010_0000, 3, name.len());
        out.extend(name.iter().map(u8::to_ascii_lowercase));
    }
    encode_value(out, value);
    Representation::Literal
}

/// RFC 9204, Appendix A.
static STATIC_TABLE: [(&str, &str); 99] = [
    (":authority", ""),
    (":path", "/"),
    ("age", "0"),
    ("content-disposition", ""),
    ("content-length", "0"),
    ("cookie", ""),
    ("date", ""),
    ("etag", ""),
    ("if-modified-since", ""),
    ("if-none-match", ""),
    ("last-modified", ""),
    ("link", ""),
    ("location", ""),
    ("referer", ""),
    ("set-cookie", ""),
    (":method", "CONNECT"),
    (":method", "DELETE"),
    (":method", "GET"),
    (":method", "HEAD"),
    (":method", "OPTIONS"),
    (":method", "POST"),
    (":method", "PUT"),
    (":scheme", "http"),
    (":scheme", "https"),
    (":status", "103"),
    (":status", "200"),
    (":status", "304"),
    (":status", "404"),
    (":status", "503"),
    ("accept", "*/*"),
    ("accept", "application/dns-message"),
    ("accept-encoding", "gzip, deflate, br"),
    ("accept-ranges", "bytes"),
    ("access-control-allow-headers", "cache-control"),
    ("access-control-allow-headers", "content-type"),
    ("access-control-allow-origin", "*"),
    ("cache-control", "max-age=0"),
    ("cache-control", "max-age=2592000"),
    ("cache-control", "max-age=604800"),
    ("cache-control", "no-cache"),
    ("cache-control", "no-store"),
    ("cache-control", "public, max-age=31536000"),
    ("content-encoding", "br"),
    ("content-encoding", "gzip"),
    ("content-type", "application/dns-message"),
    ("content-type", "application/javascript"),
    ("content-type", "application/json"),
    ("content-type", "application/x-www-form-urlencoded"),
    ("content-type", "image/gif"),
    ("content-type", "image/jpeg"),
    ("content-type", "image/png"),
    ("content-type", "text/css"),
    ("content-type", "text/html; charset=utf-8"),
    ("content-type", "text/plain"),
    ("content-type", "text/plain;charset=utf-8"),
    ("range", "bytes=0-"),
    ("strict-transport-security", "max-age=31536000"),
    ("strict-transport-security", "max-age=31536000; includesubdomains"),
    ("strict-transport-security", "max-age=31536000; includesubdomains; preload"),
    ("vary", "accept-encoding"),
    ("vary", "origin"),
    ("x-content-type-options", "nosniff"),
    ("x-xss-protection", "1; mode=block"),
    (":status", "100"),
    (":status", "204"),
    (":status", "206"),
    (":status", "302"),
    (":status", "400"),
    (":status", "403"),
    (":status", "421"),
    (":status", "425"),
    (":status", "500"),
    ("accept-language", ""),
    ("access-control-allow-credentials", "FALSE"),
    ("access-control-allow-credentials", "TRUE"),
    ("access-control-allow-headers", "*"),
    ("access-control-allow-methods", "get"),
    ("access-control-allow-methods", "get, post, options"),
    ("access-control-allow-methods", "options"),
    ("access-control-expose-headers", "content-length"),
    ("access-control-request-headers", "content-type"),
    ("access-control-request-method", "get"),
    ("access-control-request-method", "post"),
    ("alt-svc", "clear"),
    ("authorization", ""),
    ("content-security-policy", "script-src 'none'; object-src 'none'; base-uri 'none'"),
    ("early-data", "1"),
    ("expect-ct", ""),
    ("forwarded", ""),
    ("if-range", ""),
    ("origin", ""),
    ("purpose", "prefetch"),
    ("server", ""),
    ("timing-allow-origin", "*"),
    ("upgrade-insecure-requests", "1"),
    ("user-agent", ""),
    ("x-forwarded-for", ""),
    ("x-frame-options", "deny"),
    ("x-frame-options", "sameorigin"),
];
