//! Runs the original balancer during the comparison.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant, SystemTime};

use evenkeel_import::{Invocation, SampleRequest};

use super::message::IO_TIMEOUT;
use crate::output::sanitize;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Finds a program in `PATH`, or in the `sbin` directories that only root's `PATH` includes.
pub(super) fn find_program(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders =
        std::env::split_paths(&path).chain(["/usr/local/sbin".into(), "/usr/sbin".into()]);
    std::path::absolute(folders.map(|folder| folder.join(name)).find(|path| path.is_file())?).ok()
}

/// The original balancer's processes and temporary files, cleaned up on drop.
pub(super) struct OriginalProcesses {
    program: PathBuf,
    folder: PathBuf,
    children: Vec<Child>,
}

impl OriginalProcesses {
    /// Starts them in `home`.
    pub(super) fn start(
        program: &Path,
        home: &Path,
        invocations: &[Invocation],
    ) -> io::Result<Self> {
        let now =
            SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_nanos();
        let folder = std::path::absolute(std::env::temp_dir())?
            .join(format!("evenkeel-import-{}-{now}", std::process::id()));
        // The copy may contain passwords.
        DirBuilder::new().mode(0o700).create(&folder)?;
        let mut all = Self { program: program.to_owned(), folder, children: Vec::new() };
        // nginx looks for modules in the folder that it is given.
        let modules =
            ["/usr/share/nginx/modules", "/etc/nginx/modules", "/usr/local/nginx/modules"];
        if let Some(modules) = modules.into_iter().find(|modules| Path::new(modules).is_dir()) {
            std::os::unix::fs::symlink(modules, all.folder.join("modules"))?;
        }
        let output = File::create(all.folder.join("output"))?;
        for (index, invocation) in invocations.iter().enumerate() {
            let file = all.folder.join(format!("copy-{index}"));
            let module = invocation.module.map(|name| format!("modules/{name}"));
            let module = module.filter(|path| all.folder.join(path).exists());
            let loader = module.map(|path| format!("load_module {path};\n")).unwrap_or_default();
            fs::write(&file, loader + &invocation.text)?;
            let arguments = invocation.arguments.iter().map(|word| match &**word {
                "{file}" => file.as_os_str(),
                "{folder}" => all.folder.as_os_str(),
                word => word.as_ref(),
            });
            let mut command = Command::new(program);
            command
                .args(arguments)
                .current_dir(home)
                // Caddy keeps its certificates and its last configuration there.
                .envs(["XDG_DATA_HOME", "XDG_CONFIG_HOME"].map(|name| (name, &all.folder)))
                .stdin(Stdio::null())
                .stdout(output.try_clone()?)
                .stderr(output.try_clone()?);
            all.children.push(command.spawn()?);
        }
        Ok(all)
    }

    /// Waits until they listen on the addresses of these requests.
    pub(super) fn wait_for_listeners(&mut self, samples: &[SampleRequest]) -> io::Result<()> {
        for of_listener in samples.chunk_by(|a, b| a.address == b.address) {
            let SampleRequest { address, is_udp, .. } = of_listener[0];
            self.wait("start", || match is_udp {
                true => Ok(!is_udp_port_closed(address)?),
                false => Ok(TcpStream::connect(address).is_ok()),
            })?;
        }
        Ok(())
    }

    /// Fails with their output if they end, or take too long to do what the `verb` says.
    pub(super) fn wait(
        &mut self,
        verb: &str,
        mut is_done: impl FnMut() -> io::Result<bool>,
    ) -> io::Result<()> {
        let begun = Instant::now();
        while !is_done()? {
            if begun.elapsed() > IO_TIMEOUT
                || self.children.iter_mut().any(|child| !matches!(child.try_wait(), Ok(None)))
            {
                let log_text = fs::read(self.folder.join("output"))?;
                let log_text: String = String::from_utf8_lossy(&log_text)
                    .lines()
                    .map(|line| format!("\n  {}", sanitize(line)))
                    .collect();
                return Err(io::Error::other(format!(
                    "{} does not {verb} with the copy on loopback:{log_text}",
                    self.program.display()
                )));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }
}

fn is_udp_port_closed(address: SocketAddr) -> io::Result<bool> {
    let socket = UdpSocket::bind(if address.is_ipv4() { "127.0.0.1:0" } else { "[::1]:0" })?;
    socket.connect(address)?;
    socket.set_read_timeout(Some(Duration::from_secs(1)))?;
    socket.send(b"GET / HTTP/1.0\r\n\r\n")?;
    Ok(socket.recv(&mut [0]).is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused))
}

impl Drop for OriginalProcesses {
    fn drop(&mut self) {
        for child in &mut self.children {
            let _ = child.kill();
            let _ = child.wait();
        }
        let _ = fs::remove_dir_all(&self.folder);
    }
}
