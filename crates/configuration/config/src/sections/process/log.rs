//! `[log]`.

use evenkeel_schema::prelude::*;
use evenkeel_schema::values::log_filter::LogFilter;

section! {
    /// The process log on standard error, with one line for each start, reload, stop, error, and
    /// change in the health of a target.
    LOG: LogKeys = "log", alone level;
    pub struct Log: Default;

    /// The lowest level to log. `error`: needs an operator's action; `warn`: needs an operator's
    /// attention; `info`: normal operation; `debug`: single connections, attempts, probes and
    /// look-ups. Entries of the form `MODULE=LEVEL`, separated by commas, set the levels of modules.
    /// The variable `EVENKEEL_LOG` replaces this key.
    /// Why this default: Normal operation logs a few lines a day, all of which help to diagnose a
    /// problem.
    pub level: LogFilter = word_or(&["error", "warn", "info", "debug"],
        "a level such as \"info\", or a filter such as \"info,evenkeel_discovery=debug\"").or_text("info");
    /// The format of each line.
    /// Why this default: This log is mostly read by people.
    pub format: LogFormat = word().or_text("text");
    /// Whether each line has a timestamp. `auto`: unless it goes to the systemd journal, which adds
    /// its own.
    /// Why this default: The journal already records the time.
    pub time: LogTime = word().or_text("auto");
}

keyword_enum! {
    /// The format of a log's lines.
    pub enum LogFormat {
        /// One JSON object per line.
        Json = "json",
        /// `key=value` pairs.
        Text = "text",
    }
}

keyword_enum! {
    /// `[log] time`.
    pub enum LogTime {
        /// Unless systemd's journal reads the output.
        Auto = "auto",
        /// Always.
        Always = "always",
        /// Never.
        Never = "never",
    }
}
