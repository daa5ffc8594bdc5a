//! What is shipped beside the program.

mod service;

use evenkeel_testkit::{
    ChildProcess, Config, NewProcess, TempDir, WAIT_TIMEOUT, command, need, reserve_port,
    wait_until,
};

use crate::process::helpers::{run_cli_on, run_cli_with_env};
use crate::support::{binary, launch};

const DOCKERFILE: &str = include_str!("../../../packaging/Dockerfile");
const UNIT: &str = include_str!("../../../packaging/evenkeel.service");

#[test]
#[ignore = "needs systemd-analyze"]
fn systemd_accepts_the_unit_file() {
    need!("systemd-analyze");
    let dir = TempDir::new();
    // The path of the installed binary does not exist here yet.
    let unit = dir.write("evenkeel.service", &UNIT.replace("/usr/local/bin/evenkeel", binary()));
    let done = command("systemd-analyze").args(["verify", "--man=no"]).arg(unit).output().unwrap();
    let output = String::from_utf8_lossy(&done.stderr);
    // An unknown key only causes a warning.
    assert!(done.status.success() && !output.contains("evenkeel.service"), "{output}");
}

/// Runs the image's health check, and returns what it reports as wrong.
fn health_check(env: &[(&str, &str)]) -> Result<(), String> {
    let line = DOCKERFILE.lines().find(|line| line.starts_with("HEALTHCHECK")).unwrap();
    let words: Vec<&str> = serde_json::from_str(line.split_once(" CMD ").unwrap().1).unwrap();
    let output = run_cli_with_env(&words[1..], env);
    if output.code == Some(0) { Ok(()) } else { Err(output.stderr) }
}

#[test]
fn the_image_has_authorities_and_its_health_check_fits_every_command() {
    let image = DOCKERFILE.rsplit("\nFROM ").next().unwrap();
    assert!(image.contains("install -y --no-install-recommends ca-certificates"));
    let (variable, _) = image.split_once("\nENV ").unwrap().1.split_once('=').unwrap();
    // Each process stands for a container, which has the name to itself.
    let name = |index: usize| format!("evenkeel-test-{}-{index}", std::process::id());
    let closed = reserve_port();
    let api = closed.addr().to_string();
    let check = |index| health_check(&[(variable, &name(index)), ("EVENKEEL_ADMIN", &api)]);
    let config = "[pool.app]\ndiscover.agents = '*'\n[listener.agents]\nbind = '127.0.0.1:0'\n\
                  protocol = 'tunnel'\ntunnel.forward = true\n";
    assert!(check(0).unwrap_err().contains("no process is serving"));
    let balancer = launch(config).env(variable, &name(0)).start();
    let connect = format!("--connect http://{}", balancer.listener_addr("agents"));
    let lines = [
        format!("agent http shop {api} {connect}"),
        format!("forward tcp 127.0.0.1:0 shop {connect}"),
        format!("tcp 127.0.0.1:0 {api} --admin off --workers 1"),
        "origin 127.0.0.1:0".to_owned(),
    ];
    let spawn = |(index, line): (usize, &String)| {
        let mut command = command(binary());
        command.args(line.split(' ')).env(variable, name(index + 1));
        ChildProcess::spawn(command).unwrap()
    };
    let _processes: Vec<_> = lines.iter().enumerate().map(spawn).collect();
    for index in 0..=lines.len() {
        wait_until(&format!("process {index} to be healthy"), WAIT_TIMEOUT, || {
            check(index).is_ok()
        });
    }
    run_cli_on(&balancer, &["health"]).expect_success();
    run_cli_on(&balancer, &["upgrade"]).expect_success();
    let new_process = NewProcess::wait(&balancer.admin, balancer.pid());
    balancer.wait_exit(6 * WAIT_TIMEOUT);
    wait_until("the new process to be healthy", WAIT_TIMEOUT, || check(0).is_ok());
    drop(new_process);
    wait_until("the agent to be unhealthy", WAIT_TIMEOUT, || {
        check(1).is_err_and(|what| what.contains("no tunnel"))
    });
}

#[test]
fn under_the_unit_doctor_prints_a_drop_in_instead_of_setcap() {
    let dir = TempDir::new();
    dir.write("evenkeel.service", &UNIT.replace("/usr/local/bin/evenkeel", binary()));
    let config = Config::tcp()
        .target("unix:/nowhere")
        .append("[vrrp.a]\nrouter_id = 1\ninterface = 'lo'\naddresses = ['192.0.2.1/24']\n");
    let file = dir.write("evenkeel.toml", &config.to_string());
    let env = [("SYSTEMD_UNIT_PATH", dir.path().to_str().unwrap())];
    let doctor = || run_cli_with_env(&["doctor", file.to_str().unwrap()], &env);
    let output = doctor();
    let script = output.stdout;
    assert!(script.contains("\nsystemctl daemon-reload\n"), "{script}{}", output.stderr);
    assert!(!script.contains("setcap"), "{script}");
    let script = script.replace("systemctl daemon-reload", "");
    assert!(command("sh").args(["-ec", &script]).status().unwrap().success());
    let drop_in = dir.path().join("evenkeel.service.d/capabilities.conf");
    assert_eq!(
        std::fs::read_to_string(drop_in).unwrap(),
        "[Service]\nAmbientCapabilities=CAP_NET_ADMIN CAP_NET_RAW\n\
         CapabilityBoundingSet=CAP_NET_ADMIN CAP_NET_RAW\nRestrictAddressFamilies=AF_NETLINK AF_PACKET\n"
    );
    assert!(doctor().expect_success().contains("nothing is missing"));
}

#[test]
fn the_manual_mounts_folders_and_publishes_the_dashboard_only_locally_with_a_token() {
    let guide = include_str!("../../../docs/guides/docker.md");
    for text in [guide, DOCKERFILE, include_str!("../../../docs/getting-started/install.md")] {
        assert!(text.contains(":/etc/evenkeel:ro") && !text.contains(":/etc/evenkeel/"));
    }
    assert!(guide.contains("\"127.0.0.1:9900:9900\""));

    let table = guide.split("\n\n").find(|table| table.starts_with("[admin]")).unwrap();
    let dir = TempDir::new();
    let listener = "[listener.web]\nbind = ':80'\nprotocol = 'tcp'\npool = 'a'";
    let file = dir.write("a.toml", &format!("pool.a.targets = ['unix:/a']\n{listener}\n{table}"));
    let check = |token| {
        run_cli_with_env(&["check", file.to_str().unwrap()], &[("EVENKEEL_ADMIN_TOKEN", token)])
    };
    check("0123456789abcdef0123456789abcdef").expect_success();
    assert_eq!(check("").code, Some(78));
}

#[test]
fn the_containers_of_the_manual_start_again_with_docker() {
    let guide = include_str!("../../../docs/guides/docker.md");
    assert_eq!(
        guide.matches(" restart: unless-stopped").count(),
        guide.matches(" image: ").count()
    );

    let install = include_str!("../../../docs/getting-started/install.md");
    assert!(install.contains("--restart unless-stopped"));
}

#[test]
#[ignore = "needs actionlint"]
fn workflows_are_valid_and_run_only_our_scripts() {
    let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let entries = root.join(".github/workflows").read_dir().unwrap();
    let workflows: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    for workflow in &workflows {
        for step in std::fs::read_to_string(workflow).unwrap().split(" run: ").skip(1) {
            let script = step.split_whitespace().next().unwrap();
            assert!(script.starts_with(".ci/") && root.join(script).is_file(), "{script}");
        }
    }

    need!("actionlint");
    let output = command("actionlint").args(workflows).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
}
