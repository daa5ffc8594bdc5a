//! Runs the balancer, with the controller on a thread of its own.

use std::path::PathBuf;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use evenkeel_config::{LogFilter, LogFormat};
use evenkeel_kubernetes_config::check_default_annotations;
use evenkeel_server::{
    ContributionSource, KubernetesClient, Options, ShutdownOutcome, load_file_to_run,
};

use crate::report::{Failure, print_error};
use crate::{api, controller};

const LOG_VARIABLE: &str = "EVENKEEL_LOG";
/// How long the process waits at its end for the Lease to be released.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

const GRACE_EXPIRED: u8 = 3;
const INTERRUPTED: u8 = 130;

pub(crate) fn run(file: PathBuf) -> Result<u8, Failure> {
    let (config, hints) = load_file_to_run(&file)?;
    check_default_annotations(&config)?;

    // A consumer of JSON logs cannot parse any other output.
    let is_json = config.log.format == LogFormat::Json;
    if !is_json {
        print_error(&hints.render(false));
    }
    let log_filter = std::env::var(LOG_VARIABLE).ok().filter(|text| !text.is_empty());
    let log_filter = log_filter.map(|text| text.parse::<LogFilter>()).transpose();
    let (done, finished) = mpsc::sync_channel(1);
    let options = Options {
        hints: if is_json { hints.lines() } else { Vec::new() },
        log_filter: log_filter.map_err(|error| format!("{LOG_VARIABLE}: {error}"))?,
        release_memory: Some(evenkeel_net::release_heap),
        kubernetes: Some(KubernetesClient(Arc::new(move |source| {
            start(source, done.clone()).map_err(Into::into)
        }))),
        ..Options::whole_process(Some(file))
    };
    let outcome = evenkeel_server::run(config, options).map_err(|error| error.to_string())?;
    let _ = finished.recv_timeout(RELEASE_TIMEOUT);
    Ok(match outcome {
        ShutdownOutcome::Finished => 0,
        ShutdownOutcome::GracePeriodExpired => GRACE_EXPIRED,
        ShutdownOutcome::Forced => INTERRUPTED,
    })
}

/// Fails if there are no credentials. It does not wait for the API server.
fn start(source: ContributionSource, done: mpsc::SyncSender<()>) -> Result<(), api::ClientError> {
    let runtime = api::runtime()?;
    let logs = tracing::dispatcher::get_default(Clone::clone);
    let (report, started) = mpsc::sync_channel(1);
    let run = async move {
        let config = source.config();
        match api::client(
            config.kubernetes.as_ref().and_then(|settings| settings.kubeconfig.as_deref()),
        )
        .await
        {
            Ok(client) => {
                let _ = report.send(Ok(()));
                controller::run(client, source).await;
                let _ = done.try_send(());
            }
            Err(error) => drop(report.send(Err(error))),
        }
    };

    let thread = std::thread::Builder::new().name("kubernetes".to_owned());
    thread.spawn(move || tracing::dispatcher::with_default(&logs, || runtime.block_on(run)))?;
    started.recv().map_err(|_| api::ClientError::ThreadEnded)?
}
