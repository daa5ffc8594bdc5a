//! Decides for which existing files the conditions of a rule hold, if a stranger asks for them.

use super::names::{HtaccessPath, Pattern, Subject, has_flag};

/// The variables by which a rule tells its permitted clients from all others.
const CLIENT_VARIABLES: [&str; 6] = [
    "%{remote_addr}",
    "%{remote_host}",
    "%{remote_user}",
    "%{http_cookie}",
    "%{http:authorization}",
    "%{ssl:ssl_client_verify}",
];

#[derive(Debug)]
enum Condition {
    Fixed(bool),
    File(Pattern),
}

/// All must hold, except that `[OR]` joins a condition with the next one.
#[derive(Debug, Default)]
pub(super) struct Conditions {
    /// In each group, one condition must hold.
    groups: Vec<Vec<Condition>>,
    /// The next `RewriteCond` belongs to the last group.
    is_joined: bool,
    /// One of them is about more than the existence of the file.
    pub(super) tests_request: bool,
}

impl Conditions {
    /// Adds the arguments of a `RewriteCond`.
    pub(super) fn add(&mut self, arguments: &[&str]) {
        let flags = arguments.iter().skip(2).find(|own| own.starts_with('[')).unwrap_or(&"");
        let condition = Condition::of(arguments, flags);

        match self.groups.last_mut() {
            Some(group) if self.is_joined => group.push(condition),
            _ => self.groups.push(vec![condition]),
        }
        self.tests_request |= !matches!(arguments, [_, "-f" | "-s" | "-d" | "-l", ..]);
        self.is_joined = has_flag(flags, &["or", "ornext"]);
    }

    /// Narrows them to the files that each of the patterns selects.
    pub(super) fn and(mut self, patterns: impl IntoIterator<Item = Pattern>) -> Self {
        self.groups.extend(patterns.into_iter().map(|pattern| vec![Condition::File(pattern)]));
        self
    }

    pub(super) fn hold_for_all_files(&self) -> bool {
        self.hold_if(Pattern::selects_all)
    }

    pub(super) fn hold_for_some_files(&self) -> bool {
        self.hold_if(|_| true)
    }

    /// In case of doubt, they hold for a script, and for no other file.
    pub(super) fn hold_for(&self, path: HtaccessPath<'_>, is_script: bool) -> bool {
        self.hold_if(|pattern| match is_script {
            true => pattern.may_select(path),
            false => pattern.surely_selects(path),
        })
    }

    fn hold_if(&self, selects: impl Fn(&Pattern) -> bool) -> bool {
        let holds = |condition: &Condition| match condition {
            Condition::Fixed(holds) => *holds,
            Condition::File(pattern) => selects(pattern),
        };
        self.groups.iter().all(|group| group.iter().any(holds))
    }
}

impl Condition {
    fn of(arguments: &[&str], flags: &str) -> Self {
        let [variable, test, ..] = *arguments else { return Self::Fixed(false) };
        let operand = test.trim_start_matches('!');
        let is_regex = !operand.starts_with(['-', '=', '<']);
        let by_url = || Self::File(Pattern::of_rewrite(Subject::Url, test, flags));

        match variable.to_ascii_lowercase().as_str() {
            "%{request_uri}" if is_regex => by_url(),
            // The name of a file ends as its URL does, but begins differently.
            "%{request_filename}" | "%{script_filename}" => {
                match is_regex && !operand.starts_with("^/") {
                    true => by_url(),
                    false => Self::Fixed(matches!(test, "-f" | "-s" | "!-d")),
                }
            }
            // A stranger has none of these but an address, so a test for "not empty" is not against them.
            _ if matches!(test, "!^$" | "!=") => Self::Fixed(false),
            variable => Self::Fixed(CLIENT_VARIABLES.contains(&variable) && test.starts_with('!')),
        }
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
            assert_eq!(conditions.hold_for_all_files(), expected, "{lines:?}");
        }
    }
}
