//! The phase of a trial in which the network fails.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{PHASE_TIMEOUT, POLL_INTERVAL, Trial};
use crate::compare::client::{Client, Then};
use crate::compare::judge::Measure;
use crate::compare::network::{Fault, Network, pause};
use crate::compare::situation::Feature;
use crate::compare::wire::Work;

const GET_CLIENTS: usize = 4;
const GET_INTERVAL: Duration = Duration::from_millis(500);
/// For how long GETs go on after a power loss, or after the end of a blackout.
const RECOVERY_TIME: Duration = Duration::from_secs(10);
/// How long requests run before the fault begins.
const LEAD_TIME: Duration = Duration::from_millis(1250);
/// A target that is never freed is recorded with this time.
const MAX_HELD_TIME: Duration = Duration::from_secs(150);

/// What the short requests of one client have met.
#[derive(Default)]
struct Gets {
    failed: u64,
    longest_wait: Duration,
}

impl Trial<'_> {
    /// The ports of the servers at the far end of the faulty line.
    pub(super) fn faulty_ports(&self) -> Vec<u16> {
        if self.situation.has(Feature::ClientLine) {
            return vec![self.listeners[0].addr().port()];
        }
        self.targets.iter().map(|target| target.port.addr().port()).collect()
    }

    pub(super) async fn measure_fault(&mut self, fault: Fault, network: &Network) -> Result<()> {
        let ports = self.faulty_ports();
        match fault {
            Fault::PowerLoss if self.situation.has(Feature::ClientLine) => {
                self.measure_vanished_client(network).await?;
            }
            // Chance decides which transfers the first target has, so only GETs are compared.
            Fault::PowerLoss => {
                let gets = self.start_gets(RECOVERY_TIME);
                sleep(LEAD_TIME).await;
                network.interrupt(&ports[..1])?;
                self.record_gets(gets).await;
            }
            Fault::ForgetfulNat => {
                let transfers = self.start_transfers(&[Work::LateResponse]);
                // These leave idle connections to the targets, which the later GETs find forgotten.
                self.start_gets(LEAD_TIME).join_all().await;
                sleep(pause(self.situation)).await;

                let gets = self.start_gets(LEAD_TIME);
                self.record_gets(gets).await;
                self.record_transfers(transfers).await;
            }
            Fault::Blackout(length) => {
                let gets = self.start_gets(length + RECOVERY_TIME);
                let transfers =
                    self.start_transfers(&[Work::LateResponse, Work::Download, Work::Upload]);
                sleep(LEAD_TIME).await;

                network.interrupt(&ports)?;
                sleep(length).await;
                network.repair()?;

                self.record_gets(gets).await;
                self.record_transfers(transfers).await;
            }
        }
        Ok(())
    }

    async fn measure_vanished_client(&mut self, network: &Network) -> Result<()> {
        let _stream = self.start_transfers(&[Work::Events]);
        let begun = Instant::now();
        while self.sum(|seen| seen.open_streams) == 0 {
            ensure!(begun.elapsed() < PHASE_TIMEOUT, "the event stream has not begun");
            sleep(POLL_INTERVAL).await;
        }

        network.interrupt(&self.faulty_ports())?;
        while self.sum(|seen| seen.open_streams) > 0 && begun.elapsed() < MAX_HELD_TIME {
            sleep(GET_INTERVAL).await;
        }
        self.record_time(Measure::TargetHeldMs, begun.elapsed());
        Ok(())
    }

    fn start_gets(&mut self, duration: Duration) -> JoinSet<Gets> {
        (0..GET_CLIENTS).map(|_| send_gets(self.new_client(0), duration)).collect()
    }

    /// Each task returns its work if that has failed.
    fn start_transfers(&mut self, works: &[Work]) -> JoinSet<Option<Work>> {
        let mut transfers = JoinSet::new();
        // Our UDP peers exchange single datagrams, and do not resend them.
        if self.situation.has(Feature::Udp) {
            return transfers;
        }

        for &work in works {
            let mut client = self.new_client(0).with_work(work);
            transfers.spawn(async move { (!succeeds(&mut client).await).then_some(work) });
        }
        transfers
    }

    async fn record_gets(&mut self, clients: JoinSet<Gets>) {
        let clients = clients.join_all().await;
        let longest_wait = clients.iter().map(|gets| gets.longest_wait).max();

        self.record(Measure::FailedRequests, clients.iter().map(|gets| gets.failed).sum());
        self.record_time(Measure::LongestWaitMs, longest_wait.unwrap_or_default());
    }

    async fn record_transfers(&mut self, transfers: JoinSet<Option<Work>>) {
        let failed = transfers.join_all().await;
        for (work, measure) in [
            (Work::LateResponse, Measure::FailedLateResponses),
            (Work::Download, Measure::FailedDownloads),
            (Work::Upload, Measure::FailedUploads),
        ] {
            self.record(measure, failed.contains(&Some(work)).into());
        }
    }
}

/// A client waits from its first request after a success until its next success.
async fn send_gets(mut client: Client, duration: Duration) -> Gets {
    let begun = Instant::now();
    let mut gets = Gets::default();
    let mut waits_since = None;

    while begun.elapsed() < duration {
        let since = *waits_since.get_or_insert_with(Instant::now);
        if succeeds(&mut client).await {
            waits_since = None;
        } else {
            gets.failed += 1;
        }

        gets.longest_wait = gets.longest_wait.max(since.elapsed());
        sleep(GET_INTERVAL).await;
    }
    gets
}

async fn succeeds(client: &mut Client) -> bool {
    client.request(Then::KeepAlive).await.is_ok_and(|exchange| exchange.target.is_some())
}
