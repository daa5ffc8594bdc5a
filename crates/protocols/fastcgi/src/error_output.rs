//! Interprets the lines of a server's error output.

use evenkeel_types::is_unsafe_char;

const MAX_LINE_CHARS: usize = 2_000;

const SCRIPT_UNKNOWN: &str = "Primary script unknown";
/// How php-fpm says that it has not run a script, or not to its end.
const FATAL_ERRORS: [&str; 5] = [
    SCRIPT_UNKNOWN,
    "Unable to open primary script",
    "(see security.limit_extensions)",
    "PHP Fatal error:",
    "PHP Parse error:",
];

/// Whether a line says that the script is missing or has crashed.
pub fn is_fatal_error(line: &str) -> bool {
    FATAL_ERRORS.iter().any(|error| line.contains(error))
}

/// A line as an operator gets it: shortened, safe to print, and with advice if we have any.
pub fn describe_error(line: &str) -> String {
    if line.trim() == SCRIPT_UNKNOWN {
        return format!(
            "{SCRIPT_UNKNOWN}; if php-fpm has the scripts in another folder, set `fastcgi.root`, \
             or else check that they exist and that its user may read them"
        );
    }

    // Messages often quote what a client has sent.
    let safe = line.chars().map(|c| if is_unsafe_char(c) { ' ' } else { c });
    safe.take(MAX_LINE_CHARS).collect()
}
