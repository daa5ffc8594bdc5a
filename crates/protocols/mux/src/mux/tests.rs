//! Tests of both sides against each other and against hostile peers. Long random exchanges are in
//! `simulation`, and rates and delays in `sharing`.

use super::*;
use crate::frame::FIN;

mod line;
mod sharing;
mod simulation;

const START: Duration = Duration::from_secs(1000);
const ACCEPTING: MuxLimits = MuxLimits {
    streams: 1024,
    unacknowledged: 256,
    accepted: 256,
    received_bytes: 8 * 1024 * 1024,
    queued_bytes: 256 * 1024,
    ping_after: Duration::from_secs(15),
    is_quiet_when_idle: false,
    ping_timeout: Duration::from_secs(10),
};

fn pair() -> (Mux, Mux) {
    (Mux::new(Role::Server, MuxLimits::default(), START), Mux::new(Role::Client, ACCEPTING, START))
}

/// Everything that is ready to be sent.
fn output(mux: &mut Mux) -> Vec<u8> {
    let mut out = Vec::new();
    mux.flush(&mut out, usize::MAX);
    out
}

fn pass(from: &mut Mux, to: &mut Mux) -> Result<(), Reason> {
    to.feed(&output(from), START)
}

fn read(mux: &mut Mux, id: StreamId) -> Result<Vec<u8>, Reason> {
    let mut space = vec![0; 1 << 20];
    let mut bytes = Vec::new();
    while let ReadOutcome::Bytes(count) = mux.read(id, &mut space)? {
        bytes.extend_from_slice(&space[..count]);
    }
    Ok(bytes)
}

fn events(mux: &mut Mux) -> Vec<(u32, bool, bool)> {
    std::iter::from_fn(|| mux.next_event()).map(|e| (e.stream.0, e.readable, e.writable)).collect()
}

fn frame(kind: FrameType, flags: u16, stream: u32, length: u32) -> Vec<u8> {
    let mut out = Vec::new();
    Frame { kind, flags, stream, length }.write(&mut out);
    out
}

#[test]
fn request_and_response_take_three_frames() {
    let (mut server, mut client) = pair();
    let id = server.open().unwrap();
    assert!(!server.has_output(), "nothing to say yet");
    assert_eq!(server.write(id, b"question"), Ok(8));
    assert_eq!(server.read(id, &mut [0; 8]), Ok(ReadOutcome::Empty));
    assert_eq!(output(&mut server), [&frame(FrameType::Data, SYN, 2, 8)[..], b"question"].concat());

    client.feed(&[&frame(FrameType::Data, SYN, 2, 8)[..], b"question"].concat(), START).unwrap();
    let theirs = client.accept().unwrap();
    assert_eq!((theirs, client.accept()), (id, None));
    assert_eq!(read(&mut client, theirs).unwrap(), b"question");
    client.write(theirs, b"answer").unwrap();
    client.finish(theirs);
    let response =
        [&frame(FrameType::Data, ACK, 2, 6)[..], b"answer", &frame(FrameType::Window, FIN, 2, 0)]
            .concat();
    assert_eq!(output(&mut client), response);

    server.feed(&response, START).unwrap();
    assert_eq!(events(&mut server), [(2, true, false)]);
    assert_eq!(server.read(id, &mut [0; 8]), Ok(ReadOutcome::Bytes(6)));
    assert_eq!(server.read(id, &mut [0; 8]), Ok(ReadOutcome::End));
    server.close(id);
    pass(&mut server, &mut client).unwrap();
    assert_eq!(client.read(theirs, &mut [0; 8]), Ok(ReadOutcome::End));
    client.close(theirs);
    assert_eq!((server.streams(), client.streams()), (0, 0));
    assert!(!server.has_output() && !client.has_output(), "both know that it is over");
}

#[test]
fn first_read_opens_the_stream() {
    let (mut server, mut client) = pair();
    let id = server.open().unwrap();
    assert_eq!(server.read(id, &mut [0]), Ok(ReadOutcome::Empty));
    assert_eq!(output(&mut server), frame(FrameType::Window, SYN, 2, 0));
    client.feed(&frame(FrameType::Window, SYN, 2, 0), START).unwrap();
    let theirs = client.accept().unwrap();
    assert_eq!(output(&mut client), [], "nobody has looked at it");
    assert_eq!(client.read(theirs, &mut [0]), Ok(ReadOutcome::Empty));
    assert_eq!(output(&mut client), frame(FrameType::Window, ACK, 2, 0));
    client.write(theirs, b"220 ready").unwrap();
    pass(&mut client, &mut server).unwrap();
    assert_eq!(read(&mut server, id).unwrap(), b"220 ready");
}

#[test]
fn slow_reader_blocks_only_its_own_writer() {
    let (mut server, mut client) = pair();
    let [slow, fast] = [(); 2].map(|()| server.open().unwrap());
    let mut sent = 0;
    let piece = [7; 10_000];
    loop {
        match server.write(slow, &piece).unwrap() {
            0 if !server.has_output() => break,
            taken => sent += taken,
        }
        pass(&mut server, &mut client).unwrap();
    }
    assert_eq!(sent, MuxLimits::WINDOW as usize);
    assert_eq!(events(&mut server), []);
    assert_eq!(server.write(fast, b"still"), Ok(5));
    pass(&mut server, &mut client).unwrap();
    let theirs = [client.accept().unwrap(), client.accept().unwrap()];
    assert_eq!(read(&mut client, theirs[1]).unwrap(), b"still");
    // The window grows once half of it was read.
    let mut space = vec![0; MuxLimits::WINDOW as usize / 2];
    assert_eq!(client.read(theirs[0], &mut space[1..]), Ok(ReadOutcome::Bytes(space.len() - 1)));
    pass(&mut client, &mut server).unwrap();
    assert_eq!(events(&mut server), []);
    assert_eq!(client.read(theirs[0], &mut space[..1]), Ok(ReadOutcome::Bytes(1)));
    pass(&mut client, &mut server).unwrap();
    assert_eq!(events(&mut server), [(2, false, true)]);
}

#[test]
fn a_full_tunnel_gives_small_windows_and_stops_no_stream() {
    let (mut server, mut client) = pair();
    client.set_low_memory(true);
    let id = server.open().unwrap();
    let mut sent = 0;
    let mut max = 0;
    let mut space = vec![0; 3000];
    let mut theirs = None;
    for _ in 0..2000 {
        sent += server.write(id, &[1; 5000]).unwrap();
        pass(&mut server, &mut client).unwrap();
        theirs = theirs.or_else(|| client.accept());
        client.read(theirs.unwrap(), &mut space).unwrap();
        pass(&mut client, &mut server).unwrap();
        if sent > 1 << 20 {
            max = max.max(client.received_bytes);
        }
    }
    assert!(sent > 5_000_000, "{sent}");
    assert!(max <= MuxLimits::MIN_WINDOW as usize, "{max}");
}

#[test]
fn reset_stream_never_ends_cleanly() {
    let (mut server, mut client) = pair();
    let id = server.open().unwrap();
    server.write(id, b"x").unwrap();
    pass(&mut server, &mut client).unwrap();
    let theirs = client.accept().unwrap();
    client.write(theirs, b"half an ans").unwrap();
    pass(&mut client, &mut server).unwrap();
    client.write(theirs, b"wer").unwrap();
    client.reset(theirs);
    pass(&mut client, &mut server).unwrap();
    assert_eq!(events(&mut server), [(2, true, true)], "even those who did not wait");
    assert!(server.is_broken(id) && server.is_stale(id) && !server.is_unread(id));
    assert_eq!(server.write(id, b"x"), Err(Reason::StreamReset));
    let mut space = [0; 64];
    assert_eq!(
        server.read(id, &mut space),
        Ok(ReadOutcome::Bytes(11)),
        "what came before can be used"
    );
    assert_eq!(server.read(id, &mut space), Err(Reason::StreamReset));
    server.reset(id);
    assert_eq!((server.streams(), server.has_output()), (0, false));

    // The same if the whole tunnel breaks.
    let [open, finished] = [(); 2].map(|()| server.open().unwrap());
    server.write(open, b"x").unwrap();
    server.write(finished, b"x").unwrap();
    pass(&mut server, &mut client).unwrap();
    let theirs = [client.accept().unwrap(), client.accept().unwrap()];
    client.finish(theirs[1]);
    pass(&mut client, &mut server).unwrap();
    server.fail(Reason::TunnelLost);
    assert_eq!(events(&mut server).len(), 2);
    assert_eq!(server.read(open, &mut space), Err(Reason::TunnelLost));
    assert_eq!(server.read(finished, &mut space), Ok(ReadOutcome::End), "this one was complete");
    assert_eq!(server.write(open, b"x"), Err(Reason::TunnelLost));
    assert_eq!(server.open(), Err(Reason::TunnelLost));
    server.reset(open);
    server.close(finished);
    assert_eq!((server.streams(), output(&mut server)), (0, vec![]));
}

#[test]
fn unread_means_the_peer_never_accepted() {
    let (mut server, mut client) = pair();
    let ids = [(); 4].map(|()| server.open().unwrap());
    assert!(ids.iter().all(|id| server.is_unread(*id)), "not even sent");
    for id in ids {
        server.write(id, b"POST").unwrap();
    }
    pass(&mut server, &mut client).unwrap();
    assert!(!ids.iter().any(|id| server.is_unread(*id)), "who knows");
    let theirs = [client.accept().unwrap(), client.accept().unwrap()];
    client.read(theirs[0], &mut [0]).unwrap();
    theirs.into_iter().for_each(|id| client.reset(id));
    pass(&mut client, &mut server).unwrap();
    assert!(server.is_broken(ids[0]) && !server.is_unread(ids[0]), "read, then reset");
    assert!(server.is_broken(ids[1]) && server.is_unread(ids[1]), "accepted, but never read");
    server.feed(&frame(FrameType::Window, RST, 6, 0), START).unwrap();
    assert!(server.is_unread(ids[2]), "refused");
    server.fail(Reason::TunnelLost);
    assert!(!server.is_unread(ids[3]), "lost without a trace");

    // A peer that has sent GoAway still accepts streams that cross it in flight.
    let (mut server, mut client) = pair();
    let id = server.open().unwrap();
    server.write(id, b"POST").unwrap();
    client.go_away(GoAwayCode::Normal);
    pass(&mut server, &mut client).unwrap();
    assert_eq!(client.accept(), Some(id));
    pass(&mut client, &mut server).unwrap();
    assert!(server.is_retired() && server.open_after_go_away().is_ok());
    assert_eq!(server.open(), Err(Reason::TunnelRetired));
}

#[test]
fn closed_stream_still_delivers_written_data() {
    let (mut server, mut client) = pair();
    let id = server.open().unwrap();
    let text = vec![3; 40_000];
    assert_eq!(server.write(id, &text), Ok(text.len()));
    server.close(id);
    pass(&mut server, &mut client).unwrap();
    assert_eq!(server.streams(), 0);
    let theirs = client.accept().unwrap();
    assert_eq!(read(&mut client, theirs).unwrap(), text);
    assert_eq!(client.read(theirs, &mut [0]), Ok(ReadOutcome::End));
    client.write(theirs, b"nobody reads this").unwrap();
    pass(&mut client, &mut server).unwrap();
    pass(&mut server, &mut client).unwrap();
    assert_eq!(client.write(theirs, b"x"), Err(Reason::StreamReset));

    let unused = server.open().unwrap();
    server.close(unused);
    let unused = server.open().unwrap();
    server.reset(unused);
    assert_eq!((server.streams(), output(&mut server)), (0, vec![]), "the peer never knew them");
}

#[test]
fn control_frames_go_first_then_streams_round_robin() {
    let (mut server, _) = pair();
    let ids = [(); 3].map(|()| server.open().unwrap());
    for id in ids {
        server.write(id, &[0; 20_000]).unwrap();
    }
    server.ping(START);
    let mut out = Vec::new();
    let mut seen = Vec::new();
    while server.has_output() {
        out.clear();
        server.flush(&mut out, 1);
        let header = Frame::read(*out.first_chunk().unwrap()).unwrap();
        seen.push((header.stream, header.length));
        if header.kind == FrameType::Ping {
            assert_eq!(out.len(), 12, "nothing begins beyond the limit");
        }
    }
    assert_eq!(seen, [(0, 1), (2, 16384), (4, 16384), (6, 16384), (2, 3616), (4, 3616), (6, 3616)]);
}

#[test]
fn large_shared_bytes_are_not_copied_but_small_ones_are() {
    let (mut server, _) = pair();
    let id = server.open().unwrap();
    let large = Bytes::from(vec![1; 32 * 1024]);
    let small = Bytes::from(vec![2; 100]);
    for bytes in [&small, &large, &small] {
        assert_eq!(server.write_shared(id, bytes), Ok(bytes.len()));
    }
    assert!(small.is_unique());
    let mut out = Vec::new();
    let mut apart = crate::SharedPayloads::default();
    server.flush_vectored(&mut out, &mut apart, usize::MAX);
    let slices: Vec<&[u8]> = apart.slices(&out, 0).collect();
    assert_eq!(
        slices.iter().map(|slice| slice.len()).collect::<Vec<_>>(),
        [124, 16384, 12, 16384, 112]
    );
    assert_eq!([slices[1].as_ptr(), slices[3].as_ptr()], [large.as_ptr(), large[16384..].as_ptr()]);
    server.flush_vectored(&mut out, &mut apart, usize::MAX);
    assert!(large.is_unique(), "what was sent is let go");
}

#[test]
fn bytes_passed_to_a_sink_extend_the_window_and_keep_their_order() {
    let (mut server, mut client) = pair();
    let id = server.open().unwrap();
    let mut taken = 0;
    let mut send = |client: &mut Mux, count: usize| {
        assert_eq!(server.write(id, &vec![7; count]), Ok(count));
        let takes = |_, bytes: &[u8]| {
            taken += bytes.len();
            true
        };
        client.feed_with(&output(&mut server), START, takes).unwrap();
        pass(client, &mut server).unwrap();
        taken
    };
    assert_eq!(send(&mut client, 2), 0, "nobody has accepted it");
    assert_eq!((client.accept(), client.read(id, &mut [0])), (Some(id), Ok(ReadOutcome::Bytes(1))));
    assert_eq!(send(&mut client, 2), 0, "a byte is still unread");
    assert_eq!(read(&mut client, id), Ok(vec![7; 3]));
    for round in 1..=20 {
        assert_eq!(send(&mut client, 50_000), round * 50_000);
    }
    assert_eq!((events(&mut client), read(&mut client, id)), (vec![], Ok(vec![])));
}

#[test]
fn small_messages_wait_for_more_only_while_more_come_and_only_briefly() {
    let after = |us| START + Duration::from_micros(us);
    let (mut server, _) = pair();
    let add = |mux: &mut Mux, count: usize| {
        let id = mux.open().unwrap();
        mux.write(id, &vec![0; count]).unwrap();
    };
    add(&mut server, 100);
    assert!(!server.should_batch(START), "a single one");
    add(&mut server, 100);
    assert!(server.should_batch(START));
    assert!(!server.should_batch(START), "no other has come");
    add(&mut server, 100);
    assert!(server.should_batch(after(249)));
    add(&mut server, 100);
    assert!(!server.should_batch(after(250)));

    let urgent: [&dyn Fn(&mut Mux); 2] =
        [&|mux| add(mux, 16 * 1024), &|mux| mux.go_away(GoAwayCode::Normal)];
    for hurry in urgent {
        output(&mut server);
        (0..2).for_each(|_| add(&mut server, 100));
        assert!(server.should_batch(after(1000)), "the time counts anew");
        add(&mut server, 100);
        hurry(&mut server);
        assert!(!server.should_batch(after(1000)));
    }
}

#[test]
fn streams_wait_until_the_peer_acknowledges_earlier_ones() {
    let limits = MuxLimits { streams: 700, ..MuxLimits::default() };
    let mut server = Mux::new(Role::Server, limits, START);
    let mut client = Mux::new(Role::Client, MuxLimits { accepted: 700, ..limits }, START);
    let ids: Vec<StreamId> = std::iter::from_fn(|| server.open().ok()).collect();
    assert_eq!((ids.len(), server.open()), (700, Err(Reason::TunnelFull)));
    for id in &ids {
        assert_eq!(server.write(*id, b"x"), Ok(1));
    }

    for (round, expected) in [&ids[..256], &ids[256..512], &ids[513..]].into_iter().enumerate() {
        pass(&mut server, &mut client).unwrap();
        assert!(!server.has_output());
        let accepted: Vec<_> = std::iter::from_fn(|| client.accept()).collect();
        assert_eq!(accepted, expected);
        if round == 1 {
            assert!(server.is_unread(ids[512]));
            server.reset(ids[512]);
        }
        for id in accepted {
            assert_eq!(client.read(id, &mut [0]), Ok(ReadOutcome::Bytes(1)));
        }
        pass(&mut client, &mut server).unwrap();
    }
}

#[test]
fn limits_queued_bytes() {
    let (mut server, mut client) = pair();
    let ids: Vec<StreamId> = (0..256).map(|_| server.open().unwrap()).collect();
    for id in &ids {
        server.read(*id, &mut [0]).unwrap();
    }
    pass(&mut server, &mut client).unwrap();
    while let Some(id) = client.accept() {
        client.read(id, &mut [0]).unwrap();
    }
    pass(&mut client, &mut server).unwrap();
    assert!(server.open().is_ok());

    let mut fill = || ids.iter().map(|id| server.write(*id, &[0; 100_000]).unwrap()).collect();
    let taken: Vec<usize> = fill();
    assert_eq!((taken[0], taken[255]), (64 * 1024, 16 * 1024), "each takes at least a frame");
    assert!(taken.iter().sum::<usize>() < 2 * MuxLimits::default().queued_bytes + 256 * 16 * 1024);
    assert_eq!(fill(), [0; 256]);
    assert_eq!(events(&mut server), []);
    output(&mut server);
    assert_eq!(events(&mut server).len(), 256, "nobody is forgotten");
}

#[test]
fn silence_triggers_a_ping_and_then_a_timeout() {
    let after = |seconds| START + Duration::from_secs(seconds);
    let (mut server, mut client) = pair();
    assert_eq!(server.poll(START), Ok(after(15)));
    assert_eq!(server.poll(after(14)), Ok(after(15)));
    assert_eq!(server.poll(after(15)), Ok(after(25)));
    client.feed(&output(&mut server), after(15)).unwrap();
    server.feed(&output(&mut client), after(16)).unwrap();
    assert_eq!(server.round_trip(), Some(Duration::from_secs(1)));
    assert_eq!(server.poll(after(25)), Ok(after(31)));
    let id = server.open().unwrap();
    assert_eq!(server.poll(after(31)), Ok(after(41)));
    server.feed(&frame(FrameType::Window, 0, 0, 0)[..5], after(40)).unwrap();
    assert_eq!(server.poll(after(41)), Ok(after(50)), "it is busy, and not gone");
    assert_eq!(server.poll(after(50)), Err(Reason::TunnelLost));
    assert_eq!(server.read(id, &mut [0]), Err(Reason::TunnelLost));
}

#[test]
fn local_stall_does_not_time_out_a_peer_that_responded() {
    let after = |seconds| START + Duration::from_secs(seconds);
    let (mut server, mut client) = pair();
    for pinged_at in [15, 75] {
        assert_eq!(server.poll(after(pinged_at)), Ok(after(pinged_at + 10)));
        client.feed(&output(&mut server), after(pinged_at)).unwrap();
        assert_eq!(
            server.poll(after(pinged_at + 45)),
            Ok(after(pinged_at + 46)),
            "the answer is still unread"
        );
        server.feed(&output(&mut client), after(pinged_at + 45)).unwrap();
        assert_eq!(server.poll(after(pinged_at + 46)), Ok(after(pinged_at + 60)));
    }
}

#[test]
fn local_stall_extends_the_ping_timeout_only_once() {
    let after = |ms| START + Duration::from_millis(ms);
    for (poll_at, end) in [(25_002, 25_004), (60_000, 61_000)] {
        let (mut server, _) = pair();
        assert_eq!(server.poll(after(15_000)), Ok(after(25_000)));
        assert_eq!(server.poll(after(poll_at)), Ok(after(end)));
        assert_eq!(server.poll(after(end - 1)), Ok(after(end)));
        assert_eq!(server.poll(after(end + 1)), Err(Reason::TunnelLost));
    }
}

#[test]
fn a_keep_alive_ping_that_the_peer_skipped_for_a_later_ping_does_not_time_out() {
    static BUDGET: WindowBudget = WindowBudget::new(0);
    let after = |seconds| START + Duration::from_secs(seconds);
    let (server, mut client) = pair();
    let mut server = server.with_budget(&BUDGET);
    assert_eq!(server.poll(after(15)), Ok(after(25)));
    let id = server.open().unwrap();
    server.write(id, b"x").unwrap();
    pass(&mut server, &mut client).unwrap();
    let pongs = output(&mut client);
    assert_eq!(pongs.len(), 12, "one pong for two pings");
    server.feed(&pongs, after(16)).unwrap();
    assert_eq!(server.poll(after(26)), Ok(after(31)));
}

#[test]
fn queues_at_most_one_pong() {
    let (mut server, _) = pair();
    for number in 0..100 {
        server.feed(&frame(FrameType::Ping, SYN, 0, number), START).unwrap();
    }
    assert_eq!(output(&mut server), frame(FrameType::Ping, ACK, 0, 99));
    server.feed(&frame(FrameType::Ping, SYN, 0, 7), START + Duration::from_secs(1)).unwrap();
}

#[test]
fn protocol_violations_get_go_away_and_a_reason() {
    let flood = |frame: Vec<u8>, times| frame.repeat(times);
    let data = |flags, stream, length| frame(FrameType::Data, flags, stream, length);
    let window = |flags, stream, length| frame(FrameType::Window, flags, stream, length);
    let cases: &[(&str, Vec<u8>, Reason)] = &[
        ("unknown version", [1; 12].to_vec(), Reason::BadFrame),
        ("unknown type", [0, 9, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0].to_vec(), Reason::BadFrame),
        ("more than the window", data(0, 2, MuxLimits::WINDOW + 1), Reason::WindowExceeded),
        ("the longest frame", data(0, 2, u32::MAX), Reason::WindowExceeded),
        (
            "the longest frame for a stream that is over",
            data(0, 4, u32::MAX),
            Reason::WindowExceeded,
        ),
        ("opens a stream", window(SYN, 1, 0), Reason::BadStream),
        ("opens ours", window(SYN, 2, 0), Reason::BadStream),
        ("opens the next of ours", window(SYN, 8, 0), Reason::BadStream),
        ("a stream that never was", data(0, 8, 1), Reason::BadStream),
        ("a stream it has not heard of", window(ACK, 6, 0), Reason::BadStream),
        ("stream 0", data(0, 0, 1), Reason::BadStream),
        ("data after the end", [window(FIN, 2, 0), data(0, 2, 1)].concat(), Reason::BadStream),
        ("endless pings", flood(frame(FrameType::Ping, SYN, 0, 1), 101), Reason::PingFlood),
        // The stream that is over excuses two frames.
        ("endless nothing", flood(data(0, 2, 0), 10_003), Reason::FrameFlood),
        ("endless zero windows", flood(window(0, 2, 0), 10_003), Reason::FrameFlood),
        (
            "endless data for nobody",
            flood([&data(0, 4, 1)[..], b"x"].concat(), 10_003),
            Reason::FrameFlood,
        ),
        ("it gives up", frame(FrameType::GoAway, 0, 0, 2), Reason::TunnelLost),
    ];
    for (name, bytes, reason) in cases {
        let mut server = Mux::new(Role::Server, MuxLimits::default(), START);
        let [open, over, _unsent] = [(); 3].map(|()| server.open().unwrap());
        server.write(open, b"x").unwrap();
        server.write(over, b"x").unwrap();
        output(&mut server);
        server.reset(over);
        output(&mut server);
        assert_eq!(server.feed(bytes, START), Err(*reason), "{name}");
        assert_eq!(server.feed(b"", START), Err(*reason), "{name}: it stays broken");
        assert_eq!(server.error(), Some(*reason));
        let sent = output(&mut server);
        let expected =
            if *reason == Reason::TunnelLost { vec![] } else { frame(FrameType::GoAway, 0, 0, 1) };
        assert_eq!(sent, expected, "{name}");
        assert_eq!(server.write(open, b"x"), Err(Reason::TunnelLost), "{name}");
    }
}

#[test]
fn agent_rejects_streams_beyond_its_limit() {
    let mut client =
        Mux::new(Role::Client, MuxLimits { accepted: 2, ..MuxLimits::default() }, START);
    for id in [2, 4, 6] {
        client.feed(&[&frame(FrameType::Data, SYN, id, 1)[..], b"x"].concat(), START).unwrap();
    }
    assert_eq!(output(&mut client), frame(FrameType::Window, RST, 6, 0));
    let first = client.accept().unwrap();
    client.feed(&frame(FrameType::Window, RST, 4, 0), START).unwrap();
    assert_eq!((first, client.accept()), (StreamId(2), None), "given up before it was accepted");
    assert_eq!(
        client.feed(&frame(FrameType::Window, SYN, 2, 0), START),
        Err(Reason::BadStream),
        "twice"
    );
}
