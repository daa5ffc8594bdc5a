//! `ssh -R` across a line, as a peer of the agent.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::process::Command;

use anyhow::Result;
use evenkeel_testkit::{EmulatedLine, ExternalProcess, ReadyCheck, TempDir};

use crate::environment::{installed, output};

/// Where the far end reaches the server.
pub(super) const FORWARDED: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8080);
/// sshd does not start without it, and usually its service creates it.
const PRIVILEGE_SEPARATION_DIR: &str = "/run/sshd";

/// Both ends of the tunnel, which stop when this is dropped.
pub(super) struct SshTunnel {
    _client: ExternalProcess,
    _daemon: ExternalProcess,
}

impl SshTunnel {
    /// Forwards [`FORWARDED`] to `server` at the near end. One new key identifies both ends.
    pub(super) fn open(line: &EmulatedLine, dir: &TempDir, server: SocketAddr) -> Result<Self> {
        let key = dir.expand("{dir}/ssh-key");
        output(Command::new("ssh-keygen").args(["-q", "-t", "ed25519", "-N", "", "-f", &key]))?;
        std::fs::create_dir_all(PRIVILEGE_SEPARATION_DIR)?;

        let mut daemon = Command::new(installed("sshd")?);
        daemon.args(["-D", "-e", "-f", "/dev/null", "-h", &key]);
        daemon.args(["-oPidFile=none", "-oStrictModes=no", "-oUsePAM=yes"]);
        daemon.arg(format!("-oAuthorizedKeysFile={key}.pub"));
        let ready = ReadyCheck::Prints("Server listening".to_owned());
        let daemon = line.far.enter(|| ExternalProcess::spawn(daemon, &ready));

        let mut client = Command::new(installed("ssh")?);
        client.args(["-N", "-v", "-F", "/dev/null", "-i", &key, "-oBatchMode=yes"]);
        client.args(["-oStrictHostKeyChecking=no", "-oUserKnownHostsFile=/dev/null"]);
        client.arg(format!("-R{FORWARDED}:{server}"));
        client.arg(EmulatedLine::FAR.to_string());
        let ready = ReadyCheck::Prints("remote forward success".to_owned());
        let client = line.near.enter(|| ExternalProcess::spawn(client, &ready));

        Ok(Self { _client: client, _daemon: daemon })
    }
}
