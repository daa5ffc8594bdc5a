//! Checks that `systemctl reload` reaches the admin API. The unit's command does not read the configuration,
//! so it needs the address and the token in its environment.

use std::net::SocketAddr;
use std::path::Path;

use evenkeel_config::{Admin, Config, with_default_host};
use evenkeel_types::BindAddr;

use super::MissingRequirement;
use crate::service::{Service, UNIT};

const ADDRESS_VARIABLE: &str = "EVENKEEL_ADMIN";
const TOKEN_VARIABLE: &str = "EVENKEEL_ADMIN_TOKEN";

/// Why `systemctl reload` would fail; `None` unless `file` is the service's configuration. The service
/// itself works in spite of this.
pub fn doctor_of_reload(config: &Config, file: &Path) -> Option<MissingRequirement> {
    // The paths of the unit mean something else inside a chroot.
    if config.privileges.as_ref().is_some_and(|privileges| privileges.chroot.is_some()) {
        return None;
    }
    examine(config, &Service::of_file(file)?)
}

fn examine(config: &Config, service: &Service) -> Option<MissingRequirement> {
    // With options, or with variables that we cannot read, the command may well work.
    if service.words("ExecReload").last() != Some(&"reload") || service.has_unreadable_variables() {
        return None;
    }

    let missing = |cause: &str, commands| {
        Some(MissingRequirement {
            what: format!("{UNIT} cannot reload, because {cause}"),
            commands,
        })
    };
    let Some(admin) = &config.admin else {
        let lines = ["ExecReload=".to_owned(), "ExecReload=kill -HUP $MAINPID".to_owned()];
        return missing("the admin API is off", service.drop_in_commands("reload.conf", &lines));
    };

    let variables = service.variables();
    let value = |name: &str| variables.get(name).filter(|text| !text.is_empty());
    if !reaches(value(ADDRESS_VARIABLE).map(String::as_str), &admin.bind) {
        let line = format!("Environment={ADDRESS_VARIABLE}={}", admin.bind);
        let cause = format!("its {ADDRESS_VARIABLE} is not the address of the admin API");
        return missing(&cause, service.drop_in_commands("reload.conf", &[line]));
    }

    if admin.token.is_some() && value(TOKEN_VARIABLE).is_none() {
        let advice = format!("# add the line {TOKEN_VARIABLE}=TOKEN to /etc/evenkeel/environment");
        return missing("it lacks the admin token", vec![advice]);
    }
    None
}

/// A name may resolve to any address, so only its port is compared.
fn reaches(variable: Option<&str>, bind: &BindAddr) -> bool {
    let port = |address: &str| {
        with_default_host(address).trim_end_matches('/').rsplit(':').next().map(str::to_owned)
    };
    let address = |text: &str| {
        let authority = text.rsplit("//").next()?.trim_end_matches('/');
        authority.parse::<SocketAddr>().ok()
    };
    let used = variable.map_or_else(|| Admin::default().bind.to_string(), str::to_owned);

    match bind {
        BindAddr::Unix(_) => used == bind.to_string(),
        BindAddr::Ip(own)
            if !own.ip().is_unspecified()
                && let Some(other) = address(&used) =>
        {
            *own == other
        }
        _ => port(&used) == port(&bind.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_needs_the_address_of_the_api() {
        const SOCKET: &str = "admin.bind = 'unix:/run/evenkeel/admin.sock'";

        for (admin, unit, remedy) in [
            ("", "", None),
            ("admin.bind = '127.0.0.1:9901'", "", Some("EVENKEEL_ADMIN=127.0.0.1:9901")),
            (
                "admin.bind = '127.0.0.1:9901'",
                "Environment=EVENKEEL_ADMIN=http://localhost:9901/",
                None,
            ),
            ("admin.bind = '127.0.0.2:9900'", "", Some("EVENKEEL_ADMIN=127.0.0.2:9900")),
            (SOCKET, "", Some("EVENKEEL_ADMIN=unix:/run/evenkeel/admin.sock")),
            (SOCKET, "Environment=EVENKEEL_ADMIN=unix:/run/evenkeel/admin.sock", None),
            (SOCKET, "ExecReload=\nExecReload=kill -HUP $MAINPID", None),
            ("admin.bind = 'off'", "", Some("kill -HUP")),
        ] {
            let text = format!("{admin}\n[site.'http://a.localhost']\nrespond.status = 200");
            let config = crate::load_text(&text, Path::new("test")).unwrap();
            let service = Service::of_text(&format!("ExecReload=/usr/bin/evenkeel reload\n{unit}"));

            let found = examine(&config, &service).map(|missing| missing.to_string());
            assert_eq!(found.is_some(), remedy.is_some(), "{admin} {unit}: {found:?}");
            assert!(found.unwrap_or_default().contains(remedy.unwrap_or_default()));
        }
    }
}
