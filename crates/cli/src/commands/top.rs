//! `evenkeel top`: the dashboard in a terminal.
//!
//! One thread calls the API (`poll`) and turns its responses into tables (`views`). The other reads
//! keys (`state`) and draws (`draw`), so it never waits for an unresponsive balancer.

mod action;
mod draw;
mod list;
mod poll;
mod state;
mod views;

use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use ratatui::crossterm::event::{self, Event};
use signal_hook::consts::{SIGINT, SIGTERM};

use crate::cli::GlobalArgs;
use crate::client::ApiClient;
use crate::color;
use crate::exit::Exit;
use crate::output::CliError;
use evenkeel_telemetry::humanize::cause;
use state::UiState;
use views::{Page, ViewQuery};

/// The longest delay before a response is drawn.
const TICK: Duration = Duration::from_millis(50);
/// Enough for a key that repeats for two minutes while the API does not respond.
const QUEUE_CAPACITY: usize = 4096;

/// Runs until the user quits.
pub(crate) fn run(global: &GlobalArgs) -> Result<Exit, CliError> {
    if !(io::stdin().is_terminal() && io::stdout().is_terminal()) {
        return Err(CliError::usage(
            "top needs a terminal; use ssh -t, or `evenkeel status --watch`",
        ));
    }
    let mut client = ApiClient::new(global)?;
    // A wrong address or token is reported as for any other subcommand.
    let first = Page::read(&mut client, &ViewQuery::default(), &mut 0)?;
    let shown = show(client, UiState::new(first));
    let restored = ratatui::try_restore();
    shown
        .and(restored)
        .map_err(|error| CliError::failed(format!("cannot use the terminal: {}", cause(&error))))?;
    Ok(Exit::Ok)
}

fn show(client: ApiClient, mut state: UiState) -> io::Result<()> {
    // Otherwise, a signal would leave the terminal unusable.
    let is_stopped = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&is_stopped))?;
    }
    let (requests, requested) = sync_channel(QUEUE_CAPACITY);
    let (response_tx, responses) = sync_channel(QUEUE_CAPACITY);
    std::thread::Builder::new()
        .name("poll".into())
        .spawn(move || poll::run(client, &requested, &response_tx))?;
    let mut terminal = ratatui::try_init()?;
    let is_colored = color::stdout();
    let mut is_stale = true;
    while !(state.has_quit || is_stopped.load(Relaxed)) {
        if is_stale {
            terminal.draw(|frame| draw::screen(frame, &mut state, is_colored))?;
        }
        is_stale = event::poll(TICK)?;
        if is_stale
            && let Event::Key(key) = event::read()?
            && let Some(request) = state.handle_key(key)
        {
            requests
                .try_send(request)
                .map_err(|_| io::Error::other("the client of the API has ended or is stuck"))?;
        }
        for response in responses.try_iter() {
            state.handle_response(response);
            is_stale = true;
        }
    }
    Ok(())
}
