//! `evenkeel demo`: it starts, serves requests, and suggests what to try.

use std::net::{SocketAddr, TcpListener};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::{AdminClient, ChildProcess, Client, WAIT_TIMEOUT, signal, wait_until};

use crate::process::helpers::run_cli;
use crate::support::binary;

/// Held by the test whose demo may take the usual ports.
pub(crate) static PORTS: Mutex<()> = Mutex::new(());

/// The first `http://ADDRESS` in a line.
fn address(line: &str) -> SocketAddr {
    let rest = line.split("http://").nth(1).unwrap_or_else(|| panic!("no address in {line:?}"));
    let end = rest.find(|c: char| c == '/' || c.is_whitespace()).unwrap_or(rest.len());
    rest[..end].parse().unwrap_or_else(|error| panic!("{rest:?}: {error}"))
}

#[test]
fn demo_serves_and_suggests_working_commands() {
    let _alone = PORTS.lock().unwrap_or_else(PoisonError::into_inner);
    let mut command = Command::new(binary());
    let state = evenkeel_testkit::TempDir::new();
    command
        .env("XDG_STATE_HOME", state.path())
        .args(["demo", "--no-traffic"])
        .env_remove("EVENKEEL_ADMIN")
        .env_remove("EVENKEEL_ADMIN_TOKEN");
    let demo = ChildProcess::spawn(command).unwrap();
    let line = demo.wait_stderr("admin API:", WAIT_TIMEOUT);
    let admin = address(&line.unwrap_or_else(|| panic!("{}{}", demo.stdout(), demo.stderr())));
    let web = address(&demo.wait_stdout("curl http://", WAIT_TIMEOUT).unwrap());
    let api = AdminClient::new(admin, None);
    wait_until("the first probes", WAIT_TIMEOUT, || {
        api.targets("colors").iter().all(|target| target.state == TargetState::Up)
    });
    let mut client = Client::connect(web);
    assert_eq!(api.pool("colors").algorithm, "auto");
    for expected in ["hello from blue", "hello from green", "hello from red"] {
        wait_until(expected, WAIT_TIMEOUT, || {
            (0..6).filter(|_| Client::connect(web).get("/").text().trim() == expected).count() > 0
        });
    }
    for word in ["status targets", "target drain", "/metrics", "kill ", "Ctrl-C"] {
        assert!(
            demo.wait_stdout(word, WAIT_TIMEOUT).is_some(),
            "{word:?} is missing in {}",
            demo.stdout()
        );
    }
    let output = demo.stdout();
    assert!(demo.stderr().contains("web on"), "{}", demo.stderr());
    let requests = api.metric("evenkeel_listener_requests_total", &[]);
    assert!(requests >= 6.0, "{requests}");
    let secure = address(
        &demo.wait_stdout("curl -k https://", WAIT_TIMEOUT).unwrap().replace("https", "http"),
    );
    assert_eq!(Client::connect(secure).get("/").status, 307, "plain HTTP is redirected");
    // The commands that it suggests work as printed.
    let hint = output.lines().find(|line| line.contains("evenkeel status targets")).unwrap();
    assert!(hint.contains(binary()), "the program is not named as it was started: {hint}");
    let words: Vec<&str> =
        hint.split_whitespace().skip(1).filter(|word| *word != "--watch").collect();
    let status = run_cli(&words).expect_success();
    assert_eq!(status.matches(" up ").count(), 3, "{status}");
    // Kill a server with the suggested command: the others take its share until it is back.
    let kill = output.lines().find_map(|line| line.trim().strip_prefix("kill ")).unwrap();
    let words: Vec<&str> = kill.split_whitespace().take(3).collect();
    let [pid, "#", name] = words[..] else { panic!("{kill:?}") };
    assert!(Command::new("kill").arg(pid).status().unwrap().success());
    assert!(
        demo.wait_stdout(&format!("{name} has died"), WAIT_TIMEOUT).is_some(),
        "{}",
        demo.stdout()
    );
    for _ in 0..6 {
        let greeting = client.get("/").text();
        assert!(greeting.starts_with("hello from") && !greeting.contains(name), "{greeting}");
    }
    let down = demo.wait_stderr("→ down", WAIT_TIMEOUT).unwrap_or_default();
    assert!(down.contains(&format!("target {name} (127.0.0.1:")), "{}", demo.stderr());
    // It stays away for ten seconds.
    assert!(
        demo.wait_stdout(&format!("{name} is running again"), 3 * WAIT_TIMEOUT).is_some(),
        "{}",
        demo.stdout()
    );
    wait_until("it to have its share again", WAIT_TIMEOUT, || {
        Client::connect(web).get("/").text().contains(name)
    });
    run_cli(&["target", "drain", "colors", "blue", "--api", &format!("http://{admin}")])
        .expect_success();
    demo.signal(signal::SIGINT);
    drop(client);
    assert_eq!(demo.wait_exit(WAIT_TIMEOUT).code(), Some(0), "{}", demo.stderr());
    assert!(demo.wait_stdout("That was the demo", WAIT_TIMEOUT).is_some(), "{}", demo.stdout());
    let all = demo.stdout() + &demo.stderr();
    assert!(!all.contains('{'), "JSON among the text:\n{all}");
}

#[test]
fn demo_has_a_bad_release_that_is_rolled_back() {
    let _alone = PORTS.lock().unwrap_or_else(PoisonError::into_inner);
    let mut command = Command::new(binary());
    let state = evenkeel_testkit::TempDir::new();
    command.env("XDG_STATE_HOME", state.path()).arg("demo");
    let demo = ChildProcess::spawn(command).unwrap();
    let admin = address(&demo.wait_stderr("admin API:", WAIT_TIMEOUT).unwrap());

    let hint = demo.wait_stdout("deploy colors", WAIT_TIMEOUT).unwrap();
    let mut command = Command::new(binary());
    command.args(hint.split_whitespace().skip(1)).env("EVENKEEL_ADMIN", admin.to_string());
    let output = command.output().unwrap();
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && message.contains("canary-errors"), "{output:?}");

    let web = address(&demo.wait_stdout("curl http://", WAIT_TIMEOUT).unwrap());
    let mut client = Client::connect(web);
    for _ in 0..50 {
        let greeting = client.get("/").text();
        assert!(greeting.starts_with("hello from") && !greeting.contains("purple"), "{greeting}");
    }

    // The README shows what `status` says about the same release without a canary.
    let api = format!("http://{admin}");
    let release = hint.split_whitespace().nth(3).unwrap();
    run_cli(&["deploy", "colors", release, "--api", &api]).expect_success();
    assert!(demo.wait_stderr("a problem has begun: web:", 3 * WAIT_TIMEOUT).is_some());
    let status = run_cli(&["status", "--api", &api]).expect_success();
    assert!(status.contains("% of requests fail with the application's 500."), "{status}");

    // After going back, the servers have their names again, which the other commands use.
    let output = demo.stdout();
    for command in ["deploy colors", "target drain"] {
        let line = output.lines().rfind(|line| line.contains(command)).unwrap();
        let mut command = Command::new(binary());
        command.args(line.split_whitespace().skip(1)).env("EVENKEEL_ADMIN", admin.to_string());
        let result = command.output().unwrap();
        assert!(result.status.success(), "{line}: {result:?}");
    }
}

#[test]
fn demo_explains_why_it_uses_another_port() {
    let _alone = PORTS.lock().unwrap_or_else(PoisonError::into_inner);
    // If this fails, another process has the port, which is as good.
    let _held = TcpListener::bind("127.0.0.1:8080");
    let mut command = Command::new(binary());
    let state = evenkeel_testkit::TempDir::new();
    command.env("XDG_STATE_HOME", state.path()).arg("demo");
    let demo = ChildProcess::spawn(command).unwrap();
    let port = address(&demo.wait_stdout("curl http://", WAIT_TIMEOUT).unwrap()).port();
    let why = format!("Port 8080 is in use, so this is {port}.");
    assert!(demo.stdout().contains(&why), "{}", demo.stdout());
    demo.wait_stderr("admin API:", WAIT_TIMEOUT);
    demo.signal(signal::SIGINT);
    demo.wait_exit(WAIT_TIMEOUT);
}

#[test]
fn demo_sends_traffic_to_named_targets_that_can_be_slowed() {
    let _alone = PORTS.lock().unwrap_or_else(PoisonError::into_inner);
    let mut command = Command::new(binary());
    let state = evenkeel_testkit::TempDir::new();
    command.env("XDG_STATE_HOME", state.path()).arg("demo");
    let demo = ChildProcess::spawn(command).unwrap();
    let admin = address(&demo.wait_stderr("admin API:", WAIT_TIMEOUT).unwrap());
    let api = AdminClient::new(admin, None);
    wait_until("traffic", WAIT_TIMEOUT, || {
        ["red", "green", "blue"].iter().all(|name| api.target("colors", name).requests > 0)
    });
    let green = address(&demo.wait_stdout("/slow", WAIT_TIMEOUT).unwrap());
    assert!(Client::connect(green).get("/slow").text().starts_with("green takes"));
    wait_until("the latency", WAIT_TIMEOUT, || {
        api.target("colors", "green").recent.p50_us > 200_000
    });
    demo.signal(signal::SIGINT);
    assert_eq!(demo.wait_exit(WAIT_TIMEOUT).code(), Some(0), "{}", demo.stderr());
}

#[test]
fn demo_of_a_crawler_serves_the_visitors_of_the_fair_site() {
    let _alone = PORTS.lock().unwrap_or_else(PoisonError::into_inner);
    let mut command = Command::new(binary());
    command.args(["demo", "--crawler"]);
    let demo = ChildProcess::spawn(command).unwrap();

    // The counts add up, so a visitor that the start has missed matters less with each line.
    wait_until("the fair site to serve more visitors", 6 * WAIT_TIMEOUT, || {
        let output = demo.stdout();
        let line = output.lines().rfind(|line| line.starts_with("The visitors got"));
        let words = line.unwrap_or_default().split(' ');
        let counts: Vec<u32> = words.filter_map(|word| word.parse().ok()).collect();

        matches!(counts[..], [plain, _, fair, all] if fair > plain && fair * 4 >= all * 3)
    });
}
