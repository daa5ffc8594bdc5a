//! Floods of valid frames.

use super::*;

/// Sends these frames repeatedly until the connection is closed. Other clients notice nothing.
fn flood(name: &str, mut next: impl FnMut(u32) -> Vec<u8>) {
    run_scenario(&format!("{ONE_TARGET}{H2C}"), async |world| {
        let client = begin(world).await;
        let mut frames = FrameReader::of(client);
        settle().await;
        let mut sent = 0;
        // Far more than a legitimate client sends in such a short time.
        while frames.client.end.write(&next(sent)).await.is_ok() && sent < 1_800 {
            sent += 1;
            settle().await;
            if sent % 64 == 0
                && world.front().live.counters(world.worker.id).connection_ends.total() > 0
            {
                break;
            }
        }
        assert_eq!(frames.goaway_code().await, Some(ENHANCE_YOUR_CALM), "{name} after {sent}");
        drop(frames);
        let mut other = http_proxy::connect(world);
        other.send(http_proxy::GET).await;
        // Requests from the flood may have reached a target, too.
        loop {
            let mut target = accept(world).await;
            if let Some(head) = target.head().await
                && head.field("host") == Some("a.example")
            {
                target.send(OK_RESPONSE).await;
                break;
            }
        }
        assert_eq!(other.read_response().await.status(), 200);
        drop(other);
        world.wait_all_closed().await;
        let front = world.front();
        let ends = &front.live.counters(world.worker.id).connection_ends;
        let reaction =
            evenkeel_types::Reason::ALL.iter().find(|reason| reason.as_str() == name).unwrap();
        assert_eq!(ends.get(*reaction), 1, "{name}");
    });
}

#[test]
#[ignore = "takes long"]
fn each_flood_closes_with_its_reason_and_others_are_served() {
    let post = |number: u32| frame(HEADERS, END_HEADERS, 2 * number + 1, POST);
    flood("ping-flood", |_| frame(PING, 0, 0, [0; 8]));
    flood("settings-flood", |_| frame(SETTINGS, 0, 0, ""));
    flood("priority-flood", |_| frame(PRIORITY, 0, 1, [0, 0, 0, 0, 1]));
    flood("window-flood", |_| frame(WINDOW_UPDATE, 0, 0, [0, 0, 0, 1]));
    flood("frame-flood", |_| frame(0xee, 0, 0, ""));
    flood("continuation-flood", |number| match number {
        0 => frame(HEADERS, 1, 1, GET),
        _ => frame(CONTINUATION, 0, 1, field("a", "b")),
    });
    // Too many fields, and a few that are too large together.
    let large = [&[0x40, 1, b'a', 0x7f, 0xbd, 0x1d][..], &[b'x'; 3_900]].concat();
    for fields in [vec![0x90; 2_000], [large, vec![0xbe; 200]].concat()] {
        flood("header-flood", |number| {
            frame(HEADERS, COMPLETE_REQUEST, 2 * number + 1, [GET, &fields].concat())
        });
    }
    flood("data-flood", |number| if number == 0 { post(0) } else { frame(DATA, 0, 1, "") });
}

/// Rapid reset, and ways to make the server reset streams ("MadeYouReset").
#[test]
#[ignore = "takes long"]
fn reset_floods_close_the_connection_with_their_reason() {
    let post = |number: u32| frame(HEADERS, END_HEADERS, 2 * number + 1, POST);
    let given_up = |number, second: Vec<u8>| [post(number), second].concat();
    flood("reset-flood", |n| given_up(n, frame(RST_STREAM, 0, 2 * n + 1, [0, 0, 0, 8])));
    flood("reset-flood", |n| {
        given_up(n, frame(WINDOW_UPDATE, 0, 2 * n + 1, [0x7f, 255, 255, 255]))
    });
    flood("reset-flood", |n| given_up(n, frame(HEADERS, END_HEADERS, 2 * n + 1, GET)));
    flood("reset-flood", |n| {
        frame(HEADERS, COMPLETE_REQUEST, 2 * n + 1, [GET, &field("connection", "x")].concat())
    });
}

#[test]
fn hpack_bombs_are_rejected_before_expansion() {
    // One header of 4,000 bytes that enters the table, then one byte for each repetition.
    let value = vec![b'x'; 3_900];
    let large = [&[0x40, 1, b'a', 0x7f, 0xbd, 0x1d][..], &value].concat();
    let bomb = [GET, &large, &[0xbe; 4_000]].concat();
    run_scenario(&format!("{ONE_TARGET}{H2C}"), async |world| {
        let client = begin(world).await;
        client.send(frame(HEADERS, COMPLETE_REQUEST, 1, bomb)).await;
        let mut frames = FrameReader::of(client);
        let mut came = Vec::new();
        // Either the request is rejected with status 431, or the connection is closed.
        while !came.contains(&HEADERS) && !came.contains(&GOAWAY) {
            let next = frames.next().await;
            came.push(next.unwrap_or_else(|| panic!("it ended after {came:?}")).0);
        }
        assert!(world.network.dialled().is_empty());
    });
}

/// Targets get no more connections than there are requests that may be cancelled.
#[test]
fn rapid_resets_open_few_connections_to_targets() {
    for (is_apart, max) in [(false, 0), (true, 801)] {
        run_scenario(&format!("{ONE_TARGET}{H2C}"), async |world| {
            let client = begin(world).await;
            for stream in (1..2_000).step_by(2) {
                client.send(frame(HEADERS, COMPLETE_REQUEST, stream, GET)).await;
                if is_apart {
                    settle().await;
                }
                client.send(frame(RST_STREAM, 0, stream, [0, 0, 0, 8])).await;
                settle().await;
            }
            assert_eq!(FrameReader::of(client).goaway_code().await, Some(ENHANCE_YOUR_CALM));
            assert!(world.network.dialled().len() <= max, "{}", world.network.dialled().len());
        });
    }
}

#[test]
fn a_window_that_opens_byte_by_byte_is_no_progress() {
    run_scenario(&format!("{ONE_TARGET}{H2C}"), async |world| {
        let mut frames = FrameReader::of(begin(world).await);
        frames
            .client
            .send(
                [
                    frame(SETTINGS, 1, 0, ""),
                    setting(4, 1),
                    frame(HEADERS, COMPLETE_REQUEST, 1, GET),
                ]
                .concat(),
            )
            .await;
        let mut target = accept(world).await;
        target.read_request().await;
        target
            .send(
                [&b"HTTP/1.1 200 OK\r\ncontent-length: 9000\r\n\r\n"[..], &[b'x'; 9_000]].concat(),
            )
            .await;
        while let Some((kind, ..)) = frames.next().await
            && kind != RST_STREAM
        {
            if kind == DATA {
                evenkeel_net::rt::sleep(http_proxy::secs(1)).await;
                frames.client.send(frame(WINDOW_UPDATE, 0, 1, [0, 0, 0, 1])).await;
            }
        }
        assert!((60..63).contains(&world.now().as_secs()), "{:?}", world.now());
    });
}

#[test]
#[ignore = "takes long"]
fn ten_thousand_idle_connections_time_out() {
    run_scenario(&format!("{ONE_TARGET}{H2C}"), async |world| {
        let mut idle = Vec::new();
        for _ in 0..10_000 {
            let client = begin(world).await;
            client.send(frame(SETTINGS, END_STREAM, 0, "")).await;
            idle.push(FrameReader::of(client));
        }
        // The clients react to neither the GOAWAY nor its PING.
        for frames in &mut idle {
            assert_eq!(frames.goaway_code().await, None);
        }
        assert!((75..90).contains(&world.now().as_secs()), "{:?}", world.now());
    });
}
