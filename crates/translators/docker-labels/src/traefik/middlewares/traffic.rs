//! Limits, buffering, compression and retries.

use std::time::Duration;

use evenkeel_config::key;

use super::super::options::Options;
use super::super::unsupported::Unsupported;
use super::branch::Branch;
use super::context::Context;

const RATE_UNITS: [(&str, u64); 4] = [("s", 1), ("m", 60), ("h", 3_600), ("d", 86_400)];
const MAX_RETRIES: u64 = 10;
/// `compress.types` has no exceptions, so excluded types are taken from this list.
const TEXT_TYPES: &str = "text/html text/css text/plain text/javascript text/xml text/csv \
    application/json application/javascript application/xml application/wasm image/svg+xml";

pub(super) fn rate_limit(
    options: &Options<'_>,
    branch: &mut Branch,
    cx: &mut Context<'_>,
) -> Result<(), Unsupported> {
    let by_header = "sourcecriterion.requestheadername";
    options.only(&["average", "period", "burst", by_header])?;
    let Some(average) = options.positive("average") else { return Ok(()) };
    branch.add_guard(key!("rate_limit"), cx)?;

    // The smallest unit with a whole number of requests; a number per day is rounded down.
    let period = options.duration("period").unwrap_or(Duration::from_secs(1)).as_nanos();
    let scaled = |seconds| u128::from(average) * Duration::from_secs(seconds).as_nanos();
    let exact = RATE_UNITS.into_iter().find(|(_, seconds)| scaled(*seconds) % period == 0);
    let (unit, seconds) = exact.unwrap_or(RATE_UNITS[3]);
    branch.set(key!("rate_limit.rate"), format!("{}/{unit}", scaled(seconds) / period));
    branch.set(key!("rate_limit.burst"), options.positive("burst").unwrap_or(1));
    cx.effects.differs(
        "`rate_limit` counts for each route that the router becomes, and rejects without a delay",
    );

    if let Some(header) = options.text(by_header) {
        branch.add_guard_header(header)?;
        branch.set(key!("rate_limit.key"), format!("header:{header}"));
        cx.effects.differs("`rate_limit` counts requests without its header by their address");
    }
    Ok(())
}

pub(super) fn concurrency_limit(
    options: &Options<'_>,
    branch: &mut Branch,
    cx: &mut Context<'_>,
) -> Result<(), Unsupported> {
    options.only(&["amount", "sourcecriterion.requesthost"])?;
    branch.add_guard(key!("max_requests"), cx)?;

    branch.set(
        key!("max_requests"),
        options.positive("amount").ok_or(Unsupported::invalid("amount"))?,
    );
    cx.effects.differs("`max_requests` counts for each route, and rejects with 503, not 429");
    Ok(())
}

pub(super) fn buffering(
    options: &Options<'_>,
    branch: &mut Branch,
    cx: &mut Context<'_>,
) -> Result<(), Unsupported> {
    branch.set(key!("buffer.request"), true);
    if let Some(bytes) = options.positive("maxrequestbodybytes") {
        branch.add_guard(key!("max_body_bytes"), cx)?;
        branch.set(key!("max_body_bytes"), bytes);
        branch.set(key!("buffer.max_bytes"), bytes);
    } else {
        cx.effects
            .needs_decision("request bodies are limited by the default of `buffer.max_bytes`");
    }

    for key in options.0.keys().filter(|key| *key != "maxrequestbodybytes") {
        cx.effects.differs(&format!("`buffering.{key}` has no effect"));
    }
    Ok(())
}

pub(super) fn compress(
    options: &Options<'_>,
    branch: &mut Branch,
    cx: &mut Context<'_>,
) -> Result<(), Unsupported> {
    options.only(&[
        "excludedcontenttypes",
        "includedcontenttypes",
        "minresponsebodybytes",
        "encodings",
    ])?;

    // Traefik lists gzip first, but uses Zstandard for clients that accept both.
    let encodings = options.list("encodings");
    branch.set(
        key!("compress.algorithms"),
        if encodings.is_empty() { vec!["zstd", "gzip", "br"] } else { encodings },
    );
    if let Some(bytes) = options.positive("minresponsebodybytes") {
        branch.set(key!("compress.min_bytes"), bytes);
    }

    let included = options.list("includedcontenttypes");
    if !included.is_empty() {
        branch.set(key!("compress.types"), included);
        return Ok(());
    }

    if let Some(excluded) = options.text("excludedcontenttypes").map(str::to_ascii_lowercase) {
        let types = TEXT_TYPES.split(' ').filter(|one| !excluded.contains(one));
        branch.set(key!("compress.types"), Vec::from_iter(types));
    }
    cx.effects.differs("only the types in `compress.types` are compressed");
    Ok(())
}

pub(super) fn retry(options: &Options<'_>, cx: &mut Context<'_>) -> Result<(), Unsupported> {
    // No option of retries can restrict access.
    if options.only(&["attempts", "initialinterval"]).is_err() {
        cx.effects.needs_decision("of `retry`, only `attempts` has an effect");
    }

    // Traefik also counts the first attempt.
    let retries = options.positive("attempts").ok_or(Unsupported::invalid("attempts"))? - 1;
    cx.effects.set(key!("retry.attempts"), retries.min(MAX_RETRIES));
    if retries > MAX_RETRIES {
        cx.effects.needs_decision(&format!("there are at most {MAX_RETRIES} retries"));
    }
    if options.duration("initialinterval").is_some() {
        cx.effects.needs_decision("a failed attempt is repeated without a pause");
    }
    Ok(())
}
