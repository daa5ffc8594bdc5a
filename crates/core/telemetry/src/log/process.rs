//! The process log: a `tracing` subscriber that writes to standard error. A stalled reader causes
//! dropped lines, but never blocks the caller.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, Write as _};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, LazyLock};

use arc_swap::{ArcSwap, ArcSwapOption};
use evenkeel_config::{Log, LogLevel};
use tracing::dispatcher::{self, DefaultGuard};
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Dispatch, Event, Metadata, Subscriber, span};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;

use crate::log::format::{LogFormatter, Record};
use crate::log::writer::{BackgroundWriter, Sink, WriterHandle};

/// How many lines may be pending.
const MAX_PENDING_LINES: usize = 1024;

/// `tracing` caches whether any subscriber wants a call site. While only one subscriber exists, it
/// asks just the current thread's, so a thread without one would silence the call site for all.
/// This second subscriber wants nothing, and makes `tracing` ask every subscriber.
static SECOND_SUBSCRIBER: LazyLock<Dispatch> =
    LazyLock::new(|| Dispatch::new(tracing_subscriber::registry().with(LevelFilter::OFF)));

/// One server's process log. Clones share the same output.
#[derive(Debug, Clone)]
pub struct ProcessLog(Arc<Shared>);

/// Keeps a [`ProcessLog`] open, and the default subscriber of the thread that opened it.
#[derive(Debug)]
pub struct ProcessLogGuard {
    log: ProcessLog,
    written: WriterHandle,
    _default: DefaultGuard,
}

#[derive(Debug)]
struct Shared {
    /// The only sender; taking it ends the writer's thread.
    lines: ArcSwapOption<SyncSender<String>>,
    settings: ArcSwap<Settings>,
    /// Lost lines that have not been reported yet.
    lost: AtomicU64,
}

#[derive(Debug)]
struct Settings {
    style: LogFormatter,
    targets: Targets,
}

impl ProcessLog {
    /// Logs the events of this thread, and the panics of all threads, to standard error.
    ///
    /// # Errors
    /// If the writer's thread cannot start.
    pub fn open(log: &Log) -> io::Result<ProcessLogGuard> {
        let guard = Self::write_to(Box::new(io::stderr()), log)?;
        install_panic_hook(guard.log.clone());
        Ok(guard)
    }

    fn write_to(out: Sink, log: &Log) -> io::Result<ProcessLogGuard> {
        let writer = BackgroundWriter::start("event-log", out, MAX_PENDING_LINES)?;
        let log = Self(Arc::new(Shared {
            lines: ArcSwapOption::from_pointee(writer.sender()),
            settings: ArcSwap::from_pointee(Settings::new(log)),
            lost: AtomicU64::new(0),
        }));
        LazyLock::force(&SECOND_SUBSCRIBER);
        let default = dispatcher::set_default(&Dispatch::new(log.clone()));
        Ok(ProcessLogGuard { log, written: writer.into_handle(), _default: default })
    }

    /// The log of the server that this thread belongs to. `None` if its events go to the subscriber
    /// of an embedding application.
    pub fn current() -> Option<Self> {
        dispatcher::get_default(|dispatch| dispatch.downcast_ref::<Self>().cloned())
    }

    /// Applies a reloaded `[log]`.
    pub fn apply(&self, log: &Log) {
        self.0.settings.store(Arc::new(Settings::new(log)));
        tracing::callsite::rebuild_interest_cache();
    }

    /// Queues a line. If the queue is full, the line is dropped and counted rather than waited for.
    fn write(&self, record: &Record) {
        let Some(lines) = &*self.0.lines.load() else { return };
        let style = self.0.settings.load().style;
        let lost = self.0.lost.swap(0, Relaxed);
        if lost > 0 {
            let notice =
                format!("{lost} log lines were dropped because standard error was not being read");
            if lines.try_send(style.line(&Record::new(LogLevel::Warn, notice))).is_err() {
                self.0.lost.fetch_add(lost, Relaxed);
            }
        }
        if lines.try_send(style.line(record)).is_err() {
            self.0.lost.fetch_add(1, Relaxed);
        }
    }
}

impl Subscriber for ProcessLog {
    /// The filter can change, so no answer is cached. A disabled level still costs only the check
    /// of [`Subscriber::max_level_hint`].
    fn register_callsite(&self, _: &'static Metadata<'static>) -> Interest {
        Interest::sometimes()
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        self.0.settings.load().targets.iter().map(|(_, level)| level).max()
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        !metadata.is_span()
            && self.0.settings.load().targets.would_enable(metadata.target(), metadata.level())
    }

    fn event(&self, event: &Event<'_>) {
        self.write(&Record::of(event));
    }

    // Spans are never enabled.
    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }
    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

impl Drop for ProcessLogGuard {
    /// Gives pending lines a moment to be written.
    fn drop(&mut self) {
        self.log.0.lines.store(None);
        self.written.wait();
    }
}

impl Settings {
    fn new(log: &Log) -> Self {
        let level = match log.level {
            LogLevel::Error => LevelFilter::ERROR,
            LogLevel::Warn => LevelFilter::WARN,
            LogLevel::Info => LevelFilter::INFO,
        };
        Self {
            style: LogFormatter::new(log),
            targets: Targets::new().with_target("evenkeel", level),
        }
    }
}

/// The hook runs on the thread that panicked, which may be a worker. `fallback` is for threads
/// without a log. The hook outlives the server; from then on it writes directly.
fn install_panic_hook(fallback: ProcessLog) {
    std::panic::set_hook(Box::new(move |panic| {
        let trace = Backtrace::capture();
        let thread = std::thread::current();
        let name = thread.name().unwrap_or("unnamed");
        let line = format!("a bug, please report it: thread {name} {panic}");
        let log = ProcessLog::current().unwrap_or_else(|| fallback.clone());
        if log.0.lines.load().is_none() {
            // If this fails, there is nowhere left to report it.
            let _ = io::stderr().lock().write_all(format!("evenkeel: {line}\n").as_bytes());
            return;
        }
        log.write(&Record::new(LogLevel::Error, line));
        if trace.status() == BacktraceStatus::Captured {
            for line in trace.to_string().lines() {
                log.write(&Record::new(LogLevel::Error, line.to_owned()));
            }
        }
    }));
}
