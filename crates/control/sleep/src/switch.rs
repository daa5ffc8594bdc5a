//! Starts and stops an application, by its programs or through the daemon of its containers.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::{SleepContainer, duration_text};
use evenkeel_discovery::{ContainerCommand, ContainerError, command_container};
use evenkeel_health_check::{ProgramError, run_program_within};
use tokio::time::timeout;

use crate::application::Application;
use crate::context::Context;
use crate::presence::{Unready, await_ready};
use crate::retired::current_containers;

/// Why an application has not started or stopped.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SwitchError {
    #[error(transparent)]
    Program(#[from] ProgramError),
    #[error("the container {name:?}: {source}")]
    Container { name: String, source: ContainerError },
    #[error("it is not ready after {}: {why}", duration_text(*time))]
    Unready { time: Duration, why: Unready },
}

/// Starts the application, unless it runs already, and waits until it is ready.
pub(crate) async fn wake(
    context: &Arc<Context>,
    application: &Application,
    is_running: bool,
    stopped: &[String],
) -> Result<(), SwitchError> {
    // An outdated listing may show a stopped container as running, and a needless start does nothing.
    if !is_running || !application.containers.is_empty() {
        start(context, application, stopped).await?;
    }

    let time = application.timeout;
    let mut why = Unready::NoTarget;
    let ready = timeout(time, await_ready(context, application, &mut why)).await;
    ready.map_err(|_| SwitchError::Unready { time, why })
}

/// `stopped` has the IDs of the containers that were put to sleep.
pub(crate) async fn start(
    context: &Context,
    application: &Application,
    stopped: &[String],
) -> Result<(), SwitchError> {
    for program in &application.start {
        run_program_within(program, application.timeout).await?;
    }
    for container in current_containers(context, application, stopped).await {
        command(context, container, ContainerCommand::Start, application.timeout).await?;
    }
    Ok(())
}

pub(crate) async fn stop(context: &Context, application: &Application) -> Result<(), SwitchError> {
    if !application.stop.is_empty() {
        run_program_within(&application.stop, application.timeout).await?;
    }
    for container in application.containers.iter().rev() {
        command(context, container, ContainerCommand::Stop, application.timeout).await?;
    }
    Ok(())
}

async fn command(
    context: &Context,
    container: &SleepContainer,
    command: ContainerCommand,
    time: Duration,
) -> Result<(), SwitchError> {
    let result = command_container(&context.registry, &container.id, command, time).await;
    result.map_err(|source| SwitchError::Container { name: container.name.clone(), source })
}
