//! `[privileges]`, as the kernel reports them.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::{DirBuilderExt, symlink};

use evenkeel_testkit::{
    Config, Evenkeel, Launcher, Netns, TempDir, TestCa, TlsClient, WAIT_TIMEOUT, need, skip,
    wait_until,
};

use crate::acme::helpers::visit_at;
use crate::pair::helpers::{is_privileged, status, upgrade};
use crate::support::{binary, launch};

/// Makes the jail `$1` with the program `$2`, the libraries, and the working directory, and starts
/// the rest.
const JAIL: &str = r#"set -e; umask 022; jail=$1
chown -R 4711 . "$jail"
touch evenkeel; mount --bind "$2" evenkeel
for folder in /usr /lib* "$PWD"; do mkdir -p "$jail$folder"; mount --rbind "$folder" "$jail$folder"; done
shift 2; exec "$PWD/evenkeel" "$@""#;

fn config(ports: &[&str], privileges: &str) -> Config {
    let response = Config::http()
        .bind(ports)
        .route("path = '/**'", "respond = { status = 200, body = 'hello' }");
    response.append(format!(
        "[privileges]\nuser = '4711'\ngroup = '4712'\nseccomp = true\n{privileges}"
    ))
}

/// In a mount namespace of its own, which `ip netns exec` makes.
fn start(host: &Netns, jail: &TempDir, config: &Config) -> Evenkeel {
    let script = ["sh", "-c", JAIL, "sh", jail.path().to_str().unwrap()];
    Launcher::new(binary(), config).wrap(&[&host.wrap()[..], &script].concat()).start()
}

#[track_caller]
fn assert_confined(pid: u32, capabilities: u64) {
    let threads =
        fs::read_dir(format!("/proc/{pid}/task")).unwrap().map(|entry| entry.unwrap().path());
    // Threads may start and exit meanwhile.
    for all in threads.filter_map(|thread| fs::read_to_string(thread.join("status")).ok()) {
        let sets = ["Prm", "Eff", "Bnd"].map(|set| format!("Cap{set}:\t{capabilities:016x}"));
        let lines =
            ["Uid:\t4711\t4711\t4711", "Gid:\t4712\t4712\t4712", "NoNewPrivs:\t1", "Seccomp:\t2"];
        assert!(
            sets.iter().map(String::as_str).chain(lines).all(|line| all.contains(line)),
            "{all}"
        );
    }
    assert_eq!(status(pid, "Groups"), "");
}

#[test]
#[ignore = "needs curl"]
fn low_ports_reloads_and_upgrades_work_in_a_jail_with_one_capability() {
    need!("curl", "ip");
    if !is_privileged() {
        skip!("only root has privileges to drop");
    }
    let host = Netns::new().unwrap();
    let jail = TempDir::new();
    let root = jail.expand("chroot = '{dir}'");
    let proxy = start(&host, &jail, &config(&[":80"], &root));
    let send = |port| {
        host.command("curl")
            .args(["-s", &format!("http://127.0.0.1:{port}/")])
            .output()
            .unwrap()
            .stdout
    };
    assert_confined(proxy.pid(), 1 << 10);
    assert_eq!(send(80), b"hello");

    let _first = upgrade(&proxy);
    let second = upgrade(&proxy);
    assert_confined(second.pid, 1 << 10);
    assert_eq!(fs::read_link(format!("/proc/{}/root", second.pid)).unwrap(), jail.path());
    proxy.reload(config(&[":80", ":81"], &root));
    assert_eq!([send(80), send(81)], [b"hello"; 2]);

    proxy.write_config(config(&[":80"], ""));
    let third = upgrade(&proxy);
    assert!(proxy.wait_stderr("upgrade: privileges.chroot", WAIT_TIMEOUT).is_some());
    assert_eq!(fs::read_link(format!("/proc/{}/root", third.pid)).unwrap(), jail.path());

    // The capability stays although the configuration does not need it.
    proxy.write_config(config(&[":8080"], &root));
    let fourth = upgrade(&proxy);
    assert_confined(fourth.pid, 1 << 10);
    proxy.reload(config(&[":82"], &root));
    assert_eq!(send(82), b"hello");
}

#[test]
fn a_virtual_router_keeps_its_capabilities_and_its_programs_get_none() {
    need!("ip");
    if !is_privileged() {
        skip!("only root has privileges to drop");
    }
    let host = Netns::new().unwrap();
    let other = Netns::new().unwrap();
    let jail = TempDir::new();
    let (device, _) = host.connect("10.9.0.1/24", &other, "10.9.0.2/24").unwrap();
    let vrrp = format!(
        "[vrrp.web]\ninterface = '{device}'\nrouter_id = 1\naddresses = '10.9.0.9'\npriority = 255\nvirtual_mac = true\n\
         on_change = ['sh', '-c', 'unshare --user true; echo {{role}} $? $(grep CapPrm /proc/self/status) >>told']"
    );
    let proxy = start(&host, &jail, &config(&[":8080"], "").append(vrrp));
    let reported = || fs::read_to_string(proxy.dir().join("told")).unwrap_or_default();
    wait_until("the hook", WAIT_TIMEOUT, || reported().lines().count() == 1);
    let next = upgrade(&proxy);
    wait_until("the hook of the new process", WAIT_TIMEOUT, || reported().lines().count() == 2);
    assert_eq!(reported(), "active 1 CapPrm: 0000000000000000\n".repeat(2));
    assert_confined(next.pid, 1 << 12 | 1 << 13);
}

#[test]
fn keys_that_only_root_reads_are_renewed_and_no_other_file_is_opened() {
    if !is_privileged() {
        skip!("only root has privileges to drop");
    }

    for key in
        ["{ cert = '{dir}/live/a.pem', key = '{dir}/live/a.key' }", "{ directory = '{dir}/live' }"]
    {
        // As with certbot, links in one private folder lead to the newest files in another.
        let dir = TempDir::new();
        let [live, archive] = ["live", "archive"].map(|name| dir.path().join(name));
        for folder in [&live, &archive] {
            DirBuilder::new().mode(0o700).create(folder).unwrap();
        }
        let renew = |name: &str| {
            let authority = TestCa::new(name);
            authority.issue(&["a.example"]).write_separately(&archive, name);
            for kind in ["pem", "key"] {
                let link = live.join(format!("a.{kind}"));
                let _ = fs::remove_file(&link);
                symlink(format!("../archive/{name}.{kind}"), link).unwrap();
            }
            TlsClient::trusting(&authority)
        };
        let config = |key: &str| {
            Config::http()
                .listener(dir.expand(&format!("tls.certificates = {key}")))
                .route("path = '/**'", "respond.status = 200")
                .append("[privileges]\nuser = '4711'\ngroup = '4711'")
        };

        let first = renew("first");
        let program = dir.path().join("evenkeel");
        fs::hard_link(binary(), &program)
            .or_else(|_| fs::copy(binary(), &program).map(drop))
            .unwrap();
        let with_own_folder = ["sh", "-c", "chown -R 4711 . && exec \"$@\"", "sh"];
        let proxy = Launcher::new(&program, config(key)).wrap(&with_own_folder).start();
        visit_at(proxy.web(), &first, "a.example").unwrap();

        let second = renew("second");
        proxy.reload(config(key));
        visit_at(proxy.web(), &second, "a.example").unwrap();

        let _old = upgrade(&proxy);
        let _new = upgrade(&proxy);
        let third = renew("third");
        proxy.reload(config(key));
        visit_at(proxy.web(), &third, "a.example").unwrap();

        proxy.write_config(config(
            "{ cert = '{dir}/archive/first.pem', key = '{dir}/archive/first.key' }",
        ));
        let response = proxy.admin.request("POST", "/api/v1/reload", "");
        assert!(response.text().contains("ermission denied"), "{}", response.text());
    }
}

#[test]
fn failure_to_drop_privileges_prevents_startup() {
    for (line, expected) in [
        ("user = 'no-such-user'", "`useradd --system no-such-user`"),
        ("user = '4000000123'", "set `group`, too"),
        ("chroot = '/no/such/folder'", "privileges.chroot: cannot enter /no/such/folder"),
    ] {
        let failed =
            launch(Config::http().append(format!("[privileges]\n{line}"))).try_start().unwrap_err();
        assert!(failed.status.is_some() && failed.stderr.contains(expected), "{failed}");
    }
}
