//! Logs to standard error, if enabled: start and stop, reloads, health changes, panics and
//! failures. A stalled reader causes dropped lines, but never blocks the caller.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt::Display;
use std::io::{self, Write as _};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, PoisonError, RwLock, Weak};

use evenkeel_config::{Log, LogLevel};
use evenkeel_state::{Event, EventKind, Registry, Snapshot};
use evenkeel_types::Reason;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::mpsc;

use crate::log::format::{Fields, LogFormatter};
use crate::log::writer::{BackgroundWriter, WriterHandle};

/// How many lines may be pending.
const MAX_PENDING_LINES: usize = 1024;

/// Standard error while a balancer lives, or nothing.
#[derive(Debug, Default)]
pub(crate) struct StandardError {
    /// The only sender; dropping it ends the thread.
    state: Option<Arc<LoggerState>>,
    written: Option<WriterHandle>,
}

#[derive(Debug)]
struct LoggerState {
    lines: SyncSender<String>,
    /// Locked only to copy it.
    style: RwLock<LogFormatter>,
    /// Lost lines that have not been reported yet.
    lost: AtomicU64,
}

/// Writes messages as long as [`StandardError`] exists; clones share the same output.
#[derive(Debug, Clone, Default)]
pub(crate) struct Logger(Weak<LoggerState>);

impl StandardError {
    /// Opens the output, and a panic hook that uses it. The hook runs on the thread that panicked,
    /// which may be a data worker.
    pub(crate) fn open(log: &Log) -> Self {
        let Ok(writer) =
            BackgroundWriter::start("event-log", Box::new(io::stderr()), MAX_PENDING_LINES)
        else {
            return Self::default();
        };
        let lines = writer.sender();
        let style = RwLock::new(LogFormatter::new(log));
        let state = Arc::new(LoggerState { lines, style, lost: AtomicU64::new(0) });
        let state = Self { state: Some(state), written: Some(writer.into_handle()) };
        install_panic_hook(state.logger());
        state
    }

    pub(crate) fn logger(&self) -> Logger {
        Logger(self.state.as_ref().map(Arc::downgrade).unwrap_or_default())
    }
}

impl Drop for StandardError {
    /// Gives pending lines a moment to be written.
    fn drop(&mut self) {
        self.state = None;
        if let Some(written) = &self.written {
            written.wait();
        }
    }
}

/// The hook outlives the balancer; from then on it writes directly.
fn install_panic_hook(logger: Logger) {
    std::panic::set_hook(Box::new(move |panic| {
        let trace = Backtrace::capture();
        let thread = std::thread::current();
        let name = thread.name().unwrap_or("unnamed");
        let line = format!("a bug, please report it: thread {name} {panic}");
        if !logger.is_active() {
            // If this fails, there is nowhere left to report it.
            let _ = io::stderr().lock().write_all(format!("evenkeel: {line}\n").as_bytes());
            return;
        }
        logger.error(&line);
        if trace.status() == BacktraceStatus::Captured {
            trace.to_string().lines().for_each(|line| logger.error(line));
        }
    }));
}

impl LoggerState {
    /// Queues a line. If the queue is full, the line is dropped and counted rather than waited for.
    fn send(&self, line: String) {
        if self.lines.try_send(line).is_err() {
            self.lost.fetch_add(1, Relaxed);
        }
    }

    fn style(&self) -> LogFormatter {
        *self.style.read().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Logger {
    /// Whether messages still reach standard error.
    pub(crate) fn is_active(&self) -> bool {
        self.0.strong_count() > 0
    }

    /// Changes the format of lines.
    pub(crate) fn apply(&self, log: &Log) {
        if let Some(state) = self.0.upgrade() {
            *state.style.write().unwrap_or_else(PoisonError::into_inner) = LogFormatter::new(log);
        }
    }

    /// Reports something that must be fixed.
    pub(crate) fn error(&self, message: &str) {
        self.log(LogLevel::Error, message, &[]);
    }

    /// Reports something that an operator should know.
    pub(crate) fn warn(&self, message: &str) {
        self.log(LogLevel::Warn, message, &[]);
    }

    /// Reports normal operation.
    pub(crate) fn info(&self, message: &str) {
        self.log(LogLevel::Info, message, &[]);
    }

    /// Reports something whose level varies.
    pub(crate) fn at_level(&self, level: LogLevel, message: &str) {
        self.log(level, message, &[]);
    }

    /// Writes a line if its level is enabled. `fields` repeat the message's details for programs.
    fn log(&self, level: LogLevel, message: &str, fields: Fields<'_>) {
        let Some(state) = self.0.upgrade() else { return };
        let style = state.style();
        if !style.is_enabled(level) {
            return;
        }
        let lost = state.lost.swap(0, Relaxed);
        if lost > 0 {
            let notice =
                format!("{lost} log lines were dropped because standard error was not being read");
            if state.lines.try_send(style.line(LogLevel::Warn, &notice, &[])).is_err() {
                state.lost.fetch_add(lost, Relaxed);
            }
        }
        state.send(style.line(level, message, fields));
    }

    /// A channel whose lines become warnings.
    pub(crate) fn warning_sender(&self) -> mpsc::Sender<String> {
        let (sender, warnings) = mpsc::channel(MAX_PENDING_LINES);
        tokio::spawn(self.clone().log_warnings(warnings));
        sender
    }

    /// Reports problems found by other parts.
    pub(crate) async fn log_warnings(self, mut warnings: mpsc::Receiver<String>) {
        while let Some(warning) = warnings.recv().await {
            self.warn(&warning);
        }
    }

    /// Reports every event, one line each. Lines lost here are still available from the API.
    pub(crate) async fn log_events(self, registry: Arc<Registry>) {
        let mut events = registry.events().subscribe();
        while self.is_active() {
            match events.recv().await {
                Ok(event) => self.log_event(&event),
                Err(RecvError::Lagged(lost)) => {
                    self.warn(&format!("{lost} events were not logged"));
                }
                Err(RecvError::Closed) => return,
            }
        }
    }

    /// Logs the failures and warnings of discovery sources, key sets and pools during startup, and
    /// then every event. The other startup events are skipped as noise: there is one for each
    /// discovered target.
    pub(crate) async fn log_errors_and_events(self, registry: Arc<Registry>) {
        self.log_startup_errors(&registry.snapshot());
        for event in registry.events().recent() {
            if matches!(event.reason, Reason::KeysSkipped | Reason::SeveralPrimaries) {
                self.log_event(&event);
            }
        }
        self.log_events(registry).await;
    }

    fn log_startup_errors(&self, snapshot: &Snapshot) {
        for (name, pool) in &snapshot.pools {
            if let Some(error) =
                pool.live.discovery.status().and_then(|status| status.error.clone())
            {
                self.log_discovery(name, Some(&error.what), error.reason);
            }
        }
        for set in &snapshot.key_sets {
            if let Some(error) = set.live.status().and_then(|status| status.error.clone())
                && let Some(source) = set.source.location.watched_name()
            {
                self.log_keys(&source, Some(&error.what), error.reason);
            }
        }
    }

    fn log_discovery(&self, pool: &dyn Display, error: Option<&str>, reason: Reason) {
        let what = error.unwrap_or("works again");
        let level = if error.is_some() { LogLevel::Warn } else { LogLevel::Info };
        let message = format!("pool {pool}: discovery: {what} ({reason})");
        self.log(level, &message, &[("pool", pool), ("reason", &reason)]);
    }

    fn log_keys(&self, source: &dyn Display, error: Option<&str>, reason: Reason) {
        let (level, what) = match error {
            Some(skipped) if reason == Reason::KeysSkipped => {
                (LogLevel::Warn, format!("are incomplete: {skipped}"))
            }
            Some(error) => (LogLevel::Error, format!("cannot be read: {error}")),
            None => (LogLevel::Info, "renewed".to_owned()),
        };
        let message = format!("keys for tokens from {source} {what}");
        self.log(level, &message, &[("file", source), ("reason", &reason)]);
    }

    fn log_certificate(&self, file: &dyn Display, error: Option<&str>, reason: Reason) {
        let (level, message) = match error {
            Some(error) if reason == Reason::CertificateExpires => {
                (LogLevel::Warn, error.to_owned())
            }
            Some(error) => (
                LogLevel::Error,
                format!("{error}; its last valid content stays in use, if it had any"),
            ),
            None => (LogLevel::Info, format!("{file} reloaded")),
        };
        self.log(level, &message, &[("file", file), ("reason", &reason)]);
    }

    fn log_cluster(&self, kind: &'static str, name: &dyn Display, what: &str, reason: Reason) {
        use Reason::{Draining, Moved, NodeJoined, NodeLeft, Recovered, Removed};
        let is_normal =
            matches!(reason, Draining | Moved | NodeJoined | NodeLeft | Recovered | Removed);
        let level = if is_normal { LogLevel::Info } else { LogLevel::Warn };
        self.log(
            level,
            &format!("{kind} {name}: {what} ({reason})"),
            &[(kind, name), ("reason", &reason)],
        );
    }

    fn log_event(&self, event: &Event) {
        let reason: &dyn Display = &event.reason;
        match &event.kind {
            EventKind::Target { pool, target, from, to, error } => {
                let has_error = error.is_some();
                let why = error.as_ref().map_or(String::new(), |error| format!(": {}", error.what));
                let from = from.unwrap_or("absent");
                let to = to.unwrap_or("absent");
                let is_stale = matches!(event.reason, Reason::NameGone | Reason::NameUnanswered);
                let is_warning = is_failure(to) || is_stale || has_error;
                let level = if is_warning { LogLevel::Warn } else { LogLevel::Info };
                let change = match from == to {
                    true if is_stale => format!("stays {to}, with its last known addresses"),
                    true => format!("stays {to}"),
                    false => format!("{from} → {to}"),
                };
                let message = format!("pool {pool}: target {target} {change} ({reason}){why}");
                let fields: Fields<'_> = &[
                    ("pool", pool),
                    ("target", target),
                    ("from", &from),
                    ("to", &to),
                    ("reason", reason),
                ];
                self.log(level, &message, fields);
            }
            EventKind::Certificate { file, error } => {
                self.log_certificate(file, error.as_deref(), event.reason);
            }
            EventKind::Discovery { pool, error } => {
                self.log_discovery(pool, error.as_deref(), event.reason);
            }
            EventKind::Keys { source, error } => {
                self.log_keys(source, error.as_deref(), event.reason);
            }
            EventKind::Collector { url, error } => {
                let what = error.as_deref().unwrap_or("works again");
                let level = if error.is_some() { LogLevel::Warn } else { LogLevel::Info };
                let message = format!("collector {url}: {what} ({reason})");
                self.log(level, &message, &[("collector", url), ("reason", reason)]);
            }
            EventKind::Node { node, what } => self.log_cluster("node", node, what, event.reason),
            EventKind::Move { agent, what, .. } => {
                self.log_cluster("agent", agent, what, event.reason);
            }
            EventKind::Router { name, from, to, error } => {
                let from = from.as_str();
                let to = to.as_str();
                let level = if error.is_some() { LogLevel::Error } else { LogLevel::Warn };
                let why = error
                    .as_ref()
                    .map_or_else(|| format!("({reason})"), |error| format!("({error})"));
                let fields: Fields<'_> =
                    &[("router", name), ("from", &from), ("to", &to), ("reason", reason)];
                self.log(level, &format!("vrrp {name}: {from} → {to} {why}"), fields);
            }
            EventKind::Config { lines, applied: true } => {
                let changes =
                    if lines.is_empty() { "nothing changed".to_owned() } else { lines.join("; ") };
                self.info(&format!("configuration reloaded: {changes}"));
            }
            EventKind::Config { lines, applied: false } => {
                self.log(
                    LogLevel::Error,
                    &rejection_message(event.reason, lines),
                    &[("reason", reason)],
                );
            }
        }
    }
}

/// Whether this target status is a failure rather than an operator's decision.
fn is_failure(status: &str) -> bool {
    matches!(status, "failing" | "down" | "ejected" | "open" | "unresolved")
}

fn rejection_message(reason: Reason, lines: &[String]) -> String {
    let why = lines.join("; ");
    match reason {
        Reason::NotConfirmed => format!("configuration not confirmed in time: {why}"),
        _ => format!("configuration rejected ({reason}), nothing changed: {why}"),
    }
}
