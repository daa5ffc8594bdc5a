//! Whatever a reload accepts or preserves, an upgrade does too. Each situation runs once with each.

mod files;
mod lookups;
mod settings;
mod traffic;

use std::net::SocketAddr;

use evenkeel_testkit::{Client, Evenkeel, NewProcess, Response, WAIT_TIMEOUT, wait_until};

use crate::pair::helpers::upgrade;

/// How the configuration file is applied.
#[derive(Debug, Clone, Copy)]
enum Apply {
    Reload,
    Upgrade,
}

impl Apply {
    /// Applies the file twice, so that inherited state has to be passed on. Returns the process
    /// that serves then, if it is a new one.
    #[track_caller]
    #[must_use]
    fn to(self, proxy: &Evenkeel) -> Option<NewProcess> {
        if let Self::Reload = self {
            proxy.admin.reload();
            proxy.admin.reload();
            return None;
        }
        let first = upgrade(proxy);
        proxy.wait_exit(WAIT_TIMEOUT);
        let second = upgrade(proxy);
        wait_until("the second process to end", WAIT_TIMEOUT, || !first.is_running());
        Some(second)
    }
}

fn get(at: SocketAddr) -> Response {
    Client::connect(at).get("/")
}

macro_rules! situations {
    ($($module:ident::$situation:ident,)+) => {$(
        mod $situation {
            #[test]
            #[ignore = "needs python3"]
            fn reload() {
                super::$module::$situation(super::Apply::Reload);
            }

            #[test]
            #[ignore = "needs python3"]
            fn upgrade() {
                super::$module::$situation(super::Apply::Upgrade);
            }
        }
    )+};
}

situations! {
    settings::listeners_move_to_overlapping_addresses,
    settings::admin_and_sync_move_to_overlapping_addresses,
    settings::the_file_of_a_removed_socket_is_deleted,
    settings::keys_that_need_a_restart_keep_their_values,
    settings::privileges_are_not_regained,
    settings::revisions_can_be_rolled_back_to,
    files::broken_certificate_files_keep_their_content,
    files::an_expired_certificate_does_not_replace_a_valid_one,
    files::logs_that_cannot_be_reopened_stay_open,
    lookups::names_keep_their_addresses_while_name_servers_fail,
    lookups::discovered_targets_stay_while_their_source_fails,
    lookups::the_removal_limit_holds_only_for_the_same_source,
    lookups::key_sets_stay_while_their_issuer_fails,
    traffic::rate_limit_budgets_stay_used,
    traffic::metrics_continue,
    traffic::breakers_and_ejections_continue,
    traffic::an_added_target_waits_for_its_first_probe,
    traffic::slow_start_continues,
}
