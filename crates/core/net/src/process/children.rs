//! Starts, signals and reaps other processes.

use std::io::{self, Read};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus};

use rustix::io::retry_on_intr;
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, WaitOptions, kill_process, kill_process_group, waitid,
    waitpid,
};

use crate::fd_reserve::descriptor_limit;
use crate::sys::process::{WAIT_THIS_THREAD, close_all_descriptors};

/// A process that can become the child of the service manager while this one still runs.
///
/// The kernel changes a process's parent only when that parent exits. So an intermediate process
/// starts it, and passes on its exit code until it is detached.
#[derive(Debug)]
pub struct DetachableChild {
    id: u32,
    /// The intermediate process, if there is one.
    child: Child,
}

/// A child that has been reaped.
#[derive(Debug, Clone, Copy)]
pub struct EndedChild {
    /// Its process group.
    pub group: u32,
    /// Its exit code, as a shell shows it.
    pub code: i32,
}

impl DetachableChild {
    /// Starts the command. Unless `may_detach`, it is an ordinary child, and stays one.
    pub fn spawn(mut command: Command, may_detach: bool) -> io::Result<Self> {
        if !may_detach {
            return command.spawn().map(|child| Self { id: child.id(), child });
        }
        let (mut reader, writer) = io::pipe()?;
        // SAFETY: the closure makes only async-signal-safe calls, and allocates nothing.
        unsafe {
            command.pre_exec(move || match libc::fork() {
                -1 => Err(io::Error::last_os_error()),
                0 => Ok(()),
                child => run_intermediate(child, writer.as_raw_fd()),
            });
        }
        let child = command.spawn()?;
        drop(command);
        let mut id = [0; 4];
        reader.read_exact(&mut id)?;
        Ok(Self { id: u32::from_ne_bytes(id), child })
    }

    /// Its process ID.
    pub fn id(&self) -> u32 {
        self.id
    }

    /// Its exit status, if it has ended.
    pub fn try_wait(&mut self) -> io::Result<Option<ExitStatus>> {
        let status = self.child.try_wait()?;
        Ok(status.map(|status| match status.code() {
            Some(code @ 129..) if self.id != self.child.id() => ExitStatus::from_raw(code - 128),
            _ => status,
        }))
    }

    /// Kills it, and blocks until it has ended.
    pub fn kill(&mut self) {
        if matches!(self.child.try_wait(), Ok(None)) {
            signal_process(self.id, libc::SIGKILL);
            let _ = self.child.wait();
        }
    }

    /// Blocks until its parent is init, or the nearest subreaper.
    pub fn detach(mut self) {
        if self.id != self.child.id() {
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }
}

/// Sends a signal to a process, if it exists.
pub fn signal_process(process: u32, signal: i32) {
    if let Some((process, signal)) = pid(process).zip(Signal::from_named_raw(signal)) {
        let _ = kill_process(process, signal);
    }
}

/// Sends a signal to the processes of a group, if there are any.
pub fn signal_group(group: u32, signal: i32) {
    if let Some((group, signal)) = pid(group).zip(Signal::from_named_raw(signal)) {
        let _ = kill_process_group(group, signal);
    }
}

/// Reaps an orphan that has ended, without blocking. Only for the main thread, to which the kernel
/// gives orphans. The children of other threads are left to the code that waits for them.
pub fn reap_orphan() -> Option<EndedChild> {
    reap(libc::WNOHANG | WAIT_THIS_THREAD?)
}

/// Blocks until any child has ended, and reaps it. `None` if there are no children.
pub fn reap_any() -> Option<EndedChild> {
    reap(0)
}

/// Whether this process has a child in a group, even one that has ended but is not reaped.
pub fn has_children_in(group: u32) -> bool {
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    waitid(WaitId::Pgid(pid(group)), options).is_ok()
}

fn reap(flags: i32) -> Option<EndedChild> {
    // SAFETY: all zeros are a valid `siginfo_t`, and `waitid` writes only to that. `WNOWAIT` keeps
    // the zombie, so that its group can be read.
    let (child, group) = unsafe {
        let mut info: libc::siginfo_t = std::mem::zeroed();
        let flags = flags | libc::WEXITED | libc::WNOWAIT;
        while libc::waitid(libc::P_ALL, 0, &raw mut info, flags) != 0 {
            if io::Error::last_os_error().kind() != io::ErrorKind::Interrupted {
                return None;
            }
        }
        (Pid::from_raw(info.si_pid())?, libc::getpgid(info.si_pid()))
    };
    Some(EndedChild { group: group.cast_unsigned(), code: wait_for_code(Some(child)) })
}

fn wait_for_code(child: Option<Pid>) -> i32 {
    let Ok(Some((_, status))) = retry_on_intr(|| waitpid(child, WaitOptions::empty())) else {
        return 1;
    };
    status.exit_status().or(status.terminating_signal().map(|signal| 128 + signal)).unwrap_or(1)
}

/// Reports the child's ID, and exits with its code.
///
/// # Safety
/// Only for a forked process, since it closes every descriptor.
unsafe fn run_intermediate(child: i32, report: RawFd) -> ! {
    // SAFETY: the pointers are to local values, and no code that owns a descriptor runs again.
    unsafe {
        let mut all: libc::sigset_t = std::mem::zeroed();
        libc::sigfillset(&raw mut all);
        libc::sigprocmask(libc::SIG_BLOCK, &raw const all, std::ptr::null_mut());
        libc::write(report, (&raw const child).cast(), size_of::<i32>());
        // The copies would keep connections open.
        if !close_all_descriptors() {
            for descriptor in 0..i32::try_from(descriptor_limit()).unwrap_or(i32::MAX) {
                libc::close(descriptor);
            }
        }
        libc::_exit(wait_for_code(Pid::from_raw(child)))
    }
}

fn pid(id: u32) -> Option<Pid> {
    Pid::from_raw(i32::try_from(id).ok()?)
}
