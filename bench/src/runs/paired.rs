//! Differences far below the noise of a machine. A variant and the first one of its row run together, and take turns so quickly
//! that both meet the same changes of speed.

use std::thread::{ScopedJoinHandle, scope, sleep};
use std::time::Duration;

use anyhow::{Result, anyhow};
use evenkeel_testkit::signal::{SIGCONT, SIGSTOP};

use crate::load::{load, start_warm};
use crate::stand::{Proxy, Stand};
use crate::usage::{Sample, cpu_us};

/// Long enough for hundreds of requests.
const TURN: Duration = Duration::from_millis(10);

pub(super) fn measure(stand: &Stand<'_>) -> Result<Sample> {
    let stands = [Stand { work: stand.first, ..*stand }, *stand];
    let proxies = [start_warm(&stands[0])?, start_warm(&stands[1])?];
    let [first, own] = scope(|threads| {
        let (stands, proxies) = (&stands, &proxies);
        let loads = [0, 1].map(|at| threads.spawn(move || cost(&stands[at], &proxies[at])));
        for at in [0, 1].into_iter().cycle().take_while(|_| !loads.iter().all(ScopedJoinHandle::is_finished))
        {
            proxies[at].process.signal(SIGSTOP);
            proxies[1 - at].process.signal(SIGCONT);
            sleep(TURN);
        }
        loads.map(|load| load.join().map_err(|_| anyhow!("the load has panicked")))
    });
    let ((first, errors), (own, more_errors)) = (first??, own??);
    let figures = vec![
        ("× the first variant", 3, own / first),
        ("added µs", 2, own - first),
        ("CPU µs/request", 2, own),
    ];
    Ok(Sample { figures, busy: None, errors: errors + more_errors })
}

/// CPU microseconds per request, and the errors.
fn cost(stand: &Stand<'_>, proxy: &Proxy) -> Result<(f64, u64)> {
    let before = cpu_us(proxy.process.pid())?;
    let loaded = load(stand, proxy, stand.seconds)?;
    Ok(((cpu_us(proxy.process.pid())? - before) / loaded.requests as f64, loaded.errors))
}
