//! Network namespaces and veth pairs, for tests that really cut, route or filter links.

use std::os::fd::{AsFd, BorrowedFd};
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::system::programs::command;

/// A network namespace for this test, deleted on drop. First drop what runs inside.
#[derive(Debug)]
pub struct Netns {
    name: String,
}

impl Netns {
    /// Creates a namespace and enables its loopback device. Fails without `ip` and CAP_SYS_ADMIN.
    pub fn new() -> Result<Self, String> {
        let name = unique_name('n');
        ip(&["netns", "add", &name])?;
        let netns = Self { name };
        netns.ip(&["link", "set", "lo", "up"])?;
        Ok(netns)
    }

    /// Its name, as in `ip netns exec`.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Connects it to another namespace. Addresses include their prefix length, such as
    /// `10.0.0.1/24`. Returns the names of the devices, ours first.
    pub fn connect(
        &self,
        mine: &str,
        other: &Self,
        theirs: &str,
    ) -> Result<(String, String), String> {
        let near = unique_name('v');
        let far = unique_name('v');
        ip(&[
            "link",
            "add",
            &near,
            "netns",
            &self.name,
            "type",
            "veth",
            "peer",
            "name",
            &far,
            "netns",
            &other.name,
        ])?;
        self.bring_up(&near, mine)?;
        other.bring_up(&far, theirs)?;
        Ok((near, far))
    }

    /// Connects it to this process's namespace.
    pub fn connect_host(&self, mine: &str, host: &str) -> Result<(String, String), String> {
        let near = unique_name('v');
        let far = unique_name('v');
        ip(&["link", "add", &near, "netns", &self.name, "type", "veth", "peer", "name", &far])?;
        self.bring_up(&near, mine)?;
        ip(&["address", "add", host, "dev", &far])?;
        ip(&["link", "set", &far, "up"])?;
        Ok((near, far))
    }

    /// A command that runs inside it.
    pub fn command(&self, program: &str) -> Command {
        let mut command = command("ip");
        command.args(["netns", "exec", &self.name, program]);
        command
    }

    /// The words to put before a command to run it inside; see `Launcher::wrap`.
    pub fn wrap(&self) -> [&str; 4] {
        ["ip", "netns", "exec", &self.name]
    }

    /// Runs `work` on a thread inside the namespace. Sockets that it opens stay in the namespace,
    /// whichever thread uses them.
    pub fn enter<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let file =
            std::fs::File::open(format!("/var/run/netns/{}", self.name)).expect("the namespace");
        let inside = || {
            move_into(file.as_fd()).expect("entering the namespace");
            work()
        };
        std::thread::scope(|threads| threads.spawn(inside).join())
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Runs `ip` inside.
    pub fn ip(&self, args: &[&str]) -> Result<String, String> {
        ip(&[&["-n", self.name.as_str()], args].concat())
    }

    fn bring_up(&self, device: &str, addr: &str) -> Result<(), String> {
        self.ip(&["address", "add", addr, "dev", device, "nodad"])?;
        self.ip(&["link", "set", device, "up"]).map(drop)
    }
}

impl Drop for Netns {
    fn drop(&mut self) {
        let _ = ip(&["netns", "delete", &self.name]);
    }
}

/// Whether this process has the capabilities `CAP_NET_ADMIN` and `CAP_NET_RAW`.
pub fn has_network_capabilities() -> bool {
    const NEEDED: u64 = 1 << 12 | 1 << 13;
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let own = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    own.and_then(|own| u64::from_str_radix(own.trim(), 16).ok())
        .is_some_and(|own| own & NEEDED == NEEDED)
}

/// Unique within the 15 bytes of a device name; process ids have at most 7 digits.
fn unique_name(kind: char) -> String {
    static NAMES: AtomicU64 = AtomicU64::new(0);
    format!("ek{}{kind}{}", std::process::id(), NAMES.fetch_add(1, Ordering::Relaxed))
}

fn ip(args: &[&str]) -> Result<String, String> {
    let output = command("ip").args(args).output().map_err(|error| format!("ip: {error}"))?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(format!("ip {}: {}", args.join(" "), String::from_utf8_lossy(&output.stderr).trim()))
    }
}

#[cfg(target_os = "linux")]
fn move_into(namespace: BorrowedFd<'_>) -> rustix::io::Result<()> {
    rustix::thread::move_into_link_name_space(namespace, None)
}

#[cfg(not(target_os = "linux"))]
fn move_into(_: BorrowedFd<'_>) -> rustix::io::Result<()> {
    Err(rustix::io::Errno::NOSYS)
}
