//! What the stub targets of `--prove` do for experiments: wait, issue sessions and fail probes.

use std::time::Duration;

use parking_lot::Mutex;

use super::message::{
    DELAY_HEADER, IO_TIMEOUT, ISSUE_HEADER, Message, OVERLAP_HEADER, SERVER_HEADER, STATUS_HEADER,
};

/// The state that all stub targets share.
#[derive(Default)]
pub(super) struct Activity {
    /// The target's port for each request that is being delayed.
    busy_ports: Mutex<Vec<u16>>,
    probe_status: Mutex<Option<&'static str>>,
    condition: Mutex<Condition>,
}

/// How all stub targets treat every request.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Condition {
    #[default]
    Working,
    /// They respond with 401.
    Rejecting,
    /// They close each connection without a response.
    Failing,
}

impl Activity {
    pub(super) fn set_condition(&self, condition: Condition) {
        *self.condition.lock() = condition;
    }

    pub(super) fn condition(&self) -> Condition {
        *self.condition.lock()
    }

    pub(super) fn set_probe_status(&self, status: Option<&'static str>) {
        *self.probe_status.lock() = status;
    }

    /// During an experiment, each request without a delay is a probe.
    pub(super) fn status<'r>(&self, request: &'r Message) -> &'r str {
        match *self.probe_status.lock() {
            _ if self.condition() == Condition::Rejecting => "401",
            Some(status) if request.values(DELAY_HEADER).next().is_none() => status,
            _ => request.values(STATUS_HEADER).next().unwrap_or("200"),
        }
    }

    /// Delays a request that asks this target for it, and returns further headers for its response.
    pub(super) fn handle(&self, request: &Message, target: &str, port: u16) -> Option<String> {
        let (ms, wanted) = request.values(DELAY_HEADER).next()?.split_once(' ')?;
        let delay = Duration::from_millis(ms.parse().ok()?).min(IO_TIMEOUT);
        if wanted != target {
            return None;
        }

        let overlap = self.enter(port);
        std::thread::sleep(delay);
        self.leave(port);

        let mut headers = format!("{SERVER_HEADER}: {port}\r\n{OVERLAP_HEADER}: {overlap}\r\n");
        for (name, value) in request.values(ISSUE_HEADER).filter_map(|pair| pair.split_once('=')) {
            headers += &format!("{name}: {value}\r\nset-cookie: {name}={value}\r\n");
        }
        Some(headers)
    }

    fn enter(&self, port: u16) -> &'static str {
        let mut busy = self.busy_ports.lock();
        let overlap = if busy.contains(&port) {
            "same"
        } else if busy.is_empty() {
            "none"
        } else {
            "other"
        };
        busy.push(port);
        overlap
    }

    fn leave(&self, port: u16) {
        let mut busy = self.busy_ports.lock();
        if let Some(at) = busy.iter().position(|own| *own == port) {
            busy.swap_remove(at);
        }
    }
}
