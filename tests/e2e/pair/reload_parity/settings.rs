//! Changes to the configuration.

use evenkeel_testkit::{Client, Config, Origin, WAIT_TIMEOUT, reserve_port, wait_until};

use super::{Apply, get};
use crate::pair::helpers::{UdpClient, status, udp_target};
use crate::process::helpers::run_cli_on;
use crate::support::{launch, start};

pub(super) fn listeners_move_to_overlapping_addresses(apply: Apply) {
    let origin = Origin::start("a");
    let target = udp_target();
    let ports = [(); 3].map(|()| reserve_port());
    let config = |hosts: [&str; 3], udp: &str| {
        let binds =
            hosts.iter().zip(&ports).map(|(host, at)| format!("{host}:{}", at.addr().port()));
        let udp = format!("[listener.udp]\nbind = '{udp}'\nprotocol = 'udp'\npool = 'udp'");
        Config::http().bind(binds).target(&origin).add_pool("udp", [target], "").append(udp)
    };
    let proxy = start(config(["127.0.0.1", "0.0.0.0", ""], "0.0.0.0:0"));
    let udp = ([127, 0, 0, 1], proxy.listener_addr("udp").port()).into();
    proxy.write_config(config(["0.0.0.0", "127.0.0.1", "0.0.0.0"], &format!("{udp}")));
    let _new = apply.to(&proxy);
    for port in &ports {
        assert_eq!(get(port.addr()).origin(), "a");
    }
    assert!(proxy.admin.listener("web").bound.contains(&ports[1].to_string()));
    assert_eq!(UdpClient::new(0).send(udp).receive().0, target.to_string());
}

pub(super) fn admin_and_sync_move_to_overlapping_addresses(apply: Apply) {
    const SECRET: &str = "0123456789abcdef0123456789abcdef";
    let [admin, sync, peer] = [(); 3].map(|()| reserve_port());
    let config = |host: &str| {
        Config::http().pool("affinity = { by = 'client-ip' }").append(format!(
            "[sync]\nbind = '{host}:{}'\npeers = ['{peer}']\nsecret = {{ env = 'SECRET' }}\n\
             [admin]\nbind = '{host}:{}'\ntoken = {{ env = 'SECRET' }}",
            sync.addr().port(),
            admin.addr().port()
        ))
    };
    let proxy = launch(config("127.0.0.1")).env("SECRET", SECRET).admin_token(SECRET).start();
    proxy.write_config(config("0.0.0.0"));
    let _new = apply.to(&proxy);
    assert!(proxy.admin.config().contains(&format!("0.0.0.0:{}", sync.addr().port())));
    assert!(std::net::TcpStream::connect(("127.0.0.2", sync.addr().port())).is_ok());
}

pub(super) fn the_file_of_a_removed_socket_is_deleted(apply: Apply) {
    let proxy = start(Config::http().bind(["unix:{dir}/kept.sock", "unix:{dir}/gone.sock"]));
    proxy.write_config(Config::http().bind(["unix:{dir}/kept.sock"]));
    let _new = apply.to(&proxy);
    let exists = ["kept.sock", "gone.sock"].map(|name| proxy.dir().join(name).exists());
    assert_eq!(exists, [true, false]);
}

pub(super) fn keys_that_need_a_restart_keep_their_values(apply: Apply) {
    let proxy = start(Config::http());
    let before = proxy.admin.config();
    proxy.write_config(Config::http().workers(3).append(
        "[privileges]\nuser = 'no-such-user'\n[admin]\nbind = 'unix:{dir}/admin.sock'\nmode = '0660'",
    ));
    let _new = apply.to(&proxy);
    assert_eq!(proxy.admin.config(), before);
    let pending = proxy.admin.reload().changes;
    for key in ["workers.count", "privileges added", "admin.mode"] {
        let is_reported = |line: &str| line.contains(key) && line.contains("(needs a restart)");
        assert!(pending.iter().any(|line| is_reported(line)), "{key}: {pending:?}");
        wait_until(key, WAIT_TIMEOUT, || proxy.stderr().lines().any(is_reported));
    }
}

pub(super) fn privileges_are_not_regained(apply: Apply) {
    let proxy = start(Config::http().append("[privileges]\nseccomp = true"));
    proxy.write_config(Config::http());
    let _new = apply.to(&proxy);
    assert_eq!(status(proxy.admin.status().pid, "Seccomp"), "2");
    assert!(proxy.admin.config().contains("seccomp = true"));
    assert!(proxy.admin.reload().needs_restart);
}

pub(super) fn revisions_can_be_rolled_back_to(apply: Apply) {
    let numbered = |number: u32| {
        Config::http()
            .route("path = '/'", format!("respond = {{ status = 200, body = '{number}' }}"))
    };
    let proxy = start(numbered(1));
    proxy.reload(numbered(2));
    proxy.write_config(numbered(3));
    let _new = apply.to(&proxy);
    let in_use = || Client::connect(proxy.web()).get("/").text().trim().to_owned();
    assert_eq!(in_use(), "3");
    // Each rollback adds a revision itself.
    for (steps, expected) in [("1", "2"), ("3", "1")] {
        run_cli_on(&proxy, &["rollback", steps]).expect_success();
        assert_eq!(in_use(), expected);
    }
}
