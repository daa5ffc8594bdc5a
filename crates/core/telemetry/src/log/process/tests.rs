#![expect(clippy::disallowed_methods, reason = "only the queues of the product must be bounded")]

use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use tracing::{debug, info, warn};

use super::*;
use crate::log::{inherit, inherit_in_runtime};
use evenkeel_config::{LogFormat, LogTime};

/// Passes each line on once `gate` is closed.
struct Output {
    lines: Sender<String>,
    gate: Receiver<()>,
}

impl io::Write for Output {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let _ = self.gate.recv();
        let _ = self.lines.send(String::from_utf8_lossy(line).trim_end().to_owned());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn settings(filter: &str) -> Log {
    Log { level: filter.parse().unwrap(), format: LogFormat::Text, time: LogTime::Never }
}

/// The lines of a log whose reader stalls until `work` is done.
fn lines_of(log: &Log, work: impl FnOnce(&ProcessLog)) -> Vec<String> {
    let (lines, written) = channel();
    let (stall, gate) = channel();
    let guard = ProcessLog::write_to(Box::new(Output { lines, gate }), log, None).unwrap();
    work(&guard.log);
    drop((stall, guard));
    written.iter().collect()
}

#[test]
fn two_logs_keep_their_own_lines_and_filters_on_all_their_threads() {
    let emit = |name| debug!(target: "evenkeel_a", "{name}");
    let mut inner = Vec::new();
    let outer = lines_of(&settings("debug"), |_| {
        // A thread without a log reaches the call site first.
        thread::spawn(move || emit("nowhere")).join().unwrap();
        inner = lines_of(&settings("info"), |_| {
            emit("filtered");
            thread::spawn(inherit(|| info!("inner"))).join().unwrap();
        });
        thread::spawn(inherit(move || emit("thread"))).join().unwrap();
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = inherit_in_runtime(&mut runtime).build().unwrap();
        runtime.block_on(runtime.spawn_blocking(move || emit("blocking"))).unwrap();
    });
    assert_eq!(inner, ["info: inner"]);
    assert_eq!(outer, ["debug: evenkeel_a: thread", "debug: evenkeel_a: blocking"]);
    assert!(ProcessLog::current().is_none());
}

#[test]
fn verbose_lines_have_their_module_and_fields_escaped_and_shortened() {
    let emit = |_: &ProcessLog| {
        warn!(target: "chitchat", node = "a\nerror: b", n = 1, "c\n");
        debug!(target: "evenkeel_a", name = "é".repeat(5000), "long");
    };
    let text = lines_of(&settings("debug"), emit);
    assert_eq!(text[0], r#"warn: chitchat: c\n node="a\u000aerror: b" n=1"#);
    assert!(text[1].len() < 1100 && text[1].contains("é…"), "{}", text[1]);
    let json = lines_of(&Log { format: LogFormat::Json, ..settings("debug") }, emit);
    let fields = r#""module":"chitchat","node":"a\u000aerror: b","n":"1""#;
    assert_eq!(json[0], format!(r#"{{"level":"warn","message":"c\u000a",{fields}}}"#));
}

#[test]
fn a_flood_of_debug_lines_leaves_room_for_other_lines() {
    let lines = lines_of(&settings("debug"), |_| {
        (0..5 * MAX_PENDING_LINES).for_each(|_| debug!("flood"));
        warn!("important");
    });
    assert_eq!(lines.iter().filter(|line| line.ends_with("flood")).count(), MAX_PENDING_VERBOSE);
    assert!(lines.iter().any(|line| line.contains("log lines were dropped")));
    assert_eq!(lines.last().unwrap(), "warn: important");
}

#[tokio::test(start_paused = true)]
async fn an_override_ends_at_its_own_expiry() {
    let guard = ProcessLog::write_to(Box::new(io::sink()), &settings("warn"), None).unwrap();
    let log = &guard.log;
    let minutes = |n: u64| Duration::from_secs(60 * n);
    log.set_override("info".parse().unwrap(), Some(minutes(1)));
    log.set_override("debug".parse().unwrap(), Some(minutes(3)));
    tokio::time::sleep(minutes(2)).await;
    assert_eq!(log.filters().expires_in, Some(minutes(1)));
    assert!(tracing::enabled!(tracing::Level::DEBUG));
    tokio::time::sleep(minutes(2)).await;
    assert_eq!(log.filters().active.to_string(), "warn");
    assert!(!tracing::enabled!(tracing::Level::INFO));
}

#[test]
fn a_reload_ends_an_override_only_if_it_changes_the_filter() {
    let lines = lines_of(&settings("error"), |log| {
        log.set_override("warn".parse().unwrap(), None);
        log.apply(&settings("error"));
        assert_eq!(log.filters().active.to_string(), "warn");
        log.apply(&settings("info"));
        assert_eq!(log.filters().active.to_string(), "info");
    });
    assert_eq!(lines, ["info: log filter set to warn", "info: log filter reset to info"]);
}
