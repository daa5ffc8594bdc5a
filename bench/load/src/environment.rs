//! The folder, the cores and the processes of a measurement.

use std::ffi::OsStr;
use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::ops::Deref;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use evenkeel_testkit::{ChildProcess, TempDir, TestCa, TlsClient, program};
use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::check_client::HOST;
use crate::machine::{CorePlacement, Cores, core_list};
use crate::rows::Workload;
use crate::stats::usage::idle;

/// The address at which agents connect.
pub(crate) const TUNNEL_IP: std::net::Ipv4Addr = std::net::Ipv4Addr::new(127, 0, 0, 2);
/// How long the idle machine is observed before a row.
const IDLE_SAMPLE_TIME: Duration = Duration::from_millis(300);
/// The share of a core that other processes may use before it affects the results.
const MAX_NOISE: f64 = 0.1;
/// How long a program may take to accept its first connection.
const START_TIMEOUT: Duration = Duration::from_secs(20);
/// The interval at which conditions are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The limit of open files for us and everything we start, if the hard limit allows it: enough for
/// 10,000 clients and as many targets.
const MAX_OPEN_FILES: u64 = 65_536;
/// Writes the program's output to the file `$0`, since draining a pipe would use one of the
/// measured cores. If we are killed, the kernel ends the program.
const WRAPPER_SCRIPT: &str =
    "exec setpriv --pdeathsig TERM -- taskset --cpu-list \"$@\" >\"$0\" 2>&1";
/// Waits until we end, for whatever reason, and removes the folder `$0` a second later, when the
/// programs that write there are gone.
const CLEANUP_SCRIPT: &str = "cat; sleep 1; rm -rf \"$0\"";

/// Cores, and a folder for configurations, logs and bodies.
#[derive(Debug)]
pub(crate) struct BenchEnv {
    dir: TempDir,
    pub(crate) cores: Cores,
    /// Signs the certificates of all proxies.
    authority: TestCa,
    /// Reads from a pipe whose other end we hold.
    _sweeper: Child,
}

/// A program and everything it started; killed on drop.
#[derive(Debug)]
pub(crate) struct Process {
    running: ChildProcess,
    name: String,
    log: PathBuf,
}

impl BenchEnv {
    /// Assigns the cores, and warns if they are busy. Raises the limit of open files for us and
    /// everything we start.
    pub(crate) fn new(placement: CorePlacement) -> Result<Self> {
        let limit = getrlimit(Resource::Nofile);
        let current = Some(limit.maximum.unwrap_or(MAX_OPEN_FILES).min(MAX_OPEN_FILES));
        setrlimit(Resource::Nofile, Rlimit { current, ..limit })?;
        let cores = Cores::assign(placement)?;
        warn_if_busy(&cores)?;
        Self::on(cores)
    }

    /// The same with these cores, busy or not.
    pub(crate) fn on(cores: Cores) -> Result<Self> {
        let dir = TempDir::new();
        let mut sweeper = Command::new("sh");
        sweeper.args(["-c", CLEANUP_SCRIPT]).arg(dir.path()).process_group(0);
        sweeper.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        Ok(Self { dir, cores, authority: TestCa::new("bench"), _sweeper: sweeper.spawn()? })
    }

    /// The folder's path, for configurations.
    pub(crate) fn dir(&self) -> String {
        self.dir.path().display().to_string()
    }

    /// Writes a file into the folder and returns its path.
    pub(crate) fn write(&self, name: &str, text: &str) -> Result<String> {
        let path = self.dir.path().join(name);
        fs::write(&path, text).with_context(|| path.display().to_string())?;
        Ok(path.display().to_string())
    }

    /// Writes a certificate with its key for the proxy, if clients use TLS. Returns the path.
    pub(crate) fn certificate(&self, work: &Workload) -> String {
        let path = self.dir.path().join("certificate.pem");
        if work.tls || work.tunnel_tls {
            let issue = if work.rsa { TestCa::issue_rsa } else { TestCa::issue_p256 };
            issue(&self.authority, &[HOST, &TUNNEL_IP.to_string()]).write(&path);
        }
        path.display().to_string()
    }

    /// Stores a certificate as if the issuer `local` had issued it, so that clients trust it. Other
    /// proxies find it in the folder `sites`.
    pub(crate) fn store_automatic_certificate(&self, name: &str) -> Result<()> {
        let issued = self.authority.issue_p256(&[name, &TUNNEL_IP.to_string()]);
        let pem = issued.cert + &issued.key;
        fs::create_dir_all(self.dir.path().join("sites"))?;
        self.write(&format!("sites/{name}.pem"), &pem)?;
        let sha256: String =
            Sha256::digest(&pem).iter().map(|byte| format!("{byte:02x}")).collect();
        let certificate = json!({ "pem": pem, "sha256": sha256 });
        let record = json!({ "version": 1, "issued": { "certificate": certificate, "obtained_at": 0, "renew_at": u32::MAX } });
        std::fs::create_dir_all(self.dir.path().join("state/certificates/local"))?;
        self.write(&format!("state/certificates/local/{name}.json"), &record.to_string()).map(drop)
    }

    /// The TLS configuration of the clients, if they use TLS.
    pub(crate) fn tls_client(&self, work: &Workload) -> Option<TlsClient> {
        let client = || {
            let over_tcp = if work.http2 { "h2" } else { "http/1.1" };
            let protocol = if work.uses_http3() { "h3" } else { over_tcp };
            TlsClient::trusting(&self.authority).with_alpn(protocol)
        };
        work.tls.then(|| if work.resumes { client() } else { client().without_tickets() })
    }

    /// Starts a program on these cores, in its own process group.
    pub(crate) fn start<A: AsRef<OsStr>>(
        &self,
        name: &str,
        cores: &[usize],
        program: &Path,
        arguments: impl IntoIterator<Item = A>,
    ) -> Result<Process> {
        static STARTED: AtomicU32 = AtomicU32::new(0);
        let log = self.dir.path().join(format!("{name}-{}.out", STARTED.fetch_add(1, Relaxed)));
        let mut command = Command::new("sh");
        command
            .args(["-c", WRAPPER_SCRIPT])
            .arg(&log)
            .arg(core_list(cores))
            .arg(program)
            .args(arguments);
        let running =
            ChildProcess::spawn(command).with_context(|| format!("cannot start {name}"))?;
        Ok(Process { running, name: name.to_owned(), log })
    }

    /// Starts an installed program on the cores of origin and load generator.
    pub(crate) fn start_on_load_cores<A: AsRef<OsStr>>(
        &self,
        name: &str,
        arguments: impl IntoIterator<Item = A>,
    ) -> Result<Process> {
        self.start(name, &self.cores.load, &installed(name)?, arguments)
    }
}

impl Process {
    /// What it has printed so far.
    pub(crate) fn printed(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).trim().to_owned()
    }

    /// Waits until `address` accepts connections.
    pub(crate) fn wait_accepting(&self, address: SocketAddr) -> Result<()> {
        let accepts = || TcpStream::connect_timeout(&address, START_TIMEOUT).is_ok();
        let ready = wait_until(START_TIMEOUT, || accepts() || self.exited().is_some());
        ensure!(
            ready && accepts(),
            "{} accepts nothing at {address}: {}",
            self.name,
            self.printed()
        );
        Ok(())
    }

    /// Waits until it ends, successfully or not, and returns what it printed.
    pub(crate) fn finish(&self, limit: Duration) -> Result<String> {
        ensure!(wait_until(limit, || self.exited().is_some()), "{} did not end in time", self.name);
        Ok(self.printed())
    }
}

impl Drop for Process {
    /// A build that is instrumented for profile-guided optimisation writes its counts only when it
    /// exits by itself.
    fn drop(&mut self) {
        if std::env::var_os("LLVM_PROFILE_FILE").is_some() && self.exited().is_none() {
            self.signal(Signal::TERM.as_raw());
            wait_until(START_TIMEOUT, || self.exited().is_some());
        }
    }
}

impl Deref for Process {
    type Target = ChildProcess;

    fn deref(&self) -> &ChildProcess {
        &self.running
    }
}

/// Warns if other processes, such as a compiler, would distort the results.
fn warn_if_busy(cores: &Cores) -> Result<()> {
    for cores in [&cores.proxy, &cores.load] {
        let begun = Instant::now();
        let before = idle(cores)?;
        sleep(IDLE_SAMPLE_TIME);
        let busy = 1.0 - (idle(cores)? - before) / begun.elapsed().as_secs_f64();
        if busy > MAX_NOISE {
            let list = core_list(cores);
            println!(
                "warning: core {list} is {:.0} % busy before anything has started",
                busy * 100.0
            );
        }
    }
    Ok(())
}

/// Waits until the condition holds; returns whether it did in time.
pub(crate) fn wait_until(limit: Duration, condition: impl Fn() -> bool) -> bool {
    let deadline = Instant::now() + limit;
    while !condition() {
        if Instant::now() > deadline {
            return false;
        }
        sleep(POLL_INTERVAL);
    }
    true
}

/// The path of a program, or an error if it is not installed.
pub(crate) fn installed(name: &str) -> Result<PathBuf> {
    program(name).with_context(|| format!("{name} is not installed"))
}

/// What a program prints if it succeeds, on either stream: version texts come on both.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let done = command.output().with_context(|| format!("cannot start {command:?}"))?;
    let text = [done.stdout, done.stderr]
        .map(|bytes| String::from_utf8_lossy(&bytes).trim().to_owned())
        .concat();
    ensure!(done.status.success(), "{command:?} failed ({}): {text}", done.status);
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_output_is_captured_and_the_folder_is_cleaned_up() {
        let bench_env = BenchEnv::on(Cores::for_tests()).unwrap();
        let speaker =
            bench_env.start_on_load_cores("sh", ["-c", "echo a; echo b >&2; exit 3"]).unwrap();
        assert_eq!(speaker.finish(START_TIMEOUT).unwrap(), "a\nb");
        let sleeper = bench_env.start_on_load_cores("sleep", ["1000"]).unwrap();
        assert!(
            sleeper.finish(Duration::ZERO).unwrap_err().to_string().contains("did not end in time")
        );
        // As if we were killed: nothing is dropped, and the pipe is closed.
        let BenchEnv { dir, _sweeper: mut sweeper, .. } = bench_env;
        let dir = std::mem::ManuallyDrop::new(dir);
        let path = speaker.log.clone();
        assert!(path.starts_with(dir.path()) && path.exists());
        assert!(sweeper.wait().unwrap().success() && !path.exists());
    }
}
