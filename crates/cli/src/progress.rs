//! Shows on standard error how far long work is: as a bar on a terminal, and as plain lines
//! elsewhere.
//!
//! The benchmarks use this file too, so it names nothing else of this crate.

use std::io::{self, Write};
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use indicatif::{HumanDuration, ProgressBar, ProgressStyle};

const FRAME_INTERVAL: Duration = Duration::from_millis(100);
/// Work that takes less leaves nothing in a log.
const LOG_LINE_INTERVAL: Duration = Duration::from_secs(5);

/// Work in progress. Dropping it removes the bar.
pub(crate) struct Progress {
    bar: ProgressBar,
    /// The thread that writes lines until the sender is dropped.
    lines: Option<(SyncSender<()>, JoinHandle<()>)>,
}

impl Progress {
    /// Work of so many similar steps, by which the time left is estimated.
    pub(crate) fn counted(what: &str, steps: u64) -> Self {
        Self::start(ProgressBar::new(steps), what, "{prefix} [{bar:20}] {pos}/{len} {wide_msg}")
            .with_lines()
    }

    /// Work of unknown duration.
    pub(crate) fn waiting(what: &str) -> Self {
        Self::start(ProgressBar::no_length(), what, "{prefix} {spinner} {elapsed}").with_lines()
    }

    /// A bar for work whose steps say nothing about its end, and that has its own lines: `None`
    /// without a terminal.
    pub(crate) fn bar(what: &str, steps: u64) -> Option<Self> {
        Some(Self::start(
            ProgressBar::new(steps),
            what,
            "{prefix} [{bar:20}] {elapsed}, {wide_msg}",
        ))
        .filter(|shown| !shown.bar.is_hidden())
    }

    /// So many steps are done.
    pub(crate) fn set(&self, done: u64) {
        let left = self.bar.length().and_then(|steps| time_left(self.bar.elapsed(), done, steps));
        self.report(
            done,
            left.map_or(String::new(), |left| format!("about {:#} left", HumanDuration(left))),
        );
    }

    /// Like [`Progress::set`], with this message in place of an estimate.
    pub(crate) fn report(&self, done: u64, words: String) {
        self.bar.set_position(done);
        self.bar.set_message(words);
    }

    fn start(bar: ProgressBar, what: &str, template: &str) -> Self {
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style.progress_chars("=> ").tick_chars(r"-\|/ "));
        }
        bar.set_prefix(what.to_owned());
        if !bar.is_hidden() {
            bar.enable_steady_tick(FRAME_INTERVAL);
        }
        Self { bar, lines: None }
    }

    fn with_lines(mut self) -> Self {
        if self.bar.is_hidden() {
            let bar = self.bar.clone();
            let (alive, ended) = sync_channel(0);
            let thread = std::thread::Builder::new().spawn(move || {
                while ended.recv_timeout(LOG_LINE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    let _ = writeln!(io::stderr(), "{}", line(&bar));
                }
            });
            self.lines = thread.ok().map(|thread| (alive, thread));
        }
        self
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some((alive, thread)) = self.lines.take() {
            drop(alive);
            let _ = thread.join();
        }
        self.bar.finish_and_clear();
    }
}

/// By the average of all steps so far; the library's own estimate swings when steps take many
/// seconds.
fn time_left(elapsed: Duration, done: u64, steps: u64) -> Option<Duration> {
    (done > 0).then(|| elapsed.mul_f64(steps.saturating_sub(done) as f64 / done as f64))
}

fn line(bar: &ProgressBar) -> String {
    let steps = bar.length().map(|steps| format!("{} of {steps}", bar.position()));
    let parts = [
        steps,
        Some(format!("{:#} so far", HumanDuration(bar.elapsed()))),
        Some(bar.message()).filter(|words| !words.is_empty()),
    ];
    format!("{}: {}", bar.prefix(), parts.into_iter().flatten().collect::<Vec<_>>().join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_an_estimate_once_a_step_is_done() {
        let progress = Progress::start(ProgressBar::hidden(), "asking", "");
        progress.bar.set_length(4);
        progress.set(0);
        assert!(
            line(&progress.bar).starts_with("asking: 0 of 4, ")
                && line(&progress.bar).ends_with(" so far")
        );
        progress.set(1);
        assert!(line(&progress.bar).contains(" so far, about "));
        assert_eq!(time_left(Duration::from_secs(10), 1, 4), Some(Duration::from_secs(30)));
    }
}
