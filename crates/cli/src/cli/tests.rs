use std::time::Duration;

use clap::error::ErrorKind;
use evenkeel_admin_api::TargetState;

use super::*;
use crate::exit::Exit;

fn parsed(line: &str) -> Result<Cli, clap::Error> {
    read(command(), std::iter::once("evenkeel").chain(line.split_whitespace()))
}

fn subcommand(line: &str) -> CliCommand {
    parsed(line).unwrap_or_else(|error| panic!("{line}: {error}")).subcommand
}

fn parse_error(line: &str) -> String {
    let error = parsed(line).unwrap_err();
    assert!(error.use_stderr(), "{line}");
    assert_eq!(error.exit_code(), i32::from(Exit::Usage.code()), "{line}");
    error.to_string()
}

/// The command and all its subcommands, with their full names.
fn all(command: &clap::Command, name: &str) -> Vec<(String, clap::Command)> {
    let mut list = vec![(name.to_owned(), command.clone())];
    for part in command.get_subcommands() {
        list.extend(all(part, &format!("{name} {}", part.get_name())));
    }
    list
}

#[test]
fn the_definition_is_sound() {
    command().debug_assert();
}

#[test]
fn every_help_has_an_example_of_its_own_subcommand() {
    for (name, mut command) in all(&command(), "evenkeel") {
        for help in [command.render_help().to_string(), command.render_long_help().to_string()] {
            let (_, examples) =
                help.split_once("\nExample").unwrap_or_else(|| panic!("{name} has none:\n{help}"));
            let own = name.split(" close").next().unwrap_or_default();
            assert!(
                examples.contains(&format!("  {own}")),
                "{name} is not in its examples:\n{help}"
            );
        }
    }
}

#[test]
fn every_example_is_a_command_line_that_parses() {
    let mut tried = 0;
    for (name, mut command) in all(&command(), "evenkeel") {
        let help = command.render_help().to_string();
        let (_, examples) = help.split_once("\nExample").unwrap();
        for line in examples.lines().filter_map(|line| line.trim().strip_prefix("evenkeel ")) {
            let line = line.split(['<', '>', '|']).next().unwrap();
            parsed(line).unwrap_or_else(|error| panic!("{name}: {line}: {error}"));
            tried += 1;
        }
    }
    assert!(tried > 30, "{tried}");
}

#[test]
fn every_command_is_in_one_group_of_the_help() {
    let mut grouped: Vec<_> = groups::GROUPS.iter().flat_map(|(_, names)| names.to_vec()).collect();
    let command = command();
    let mut all: Vec<_> = command.get_subcommands().map(clap::Command::get_name).collect();
    all.push("help");
    grouped.sort_unstable();
    all.sort_unstable();
    assert_eq!(grouped, all);
}

#[test]
fn run_help_lists_signals_and_exit_codes() {
    let help = parsed("run --help").unwrap_err().to_string();
    assert!(help.contains("HUP") && help.contains("TERM"), "{help}");
    for exit in Exit::ALL {
        assert!(help.contains(&format!("{:>3}  {}", exit.code(), exit.meaning())), "{help}");
    }
}

#[test]
fn the_variables_and_defaults_are_in_the_help() {
    let help = parsed("status --help").unwrap_err().to_string();
    for word in [
        "EVENKEEL_ADMIN]",
        "EVENKEEL_ADMIN_TOKEN]",
        "http://127.0.0.1:9900",
        "--admin-url",
        "NO_COLOR",
    ] {
        assert!(help.contains(word), "{word}: {help}");
    }
}

#[test]
fn help_shows_options_of_the_api_only_where_it_is_called() {
    for subcommand in command().get_subcommands().map(|subcommand| subcommand.get_name().to_owned())
    {
        let help = parsed(&format!("{subcommand} --help")).unwrap_err().to_string();
        let calls = API_SUBCOMMANDS.contains(&subcommand.as_str());
        assert_eq!(
            (help.contains("--api <URL>"), help.contains("--token <TOKEN>")),
            (calls, calls),
            "{help}"
        );
        assert!(help.contains("--color <WHEN>"), "{help}");
    }
    let help = parsed("target add --help").unwrap_err().to_string();
    assert!(help.contains("--api <URL>"), "{help}");
    for (line, calls) in
        [("reload", true), ("status", true), ("demo", false), ("connection close 0-1", true)]
    {
        assert_eq!(parsed(line).unwrap().subcommand.calls_api(), calls, "{line}");
    }
}

#[test]
fn help_and_version_are_no_errors() {
    for (line, kind) in
        [("--help", ErrorKind::DisplayHelp), ("--version", ErrorKind::DisplayVersion)]
    {
        let error = parsed(line).unwrap_err();
        assert_eq!((error.kind(), error.use_stderr()), (kind, false));
    }
    assert_eq!(
        parsed("--version").unwrap_err().to_string(),
        format!("evenkeel {}\n", env!("CARGO_PKG_VERSION"))
    );
    assert!(parse_error("").contains("Usage"));
}

#[test]
fn run_has_a_default_file() {
    let file = |line: &str| {
        let CliCommand::Run(run) = subcommand(line) else { panic!() };
        run.file()
    };
    assert_eq!(file("run"), PathBuf::from("evenkeel.toml"));
    for line in ["run -c /etc/e.toml", "run --config /etc/e.toml", "run /etc/e.toml"] {
        assert_eq!(file(line), PathBuf::from("/etc/e.toml"));
    }
    parse_error("run a.toml -c b.toml");
    assert!(matches!(subcommand("demo"), CliCommand::Demo(demo) if demo.server().is_none()));
}

#[test]
fn one_liners_take_options_before_and_after() {
    let CliCommand::Tcp(line) =
        subcommand("tcp :3306 db1:3306 db2:3306 --algorithm least-connections")
    else {
        panic!()
    };
    assert_eq!((line.listen.as_str(), line.targets.len()), (":3306", 2));
    assert_eq!(line.algorithm, "least-connections");
    assert!(
        line.health.is_none()
            && !line.sticky
            && !line.serve.print_config
            && line.serve.workers.is_none()
    );
    let CliCommand::Http(line) =
        subcommand("http --sticky --health /up --admin off --workers 2 --print-config :80 a:1 b:1")
    else {
        panic!()
    };
    assert_eq!(line.health, Some(HealthArg::Http("/up".into())));
    assert_eq!((line.serve.admin, line.serve.workers), (Some(AdminBind::Off), Some(2)));
    assert!(line.sticky && line.serve.print_config);
    assert!(parse_error("http :80").contains("TARGET"));
    assert!(parse_error("http :80 a:1 --algorithm fastest").contains("least-connections"));
    assert!(parse_error("http :80 a:1 --workers 0").contains("1..=1024"));
    assert!(parse_error("http :80 a:1 --admin nowhere").contains("the port is missing"));
    assert!(parse_error("http :80 a:1 --health up").contains("/healthz"));
}

#[test]
fn algorithms_are_those_of_the_configuration() {
    let schema = evenkeel_config_tools::json_schema();
    let known =
        &schema["properties"]["pool"]["additionalProperties"]["properties"]["algorithm"]["enum"];
    assert_eq!(*known, serde_json::json!(algorithms().collect::<Vec<_>>()));
}

#[test]
fn check_takes_a_file_or_prints_the_schema() {
    for line in ["check -", "check -c -"] {
        let CliCommand::Check(check) = subcommand(line) else { panic!() };
        assert_eq!(check.file(), Some(PathBuf::from("-")));
    }
    let CliCommand::Check(check) = subcommand("check --schema") else { panic!() };
    assert_eq!(check.file(), None);
    for line in ["check a.toml --schema", "check a.toml -c b.toml"] {
        parse_error(line);
    }
}

#[test]
fn status_parses_views_and_states() {
    let CliCommand::Status(status) = subcommand("status") else { panic!() };
    assert!(status.view.is_none() && status.states.is_empty());
    for word in TargetState::WORDS {
        let CliCommand::Status(status) =
            subcommand(&format!("status targets --status {word} --pool app --json --watch"))
        else {
            panic!()
        };
        assert_eq!(target_states(&status.states[0]), [word.parse::<TargetState>().unwrap()]);
        assert!(status.json && status.watch);
    }
    assert!(parse_error("status servers").contains("connections"));
    assert!(parse_error("status --pool a/b").contains("'/'"));
}

#[test]
fn every_change_of_a_target_is_understood() {
    let CliCommand::Target(Target::Add {
        place,
        identity: TargetIdentityArgs { name: None, .. },
        share,
        save,
    }) =
        subcommand("target add app [::1]:80 --weight 3 --priority 1 --max-connections none --save")
    else {
        panic!()
    };
    assert_eq!((place.pool.as_str(), place.address.to_string().as_str()), ("app", "[::1]:80"));
    assert_eq!(
        share,
        TargetSettingsArgs {
            weight: Some(3),
            priority: Some(1),
            max_connections: Some(ConnectionLimit(None))
        }
    );
    assert!(save.save);
    let CliCommand::Target(Target::Drain { wait, timeout, .. }) =
        subcommand("target drain app a:1 --wait --timeout 90s")
    else {
        panic!()
    };
    assert_eq!((wait, timeout), (true, Some(Duration::from_secs(90))));
    let CliCommand::Target(Target::Drain { wait, then, .. }) =
        subcommand("target drain app a:1 --then close")
    else {
        panic!()
    };
    assert_eq!((wait, then), (false, Some(DrainAction::Close)));
    assert!(matches!(
        subcommand("target remove app a:1"),
        CliCommand::Target(Target::Remove { .. })
    ));
    assert!(matches!(
        subcommand("target set app a:1 --weight 0"),
        CliCommand::Target(Target::Set { .. })
    ));
    assert!(matches!(
        subcommand("target enable app a:1"),
        CliCommand::Target(Target::Enable { .. })
    ));
    assert!(matches!(
        subcommand("target disable app a:1"),
        CliCommand::Target(Target::Disable { .. })
    ));
}

#[test]
fn invalid_changes_are_rejected_before_anything_is_sent() {
    for (line, cause) in [
        ("target add app nohost", "the port is missing"),
        ("target add a/b a:1", "'/'"),
        ("target add app a:1 --weight 1001", "0..=1000"),
        ("target add app a:1 --max-connections 0", "or none"),
        ("target set app a:1", "--weight"),
        ("target drain app a:1 --timeout 3s", "--wait"),
        ("target drain app a:1 --wait --timeout soon", "500ms"),
        ("target enable app a:1 --weight 3", "--weight"),
        ("target", "Usage"),
        ("connection close", "ID"),
        ("connection close 0-1 --pool app", "--pool"),
        ("target drain app a:1 --then leave", "close"),
        ("nonsense", "nonsense"),
    ] {
        let error = parse_error(line);
        assert!(error.contains(cause), "{line}: {error}");
    }
}

#[test]
fn global_options_stand_anywhere_but_not_where_they_would_be_ignored() {
    for line in ["--api http://h:1 --token t status", "status --admin-url http://h:1 --token t"] {
        let cli = parsed(line).unwrap();
        assert_eq!(cli.global.api[0].to_string(), "http://h:1");
        assert!(cli.global.token.is_some());
        cli.global.check(&cli.subcommand).unwrap();
    }
    for line in ["run --api http://h:1", "--token t demo", "check x --token t"] {
        let cli = parsed(line).unwrap();
        assert_eq!(cli.global.check(&cli.subcommand).unwrap_err().exit, Exit::Usage, "{line}");
    }
    assert!(parse_error("status --api lb1").contains("the port is missing"));
    assert!(parse_error("status --color sometimes").contains("sometimes"));
}

#[test]
fn color_is_detected_before_parsing() {
    let wish = |line: &str| prescan_color(line.split_whitespace());
    assert_eq!(wish("evenkeel nonsense --color always"), ColorChoice::Always);
    assert_eq!(wish("evenkeel --color=never x"), ColorChoice::Never);
    assert_eq!(wish("evenkeel --color=never --color always"), ColorChoice::Always);
    assert_eq!(wish("evenkeel --color sometimes"), ColorChoice::Auto);
    assert_eq!(wish("evenkeel check -- --color=never"), ColorChoice::Auto);
    assert_eq!(wish("evenkeel --color"), ColorChoice::Auto);
}

#[test]
fn parses_completions_and_man() {
    assert!(matches!(subcommand("completions zsh"), CliCommand::Completions(_)));
    let CliCommand::Man(man) = subcommand("man --dir /tmp/x") else { panic!() };
    assert!(man.dir.is_some());
    assert!(parse_error("completions tcsh").contains("bash"));
}

#[test]
fn the_numbers_of_a_target_may_be_whole_floats() {
    let set = |n| format!("target set app a:1 --weight {n} --priority {n} --max-connections {n}");
    assert_eq!(format!("{:?}", subcommand(&set("3.0"))), format!("{:?}", subcommand(&set("3"))));
    assert!(parse_error(&set("3.5")).contains("--weight"));
}

#[test]
fn only_http_shows_the_options_for_http() {
    for name in ["http", "tcp", "udp"] {
        let help =
            super::command().find_subcommand_mut(name).unwrap().render_long_help().to_string();
        assert_eq!(
            [help.contains("--http3"), help.contains("--redirect-from")],
            [name == "http"; 2]
        );
    }
}
