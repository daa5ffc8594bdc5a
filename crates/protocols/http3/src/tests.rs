//! The error cases that RFC 9114 and RFC 9204 make a server detect, and seeded property tests.

use std::task::Poll;

use evenkeel_http2::FieldList;
use evenkeel_types::{Reason, SplitMix64};

use crate::frame::{take_varint, write_numbers, write_varint};
use crate::*;

mod dynamic_table;

/// Delivers its bytes in pieces of random sizes, with pauses.
struct Pieces<'b> {
    bytes: &'b [u8],
    end: Input,
    random: SplitMix64,
}

impl StreamInput for Pieces<'_> {
    fn read(&mut self, space: &mut [u8]) -> Input {
        if self.bytes.is_empty() {
            return self.end;
        }
        match ((self.random.next_u64() % 8) as usize).min(space.len()).min(self.bytes.len()) {
            0 => Input::Pending,
            length => {
                space[..length].copy_from_slice(self.bytes.split_off(..length).unwrap());
                Input::Data(length)
            }
        }
    }
}

const GET: &str = ":method=GET :scheme=https :authority=a :path=/";
const CONTROL: &[u8] = &[0, 4, 0];
/// A frame of a type that is reserved to be ignored.
const GREASE: &[u8] = &[0x21, 2, 7, 7];

fn headers(fields: &str) -> Vec<u8> {
    let mut out = Vec::new();
    let pairs = fields.split(' ').filter_map(|field| field.split_once('='));
    write_fields(
        &mut out,
        &mut EncoderTable::default(),
        None,
        pairs.map(|(name, value)| (name.as_bytes(), value.as_bytes())),
    );
    out
}

fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
    let mut out = vec![kind];
    write_varint(&mut out, payload.len() as u64);
    [&out, payload].concat()
}

/// The body and the trailers.
fn read_request(bytes: &[u8], seed: u64) -> Result<String, Error> {
    let input = &mut Pieces { bytes, end: Input::End, random: SplitMix64::new(seed) };
    let session = &mut Session::new(1_000, 100);
    let (mut reader, mut list, mut text) =
        (RequestReader::default(), FieldList::default(), String::new());
    while reader.poll_head(input, session)?.is_pending() {}
    if reader.head(&mut list, session)?.is_none() {
        return Ok("too large".to_owned());
    }
    loop {
        let mut space = [0; 5];
        match reader.poll_body(input, session, &mut space)? {
            Poll::Pending => {}
            Poll::Ready(BodyPart::Data(read)) => {
                text.push_str(&String::from_utf8_lossy(&space[..read]));
            }
            Poll::Ready(BodyPart::Trailers) => {
                return Ok(format!("{text}+{}", reader.trailers(&mut list, session)?.count()));
            }
            Poll::Ready(BodyPart::End) => return Ok(text),
        }
    }
}

fn read_streams(streams: &[&[u8]], end: Input, seed: u64) -> Result<(), Error> {
    let mut session = Session::new(1_000, 100);
    for (id, bytes) in streams.iter().enumerate() {
        let input = &mut Pieces { bytes, end, random: SplitMix64::new(seed) };
        while session.read_unidirectional(id as u64, input)? && !input.bytes.is_empty() {}
    }
    Ok(())
}

#[test]
fn request_streams_are_read_or_rejected() {
    let (get, data, trailers) = (headers(GET), frame(0, b"payload"), headers("x=1"));
    let sized = |length: u8| headers(&format!("{GET} content-length={length}"));
    let section = |bytes: &[u8]| frame(1, bytes);
    let cases: Vec<(Vec<u8>, Result<&str, Code>)> = vec![
        (
            [GREASE, &get, GREASE, &data, &frame(0, b""), &data, &trailers, GREASE].concat(),
            Ok("payloadpayload+1"),
        ),
        ([&sized(7)[..], &data].concat(), Ok("payload")),
        (headers(&format!("{GET} x={}", "y".repeat(1_000))), Ok("too large")),
        (section(&[[0, 0].as_slice(), &[0xd1; 100]].concat()), Ok("too large")),
        (Vec::new(), Err(Code::RequestIncomplete)),
        (data.clone(), Err(Code::FrameUnexpected)),
        ([&get[..], &trailers, &data].concat(), Err(Code::FrameUnexpected)),
        ([&get[..], &trailers, &trailers].concat(), Err(Code::FrameUnexpected)),
        (get[..get.len() - 1].to_vec(), Err(Code::Frame)),
        ([&get[..], &[0]].concat(), Err(Code::Frame)),
        ([&get[..], &[0x40]].concat(), Err(Code::Frame)),
        ([&get[..], &data[..4]].concat(), Err(Code::Frame)),
        ([&sized(6)[..], &data].concat(), Err(Code::Message)),
        ([&sized(8)[..], &data].concat(), Err(Code::Message)),
        ([&get[..], &headers(":path=/")].concat(), Err(Code::Message)),
        (headers(":method=GET :scheme=https :authority=a"), Err(Code::Message)),
        (
            headers(":method=CONNECT :protocol=websocket :scheme=https :authority=a :path=/"),
            Err(Code::Message),
        ),
        (section(&[0, 0, 0xd1, 0xd7, 0xc1, 0x21, b'X', 0]), Err(Code::Message)),
    ];
    let malformed = [
        ":path=/",
        ":status=200",
        ":other=1",
        "x=1 :authority=a",
        "connection=close",
        "te=gzip",
        "x=\n",
        "content-length=x",
    ];
    let malformed = malformed.map(|field| (headers(&format!("{GET} {field}")), Err(Code::Message)));
    let forbidden = [2, 3, 4, 5, 6, 7, 8, 9, 13]
        .map(|kind| ([&get[..], &frame(kind, &[0])].concat(), Err(Code::FrameUnexpected)));
    // No prefix, a required insert count, a negative base, four kinds of dynamic references, a static
    // index beyond the table, a truncated string, and invalid padding of a Huffman code.
    let undecodable: [&[u8]; 10] = [
        &[],
        &[1, 0],
        &[0, 0x80],
        &[0, 0, 0x80],
        &[0, 0, 0x10],
        &[0, 0, 0x40, 0],
        &[0, 0, 0, 0],
        &[0, 0, 0xff, 36],
        &[0, 0, 0x51, 2, b'/'],
        &[0, 0, 0x51, 0x81, 0],
    ];
    let undecodable = undecodable.map(|bytes| (section(bytes), Err(Code::QpackDecompression)));
    for (bytes, expected) in cases.into_iter().chain(malformed).chain(forbidden).chain(undecodable)
    {
        for seed in 0..20 {
            assert_eq!(
                read_request(&bytes, seed).as_deref().map_err(|error| error.code),
                expected,
                "{bytes:x?}, seed {seed}"
            );
        }
    }
}

#[test]
fn unidirectional_streams_are_read_or_rejected() {
    let control = |frames: &[&[u8]]| [&[CONTROL], frames].concat().concat();
    let settings = |numbers: &[u64]| {
        let mut out = vec![0];
        write_numbers(&mut out, 4, numbers);
        out
    };
    let cases: Vec<(Vec<Vec<u8>>, Option<Code>)> = vec![
        (
            vec![
                control(&[GREASE, &[7, 1, 8], &[7, 1, 4], &[13, 1, 1], &[13, 1, 1]]),
                vec![2, 0x20],
                vec![3, 0x44, 0x7f, 0x80, 1],
                vec![0x21, 0],
                vec![0x21],
            ],
            None,
        ),
        (vec![settings(&[1, 4_096, 6, 100, 7, 16, 0x21, 0])], None),
        (vec![control(&[]), control(&[])], Some(Code::StreamCreation)),
        (vec![vec![2], vec![2]], Some(Code::StreamCreation)),
        (vec![vec![3], vec![3]], Some(Code::StreamCreation)),
        (vec![vec![1, 0]], Some(Code::StreamCreation)),
        (vec![vec![0, 7, 1, 0]], Some(Code::MissingSettings)),
        (vec![[&[0], GREASE].concat()], Some(Code::MissingSettings)),
        (vec![settings(&[6, 1, 6, 1])], Some(Code::Settings)),
        (vec![settings(&[4, 1])], Some(Code::Settings)),
        (vec![settings(&[6])], Some(Code::Frame)),
        (vec![vec![0, 4, 0x7f, 0xff]], Some(Code::ExcessiveLoad)),
        (vec![control(&[&[7, 2, 0, 0]])], Some(Code::Frame)),
        (vec![control(&[&[7, 0]])], Some(Code::Frame)),
        (vec![control(&[&[7, 1, 4], &[7, 1, 8]])], Some(Code::Id)),
        (vec![control(&[&[13, 1, 2], &[13, 1, 1]])], Some(Code::Id)),
        (vec![control(&[&[3, 1, 0]])], Some(Code::Id)),
        (vec![control(&[b"\x80\x0f\x07\0\x04\x08u=1"])], None),
        (vec![control(&[b"\x80\x0f\x07\0\x01\x02"])], Some(Code::Id)),
        (vec![control(&[b"\x80\x0f\x07\0\0"])], Some(Code::Frame)),
        (vec![vec![2, 0x21]], Some(Code::QpackEncoderStream)),
        (vec![vec![2, 0xc0, 0]], Some(Code::QpackEncoderStream)),
        (vec![vec![2, 0]], Some(Code::QpackEncoderStream)),
        (vec![vec![3, 0x80]], Some(Code::QpackDecoderStream)),
        (vec![vec![3, 1]], Some(Code::QpackDecoderStream)),
        (vec![[[3, 0x7f].as_slice(), &[0x80; 9]].concat()], Some(Code::QpackDecoderStream)),
    ];
    let forbidden = [0, 1, 2, 4, 5, 6, 8, 9]
        .map(|kind| (vec![control(&[&[kind, 0]])], Some(Code::FrameUnexpected)));
    for (streams, expected) in cases.into_iter().chain(forbidden) {
        let streams: Vec<_> = streams.iter().map(Vec::as_slice).collect();
        for seed in 0..20 {
            assert_eq!(
                read_streams(&streams, Input::Pending, seed).err().map(|error| error.code),
                expected,
                "{streams:x?}, seed {seed}"
            );
        }
    }
    for end in [Input::End, Input::Reset] {
        for critical in [CONTROL, &[2], &[3]] {
            assert_eq!(read_streams(&[critical], end, 1), Err(Code::ClosedCriticalStream.into()));
        }
        assert_eq!(read_streams(&[&[], &[0x40], &[0x21]], end, 1), Ok(()));
    }
}

#[test]
fn floods_close_the_connection() {
    let flood = |reason| Error { code: Code::ExcessiveLoad, reason };
    let repeated = |first: &[u8], unit: &[u8]| [first, &unit.repeat(2_000)].concat();
    for (stream, reason) in [
        (repeated(CONTROL, GREASE), Reason::FrameFlood),
        (repeated(CONTROL, &[13, 1, 0]), Reason::FrameFlood),
        (repeated(CONTROL, &[0x80, 0x0f, 0x07, 0, 1, 0]), Reason::PriorityFlood),
        (repeated(&[2], &[0x20]), Reason::FrameFlood),
        (repeated(&[3], &[0x40]), Reason::FrameFlood),
        (
            [CONTROL, &[0x21, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff]].concat(),
            Reason::FrameFlood,
        ),
    ] {
        assert_eq!(read_streams(&[&stream], Input::Pending, 1), Err(flood(reason)));
    }
    assert_eq!(read_request(&repeated(&headers(GET), &[0, 0]), 1), Err(flood(Reason::DataFlood)));
}

#[test]
fn random_fields_and_integers_survive_encoding() {
    let mut random = SplitMix64::new(9_114);
    let mut list = FieldList::default();
    for _ in 0..2_000 {
        let mut below = |limit: u64| random.next_u64() % limit;
        let fields: Vec<(&[u8], Vec<u8>)> = (0..below(6))
            .map(|_| {
                let name = ["content-type", "Vary", "x", "x-with-a-longer-name"][below(4) as usize]
                    .as_bytes();
                let value = if below(3) == 0 {
                    b"origin".to_vec()
                } else {
                    (0..below(300)).map(|_| below(256) as u8).collect()
                };
                (name, value)
            })
            .collect();
        let status = 100 + below(500) as u16;
        let mut out = Vec::new();
        write_fields(
            &mut out,
            &mut EncoderTable::default(),
            Some(status),
            fields.iter().map(|(name, value)| (*name, value.as_slice())),
        );
        let mut section = &out[1..];
        assert_eq!(take_varint(&mut section), Some(section.len() as u64));
        let mut decoded = decode_fields(section, &mut list, 10_000).unwrap().unwrap();
        assert_eq!(decoded.next(), Some((&b":status"[..], status.to_string().as_bytes())));
        assert!(
            decoded.map(|(name, value)| (name.to_vec(), value)).eq(fields
                .iter()
                .map(|(name, value)| (name.to_ascii_lowercase(), value.as_slice())))
        );

        let number = random.next_u64() >> (2 + random.next_u64() % 62);
        out.clear();
        write_varint(&mut out, number);
        assert_eq!(take_varint(&mut out.as_slice()), Some(number));
    }
}

#[test]
fn damaged_streams_give_one_result_however_they_are_divided() {
    let mut random = SplitMix64::new(9_204);
    let request = [
        &headers(&format!("{GET} content-length=7"))[..],
        GREASE,
        &frame(0, b"payload"),
        &headers("x=1"),
    ]
    .concat();
    for _ in 0..20_000 {
        let mut bytes = request.clone();
        for _ in 0..=random.next_u64() % 3 {
            let at = random.next_u64() as usize % bytes.len();
            bytes[at] = random.next_u64() as u8 & 0x7f;
        }
        let seed = random.next_u64();
        assert_eq!(read_request(&bytes, seed), read_request(&bytes, !seed), "{bytes:x?}");
    }
}

#[test]
fn long_values_are_huffman_coded() {
    let policy = "script-src https://static.example.com; ".repeat(36);
    let mut out = Vec::new();
    write_fields(
        &mut out,
        &mut EncoderTable::default(),
        None,
        [(&b"content-security-policy"[..], policy.as_bytes())].into_iter(),
    );
    assert!(out.len() < policy.len() * 4 / 5, "{}", out.len());

    let mut list = FieldList::default();
    let mut section = &out[1..];
    take_varint(&mut section).unwrap();
    let mut decoded = decode_fields(section, &mut list, 10_000).unwrap().unwrap();
    assert_eq!(decoded.next().unwrap().1, policy.as_bytes());
}
