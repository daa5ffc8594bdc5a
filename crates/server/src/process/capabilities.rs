//! What the process is allowed to do, compared with what a configuration needs.

use evenkeel_config::Config;

use crate::config::reload_error::ReloadError;
use crate::lifecycle::{BoxFuture, PrepareResult, Subsystem, Transition, prepared};

/// Rejects configurations for which the process lacks a capability.
pub(crate) struct Capabilities;

impl Subsystem for Capabilities {
    fn check<'f>(&'f mut self, config: &'f Config) -> BoxFuture<'f, Result<(), ReloadError>> {
        Box::pin(async move { check(config).map_err(ReloadError::File) })
    }

    fn prepare<'s, 'f>(&'s mut self, to: &'f mut Transition<'_>) -> BoxFuture<'f, PrepareResult<'s>>
    where
        's: 'f,
    {
        Box::pin(async move {
            self.check(to.config).await?;
            Ok(prepared(async {}))
        })
    }
}

/// Whether the process may do what this configuration needs.
///
/// # Errors
/// What is missing, and what to do.
pub(crate) fn check(config: &Config) -> Result<(), String> {
    crate::process::platform::check(config)?;
    #[cfg(not(portable))]
    check_routers(config)?;
    Ok(())
}

#[cfg(not(portable))]
fn check_routers(config: &Config) -> Result<(), String> {
    if config.routers.is_empty() || evenkeel_net::has_network_capabilities() {
        return Ok(());
    }
    if crate::process::privileges::are_dropped() {
        return Err(
            "[vrrp] needs the capabilities CAP_NET_ADMIN and CAP_NET_RAW, which this process has not kept; \
                    restart it with them"
                .to_owned(),
        );
    }
    // setcap replaces the file's existing capabilities.
    let binds = crate::process::privileges::needed(config)
        .contains(&evenkeel_types::Capability::NetBindService);
    let low_ports = if binds { ",cap_net_bind_service" } else { "" };
    let program = std::env::current_exe().unwrap_or_else(|_| "evenkeel".into());
    Err(format!(
        "[vrrp] needs the capabilities CAP_NET_ADMIN and CAP_NET_RAW; for a systemd service, `evenkeel doctor` \
         prints a drop-in; otherwise, run `setcap cap_net_admin,cap_net_raw{low_ports}+ep {}`",
        program.display()
    ))
}
