//! `evenkeel check`: checks a configuration.

use std::path::Path;

use evenkeel_config::Config;
use evenkeel_telemetry::humanize::plural;

use crate::cli::Check;
use crate::color;
use crate::exit::Exit;
use crate::output::{self, CliError};

/// Prints that everything is fine, or every problem; or the schema.
pub(crate) fn run(check: &Check) -> Result<Exit, CliError> {
    let Some(file) = check.file() else {
        return output::print(&format!("{:#}\n", evenkeel_config_tools::json_schema()));
    };
    match evenkeel_server::check(file) {
        Ok((config, hints)) => {
            output::eprint(&hints.render(color::stderr()));
            let name =
                if file == Path::new("-") { "<stdin>".into() } else { file.to_string_lossy() };
            output::print(&format!("{name}: ok, {}\n", summary(&config)))
        }
        Err(error) => output::config_error(error),
    }
}

/// The numbers of listeners, pools and targets.
pub(crate) fn summary(config: &Config) -> String {
    let targets = config.pools.iter().map(|pool| pool.targets.len()).sum();
    let listeners = config.listeners.len();
    let pools = config.pools.len();
    format!(
        "{}, {}, {}",
        plural(listeners, "listener"),
        plural(pools, "pool"),
        plural(targets, "target")
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_config::{EmptySource, Protocol, load_tree, tree_from_args};

    #[test]
    fn summary_counts_listeners_pools_and_targets() {
        let targets = ["a:1".to_owned(), "b:1".to_owned()];
        let tree = tree_from_args(Protocol::Tcp, ":1", &targets, None, &EmptySource).unwrap();
        let (config, _) = load_tree(tree, "test", &EmptySource).unwrap();
        assert_eq!(summary(&config), "1 listener, 1 pool, 2 targets");
    }
}
