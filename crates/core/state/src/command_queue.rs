//! Commands to one task of the control plane, whose senders wait for a reply.

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

const MAX_PENDING_COMMANDS: usize = 1024;

/// A command, and where its reply goes.
pub type QueuedCommand<C, R> = (C, oneshot::Sender<R>);

/// The commands that wait for their task.
#[derive(Debug)]
pub struct CommandQueue<C, R> {
    sender: mpsc::Sender<QueuedCommand<C, R>>,
    receiver: Mutex<Option<mpsc::Receiver<QueuedCommand<C, R>>>>,
}

impl<C, R> Default for CommandQueue<C, R> {
    fn default() -> Self {
        let (sender, receiver) = mpsc::channel(MAX_PENDING_COMMANDS);
        Self { sender, receiver: Mutex::new(Some(receiver)) }
    }
}

impl<C, R> CommandQueue<C, R> {
    /// Returns the reply; `None` if too many commands wait, or the task does not reply.
    pub async fn execute(&self, command: C) -> Option<R> {
        let (reply, result) = oneshot::channel();
        self.sender.try_send((command, reply)).ok()?;
        result.await.ok()
    }

    /// The commands, for their task. A later call gets a receiver that is closed.
    pub fn take_receiver(&self) -> mpsc::Receiver<QueuedCommand<C, R>> {
        let receiver = self.receiver.lock().take();
        receiver.unwrap_or_else(|| mpsc::channel(1).1)
    }
}
