//! Lets a CA validate a name at a listener whose `allow` or `deny` rejects it. A CA connects from several
//! countries, and publishes no addresses. Such a client gets the response to a pending challenge, and
//! nothing else.

use std::rc::Rc;

use evenkeel_config::Protocol;
use evenkeel_net::{CertificateChoice, HelloChoice, Stream, accept_tls, rt};
use evenkeel_state::{CHALLENGE_TIMEOUT, ClientInfo};
use evenkeel_types::Reason;

use super::WorkerContext;
use crate::certificate_choice;
use crate::listener::{TlsAcceptor, WorkerListener};

impl WorkerContext {
    /// Takes a client whose address is denied. Returns it if it cannot have come for a challenge.
    pub(super) fn serve_only_challenge(
        self: &Rc<Self>,
        listener: &WorkerListener,
        visit: ClientInfo,
        stream: Stream,
    ) -> Option<(ClientInfo, Stream)> {
        if self.worker.automatic_certificates.challenges.is_empty() {
            return Some((visit, stream));
        }

        match listener.tls_acceptor(&visit.view, &self.tickets) {
            Ok(Some(acceptor)) => {
                self.track_rejection(Rc::clone(self).answer_tls(acceptor, stream));
            }
            Ok(None) if visit.view.config.protocol() == Protocol::Http => {
                self.track_rejection(self.http.serve_only_challenge(visit, stream));
            }
            Ok(None) | Err(_) => return Some((visit, stream)),
        }
        None
    }

    /// The connection ends with its handshake, whatever the result.
    async fn answer_tls(self: Rc<Self>, acceptor: TlsAcceptor, stream: Stream) {
        let on_hello = async |hello: &[u8], _: &Stream| {
            let denied = CertificateChoice::Reject(Reason::AddressDenied);
            let certificate = certificate_choice::challenge(&self.worker, hello).unwrap_or(denied);
            HelloChoice { certificate: Some(certificate), ..HelloChoice::default() }
        };

        let handshake =
            accept_tls(stream, &acceptor.server, &self.buffers, &self.handshakes, on_hello, |_| {});
        drop(rt::timeout(CHALLENGE_TIMEOUT, handshake).await);
    }
}
