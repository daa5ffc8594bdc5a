//! `evenkeel upgrade`: replace the running process without refusing a client.

use evenkeel_api::{PREFIX, Upgrade};

use crate::cli::Global;
use crate::client::{Change, Client};
use crate::exit::Exit;
use crate::progress::Progress;
use crate::screen::{self, Failure};

/// Waits until the new process serves.
pub(crate) fn run(global: &Global) -> Result<Exit, Failure> {
    let mut client = Client::new(global)?;
    let progress = Progress::waiting("waiting for the new process");
    let answer = client.change(Change::post(&format!("{PREFIX}/upgrade")))?;
    drop(progress);
    let Upgrade { pid } = client.decode(&answer)?;
    screen::print(&format!("process {pid} serves now; the old one finishes its connections\n"))
}
