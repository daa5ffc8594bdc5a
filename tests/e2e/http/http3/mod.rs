//! What is special about HTTP/3. The scenarios of `version_matrix` run over it, too.
#![allow(clippy::disallowed_types, reason = "clients of tests are no part of a plane")]

mod addresses;
mod changes;
mod features;
mod limits;
mod sharing;

use std::net::SocketAddr;
use std::path::PathBuf;

use evenkeel_testkit::{Config, Evenkeel, Origin, TempDir, TestCa, TlsClient, WAIT_TIMEOUT};
pub(crate) use evenkeel_tests::common::http3 as client;

use crate::support::start;
use crate::udp::helpers::non_ephemeral_address;
use client::H3Client;

/// A target, and a certificate for `a.test`.
pub(crate) struct Site {
    pub(crate) origin: Origin,
    pub(crate) authority: TestCa,
    pub(crate) files: TempDir,
    pub(crate) address: String,
}

impl Site {
    pub(crate) fn new() -> Self {
        let (authority, files) = (TestCa::new("Test Authority"), TempDir::new());
        files.write("ca.pem", &authority.pem());

        // aioquic rejects a certificate that does not name the key of its issuer.
        let certificate = authority
            .issue_with(&["a.test"], |params| params.use_authority_key_identifier_extension = true);
        certificate.write(&files.path().join("a.pem"));

        Self { origin: Origin::start("a"), authority, files, address: non_ephemeral_address() }
    }

    pub(crate) fn certificate(&self) -> PathBuf {
        self.files.path().join("a.pem")
    }

    /// Without `http3`.
    fn https(&self) -> Config {
        let certificates = format!("tls.certificates = '{}'", self.certificate().display());
        Config::http().bind([&self.address]).target(&self.origin).listener(certificates)
    }

    pub(crate) fn config(&self) -> Config {
        self.https().listener("http3 = true")
    }

    pub(crate) fn tls(&self) -> TlsClient {
        TlsClient::trusting(&self.authority)
    }

    fn address(&self) -> SocketAddr {
        self.address.parse().unwrap()
    }

    pub(crate) async fn connect(&self) -> H3Client {
        H3Client::connect(self.address(), &self.tls()).await.unwrap()
    }
}

/// Runs a test whose connections are served by another thread, so that it may block.
pub(crate) fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (done, is_done) = tokio::sync::oneshot::channel::<()>();
    std::thread::scope(|scope| {
        scope.spawn(|| runtime.block_on(is_done));
        let _done = done;
        runtime
            .handle()
            .block_on(async { tokio::time::timeout(18 * WAIT_TIMEOUT, test).await })
            .expect("the test is stuck");
    });
}

async fn status(client: &H3Client) -> u16 {
    client.get("/", &[]).await.unwrap().0
}
