//! What a server reports about itself, in the words of HAProxy's `agent-check`.

use std::fmt;

/// The largest weight that a server can report, in percent of its configured weight.
const MAX_WEIGHT_PERCENT: u32 = 25_600;
/// Stands for [`ServerReport::has_drain_status`] in the text form.
const DRAIN_STATUS: &str = "drain-status";

/// The sum of a server's reports. Each part lasts until the server reports another value for it, so
/// `drain` ends with `ready`, and `down` with `up`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ServerReport {
    /// The share of its configured weight that the server wants; `None`: all of it.
    pub weight_percent: Option<u16>,
    /// Replaces the configured limit; 0: none.
    pub max_connections: Option<u32>,
    /// The health page responds with the pool's `drain_status`.
    pub has_drain_status: bool,
    mode: Mode,
    is_down: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Mode {
    #[default]
    Ready,
    Drain,
    Maintenance,
}

impl ServerReport {
    /// Applies a line such as `up 75%` or `down # disk full`. Returns whether any word was known.
    pub fn update(&mut self, line: &str) -> bool {
        let words = line.split('#').next().unwrap_or_default().to_ascii_lowercase();

        let mut is_understood = false;
        for word in words.split([' ', '\t', ',']) {
            is_understood |= self.apply(word).is_some();
        }
        is_understood
    }

    fn apply(&mut self, word: &str) -> Option<()> {
        match word {
            "ready" => self.mode = Mode::Ready,
            "drain" => self.mode = Mode::Drain,
            "maint" => self.mode = Mode::Maintenance,
            "up" => self.is_down = false,
            "down" | "fail" | "stopped" => self.is_down = true,
            DRAIN_STATUS => self.has_drain_status = true,
            _ if word.ends_with('%') => {
                let number = word.trim_start_matches("weight:").trim_end_matches('%');
                let percent = number.parse::<u32>().ok()?.min(MAX_WEIGHT_PERCENT);
                self.weight_percent = (percent != 100).then_some(percent as u16);
            }
            _ => self.max_connections = Some(word.strip_prefix("maxconn:")?.parse().ok()?),
        }
        Some(())
    }

    /// Whether the server wants no clients at all.
    pub fn is_out_of_service(&self) -> bool {
        self.is_down || self.mode == Mode::Maintenance
    }

    /// Whether the server wants clients that have no affinity to it.
    pub fn takes_new_clients(&self) -> bool {
        self.mode == Mode::Ready
            && !self.is_down
            && !self.has_drain_status
            && self.weight_percent != Some(0)
    }

    /// A sentence for operators; `None` if the server has reported nothing that has an effect.
    pub fn describe(&self) -> Option<String> {
        if self.has_drain_status {
            return Some("its health page responds with `drain_status`".to_owned());
        }
        (*self != Self::default()).then(|| format!("its agent check reports \"{self}\""))
    }
}

/// The line with which [`ServerReport::update`] restores the report.
impl fmt::Display for ServerReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let flags = [
            (self.is_down, "down"),
            (self.mode == Mode::Drain, "drain"),
            (self.mode == Mode::Maintenance, "maint"),
            (self.has_drain_status, DRAIN_STATUS),
        ];

        let mut words = Vec::new();
        for (is_set, word) in flags {
            words.extend(is_set.then(|| word.to_owned()));
        }
        words.extend(self.weight_percent.map(|percent| format!("{percent}%")));
        words.extend(self.max_connections.map(|max| format!("maxconn:{max}")));
        f.write_str(&words.join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_part_lasts_until_it_is_reported_again() {
        let mut report = ServerReport::default();
        for (line, expected, takes_new_clients) in [
            ("UP, 75%", "75%", true),
            ("drain\tmaxconn:30", "drain 75% maxconn:30", false),
            ("up 100% unknown", "drain maxconn:30", false),
            ("ready stopped#up again soon", "down maxconn:30", false),
            ("up 0%", "0% maxconn:30", false),
            ("99999%", "25600% maxconn:30", true),
        ] {
            assert!(report.update(line));
            assert_eq!(report.to_string(), expected);
            assert_eq!(report.takes_new_clients(), takes_new_clients, "{line}");

            let mut restored = ServerReport::default();
            restored.update(expected);
            assert_eq!(restored, report);
        }
        assert!(!report.update("HTTP/1.1 400 -5% maxconn:x"));
    }
}
