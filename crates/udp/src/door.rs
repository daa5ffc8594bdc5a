//! The socket of a listener on one worker, and how it ends.

use std::cell::{Cell, RefCell};
use std::os::fd::OwnedFd;

use evenkeel_base::ListenerName;
use evenkeel_net::Drain;
use evenkeel_net::datagram::DatagramListener;

/// A socket that receives for a listener.
#[derive(Debug)]
pub struct Door {
    pub(crate) socket: DatagramListener,
    /// Whom it receives for; a reload may change it.
    listener: RefCell<ListenerName>,
    is_given: Cell<bool>,
    pub(crate) ending: Drain,
    closing: Cell<Closing>,
}

/// How a socket closes. In each case, it begins no more flows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Closing {
    /// When all flows are quiet.
    #[default]
    Quietly,
    /// After a second at the latest, because the address may soon be wanted again.
    Soon,
    /// Another process has the socket, too, and gets all further datagrams. Answers that are on their way still reach
    /// their clients.
    Replaced,
}

impl Door {
    /// A socket of this listener.
    pub fn new(socket: DatagramListener, listener: ListenerName) -> Self {
        let (ending, closing) = Default::default();
        Self { socket, listener: RefCell::new(listener), is_given: Cell::new(true), ending, closing }
    }

    /// From now on it receives for this listener. Its flows stay.
    pub fn give(&self, listener: ListenerName) {
        self.listener.replace(listener);
        self.is_given.set(true);
    }

    /// Begins no more flows, and ends when those that exist have.
    pub fn close(&self, closing: Closing) {
        self.closing.set(closing);
        self.ending.start();
    }

    /// A second descriptor of the socket, for another process.
    ///
    /// # Errors
    /// There are no more descriptors.
    pub fn share(&self) -> std::io::Result<OwnedFd> {
        self.socket.share()
    }

    pub(crate) fn listener(&self) -> ListenerName {
        self.listener.borrow().clone()
    }

    /// The listener, if it has changed since the last call.
    pub(crate) fn news(&self) -> Option<ListenerName> {
        self.is_given.replace(false).then(|| self.listener())
    }

    pub(crate) fn closing(&self) -> Closing {
        self.closing.get()
    }
}
