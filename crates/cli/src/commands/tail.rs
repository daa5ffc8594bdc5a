//! `evenkeel tail`: print requests as they end.

use std::time::{Duration, Instant};

use evenkeel_admin_api::{PREFIX, TailMessage, segment};
use evenkeel_types::Reason;

use crate::cli::{GlobalArgs, TailArgs};
use crate::client::{ApiClient, ApiError, EventStream};
use crate::exit::Exit;
use crate::output::{self, CliError};
use crate::request_lines::{self, LineFormat};

/// The least time between two connections.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) fn run(global: &GlobalArgs, args: &TailArgs) -> Result<Exit, CliError> {
    let client = ApiClient::new(global)?;
    let path = path(args);
    let format = if args.json { LineFormat::Json } else { LineFormat::Text };

    let mut stream = EventStream::open(&client, &path).map_err(explain)?;
    output::eprint("watching HTTP requests; press Ctrl-C to stop\n");

    loop {
        let opened = Instant::now();
        while let Some(messages) = stream.read::<TailMessage>()? {
            if !request_lines::print(&messages, format)? {
                return Ok(Exit::Ok);
            }
        }

        output::warning("the stream has ended, as in an upgrade or a restart; reconnecting");
        std::thread::sleep(RECONNECT_INTERVAL.saturating_sub(opened.elapsed()));
        stream = reconnect(&client, &path).map_err(explain)?;
        output::eprint("watching again; requests in between and in an old process are not shown\n");
    }
}

fn path(args: &TailArgs) -> String {
    let min_duration = args.min_duration.map(|ms| ms.to_string());
    let filters = [
        ("host", &args.host),
        ("path", &args.path),
        ("status", &args.status),
        ("client", &args.client),
        ("min_duration_ms", &min_duration),
    ];
    let pairs: Vec<_> = filters
        .into_iter()
        .filter_map(|(key, value)| Some(format!("{key}={}", segment(value.as_ref()?))))
        .collect();
    format!("{PREFIX}/tail?{}", pairs.join("&"))
}

fn reconnect<'c>(client: &'c ApiClient, path: &str) -> Result<EventStream<'c>, ApiError> {
    loop {
        match EventStream::open(client, path) {
            Err(error) if error.is_transient() => std::thread::sleep(RECONNECT_INTERVAL),
            opened => return opened,
        }
    }
}

fn explain(error: ApiError) -> CliError {
    if error.is(Reason::NotFound) {
        CliError::failed("the running process is too old for `tail`; run `evenkeel upgrade`")
    } else if error.is(Reason::BadInput) {
        CliError::usage(error.to_string())
    } else {
        error.into()
    }
}
