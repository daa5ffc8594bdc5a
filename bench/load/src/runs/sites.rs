//! The memory of a proxy with many certificates, each of which has been used.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result};
use evenkeel_testkit::Stream;

use crate::peers::site_names;
use crate::run_setup::RunSetup;
use crate::stats::usage::{ProcessGroupUsage, Sample};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// From the last handshake to the reading of the memory.
const SETTLE_TIME: Duration = Duration::from_secs(2);

pub(super) fn measure(setup: &RunSetup<'_>) -> Result<Sample> {
    let proxy = setup.start()?;
    let tls = setup.bench_env.tls_client(setup.work).context("sites need `tls`")?;
    let mut errors = 0;
    for name in site_names(setup.work) {
        let stream = Stream::connect(&proxy.address.into(), CONNECT_TIMEOUT)?;
        errors += u64::from(tls.connect(stream, &name).is_err());
    }
    sleep(SETTLE_TIME);
    let used = ProcessGroupUsage::of(proxy.process.pid())?;
    let figures = vec![("resident MiB", 1, used.rss_mib), ("peak MiB", 1, used.peak_mib)];
    Ok(Sample { figures, busy: None, errors })
}
