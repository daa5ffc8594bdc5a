//! The page of a challenge.

use evenkeel_auth::challenge::{ITERATIONS, NUMBERS, ZERO_BITS};

const TEXT: &str = include_str!("page.html");
const SCRIPT: &str = include_str!("solve.js");

/// Appends the script to the operator's page, or else to the built-in one.
pub(super) fn with_puzzle(custom: Option<&str>, puzzle: &str) -> String {
    let text = custom.unwrap_or(TEXT);

    format!(
        "{text}<script data-puzzle=\"{puzzle}\" data-iterations=\"{ITERATIONS}\" \
         data-zero-bits=\"{ZERO_BITS}\" data-numbers=\"{NUMBERS}\">\n{SCRIPT}</script>\n"
    )
}
