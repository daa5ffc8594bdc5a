//! Every byte arrives, once and in order: any size, in both directions at once, copied and spliced,
//! in bounded memory.

use std::io::{Read, Write};
use std::net::Shutdown;
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::{Duration, Instant};

use evenkeel_testkit::{Config, Evenkeel, ReadErrorKind, ScriptedServer, Stream, wait_until};
use evenkeel_types::SplitMix64;

use crate::support::{need_linux, start};
use crate::tcp::helpers::{
    IO_TIMEOUT, Payload, connect, exchange_line, line, read_to_end, receive, receive_all, send,
};

const KIB: u64 = 1024;
const MIB: u64 = 1024 * KIB;

/// The result of a server's checks, sent when its connection has ended.
type ServerResult = Receiver<Result<(), String>>;

/// Sends and receives this many bytes at the same time, until both directions have ended.
fn both_ways(mut stream: Stream, mine: u64, theirs: u64, bytes: u64) -> Result<(), String> {
    let mut writer = stream.try_clone().map_err(|error| error.to_string())?;
    let sending = thread::spawn(move || {
        let sent = send(&mut writer, mine, bytes);
        writer.shutdown(Shutdown::Write);
        sent
    });
    let received = receive_all(&mut stream, theirs, bytes);
    let sent = sending.join().unwrap();
    received.and(sent.map_err(|error| format!("sending: {error}")))
}

fn exchanging(bytes: u64) -> (ScriptedServer, ServerResult) {
    let (sender, result) = channel();
    let server =
        ScriptedServer::start(move |call| drop(sender.send(both_ways(call.stream, 2, 1, bytes))));
    (server, result)
}

#[test]
fn random_bytes_cross_both_ways_at_once_at_every_size() {
    // Sizes around a buffer, around the fourth full buffer, where splicing begins, and around a
    // pipe.
    let sizes = [
        0,
        1,
        16 * KIB - 1,
        16 * KIB,
        16 * KIB + 1,
        64 * KIB - 1,
        64 * KIB,
        64 * KIB + 1,
        80 * KIB,
    ];
    for bytes in
        sizes.into_iter().chain([80 * KIB + 1, 128 * KIB + 1, MIB - 1, MIB, MIB + 1, 64 * MIB])
    {
        let (server, result) = exchanging(bytes);
        let proxy = start(Config::tcp().target(&server));
        let client = connect(proxy.web());
        assert_eq!(both_ways(client, 1, 2, bytes), Ok(()), "the client, {bytes} bytes");
        assert_eq!(result.recv_timeout(IO_TIMEOUT), Ok(Ok(())), "the server, {bytes} bytes");
        wait_until("the end of the connection", IO_TIMEOUT, || {
            proxy.admin.listener("web").open == 0
        });
        let counted = proxy.admin.listener("web");
        assert_eq!((counted.bytes_in, counted.bytes_out), (bytes, bytes));
        assert_eq!(proxy.admin.pool("app").in_flight, 0);
    }
}

#[test]
fn forty_flows_at_once_do_not_mix() {
    let flows = 40;
    let (sender, result) = channel();
    // The client sends the number of its flow, so that each one has its own bytes.
    let server = ScriptedServer::start(move |mut call| {
        let flow: u64 = line(&mut call.stream).parse().unwrap();
        let _ = sender.send(both_ways(call.stream, 1000 + flow, flow, MIB));
    });
    let proxy = start(Config::tcp().target(&server));
    let addr = proxy.web();
    let clients: Vec<_> = (0..flows)
        .map(|flow| {
            thread::spawn(move || {
                let mut client = connect(addr);
                writeln!(client, "{flow}").unwrap();
                both_ways(client, flow, 1000 + flow, MIB)
            })
        })
        .collect();
    for (flow, client) in clients.into_iter().enumerate() {
        assert_eq!(client.join().unwrap(), Ok(()), "client {flow}");
        assert_eq!(result.recv_timeout(IO_TIMEOUT), Ok(Ok(())));
    }
    println!("relay: {flows} flows of {MIB} bytes each way, 0 bytes wrong");
}

#[test]
fn the_server_may_speak_first() {
    let server = ScriptedServer::start(|mut call| {
        let mut send = |text: &str| writeln!(call.stream, "{text}").unwrap();
        send("220 mail.example ready");
        loop {
            let response = match line(&mut call.stream).as_str() {
                "EHLO client" => "250 mail.example",
                "MAIL FROM:<a@example>" | "RCPT TO:<b@example>" => "250 ok",
                "DATA" => "354 go on",
                "." => "250 queued",
                "QUIT" => break,
                // A line of the message.
                _ => continue,
            };
            writeln!(call.stream, "{response}").unwrap();
        }
        writeln!(call.stream, "221 bye").unwrap();
    });
    let proxy = start(Config::tcp().target(&server));
    let mut client = connect(proxy.web());
    assert_eq!(line(&mut client), "220 mail.example ready");
    assert_eq!(exchange_line(&mut client, "EHLO client"), "250 mail.example");
    assert_eq!(exchange_line(&mut client, "MAIL FROM:<a@example>"), "250 ok");
    assert_eq!(exchange_line(&mut client, "RCPT TO:<b@example>"), "250 ok");
    assert_eq!(exchange_line(&mut client, "DATA"), "354 go on");
    writeln!(client, "Subject: hello\n\nhow are you").unwrap();
    assert_eq!(exchange_line(&mut client, "."), "250 queued");
    writeln!(client, "QUIT").unwrap();
    assert_eq!(read_to_end(&mut client), (b"221 bye\n".to_vec(), ReadErrorKind::Closed));
}

#[test]
fn small_messages_interleave_in_both_directions() {
    let server = ScriptedServer::echo("a");
    let proxy = start(Config::tcp().target(&server));
    let addr = proxy.web();
    let clients: Vec<_> = (0..8)
        .map(|number| {
            thread::spawn(move || {
                let mut client = connect(addr);
                assert_eq!(line(&mut client), "a");
                let mut random = SplitMix64::new(number);
                // Up to four messages in transit, each to be echoed in turn.
                for round in 0..150 {
                    let sizes: Vec<u64> =
                        (0..=random.below(4)).map(|_| 1 + random.below(3000)).collect();
                    for (n, bytes) in sizes.iter().enumerate() {
                        send(&mut client, round * 10 + n as u64, *bytes).unwrap();
                    }
                    for (n, bytes) in sizes.iter().enumerate() {
                        assert_eq!(receive(&mut client, round * 10 + n as u64, *bytes), Ok(()));
                    }
                }
            })
        })
        .collect();
    clients.into_iter().for_each(|client| client.join().unwrap());
}

#[test]
fn a_long_flow_is_spliced_and_gives_its_pipe_back() {
    need_linux!("splice");
    let (sender, result) = channel();
    let (go, may_go) = channel::<()>();
    let may_go = std::sync::Mutex::new(may_go);
    let server = ScriptedServer::start(move |mut call| {
        let half = receive(&mut call.stream, 1, 8 * MIB);
        let _ = may_go.lock().unwrap().recv();
        let _ = sender.send(half.and_then(|()| receive_all(&mut call.stream, 2, 32 * MIB)));
    });
    let proxy = start(Config::tcp().target(&server));
    let before = pipes(&proxy);
    let mut client = connect(proxy.web());
    let sending = thread::spawn(move || {
        send(&mut client, 1, 8 * MIB)?;
        send(&mut client, 2, 32 * MIB)
    });
    wait_until("a pipe for the long flow", IO_TIMEOUT, || pipes(&proxy) > before);
    go.send(()).unwrap();
    sending.join().unwrap().unwrap();
    assert_eq!(result.recv_timeout(IO_TIMEOUT), Ok(Ok(())));
    wait_until("the pipe to be closed", IO_TIMEOUT, || pipes(&proxy) == before);
}

#[test]
fn small_transfers_are_not_spliced() {
    let server = ScriptedServer::echo("a");
    let proxy = start(Config::tcp().target(&server));
    let before = pipes(&proxy);
    let mut client = connect(proxy.web());
    assert_eq!(line(&mut client), "a");
    for round in 0..50 {
        send(&mut client, round, 2 * KIB).unwrap();
        assert_eq!(receive(&mut client, round, 2 * KIB), Ok(()));
        assert_eq!(pipes(&proxy), before);
    }
}

#[test]
fn a_gibibyte_needs_less_than_16_mib_of_memory() {
    let bytes = 1024 * MIB;
    let server = ScriptedServer::start(move |mut call| drop(send(&mut call.stream, 1, bytes)));
    let proxy = start(Config::tcp().target(&server));
    let started = Instant::now();
    let mut client = connect(proxy.web());
    assert_eq!(receive_all(&mut client, 1, bytes), Ok(()));
    let peak = proxy.peak_memory_bytes();
    println!("relay: {bytes} bytes in {:?}, peak memory {} KiB", started.elapsed(), peak / KIB);
    assert!(peak < 16 * MIB, "{peak} bytes of memory");
}

#[test]
fn clients_that_do_not_read_hold_the_server_back_in_bounded_memory() {
    let server = ScriptedServer::start(move |mut call| drop(send(&mut call.stream, 1, 64 * MIB)));
    let proxy = start(Config::tcp().target(&server));
    let addr = proxy.web();
    // Eighty times what we may hold; more would use up the kernel memory for all sockets of the
    // machine.
    let mut clients: Vec<Stream> = (0..20).map(|_| connect(addr)).collect();
    for client in &mut clients {
        assert_eq!(receive(client, 1, 64 * KIB), Ok(()));
    }
    let moved = || proxy.admin.listener("web").bytes_out;
    wait_until("the flows to stand still", IO_TIMEOUT, || {
        let before = moved();
        thread::sleep(Duration::from_millis(200));
        moved() == before
    });
    assert!(moved() < 20 * 64 * MIB, "nobody was held back");
    let peak = proxy.peak_memory_bytes();
    assert!(
        peak < 16 * MIB,
        "{peak} bytes of memory for {} clients that do not read",
        clients.len()
    );
    // One of them continues to read, and gets everything.
    let mut reader = clients.swap_remove(10);
    let rest = Payload::new(1, 64 * MIB).bytes().split_off((64 * KIB) as usize);
    let mut came = vec![0; rest.len()];
    reader.read_exact(&mut came).unwrap();
    assert!(came == rest, "a byte differs");
    drop(clients);
    wait_until("the others to end", IO_TIMEOUT, || {
        proxy.admin.connections_ended("client-reset")
            + proxy.admin.connections_ended("client-closed")
            == 19
    });
}

/// The number of open pipe ends.
fn pipes(proxy: &Evenkeel) -> usize {
    proxy.descriptors().iter().filter(|to| to.starts_with("pipe:")).count()
}
