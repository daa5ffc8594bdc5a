//! A proxy at the near end of a line, and its origin.

use std::process::Command;

use anyhow::{Error, Result};
use evenkeel_testkit::{
    EmulatedLine, ExternalProcess, LinePlan, Nginx, ReadyCheck, TempDir, TestCa, TlsClient,
};
use minijinja::context;

use super::client::{ADDRESS, HOST, Version};
use super::origin::Origin;
use crate::peers::Peer;
use crate::template::render;

/// With this many more names, the certificate has about 4 kB, like a public chain.
const EXTRA_NAMES: u64 = 150;

/// The fields are dropped in this order, so the line goes last.
pub(super) struct Site {
    pub(super) proxy: ExternalProcess,
    _gateway: Option<Nginx>,
    pub(super) origin: Origin,
    pub(super) version: Version,
    pub(super) tls: TlsClient,
    /// Has the certificate and its key in `site.pem`.
    pub(super) dir: TempDir,
    pub(super) line: EmulatedLine,
}

impl Site {
    /// With `is_target_far`, the origin is at the far end, behind an nginx that speaks HTTP/2.
    pub(super) fn start(
        peer: &Peer,
        plan: LinePlan,
        version: Version,
        is_target_far: bool,
    ) -> Result<Self> {
        let line = EmulatedLine::new(plan).map_err(Error::msg)?;
        line.set_congestion_control("cubic").map_err(Error::msg)?;
        line.raise_priority().map_err(Error::msg)?;
        let dir = TempDir::new();
        let tls = issue_certificate(&dir);

        let page = render("lines/page.html", &context! {})?;
        let origin_end = if is_target_far { &line.far } else { &line.near };
        let origin = origin_end.enter(|| Origin::start(page));
        let mut target = origin.server.to_string();
        let mut gateway = None;
        if is_target_far {
            let address = std::net::SocketAddr::from((EmulatedLine::FAR, 80));
            let server = format!(
                "access_log off; server {{ listen {address} http2; location / {{ proxy_pass http://{target}; }} }}"
            );
            gateway = Some(line.far.enter(|| Nginx::start(&server, address)));
            target = address.to_string();
        }

        let values = context! {
            dir => dir.expand("{dir}"),
            listen => ADDRESS.to_string(),
            http3 => version == Version::H3,
            http2_target => is_target_far,
            target,
        };
        let config = render(&format!("lines/{}.conf", peer.kind), &values)?;
        let command = proxy_command(peer, &dir, &config);
        let ready = ReadyCheck::Accepts(ADDRESS.into());
        let proxy = line.near.enter(|| ExternalProcess::spawn(command, &ready));

        Ok(Self { proxy, _gateway: gateway, origin, version, tls, dir, line })
    }
}

fn issue_certificate(dir: &TempDir) -> TlsClient {
    let mut random = evenkeel_testkit::SplitMix64::new(0);
    let extra: Vec<_> =
        (0..EXTRA_NAMES).map(|_| format!("{:016x}.test", random.next_u64())).collect();
    let mut names = vec![HOST];
    names.extend(extra.iter().map(String::as_str));

    let authority = TestCa::new("lines");
    authority.issue_p256(&names).write(&dir.path().join("site.pem"));
    TlsClient::trusting(&authority).without_tickets()
}

fn proxy_command(peer: &Peer, dir: &TempDir, config: &str) -> Command {
    let arguments: &[&str] = match peer.kind {
        "haproxy" => &["-db", "-f"],
        "nginx" => &["-e", "stderr", "-c"],
        _ => &["run", "--config"],
    };

    let mut command = Command::new(&peer.program);
    command.args(arguments).arg(dir.write("proxy.conf", config)).env("HOME", dir.path());
    command
}
