//! The thread that writes the history, and what other threads may ask of it.

use std::hash::{BuildHasher, RandomState};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::thread;
use std::time::{Duration, Instant, UNIX_EPOCH};

use evenkeel_admin_api::{Event, Problem};
use evenkeel_telemetry::history::{HistoryQueue, RequestBatch};
use parking_lot::{Condvar, Mutex};

use crate::database::HistoryError;
use crate::heartbeat::Phase;
use crate::reader::Reader;
use crate::writer::{Notes, Settings, Writer};

/// A kill loses the requests of this time, and of the workers' last tick.
const WRITE_INTERVAL: Duration = Duration::from_secs(2);
/// A hung disk delays the end of the process only this long.
const FINISH_TIMEOUT: Duration = Duration::from_secs(3);
/// For how long dropped requests are a problem.
const LOSS_MEMORY: Duration = Duration::from_mins(10);
/// A write that takes this long is a problem.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The history of a process. It has no thread until it is turned on.
#[derive(Debug)]
pub struct History {
    queue: Arc<HistoryQueue>,
    state: Mutex<State>,
    finished: Condvar,
}

#[derive(Debug, Default)]
struct State {
    settings: Option<Arc<Settings>>,
    /// The last settings of a history that was turned off, until its pending requests are written.
    ending: Option<Arc<Settings>>,
    notes: Notes,
    phase: Phase,
    /// When the process has started, until the thread knows it.
    started_ms: Option<u64>,
    has_thread: bool,
    is_finishing: bool,
    error: Option<String>,
    has_unwritten_totals: bool,
    last_loss: Option<Instant>,
    writing_since: Option<Instant>,
}

impl History {
    /// A history that is off, and that will read this queue.
    pub fn new(queue: Arc<HistoryQueue>) -> Arc<Self> {
        Arc::new(Self { queue, state: Mutex::default(), finished: Condvar::new() })
    }

    /// Applies the settings of a configuration; `None` turns the history off, and keeps its file.
    pub fn configure(self: &Arc<Self>, settings: Option<Settings>) {
        let mut state = self.state.lock();
        let previous = std::mem::replace(&mut state.settings, settings.map(Arc::new));
        if state.settings.is_none() && previous.is_some() {
            state.ending = previous;
            self.wake_thread();
        }

        if state.settings.is_some()
            && let Some(batches) = self.queue.take_batches()
        {
            let history = Arc::clone(self);
            let work = evenkeel_telemetry::log::inherit(move || history.run(&batches));

            let started = thread::Builder::new().name("history".into()).spawn(work);
            state.has_thread = started.is_ok();
            state.error = started.err().map(|error| format!("its thread cannot start: {error}"));
        }
    }

    /// Records that no process has served until now. Call this before the first [`configure`](Self::configure),
    /// unless the history is off or this is an upgrade.
    pub fn handle_start(&self) {
        self.state.lock().started_ms = Some(now_ms());
    }

    /// Records that the new process of an upgrade serves.
    pub fn handle_replaced(&self) {
        self.state.lock().phase = Phase::Replaced;
    }

    /// Records that this process accepts no more clients. That begins an outage, unless it was replaced.
    pub fn handle_stop(&self) {
        let mut state = self.state.lock();
        if state.phase == Phase::Serving {
            state.phase = Phase::Stopped { since_ms: now_ms() };
        }
    }

    /// Whether it is on.
    pub fn is_on(&self) -> bool {
        self.state.lock().settings.is_some()
    }

    /// Adds events, and the present form of problems. Both may have been added before.
    pub fn add_notes(&self, events: Vec<Event>, problems: Vec<Problem>) {
        self.state.lock().notes.add(events, problems);
    }

    /// The file and what is wrong with it, if the history is not being written whole.
    pub fn fault(&self) -> Option<(PathBuf, String)> {
        let state = self.state.lock();
        let path = state.settings.as_ref()?.path.clone();

        let fault = if let Some(error) = &state.error {
            error.clone()
        } else if state.writing_since.is_some_and(|since| since.elapsed() > STALL_TIMEOUT) {
            "the disk does not respond".to_owned()
        } else if state.last_loss.is_some_and(|at| at.elapsed() < LOSS_MEMORY) {
            "the disk has not kept up, so some requests are missing from the totals".to_owned()
        } else {
            return None;
        };
        Some((path, fault))
    }

    /// Whether totals wait in memory, because the last write has failed.
    pub fn has_unwritten_totals(&self) -> bool {
        let state = self.state.lock();
        state.settings.is_some() && state.has_unwritten_totals
    }

    /// Opens the file for reading. This blocks, as does the use of the result.
    ///
    /// # Errors
    /// If the history is off, or its file is unusable.
    pub fn reader(&self) -> Result<Reader, HistoryError> {
        let settings = self.state.lock().settings.clone().ok_or(HistoryError::Off)?;
        Reader::open(&settings, now_ms())
    }

    /// Writes what is pending, and ends the thread. This blocks for at most three seconds.
    pub fn finish(&self) {
        let mut state = self.state.lock();
        state.is_finishing = true;

        self.wake_thread();
        self.finished.wait_while_for(&mut state, |state| state.has_thread, FINISH_TIMEOUT);
    }

    /// The thread waits for batches, so an empty one wakes it.
    fn wake_thread(&self) {
        self.queue.send(RequestBatch::default());
    }

    fn run(&self, batches: &Receiver<RequestBatch>) {
        let mut writer = Writer::new(RandomState::new().hash_one(()));
        let mut next_write = Instant::now();

        loop {
            let first = batches.recv_timeout(next_write.saturating_duration_since(Instant::now()));
            let (settings, is_ending, is_finishing) = {
                let mut state = self.state.lock();
                let ending = state.ending.take();
                let is_ending = ending.is_some() || state.is_finishing;
                (state.settings.clone().or(ending), is_ending, state.is_finishing)
            };

            let is_due = is_ending || Instant::now() >= next_write;
            if let Some(settings) = &settings {
                first.iter().for_each(|batch| writer.add(batch, settings));
                if is_ending {
                    batches.try_iter().for_each(|batch| writer.add(&batch, settings));
                }
                if is_due {
                    self.write(&mut writer, settings);
                }
            }

            if is_due {
                next_write = Instant::now() + WRITE_INTERVAL;
            }
            if is_ending {
                // Closing the connection moves the write-ahead log into the file.
                writer = Writer::new(RandomState::new().hash_one(()));
            }
            if is_finishing {
                break;
            }
        }

        self.state.lock().has_thread = false;
        self.finished.notify_all();
    }

    fn write(&self, writer: &mut Writer, settings: &Settings) {
        let notes = {
            let mut state = self.state.lock();
            state.writing_since = Some(Instant::now());

            let heartbeat = &mut writer.heartbeat;
            heartbeat.phase = if state.settings.is_some() { state.phase } else { Phase::Off };
            heartbeat.started_ms = heartbeat.started_ms.or(state.started_ms.take());
            std::mem::take(&mut state.notes)
        };
        writer.notes.add(notes.events, notes.problems.into_values());

        let written = writer.write(settings, now_ms());
        let dropped = self.queue.take_dropped() + std::mem::take(&mut writer.pending.dropped);

        let mut state = self.state.lock();
        state.writing_since = None;
        state.has_unwritten_totals = written.is_err() && !writer.pending.sites.is_empty();
        state.error = written.err().map(|error| error.to_string());
        if dropped > 0 {
            state.last_loss = Some(Instant::now());
        }
    }
}

fn now_ms() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
}
