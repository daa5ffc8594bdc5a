//! Decides whether the `RewriteCond` lines before a rule keep strangers away from existing files.

/// The variables by which a rule tells its permitted clients from all others.
const CLIENT_VARIABLES: [&str; 6] = [
    "%{remote_addr}",
    "%{remote_host}",
    "%{remote_user}",
    "%{http_cookie}",
    "%{http:authorization}",
    "%{ssl:ssl_client_verify}",
];

/// The conditions so far. All must hold, except that `[OR]` joins a condition with the next one.
#[derive(Default)]
pub(super) struct Conditions {
    has_failed: bool,
    /// One of the conditions holds that are joined with the next one.
    alternative_holds: bool,
}

impl Conditions {
    /// Adds the arguments of a `RewriteCond`, in lower case.
    pub(super) fn add(&mut self, arguments: &[&str]) {
        let holds = std::mem::take(&mut self.alternative_holds) || holds_for_strangers(arguments);
        let flags = arguments.last().filter(|last| last.starts_with('[')).unwrap_or(&"");

        if flags.split(['[', ',', ']']).any(|flag| matches!(flag, "or" | "ornext")) {
            self.alternative_holds = holds;
        } else {
            self.has_failed |= !holds;
        }
    }

    pub(super) fn hold_for_strangers(&self) -> bool {
        !self.has_failed
    }
}

fn holds_for_strangers(arguments: &[&str]) -> bool {
    match *arguments {
        ["%{request_filename}" | "%{script_filename}", test, ..] => matches!(test, "-f" | "-s"),
        // A stranger has none of these but an address, so a test for "not empty" is not against them.
        [_, "!^$" | "!=", ..] => false,
        [variable, pattern, ..] => CLIENT_VARIABLES.contains(&variable) && pattern.starts_with('!'),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_conditions_that_admit_chosen_clients_hold_for_strangers() {
        let (office, robot) = ("%{remote_addr} !^10", "%{http_user_agent} robot");
        for (lines, expected) in [
            (&[][..], true),
            (&[office, "%{http_cookie} !logged_in [nc]"], true),
            (&["%{request_filename} -f", office], true),
            (&["%{remote_addr} !^10 [nc,or]", robot], true),
            (&["%{http_user_agent} robot [or]", office], true),
            (&[office, robot], false),
            (&["%{remote_addr} ^192"], false),
            (&["%{http_cookie} !^$"], false),
            (&["%{http_referer} !example"], false),
            (&["%{request_filename} !-f"], false),
        ] {
            let mut conditions = Conditions::default();
            for line in lines {
                conditions.add(&line.split(' ').collect::<Vec<_>>());
            }
            assert_eq!(conditions.hold_for_strangers(), expected, "{lines:?}");
        }
    }
}
