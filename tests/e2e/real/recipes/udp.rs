//! Protocols over UDP.

use std::fs;

use evenkeel_admin_api::drain_path;
use evenkeel_testkit::{WAIT_TIMEOUT, wait_until};

use super::SERVERS;

#[test]
#[ignore = "needs python3"]
fn udp_is_balanced_by_weight_or_by_flow_count() {
    let site = site!("python3");
    let socket = "from socket import *\ns = socket(type=SOCK_DGRAM)\n";
    let _servers = SERVERS.map(|host| {
        let responses =
            format!("s.bind(('{host}', 8000))\nwhile True: s.sendto(b'{host}', s.recvfrom(9)[1])");
        site.serve(host, 8000, &format!("python3 -c \"{socket}{responses}\""))
    });
    let of_first = |clients: &str| {
        let query = "s = socket(type=SOCK_DGRAM); s.bind(('', port)); s.connect(('10.0.0.10', 9000)); s.send(b'?')";
        let script = format!(
            "from socket import *\nfor port in range({clients}): {query}; print(s.recv(99))"
        );
        site.run(&format!("python3 -c \"{script}\"")).matches(SERVERS[0]).count()
    };
    for (change, expected) in [
        (("", ""), [4, 2]),
        (("weight = 1", "weight = 3"), [6, 3]),
        (("round-robin", "least-connections"), [4, 4]),
    ] {
        let proxy = site
            .balance("minimal-udp", &[("server1", SERVERS[0]), ("server2", SERVERS[1]), change]);
        let at_first = of_first("1000, 1008");
        proxy.admin.change("DELETE", "/api/v1/connections?target=10.0.0.21:8000", "");
        assert_eq!([at_first, of_first("2000, 2004")], expected, "{change:?}");
    }
}

#[test]
#[ignore = "needs python3"]
fn datagram_with_an_unusable_source_is_rejected_with_a_reason() {
    let site = site!("python3");
    let proxy = site.balance("syslog", &[]);
    // Whole IP packets to 10.0.0.10:5514: from a multicast address, the broadcast address, and
    // port 0.
    for (address, port) in [("e0000009", "0009"), ("ffffffff", "0009"), ("0a000009", "0000")] {
        let packet = format!("4500001c 00000000 40110000 {address} 0a00000a {port}158a 00080000");
        let send = format!(
            "socket(AF_INET, SOCK_RAW, IPPROTO_RAW).sendto(bytes.fromhex('{packet}'), ('10.0.0.10', 0))"
        );
        site.run(&format!("python3 -c \"from socket import *; {send}\""));
    }
    wait_until("the reasons", WAIT_TIMEOUT, || {
        proxy.admin.listener("syslog").requests_ended.get("bad-source") == Some(&3)
    });
}

/// Accepts every user, and names itself in the reply.
const FREERADIUS: &str = "prefix = /usr\nlocalstatedir = {dir}\nlogdir = {dir}\nrun_dir = {dir}\nmodules {\n}\n\
    client all {\nipaddr = 10.0.0.0/8\nsecret = secret\n}\n\
    server default {\nlisten {\ntype = auth\nipaddr = HOST\nport = 1812\n}\n\
    authorize {\nupdate {\n&control:Auth-Type := Accept\n&reply:Reply-Message := 'by HOST'\n}\n}\n}\n";

#[test]
#[ignore = "needs freeradius"]
fn radius_requests_of_an_access_point_stay_with_a_server_while_it_lives() {
    let site = site!("freeradius", "radclient");
    let [first, _second] = SERVERS.map(|host| {
        site.dir.write(&format!("{host}.conf"), &FREERADIUS.replace("HOST", host));
        site.serve(host, 1812, &format!("freeradius -X -d . -n {host}"))
    });
    let _proxy = site.balance("radius", &[]);
    site.dir
        .write("request", "User-Name = anna, User-Password = x, Message-Authenticator = 0x00\n");
    let is_by = |host| {
        site.run("radclient -xf request -t 10 10.0.0.10 auth secret")
            .contains(&format!("by {host}"))
    };
    assert!((0..3).all(|_| is_by(SERVERS[0])));
    drop(first);
    assert!(is_by(SERVERS[1]));
}

#[test]
#[ignore = "needs logger"]
fn syslog_lines_of_one_sender_are_shared_evenly() {
    let site = site!("rsyslogd", "logger");
    let hosts = ["10.0.0.14", "10.0.1.14"];
    let _servers = hosts.map(|host| {
        let input = format!(
            "module(load=\"imudp\")\ninput(type=\"imudp\" address=\"{host}\" port=\"514\")"
        );
        let conf = format!("global(net.enableDNS=\"off\")\n{input}\n*.* {{dir}}/{host}.log\n");
        site.serve(
            host,
            514,
            &format!("rsyslogd -n -iNONE -f {}", site.dir.write(host, &conf).display()),
        )
    });
    let _proxy = site.balance("syslog", &[]);
    site.dir.write("lines", &"something happened\n".repeat(100));
    site.run("logger --udp --server 10.0.0.10 --port 5514 --file lines");
    let log =
        |host| fs::read_to_string(site.dir.path().join(format!("{host}.log"))).unwrap_or_default();
    wait_until("all lines", WAIT_TIMEOUT, || {
        hosts.map(|host| log(host).matches("happened").count()) == [50, 50]
    });
}

#[test]
#[ignore = "needs sipp"]
fn no_sip_call_fails_through_a_drain() {
    let site = site!("sipp");
    let _servers = SERVERS
        .map(|host| site.serve(host, 5060, &format!("sipp -sn uas -nostdin -i {host} -p 5060")));
    let proxy = site.balance("sip", &[]);
    // Each phone makes 20 overlapping calls, and exits with 0 only if all of them succeed. They are
    // silent for longer than a removed target may be.
    let phone = |host: u8| {
        site.spawn(&format!("sipp -sn uac -nostdin -i 10.0.1.{host} -m 20 -r 20 -d 7000 10.0.0.10"))
    };
    let flows = || {
        proxy.admin.targets("telephony").iter().map(|target| target.in_flight).collect::<Vec<_>>()
    };
    let early = [1, 2].map(phone);
    wait_until("calls on both servers", WAIT_TIMEOUT, || flows() == [1, 1]);
    proxy.admin.change("POST", &drain_path("telephony", "10.0.0.21:5060"), "");
    for phone in early.into_iter().chain([3, 4].map(phone)) {
        assert!(phone.wait_exit(6 * WAIT_TIMEOUT).success(), "{}", phone.stdout());
    }
    assert_eq!(flows(), [1, 3]);
}

#[test]
#[ignore = "needs iperf3"]
fn a_media_stream_comes_from_the_server_of_its_control_connection() {
    let site = site!("iperf3");
    let _servers =
        SERVERS.map(|host| site.serve(host, 7777, &format!("iperf3 -s -B {host} -p 7777")));
    let proxy = site.balance("media", &[]);
    site.run(
        "iperf3 -c 10.0.0.10 -p 7777 --udp --reverse --length 1200 --bitrate 2M --bytes 120000",
    );
    // The end of the control connection may overtake the last datagrams.
    wait_until("the whole stream", WAIT_TIMEOUT, || {
        proxy.admin.targets("media")[0].bytes_from >= 120_000
    });
    assert_eq!(proxy.admin.targets("media")[1].bytes_to, 0);
}
