//! `evenkeel doctor`: what this machine lacks for a configuration, as a shell script.

use std::path::PathBuf;

use evenkeel_server::{
    Service, advice_for_congestion, advice_for_targets, check, doctor, doctor_of_issuers,
    doctor_of_keys, doctor_of_reload, doctor_of_service, needs_doctor,
};

use crate::cli::Run;
use crate::exit::Exit;
use crate::output::{self, CliError};

/// Prints the missing commands. Everything else is a comment.
pub(crate) fn run(of: Run) -> Result<Exit, CliError> {
    let file: PathBuf = of.examined_file();
    let config = match check(&file) {
        Ok((config, _)) => config,
        Err(error) => return output::config_error(error),
    };
    let missing =
        [doctor(&config), doctor_of_service(&config, &file), doctor_of_issuers(&config, &file)]
            .concat();

    // The service works until a reload or a renewal, so these findings do not change the exit code.
    let keys = doctor_of_keys(&config, &file).as_ref().map(ToString::to_string);
    let reload = doctor_of_reload(&config, &file).as_ref().map(ToString::to_string);
    let can_reload = reload.is_none();
    let advice = [reload, keys].into_iter().flatten().collect::<String>()
        + &advice_for_targets(&config)
        + &advice_for_congestion(&config);
    if missing.is_empty() {
        let why = if !can_reload {
            "apart from the reload"
        } else if Service::of_file(&file).is_some()
            || needs_doctor(&config)
            || !config.routers.is_empty()
            || !config.issuers.is_empty()
        {
            "nothing is missing"
        } else {
            "no pool has source = \"client\""
        };
        return output::print(&format!("# {}: ok, {why}\n{advice}", file.display()));
    }
    let script: String = missing.iter().map(ToString::to_string).collect();
    output::print(&(script + &advice))?;
    Ok(Exit::Failed)
}
