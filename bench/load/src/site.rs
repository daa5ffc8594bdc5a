//! The files of a site, most of them small and a few large.

use std::path::PathBuf;

use anyhow::Result;

use crate::environment::BenchEnv;

const MEDIAN_BYTES: f64 = 8_000.0;
const MAX_BYTES: f64 = 250_000.0;

pub(crate) fn file_name(number: usize) -> String {
    format!("site-{number}.{}", ["html", "css", "js", "png", "jpg"][number % 5])
}

/// The sizes have a log-logistic distribution, in an order without a pattern.
fn file_bytes(number: usize, count: usize) -> usize {
    let quantile = ((number * 7919 % count) as f64 + 0.5) / count as f64;
    (MEDIAN_BYTES * (quantile / (1.0 - quantile)).powf(0.7)).min(MAX_BYTES) as usize
}

/// `None` without files.
pub(crate) fn mean_bytes(count: usize) -> Option<usize> {
    (0..count).map(|number| file_bytes(number, count)).sum::<usize>().checked_div(count)
}

/// Leaves existing files alone, since the other proxy of a paired run would have to look them up again.
pub(crate) fn write_files(bench_env: &BenchEnv, count: usize) -> Result<()> {
    let folder = PathBuf::from(bench_env.dir());
    for number in (0..count).filter(|number| !folder.join(file_name(*number)).exists()) {
        bench_env.write(&file_name(number), &"x".repeat(file_bytes(number, count)))?;
    }
    Ok(())
}
