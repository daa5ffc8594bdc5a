//! HTTP/1.1 load from wrk.

use std::time::Duration;

use anyhow::{Context, Result};

use super::LoadReport;
use crate::run_setup::{Proxy, RunSetup};

/// How the line begins that `bench/load/wrk/report.lua` prints.
const REPORT_PREFIX: &str = "evenkeel-bench ";
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/wrk/report.lua");
/// How much longer than the load wrk may take.
const EXIT_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) fn load(setup: &RunSetup<'_>, proxy: &Proxy, seconds: u32) -> Result<LoadReport> {
    let work = setup.work;
    let mut words = vec![
        format!("--threads={}", setup.bench_env.cores.load.len()),
        format!("--connections={}", work.connections),
        format!("--duration={seconds}s"),
        // A request that takes longer than this counts as an error.
        "--timeout=5s".to_owned(),
        format!("--script={SCRIPT}"),
    ];
    words.extend(work.headers().map(|line| format!("--header={line}")));
    if work.close {
        words.extend(["--header".to_owned(), "Connection: close".to_owned()]);
    }
    if work.policy.is_some() {
        words.extend(["--header".to_owned(), "Origin: https://app.example".to_owned()]);
    }
    words.push(work.url(proxy.address));
    // The arguments after the address are for the script.
    words.extend([format!("upload={}", work.upload), format!("routes={}", work.routes)]);
    words.push(format!("clients={}", work.clients));
    words.push(format!("distinct={}", u8::from(work.distinct_urls)));
    let wrk = setup.bench_env.start_on_load_cores("wrk", words)?;
    parse(&wrk.finish(Duration::from_secs(seconds.into()) + EXIT_TIMEOUT)?)
}

fn parse(printed: &str) -> Result<LoadReport> {
    let report = printed.lines().find_map(|line| line.strip_prefix(REPORT_PREFIX));
    let report = report.with_context(|| format!("wrk printed no report: {printed}"))?;
    serde_json::from_str(report).context("wrk's report is incomplete")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrk_report_is_found_in_its_output() {
        let stats = r#"{"requests":10,"duration_us":20,"bytes":30,"p50_us":1,"p99_us":2,"p999_us":3,"errors":15}"#;
        let loaded =
            parse(&format!("Running 1s test @ http://x\n{REPORT_PREFIX}{stats}\n")).unwrap();
        let expected = LoadReport {
            requests: 10,
            duration_us: 20,
            bytes: 30,
            p50_us: 1,
            p99_us: 2,
            p999_us: 3,
            errors: 15,
        };
        assert_eq!(loaded, expected);
        assert!(
            parse("evenkeel-bench {\"requests\":10}")
                .unwrap_err()
                .to_string()
                .contains("incomplete")
        );
        assert!(parse("unable to connect").unwrap_err().to_string().contains("unable to connect"));
    }
}
