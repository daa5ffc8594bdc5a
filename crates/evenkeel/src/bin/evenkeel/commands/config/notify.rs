//! `evenkeel notify test`: sends a test message.

use evenkeel_admin_api::PREFIX;

use crate::cli::GlobalArgs;
use crate::client::{ApiClient, ChangeRequest};
use crate::exit::Exit;
use crate::output::{self, CliError};

/// The running process sends it, because its user, environment and sandbox decide whether that works.
pub(crate) fn send_test(global: &GlobalArgs) -> Result<Exit, CliError> {
    ApiClient::new(global)?.change(ChangeRequest::post(&format!("{PREFIX}/notify/test")))?;
    output::print("the receiver has accepted a test message\n")
}
