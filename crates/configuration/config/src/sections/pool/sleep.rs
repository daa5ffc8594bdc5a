//! `[pool.NAME.sleep]`.

use std::time::Duration;

use evenkeel_route::PathPattern;
use evenkeel_schema::prelude::*;

const WORD: ValueKind = ValueKind::Text { what: "a program or an argument", max: MAX_PATH_BYTES };
const PATH: ValueKind = ValueKind::CustomSyntax { what: "a path such as \"/health\"" };

section! {
    /// Stops the pool's application while nobody uses it, and starts it again for the next request or
    /// connection. Pools with the same `stop` sleep together. See [Sleeping applications](../guides/sleep.md).
    SLEEP: SleepKeys = "pool.NAME.sleep";
    pub struct Sleep: Default, read(reader);

    /// The containers that are started and stopped in place of programs.
    pub containers: Vec<SleepContainer> => Vec::new();
    /// How long nothing must have been in flight.
    /// Why this default: A visitor who reads a page does not have to wait again.
    pub after: Duration = time(seconds(1), seconds(30 * 24 * 3_600), seconds(15 * 60));
    /// A program and its arguments, run without a shell. It must start the application in the background,
    /// and exit with 0, also if that runs already.
    pub start: Vec<String> = one_or_list(&WORD, MAX_ENTRIES).privileged();
    /// The same to stop the application.
    pub stop: Vec<String> = one_or_list(&WORD, MAX_ENTRIES).privileged();
    /// The longest time for `start`, for `stop`, and for the application to become ready.
    /// Why this default: It is longer than the 90 seconds that systemd allows a service.
    pub timeout: Duration = time(seconds(1), seconds(3_600), seconds(120));
    /// The paths that a monitor requests, written as for `when.path`. A `GET` or `HEAD` of one does not
    /// count as use, and gets 200 while the application sleeps.
    pub except: Vec<PathPattern> = one_or_list(&PATH, MAX_ENTRIES),
        read reader.entries(SLEEP.except).iter().filter_map(Item::parse).collect(),
        print |sleep, out| out.texts(SLEEP.except, &sleep.except);
}

/// A container that sleeps with a pool.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SleepContainer {
    /// What its daemon calls it.
    pub id: String,
    /// What its operator calls it.
    pub name: String,
    /// Whether the daemon has last listed it as running.
    pub is_running: bool,
}

impl Sleep {
    /// Whether `start` and `stop` each name a program.
    pub(crate) fn has_programs(&self) -> bool {
        let is_named = |words: &Vec<String>| words.first().is_some_and(|first| !first.is_empty());
        is_named(&self.start) && is_named(&self.stop)
    }
}
