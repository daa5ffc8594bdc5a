//! Commands speak about the installed service, not about the user who runs them.

use std::fs::{Permissions, create_dir, set_permissions};
use std::os::unix::fs::{PermissionsExt, chown, symlink};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::Output;

use evenkeel_testkit::{TempDir, TestCa, WAIT_TIMEOUT, command, skip, wait_until};

use super::UNIT;
use crate::support::{binary, launch};

const LISTENER: &str = "[listener.web]\nbind = '127.0.0.1:0'\nprotocol = 'http'\n";
const ROUTE: &str = "[[listener.web.route]]\nwhen.host = 'shop.localhost'\n";

/// The shipped unit, with a temporary folder in place of `/etc/evenkeel`.
struct Installation(TempDir);

impl Installation {
    fn new(config: &str) -> Self {
        let dir = TempDir::new();
        let unit =
            UNIT.replace("/usr/local/bin/evenkeel", binary()).replace("/etc/evenkeel", "{dir}");
        dir.write(
            "evenkeel.service",
            &dir.expand(&format!("{unit}[Service]\nBindPaths={{dir}}\n")),
        );

        let file = dir.write("evenkeel.toml", &dir.expand(config));
        for path in [dir.path(), &file] {
            set_permissions(path, Permissions::from_mode(0o755)).unwrap();
        }
        Self(dir)
    }

    fn run(&self, line: &str) -> Output {
        let mut program = command(binary());
        program.env_clear().env("SYSTEMD_UNIT_PATH", self.0.path());
        program.env("XDG_STATE_HOME", self.0.path().join("user"));
        program.args(self.0.expand(line).split(' ')).output().unwrap()
    }

    /// `check` and `doctor` report the problem, and the commands of `doctor` solve it.
    fn assert_is_repaired(&self, problem: &str) {
        let problem = self.0.expand(problem);
        let check = self.run("check");
        assert_eq!(check.status.code(), Some(78), "{check:?}");
        assert!(String::from_utf8_lossy(&check.stderr).contains(&problem), "{check:?}");

        let script = String::from_utf8(self.run("doctor").stdout).unwrap();
        assert!(script.contains(&problem), "{script}");
        let script = script.replace("systemctl daemon-reload", "");
        assert!(command("sh").args(["-ec", &script]).status().unwrap().success());

        for output in [self.run("check"), self.run("doctor")] {
            assert!(output.status.success(), "{output:?}");
        }
    }
}

#[test]
fn a_root_under_home_is_a_problem_only_for_the_file_of_the_service() {
    let config = format!("{LISTENER}{ROUTE}files.root = '/home'");
    let service = Installation::new(&config);
    service.0.write("other.toml", &config);

    assert!(service.run("check {dir}/other.toml").status.success());
    service.assert_is_repaired("cannot read /home: ProtectHome=");
}

#[test]
fn a_version_that_is_not_installed_yet_examines_the_service() {
    let service = Installation::new(&format!("{LISTENER}{ROUTE}files.root = '/home'"));
    let unit = std::fs::read_to_string(service.0.path().join("evenkeel.service")).unwrap();
    service.0.write("evenkeel.service", &unit.replace(binary(), "/bin/sh"));

    let check = service.run("check {dir}/evenkeel.toml");
    assert!(String::from_utf8_lossy(&check.stderr).contains("ProtectHome="), "{check:?}");
}

#[test]
fn showing_the_home_folders_does_not_take_away_a_mount_in_a_private_one() {
    let home = Path::new("/home").join(format!("evenkeel-test-{}", std::process::id()));
    let site = home.join("site");
    if std::fs::create_dir_all(&site).and_then(|()| chown(&home, None, Some(54_321))).is_err() {
        skip!("creating a home folder needs root");
    }
    set_permissions(&home, Permissions::from_mode(0o750)).unwrap();

    let other = ROUTE.replace("shop", "blog");
    let service = Installation::new(&format!(
        "{LISTENER}{ROUTE}files.root = {site:?}\n{other}files.root = '/home'"
    ));
    create_dir(service.0.path().join("evenkeel.service.d")).unwrap();
    let settings = format!("User=nobody\nProtectHome=tmpfs\nBindReadOnlyPaths={}", site.display());
    service.0.write("evenkeel.service.d/own.conf", &format!("[Service]\n{settings}\n"));

    let script = String::from_utf8(service.run("doctor").stdout).unwrap();
    std::fs::remove_dir_all(&home).unwrap();
    assert!(script.contains("ProtectHome=read-only"), "{script}");
    assert!(script.contains("SupplementaryGroups=54321"), "{script}");
}

#[test]
fn sockets_need_their_group() {
    for keys in [
        "docker.address = 'unix:{dir}/a.sock'\npool.a.targets = ['127.0.0.1:1']",
        "pool.a.discover.docker = 'unix:{dir}/a.sock'",
        "pool.a.targets = ['unix:{dir}/a.sock']",
    ] {
        let service = Installation::new(&format!("{keys}\n{LISTENER}pool = 'a'"));
        let socket = service.0.path().join("a.sock");
        let _listener = UnixListener::bind(&socket).unwrap();
        set_permissions(&socket, Permissions::from_mode(0o660)).unwrap();
        if chown(&socket, None, Some(54_321)).is_err() {
            skip!("changing the group of a socket needs root");
        }

        service.assert_is_repaired("cannot connect to {dir}/a.sock");
    }
}

#[test]
fn a_key_of_root_behind_a_link_becomes_readable_for_the_service_only() {
    let service = Installation::new(&format!(
        "{LISTENER}tls.certificates = [{{ cert = 'cert.pem', key = 'live/key.pem' }}]\n\
         {ROUTE}respond.status = 204"
    ));
    let folder = service.0.path();
    for name in ["evenkeel.service.d", "live", "archive"] {
        create_dir(folder.join(name)).unwrap();
    }
    service.0.write("evenkeel.service.d/user.conf", "[Service]\nUser=nobody\n");

    let issued = TestCa::new("CA").issue(&["shop.localhost"]);
    service.0.write("cert.pem", &issued.cert);
    let key = service.0.write("archive/key.pem", &issued.key);
    symlink(&key, folder.join("live/key.pem")).unwrap();

    let private = [(key, 0o600), (folder.join("live"), 0o700), (folder.join("archive"), 0o700)];
    for (path, mode) in &private {
        set_permissions(path, Permissions::from_mode(*mode)).unwrap();
        if chown(path, Some(0), Some(0)).is_err() {
            skip!("changing the group of a key needs root");
        }
    }

    service.assert_is_repaired("cannot read {dir}/live/key.pem");
    let modes = private.map(|(path, _)| path.metadata().unwrap().permissions().mode() & 0o777);
    assert_eq!(modes, [0o640, 0o750, 0o750]);

    // The path of the link is listed, since a renewal changes where it leads.
    let list = std::fs::read_to_string(folder.join("evenkeel.service.d/keys.list")).unwrap();
    assert_eq!(list, service.0.expand("# version 1\n{dir}/cert.pem\n{dir}/live/key.pem\n"));
    assert!(!String::from_utf8_lossy(&service.run("doctor").stdout).contains("keys.list"));
}

#[test]
fn a_path_with_a_line_break_gets_no_command() {
    let service = Installation::new(&format!("{LISTENER}{ROUTE}files.root = 'current'"));
    let folder = service.0.path();
    let release = folder.join("a\nchmod 777 b");
    for path in [&folder.join("evenkeel.service.d"), &release] {
        create_dir(path).unwrap();
    }
    service.0.write("evenkeel.service.d/user.conf", "[Service]\nUser=nobody\n");
    set_permissions(&release, Permissions::from_mode(0o700)).unwrap();
    symlink(&release, folder.join("current")).unwrap();

    let script = String::from_utf8(service.run("doctor").stdout).unwrap();
    assert!(script.contains("cannot read"), "{script}");
    assert!(script.lines().all(|line| line.starts_with('#')), "{script}");
}

#[test]
fn commands_use_its_variables() {
    let token = "0123456789abcdef0123456789abcdef";
    let config = format!(
        "{LISTENER}{ROUTE}respond.status = 204\n[admin]\ntoken.env = 'EVENKEEL_ADMIN_TOKEN'\nbind = 'unix:{{dir}}/api'"
    );
    let service = Installation::new(&config);
    assert_eq!(service.run("check").status.code(), Some(78));

    let variables = format!("EVENKEEL_ADMIN=unix:{{dir}}/api\nEVENKEEL_ADMIN_TOKEN='{token}'");
    service.0.write("environment", &service.0.expand(&variables));
    assert!(service.run("check --expand").status.success());

    let mut serving = command(binary());
    serving.arg("run").current_dir(service.0.path()).env("EVENKEEL_ADMIN_TOKEN", token);
    let _process = evenkeel_testkit::ChildProcess::spawn(serving).unwrap();
    wait_until("a reload", WAIT_TIMEOUT, || service.run("reload").status.success());

    // Its token is sent to no other address.
    symlink("api", service.0.path().join("other")).unwrap();
    assert!(!service.run("reload --api unix:{dir}/other").status.success());
}

#[test]
fn the_local_root_is_that_of_the_service() {
    let config = format!(
        "state_dir = '{{dir}}/state'\n{LISTENER}tls.automatic = true\n{ROUTE}respond.status = 204"
    );
    let service = Installation::new(&config);
    let early = service.run("certificate root");
    assert!(String::from_utf8_lossy(&early.stderr).contains("no local CA of evenkeel.service"));

    let _proxy = launch(service.0.expand(&config)).start();
    wait_until("its root", WAIT_TIMEOUT, || service.run("certificate root").status.success());

    service.0.write("copy.toml", &service.0.expand(&config));
    assert_eq!(service.run("certificate root"), service.run("certificate root -c {dir}/copy.toml"));
    assert!(!service.0.path().join("user").exists());
}

#[test]
fn a_reload_that_cannot_reach_the_admin_api_changes_no_exit_code() {
    for bind in ["unix:/run/evenkeel/admin.sock", "127.0.0.1:9901", "off"] {
        let config = format!("admin.bind = '{bind}'\n{LISTENER}{ROUTE}respond.status = 204");
        let service = Installation::new(&config);

        let check = service.run("check");
        let printed = String::from_utf8_lossy(&check.stderr);
        assert!(check.status.success(), "{check:?}");
        assert!(printed.contains("warning: evenkeel.service cannot reload"), "{printed}");

        let doctor = service.run("doctor");
        assert!(doctor.status.success(), "{doctor:?}");
        assert!(String::from_utf8_lossy(&doctor.stdout).contains("reload.conf"), "{doctor:?}");
    }
}
