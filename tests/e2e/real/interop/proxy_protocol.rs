//! The PROXY protocol, as HAProxy and nginx speak it: both in front of us, and both behind.

use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::path::Path;

use evenkeel_testkit::{
    Client, Config, ExternalProcess, Nginx, ReadyCheck, ReservedPort, TempDir, WAIT_TIMEOUT,
    command, need, reserve_port, skip,
};

use crate::support::start;

/// The client's address.
const CLIENT: &str = "127.0.0.9";

/// What a server at the end of the chain says of the client, given an address to connect to.
fn reported_client(at: SocketAddr) -> String {
    let client: IpAddr = CLIENT.parse().unwrap();
    Client::connect_from(client, at).get("/").text().trim().to_owned()
}

fn haproxy(dir: &TempDir, conf: &str, ready: SocketAddr) -> ExternalProcess {
    let defaults = "defaults\n timeout connect 2s\n timeout client 30s\n timeout server 30s\n";
    let conf = dir.write("haproxy.cfg", &format!("{defaults}{conf}"));
    ExternalProcess::start(
        "haproxy",
        &["-db", "-f", conf.to_str().unwrap()],
        &ReadyCheck::Accepts(ready.into()),
    )
}

/// An nginx that responds with the client address that it sees.
fn nginx_behind(port: &ReservedPort) -> Nginx {
    let response = "\"$proxy_protocol_addr $http_x_forwarded_for\"";
    let conf = format!(
        "access_log off; server {{ listen {port} proxy_protocol; location / {{ return 200 {response}; }} }}"
    );
    Nginx::start(&conf, port.addr())
}

#[test]
#[ignore = "needs haproxy"]
fn proxy_protocol_works_from_haproxy_to_nginx() {
    need!("haproxy", "nginx");
    let dir = TempDir::new();
    let front = reserve_port();
    let behind = reserve_port();
    let _nginx = nginx_behind(&behind);
    for (version, options) in
        [("v1", "send-proxy"), ("v2", "send-proxy-v2 proxy-v2-options unique-id,crc32c,authority")]
    {
        let proxy = start(
            Config::http()
                .target(&behind)
                .listener("proxy_protocol = 'require'\ntrusted = '127.0.0.1'")
                .pool(format!("send_proxy_protocol = '{version}'\nhealth = {{ check = 'http' }}")),
        );
        let conf = format!(
            "frontend f\n mode tcp\n bind {front}\n unique-id-format own-%Ts\n default_backend b\n\
             backend b\n mode tcp\n server e {} {options}\n",
            proxy.web()
        );
        let _haproxy = haproxy(&dir, &conf, front.addr());
        let seen = reported_client(front.addr());
        assert_eq!(seen, format!("{CLIENT} {CLIENT}"), "{version}");
        let is_up =
            || proxy.admin.target("app", &behind).state == evenkeel_admin_api::TargetState::Up;
        evenkeel_testkit::wait_until("nginx to take our health check", WAIT_TIMEOUT, is_up);
    }
}

#[test]
#[ignore = "needs haproxy"]
fn proxy_protocol_works_from_nginx_to_haproxy() {
    need!("haproxy", "nginx");
    let module = Path::new("/usr/lib/nginx/modules/ngx_stream_module.so");
    if !module.exists() {
        skip!("nginx has no stream module");
    }
    let dir = TempDir::new();
    let front = reserve_port();
    let behind = reserve_port();
    let response =
        "http-request return status 200 content-type text/plain lf-string \"%ci %[dst_port]\"";
    let conf = format!("frontend f\n mode http\n bind {behind} accept-proxy\n {response}\n");
    let _haproxy = haproxy(&dir, &conf, behind.addr());
    for version in ["v1", "v2"] {
        let proxy = start(
            Config::tcp()
                .target(&behind)
                .listener("proxy_protocol = 'require'\ntrusted = '127.0.0.1'")
                .pool(format!("send_proxy_protocol = '{version}'\nhealth = true")),
        );
        let conf = format!(
            "load_module {}; daemon off; pid {{dir}}/nginx.pid; events {{}}\n\
             stream {{ server {{ listen {front}; proxy_pass {}; proxy_protocol on; }} }}\n",
            module.display(),
            proxy.web()
        );
        let conf = dir.write("nginx.conf", &dir.expand(&conf));
        let mut nginx = command("nginx");
        nginx
            .arg("-p")
            .arg(dir.path())
            .arg("-c")
            .arg(conf)
            .arg("-e")
            .arg(dir.path().join("error.log"));
        let _nginx = ExternalProcess::spawn(nginx, &ReadyCheck::Accepts(front.addr().into()));
        assert_eq!(
            reported_client(front.addr()),
            format!("{CLIENT} {}", front.addr().port()),
            "{version}"
        );
    }
}

/// A header of version 2 for 192.0.2.1, with these TLVs and a checksum.
fn header_with(tlvs: &[u8]) -> Vec<u8> {
    let len = u16::try_from(12 + 7 + tlvs.len()).unwrap().to_be_bytes();
    let addresses = [192, 0, 2, 1, 10, 0, 0, 1, 0, 9, 0, 80];
    let parts: [&[u8]; 5] =
        [b"\r\n\r\n\0\r\nQUIT\n\x21\x11", &len, &addresses, &[3, 0, 4, 0, 0, 0, 0], tlvs];
    let mut header = parts.concat();
    let shift = |sum: u32, _| (sum >> 1) ^ ((sum & 1) * 0x82f6_3b78);
    let sum = !header.iter().fold(!0, |sum, byte| (0..8).fold(sum ^ u32::from(*byte), shift));
    header[31..35].copy_from_slice(&sum.to_be_bytes());
    header
}

#[test]
#[ignore = "needs haproxy"]
fn tlvs_are_passed_on_with_a_checksum_that_haproxy_accepts() {
    need!("haproxy");
    let dir = TempDir::new();
    let behind = reserve_port();
    let conf = format!(
        "frontend f\n mode http\n bind {behind} accept-proxy\n http-request return status 200 \
         content-type text/plain lf-string \"%ci %[fc_pp_authority] %[fc_pp_unique_id]\"\n"
    );
    let _haproxy = haproxy(&dir, &conf, behind.addr());
    let recorder = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let alpn = b"\x01\0\x08http/1.1";
    let ssl = b"\x20\0\x0f\x01\0\0\0\0\x21\0\x07TLSv1.3";
    let unknown = [&b"\xea\0\x07\x01vpce-1\xe0\x04\0"[..], &[7; 1024], ssl].concat();
    let header = header_with(&[&b"\x05\0\x02id\x02\0\x06a.test"[..], alpn, &unknown].concat());
    for (config, keeps_alpn) in [(Config::tcp(), true), (Config::http(), false)] {
        let proxy = start(
            config
                .target(recorder.local_addr().unwrap())
                .listener("proxy_protocol = 'require'\ntrusted = '127.0.0.1'")
                .pool("send_proxy_protocol = 'v2'"),
        );
        let request = b"GET / HTTP/1.1\r\nhost: a.test\r\nconnection: close\r\n\r\n";
        let mut client = TcpStream::connect(proxy.web()).unwrap();
        client.write_all(&[&header[..], request].concat()).unwrap();
        let (mut accepted, _) = recorder.accept().unwrap();
        accepted.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        let mut sent = vec![0; 16];
        accepted.read_exact(&mut sent).unwrap();
        sent.resize(16 + usize::from(u16::from_be_bytes([sent[14], sent[15]])), 0);
        accepted.read_exact(&mut sent[16..]).unwrap();
        let has = |part: &[u8]| sent.windows(part.len()).any(|window| window == part);
        assert!(has(&[&unknown[..], &[3, 0, 4]].concat()), "{sent:?}");
        assert_eq!(has(alpn), keeps_alpn);

        let mut checker = TcpStream::connect(behind.addr()).unwrap();
        checker.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        checker.write_all(&[&sent[..], request].concat()).unwrap();
        let mut response = String::new();
        checker.read_to_string(&mut response).unwrap();
        assert!(response.ends_with("192.0.2.1 a.test id"), "{response}");
    }
}
