#![allow(clippy::disallowed_methods, reason = "a test may look at the world")]

use proptest::prelude::*;

use super::*;

const START: Duration = Duration::ZERO;

fn frame(kind: u8, flags: u8, stream: u8, payload: usize) -> Vec<u8> {
    let mut bytes =
        vec![(payload >> 16) as u8, (payload >> 8) as u8, payload as u8, kind, flags, 0, 0, 0, stream];
    bytes.resize(9 + payload, 0x7f);
    bytes
}

fn ping() -> Vec<u8> {
    frame(PING, 0, 0, 8)
}

/// A connection with an upload in progress.
fn begun() -> FrameMeter {
    let mut meter = FrameMeter::default();
    let greeting = [&PREFACE[..], &frame(SETTINGS, 0, 0, 0), &frame(HEADERS, 4, 1, 9)].concat();
    meter.see(&greeting, START).unwrap();
    meter
}

#[test]
fn each_flood_has_its_name_and_its_bound() {
    let more = [frame(HEADERS, 1, 3, 9), frame(CONTINUATION, 0, 3, 9).repeat(5)].concat();
    for (bytes, bound, reason) in [
        (ping(), 100, Reason::PingFlood),
        // The connection preface counts as one.
        (frame(SETTINGS, 0, 0, 6), 49, Reason::SettingsFlood),
        (frame(PRIORITY, 0, 1, 5), 300, Reason::PriorityFlood),
        (frame(WINDOW_UPDATE, 0, 0, 4), 1000, Reason::WindowFlood),
        (frame(0x10, 0, 0, 20), 50, Reason::FrameFlood),
        ([more, frame(CONTINUATION, 0, 3, 9)].concat(), 0, Reason::ContinuationFlood),
        (frame(DATA, 0, 1, 0), 100, Reason::DataFlood),
    ] {
        let mut meter = begun();
        let seen = (0..2000).find_map(|count| Some((count, meter.see(&bytes, START).err()?)));
        let (count, fault) = seen.unwrap();
        assert_eq!((count, fault.reason, fault.code), (bound, reason, ErrorCode::EnhanceYourCalm));
    }
    let mut meter = begun();
    let given_up = (0..2000).find_map(|count| Some((count, meter.given_up(START).err()?)));
    assert_eq!(given_up, Some((100, Reason::ResetFlood)));
}

#[test]
fn fields_of_every_form_are_counted_wherever_they_are_cut() {
    let long = [&[0x0f, 0x11, 0xff, 0x81, 0x01][..], &[0xbe; 256]].concat();
    let forms: [&[u8]; 7] = [
        b"\xbe",
        b"\xff\x80\x01",
        b"\x3f\xe1\x1f",
        b"\x40\x01a\x02bc",
        b"\x7f\x00\x00",
        b"\x10\x00\x81x",
        &long,
    ];
    let with = |kind, flags, stream, payload: &[u8]| {
        [&frame(kind, flags, stream, payload.len())[..9], payload].concat()
    };
    for cut in 0..300 {
        let mut meter = begun();
        let mut see = |stream, count: usize| {
            let fields = [forms.concat(), vec![0xbe; count - forms.len()]].concat();
            // Neither the priority nor the padding is a field.
            let first = [&[3, 0, 0, 0, 0, 9], &fields[..cut], &[0; 3]].concat();
            let bytes =
                [with(HEADERS, 8 | 32, stream, &first), with(CONTINUATION, 4, stream, &fields[cut..])]
                    .concat();
            bytes
                .chunks(1 + cut % 23)
                .try_for_each(|piece| meter.see(piece, START))
                .map_err(|fault| fault.reason)
        };
        let seen = [see(3, MOST_FIELDS), see(5, MOST_FIELDS), see(7, MOST_FIELDS + 1)];
        assert_eq!(seen, [Ok(()), Ok(()), Err(Reason::HeaderFlood)], "cut at {cut}");
    }
}

#[test]
fn what_connections_are_for_is_not_counted() {
    let mut meter = begun();
    assert!(!meter.is_settled());
    for _ in 0..10_000 {
        for (kind, flags, stream, length) in [(DATA, 0, 1, 9), (SETTINGS, ACK, 0, 0), (PING, ACK, 0, 8)] {
            meter.see(&frame(kind, flags, stream, length), START).unwrap();
        }
    }
    assert!(!meter.is_strained() && meter.is_settled());
}

#[test]
fn a_fault_is_told_with_its_place() {
    let mut meter = begun();
    let fine = [ping(), frame(DATA, 0, 1, 5)].concat();
    let bytes = [&fine[..], &frame(PING, 0, 0, 7), &ping()].concat();
    let fault = FrameFault { at: fine.len(), reason: Reason::BadFrame, code: ErrorCode::FrameSize };
    assert_eq!(meter.see(&bytes, START), Err(fault));
    // If the frame began in earlier bytes, the position is 0. All settings of a frame are checked.
    let mut settings = frame(SETTINGS, 0, 0, 18);
    settings[9 + 12..9 + 16].copy_from_slice(&[0, 4, 0x80, 0]);
    let mut meter = begun();
    meter.see(&settings[..20], START).unwrap();
    let fault = FrameFault { at: 0, reason: Reason::BadFrame, code: ErrorCode::FlowControl };
    assert_eq!(meter.see(&settings[20..], START), Err(fault));
}

#[test]
fn time_and_answers_give_back_what_was_used() {
    let mut meter = begun();
    meter.see(&ping().repeat(80), START).unwrap();
    assert!(meter.is_strained());
    (0..80).for_each(|_| meter.answered(50));
    assert!(!meter.is_strained());
    for second in 1..100 {
        // Ten a second are always fine, and unused allowances do not add up.
        meter.see(&ping().repeat(10), Duration::from_secs(second)).unwrap();
    }
    meter.see(&ping().repeat(100), Duration::from_secs(1000)).unwrap();
    let fault = meter.see(&ping(), Duration::from_secs(1000)).unwrap_err();
    assert_eq!(fault.reason, Reason::PingFlood);
}

#[test]
fn every_other_request_may_be_cancelled() {
    let mut meter = begun();
    for _ in 0..1000 {
        meter.completed();
        meter.given_up(START).unwrap();
    }
    let given_up = (0..2000).find_map(|count| Some((count, meter.given_up(START).err()?)));
    assert_eq!(given_up, Some((99, Reason::ResetFlood)), "answers do not allow more at once");
}

#[test]
fn all_of_a_download_may_be_acknowledged_at_once() {
    let mut meter = begun();
    let update = frame(WINDOW_UPDATE, 0, 0, 4);
    for _ in 0..1024 {
        meter.answered(16 * 1024);
    }
    let due = 2 * 1024 * 4;
    meter.see(&update.repeat(due), Duration::from_secs(1)).unwrap();
    assert!(!meter.is_strained());
    meter.see(&update.repeat(1000), Duration::from_secs(1)).unwrap();
    let fault = meter.see(&update, Duration::from_secs(1)).unwrap_err();
    assert_eq!(fault.reason, Reason::WindowFlood);
}

proptest! {
    /// Splitting the bytes makes no difference, whatever they are.
    #[test]
    fn pieces_are_counted_like_the_whole(
        frames in prop::collection::vec((0_u8..12, any::<u8>(), 0_u8..6, 0_usize..40), 0..120),
        cuts in prop::collection::vec(1_usize..30, 1..20),
    ) {
        let frames = frames.iter().flat_map(|f| frame(f.0, f.1, f.2, f.3)).collect();
        let bytes = [PREFACE.to_vec(), frame(SETTINGS, 0, 0, 6), frames].concat();
        let (mut whole, mut cut) = (FrameMeter::default(), FrameMeter::default());
        let what = |fault: FrameFault| (fault.reason, fault.code);
        let expected = whole.see(&bytes, START).map_err(what);
        let (mut rest, mut seen) = (&bytes[..], Ok(()));
        for size in cuts.iter().cycle() {
            let (piece, behind) = rest.split_at(rest.len().min(*size));
            if piece.is_empty() || seen.is_err() {
                break;
            }
            seen = cut.see(piece, START).map_err(what);
            rest = behind;
        }
        prop_assert_eq!(seen, expected);
        prop_assert_eq!(cut.left, whole.left);
    }
}
