//! What outlives a process: the link between an interface and its program, and the flows. They are
//! files in a BPF file system, in a folder for each interface.
//!
//! Each process that uses the folder has a shared lock on it. So a second balancer finds it in use,
//! a process after a crash finds it free, and the last one of an upgrade removes it.

use std::fs::{self, DirBuilder, File};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use aya::maps::{Map, MapData};
use aya::programs::links::{FdLink, PinnedLink};
use aya::programs::{ProgramError, Xdp};
use evenkeel_config::{DsrService, XdpMode};
use evenkeel_net::netlink::route::InterfaceState;
use libc::ENOLINK;

use crate::error::DsrError;
use crate::program::FlowMap;

/// How the names of maps with flows begin; their size follows. The number is that of their layout.
const FLOW_MAP_PREFIX: &str = "flows1-";
/// The kernel removes a link a moment after its file, so a process that has just ended may still
/// occupy the interface.
const DETACH_TIMEOUT: Duration = Duration::from_secs(2);
/// How long flows are copied into a map of another size: well within a lease.
const FLOW_COPY_TIMEOUT: Duration = Duration::from_secs(1);

/// The modes, by the names of their links.
type AttachMode = (&'static str, aya::programs::XdpMode);
const NATIVE: AttachMode = ("native", aya::programs::XdpMode::Driver);
const GENERIC: AttachMode = ("generic", aya::programs::XdpMode::Skb);

/// An interface's pin directory. The last process that drops it detaches the program.
#[derive(Debug)]
pub(crate) struct PinDirectory {
    folder: PathBuf,
    lock: File,
}

impl PinDirectory {
    /// `takes_over`: the process that this one replaces may be using it.
    pub(crate) fn open(
        settings: &DsrService,
        link: InterfaceState,
        takes_over: bool,
    ) -> Result<Self, DsrError> {
        let folder = folder(settings);
        let lock = DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&folder)
            .and_then(|()| File::open(&folder));
        let lock = lock.map_err(|error| {
            DsrError::with_cause(&format!("cannot create {}", folder.display()), &error)
        })?;
        let pins = Self { folder, lock };
        if pins.is_alone() {
            // A link left by a crash is useless in another mode.
            if let Some(name) =
                pins.mode(link).filter(|_| pins.check_compatible(settings, link).is_err())
            {
                let _ = fs::remove_file(pins.link(name, link));
            }
        } else if !takes_over {
            let name = &settings.interface;
            let folder = pins.folder.display();
            return Err(DsrError::new(format!(
                "another process forwards on {name} ({folder} is in use); stop it first"
            )));
        }
        Ok(pins)
    }

    /// Checks that these settings can be applied without detaching the program.
    pub(crate) fn check_compatible(
        &self,
        settings: &DsrService,
        link: InterfaceState,
    ) -> Result<(), DsrError> {
        let is_wanted =
            |name| settings.xdp == XdpMode::Auto || modes(settings.xdp, link)[0].0 == name;
        if folder(settings) == self.folder && self.mode(link).is_none_or(is_wanted) {
            return Ok(());
        }
        Err(DsrError::new(format!(
            "another `xdp` or `pin_directory` for {} needs a restart",
            settings.interface
        )))
    }

    /// Whether no other process uses the folder.
    pub(crate) fn is_alone(&self) -> bool {
        let is_alone = self.lock.try_lock().is_ok();
        // Even a failed attempt gives up the lock before it (flock(2)).
        let _ = self.lock.lock_shared();
        is_alone
    }

    /// The name of the mode in which a program is attached, if one is.
    pub(crate) fn mode(&self, link: InterfaceState) -> Option<&'static str> {
        [NATIVE.0, GENERIC.0].into_iter().find(|name| self.link(name, link).exists())
    }

    /// Whether this program is the attached one.
    pub(crate) fn is_attached(&self, program: &Xdp, link: InterfaceState) -> bool {
        let attached = self.pinned(link).and_then(|pinned| pinned.info().ok());
        attached
            .zip(program.info().ok())
            .is_some_and(|(attached, ours)| attached.program_id() == ours.id())
    }

    /// Attaches a program. If there is one of ours already, it is replaced between two packets.
    pub(crate) fn attach(
        &self,
        program: &mut Xdp,
        settings: &DsrService,
        link: InterfaceState,
    ) -> Result<(), DsrError> {
        let pinned = self.pinned(link).and_then(|pinned| pinned.try_into().ok());
        match pinned.map(|pinned| program.attach_to_link(pinned)) {
            Some(Ok(id)) => {
                // From now on, only the file holds the link.
                drop(program.take_link(id));
                return Ok(());
            }
            Some(Err(ProgramError::SyscallError(error)))
                if error.io_error.raw_os_error() == Some(ENOLINK) => {}
            Some(Err(error)) => {
                return Err(DsrError::with_cause("cannot replace the XDP program", &error));
            }
            None => {}
        }
        // Links to an interface that is gone.
        self.files().filter(|path| !is_flows(path)).for_each(|path| drop(fs::remove_file(path)));
        let name = &settings.interface;
        let begun = Instant::now();
        let failed = |error: &dyn std::error::Error| {
            DsrError::with_cause(&format!("cannot use XDP on {name}"), error)
        };
        let mut modes = modes(settings.xdp, link);
        let id = loop {
            match program.attach(link.index, modes[0].1) {
                Ok(id) => break id,
                Err(error) if is_occupied(&error) && begun.elapsed() < DETACH_TIMEOUT => {
                    std::thread::sleep(DETACH_TIMEOUT / 100);
                }
                Err(error) if is_occupied(&error) => {
                    return Err(DsrError::new(format!(
                        "{name} has another XDP program, which `ip link show {name}` names"
                    )));
                }
                Err(_) if modes.len() > 1 => modes = &modes[1..],
                Err(error) => return Err(failed(&error)),
            }
        };
        let attached = program.take_link(id).map_err(|error| failed(&error))?;
        let attached = FdLink::try_from(attached).map_err(|error| failed(&error))?;
        attached.pin(self.link(modes[0].0, link)).map(drop).map_err(|error| failed(&error))
    }

    /// Where the map for so many flows is.
    pub(crate) fn flows(&self, size: u32) -> PathBuf {
        self.folder.join(format!("{FLOW_MAP_PREFIX}{size}"))
    }

    /// Moves the flows from maps of other sizes into this one. Returns the maps whose flows could
    /// not be moved.
    pub(crate) fn migrate_flows(&self, size: u32) -> Vec<PathBuf> {
        let mut unusable = Vec::new();
        let open = |path: &Path| {
            FlowMap::try_from(Map::from_map_data(MapData::from_pin(path).ok()?).ok()?).ok()
        };
        let ours = self.flows(size);
        let begun = Instant::now();
        for other in self.files().filter(|path| is_flows(path) && *path != ours) {
            if let Some((from, mut to)) = open(&other).zip(open(&ours)) {
                for (key, flow) in
                    from.iter().take_while(|_| begun.elapsed() < FLOW_COPY_TIMEOUT).flatten()
                {
                    // A flow that is not copied falls back to the Maglev table.
                    let _ = to.insert(&key, &flow, 0);
                }
            } else {
                unusable.push(other.clone());
            }
            let _ = fs::remove_file(other);
        }
        unusable
    }

    fn link(&self, mode: &str, link: InterfaceState) -> PathBuf {
        self.folder.join(format!("link{}-{mode}", link.index))
    }

    fn pinned(&self, link: InterfaceState) -> Option<FdLink> {
        PinnedLink::from_pin(self.link(self.mode(link)?, link)).ok().map(FdLink::from)
    }

    /// Only ours, whatever else is in the folder.
    fn files(&self) -> impl Iterator<Item = PathBuf> {
        let all =
            fs::read_dir(&self.folder).into_iter().flatten().flatten().map(|entry| entry.path());
        all.filter(|path| name_starts_with(path, "link") || name_starts_with(path, "flows"))
    }
}

impl Drop for PinDirectory {
    fn drop(&mut self) {
        if self.lock.try_lock().is_ok() {
            self.files().for_each(|path| drop(fs::remove_file(path)));
            let _ = fs::remove_dir(&self.folder);
        }
    }
}

/// A file that is removed on drop, unless its path is taken out before.
#[derive(Debug)]
pub(crate) struct RemoveOnDrop(pub(crate) Option<PathBuf>);

impl Drop for RemoveOnDrop {
    fn drop(&mut self) {
        if let Some(path) = &self.0 {
            let _ = fs::remove_file(path);
        }
    }
}

fn folder(settings: &DsrService) -> PathBuf {
    // The file system allows no dots, and names of interfaces have no colons.
    Path::new(&settings.pin_directory).join(settings.interface.replace('.', ":"))
}

/// In the order in which they are tried; at least one.
fn modes(wanted: XdpMode, link: InterfaceState) -> &'static [AttachMode] {
    match wanted {
        XdpMode::Native => &[NATIVE],
        // A veth accepts a native program, but drops what that sends unless its other end is
        // prepared.
        XdpMode::Auto if !link.is_veth => &[NATIVE, GENERIC],
        XdpMode::Auto | XdpMode::Generic => &[GENERIC],
    }
}

fn is_occupied(error: &ProgramError) -> bool {
    let ProgramError::SyscallError(error) = error else { return false };
    matches!(error.io_error.kind(), ErrorKind::ResourceBusy | ErrorKind::AlreadyExists)
}

fn is_flows(path: &Path) -> bool {
    name_starts_with(path, FLOW_MAP_PREFIX)
}

fn name_starts_with(path: &Path, text: &str) -> bool {
    path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(text))
}
