//! Finds the arguments of a command that a shell or another interpreter runs as code.

/// Programs that run the argument after an option such as `-c` or `-e`, without their version.
const INTERPRETERS: [&str; 19] = [
    "ash", "bash", "csh", "dash", "fish", "flock", "ksh", "lua", "mksh", "node", "perl", "php",
    "python", "ruby", "runuser", "sh", "su", "tcsh", "zsh",
];

/// Whether the word at `index` is a script, as in `sh -c SCRIPT`, also behind programs such as
/// `env` and `sudo`. The words after a script are only its parameters, except with `ssh`, which
/// joins all words for a remote shell.
pub fn is_script_argument(command: &[String], index: usize) -> bool {
    let before = command.get(..index).unwrap_or_default();
    if before.iter().any(|word| program_name(word) == "ssh") {
        return true;
    }
    let is_interpreter = |word: &String| INTERPRETERS.contains(&program_name(word));
    let Some(interpreter) = before.iter().position(is_interpreter) else { return false };
    let arguments = before[interpreter + 1..].iter().rev();
    arguments.take_while(|word| word.starts_with('-')).any(|option| is_script_option(option))
}

/// Whether a shell reads this path as one literal word, with or without quotes around it.
pub fn is_shell_safe(path: &str) -> bool {
    path.chars().all(|character| character.is_alphanumeric() || "/._-+@:,=%".contains(character))
}

/// `python` for `/usr/bin/python3.11`.
fn program_name(word: &str) -> &str {
    let file = word.rsplit('/').next().unwrap_or(word);
    file.trim_end_matches(|character: char| character.is_ascii_digit() || character == '.')
}

fn is_script_option(option: &str) -> bool {
    match option.strip_prefix("--") {
        Some(long) => matches!(long, "command" | "eval"),
        None => option.contains(['c', 'e', 'E', 'r']),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_are_told_from_parameters() {
        for (line, is_script) in [
            ("sh -c X", true),
            ("/bin/bash -euo pipefail -c X", true),
            ("bash -lc -- X", true),
            ("timeout 5 sudo -u probe dash -ec X", true),
            ("/usr/bin/python3.11 -c X", true),
            ("perl -e X", true),
            ("su probe --command X", true),
            ("ssh gateway check X", true),
            ("sh -c script sh X", false),
            ("sh check.sh X", false),
            ("test ! -e X", false),
            ("X sh -c script", false),
        ] {
            let command: Vec<String> = line.split(' ').map(str::to_owned).collect();
            let index = command.iter().position(|word| word == "X").unwrap();
            assert_eq!(is_script_argument(&command, index), is_script, "{line}");
        }
    }

    #[test]
    fn shell_syntax_is_not_safe() {
        for path in ["/run/app-1/php8.2_fpm@a.sock", "2001:db8::1", "/run/büro.sock"] {
            assert!(is_shell_safe(path), "{path}");
        }
        for character in "$`;&|<>()'\"\\*?[]{}!#~ \t\n".chars() {
            assert!(!is_shell_safe(&format!("/run/a{character}b")), "{character:?}");
        }
    }
}
