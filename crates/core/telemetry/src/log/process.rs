//! The process log: a `tracing` subscriber that writes to standard error. A stalled reader causes
//! dropped lines, but never blocks the caller.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, Write as _};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use evenkeel_config::{Log, LogFilter, LogLevel};
use parking_lot::{Mutex, MutexGuard};
use tokio::task::AbortHandle;
use tokio::time::Instant;
use tracing::dispatcher::{self, DefaultGuard};
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Dispatch, Event, Metadata, Subscriber, span};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;

use crate::humanize::age;
use crate::log::filter::{self, MAX_VERBOSE_LINES, VerboseLimiter, is_verbose};
use crate::log::format::{LogFormatter, Record};
use crate::log::writer::{BackgroundWriter, LineBatch, Sink, WriterHandle};

/// How many lines may be pending.
const MAX_PENDING_LINES: usize = 1024;
/// How many of them may be verbose, so that these cannot displace warnings and errors.
const MAX_PENDING_VERBOSE: usize = MAX_PENDING_LINES / 2;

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

/// The filters of a [`ProcessLog`].
#[derive(Debug)]
pub struct LogFilters {
    /// The filter in use.
    pub active: LogFilter,
    /// The filter that applies without an override.
    pub configured: LogFilter,
    /// When the override ends by itself, if it does.
    pub expires_in: Option<Duration>,
}

#[derive(Debug)]
struct Shared {
    /// The only sender; taking it ends the writer's thread.
    lines: ArcSwapOption<SyncSender<Line>>,
    /// What threads that log read. It is derived from `control`.
    settings: ArcSwap<Settings>,
    /// Locked only by the control plane.
    control: Mutex<Control>,
    opened: std::time::Instant,
    limiter: VerboseLimiter,
    /// Each pending verbose line holds a clone.
    pending_verbose: Arc<()>,
    /// Lost lines that have not been reported yet.
    lost: AtomicU64,
    /// All lines that were lost because the queue was full.
    dropped: AtomicU64,
}

#[derive(Debug)]
struct Settings {
    style: LogFormatter,
    targets: Targets,
}

#[derive(Debug)]
struct Control {
    style: LogFormatter,
    configured: LogFilter,
    /// `configured` does not come from the configuration, so a reload leaves it alone.
    is_fixed: bool,
    overridden: Option<Override>,
}

/// A filter that was set at run time.
#[derive(Debug)]
struct Override {
    filter: LogFilter,
    /// When it ends, and the task that ends it.
    expiry: Option<(Instant, AbortHandle)>,
}

#[derive(Debug, Default)]
struct Line {
    text: String,
    /// See [`Shared::pending_verbose`].
    _verbose: Option<Arc<()>>,
}

impl ProcessLog {
    /// Logs the events of this thread, and the panics of all threads, to standard error. A `fixed`
    /// filter replaces that of every configuration.
    ///
    /// # Errors
    /// If the writer's thread cannot start.
    pub fn open(log: &Log, fixed: Option<LogFilter>) -> io::Result<ProcessLogGuard> {
        let guard = Self::write_to(Box::new(io::stderr()), log, fixed)?;
        install_panic_hook(guard.log.clone());
        Ok(guard)
    }

    fn write_to(out: Sink, log: &Log, fixed: Option<LogFilter>) -> io::Result<ProcessLogGuard> {
        let writer = BackgroundWriter::start("event-log", out, MAX_PENDING_LINES)?;
        let control = Control {
            style: LogFormatter::new(log),
            is_fixed: fixed.is_some(),
            configured: fixed.unwrap_or_else(|| log.level.clone()),
            overridden: None,
        };
        let log = Self(Arc::new(Shared {
            lines: ArcSwapOption::from_pointee(writer.sender()),
            settings: ArcSwap::from_pointee(control.settings()),
            control: Mutex::new(control),
            opened: std::time::Instant::now(),
            limiter: VerboseLimiter::default(),
            pending_verbose: Arc::default(),
            lost: AtomicU64::new(0),
            dropped: AtomicU64::new(0),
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

    /// Applies a reloaded `[log]`. If that changes the configured filter, an override ends.
    pub fn apply(&self, log: &Log) {
        let mut control = self.control();
        control.style = LogFormatter::new(log);
        let is_changed = !control.is_fixed && control.configured != log.level;
        if is_changed {
            control.configured = log.level.clone();
        }
        self.publish(control);
        if is_changed {
            self.end_override();
        }
    }

    /// The filter in use, and the configured one.
    pub fn filters(&self) -> LogFilters {
        let control = self.control();
        let expiry = control.overridden.as_ref().and_then(|set| set.expiry.as_ref());
        LogFilters {
            active: control.active().clone(),
            configured: control.configured.clone(),
            expires_in: expiry.map(|(end, _)| end.saturating_duration_since(Instant::now())),
        }
    }

    /// Uses `filter` instead of the configured one, and instead of an earlier override. With a
    /// `duration`, this must be called within a tokio runtime.
    pub fn set_override(&self, filter: LogFilter, duration: Option<Duration>) {
        let time = duration.map(|time| format!(" for {}", age(time.as_secs())));
        self.write(
            LogLevel::Info,
            format!("log filter set to {filter}{}", time.unwrap_or_default()),
        );
        let expiry = duration.map(|duration| {
            let end = Instant::now() + duration;
            let log = self.clone();
            let task = tokio::spawn(async move {
                tokio::time::sleep_until(end).await;
                log.end_override();
            });
            (end, task.abort_handle())
        });
        let mut control = self.control();
        control.overridden = Some(Override { filter, expiry });
        self.publish(control);
    }

    /// Returns to the configured filter.
    pub fn end_override(&self) {
        let mut control = self.control();
        if control.overridden.take().is_some() {
            let message = format!("log filter reset to {}", control.configured);
            self.publish(control);
            self.write(LogLevel::Info, message);
        }
    }

    fn control(&self) -> MutexGuard<'_, Control> {
        self.0.control.lock()
    }

    fn publish(&self, control: MutexGuard<'_, Control>) {
        self.0.settings.store(Arc::new(control.settings()));
        drop(control);
        // Makes `tracing` ask all subscribers for their most verbose level again. If two servers
        // did that at once, an outdated result could be stored last.
        static REBUILDING: Mutex<()> = Mutex::new(());
        let _alone = REBUILDING.lock();
        tracing::callsite::rebuild_interest_cache();
    }

    /// Writes a line whatever the filter is.
    fn write(&self, level: LogLevel, message: String) {
        self.send(&Record::new(level, message), None);
    }

    /// Queues a line. If the queue is full, the line is dropped and counted rather than waited for.
    fn send(&self, record: &Record, verbose: Option<Arc<()>>) {
        let Some(lines) = &*self.0.lines.load() else { return };
        let style = self.0.settings.load().style;
        // While a reader is slow, a notice for each verbose line would fill the queue.
        let is_quiet = verbose.is_none() || Arc::strong_count(&self.0.pending_verbose) <= 2;
        let lost = if is_quiet { self.0.lost.swap(0, Relaxed) } else { 0 };
        if lost > 0 {
            let notice =
                format!("{lost} log lines were dropped because standard error was not being read");
            let text = style.line(&Record::new(LogLevel::Warn, notice));
            if lines.try_send(Line { text, _verbose: None }).is_err() {
                self.0.lost.fetch_add(lost, Relaxed);
            }
        }
        if lines.try_send(Line { text: style.line(record), _verbose: verbose }).is_err() {
            self.0.lost.fetch_add(1, Relaxed);
            self.0.dropped.fetch_add(1, Relaxed);
        }
    }

    /// How many lines were lost because standard error was not being read.
    pub fn dropped(&self) -> u64 {
        self.0.dropped.load(Relaxed)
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
        let Shared { limiter, opened, pending_verbose, lost, .. } = &*self.0;
        if let skipped @ 1.. = limiter.advance(opened.elapsed().as_secs()) {
            let limit = format!("only {MAX_VERBOSE_LINES} a second are logged");
            self.write(LogLevel::Warn, format!("{skipped} debug lines were skipped; {limit}"));
        }
        if !is_verbose(event.metadata()) {
            return self.send(&Record::of(event), None);
        }
        if !limiter.admit() {
            return;
        }
        if Arc::strong_count(pending_verbose) > MAX_PENDING_VERBOSE {
            lost.fetch_add(1, Relaxed);
        } else {
            self.send(&Record::of(event), Some(Arc::clone(pending_verbose)));
        }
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

impl Control {
    fn active(&self) -> &LogFilter {
        self.overridden.as_ref().map_or(&self.configured, |set| &set.filter)
    }

    fn settings(&self) -> Settings {
        Settings { style: self.style, targets: filter::targets(self.active()) }
    }
}

impl Drop for Override {
    fn drop(&mut self) {
        self.expiry.iter().for_each(|(_, task)| task.abort());
    }
}

impl LineBatch for Line {
    fn bytes(&self) -> &[u8] {
        self.text.as_bytes()
    }

    /// Failed writes are not counted, since they could not be reported either.
    fn lost(&self, _: u64) {}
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
        log.write(LogLevel::Error, line);
        if trace.status() == BacktraceStatus::Captured {
            for line in trace.to_string().lines() {
                log.write(LogLevel::Error, line.to_owned());
            }
        }
    }));
}

#[cfg(test)]
mod tests;
