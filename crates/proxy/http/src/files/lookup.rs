//! Finds the file for a path, with its precompressed siblings. This blocks, and runs on a disk
//! thread.
//!
//! It tries the named file, that name with each extension, the folder's index files, its listing and
//! the fallback, in that order. Only a missing file leads to the next one, so that a fallback does
//! not hide wrong permissions. All variants are opened at once, because the result is cached for
//! clients with different `Accept-Encoding`.
//!
//! With `php`, index files can be scripts, and the front script is the fallback. A path that
//! names a script leads to that or to nothing.

use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use evenkeel_config::StaticFiles;
use evenkeel_disk::{KnownFile, SharedFile};
use evenkeel_http_filters::AcceptedEncoding;
use evenkeel_http1::Head;
use evenkeel_types::ContentCoding;

use super::conditions::Validators;
use super::links::RefusedLink;
use super::listing::Listing;
use super::media_type::{DECLARATION_BYTES, may_declare_charset, media_type, with_charset};
use super::root::Root;

/// Stands for any path under which no file is served, so that only the fallback is tried.
pub(crate) const UNSERVED_PATH: &[u8] = b"\0";

const INDEX_SCRIPT: &str = "index.php";

/// Files up to this size are read at once, and sent with their head.
pub(super) const MAX_SMALL_FILE_BYTES: u64 = 32 << 10;
/// In order of preference: at their highest levels, Brotli compresses web pages best.
const SIBLINGS: [(ContentCoding, &str); 3] =
    [(ContentCoding::Brotli, "br"), (ContentCoding::Zstd, "zst"), (ContentCoding::Gzip, "gz")];

/// What a disk thread has found out.
pub(super) struct Lookup {
    pub(super) result: io::Result<Found<Opened>>,
    pub(super) refused_link: Option<RefusedLink>,
}

/// What a path leads to.
#[derive(Debug)]
pub(crate) enum Found<C> {
    File(FoundFile<C>),
    Listing(Listing),
    /// A folder that would be listed if the path ended with a slash.
    Folder,
    Script(FoundScript),
}

/// A PHP script.
#[derive(Debug)]
pub(crate) struct FoundScript {
    pub(crate) role: Role,
    /// In the root.
    pub(crate) path: PathBuf,
    /// The absolute path of the root without its links, at the moment.
    pub(crate) real_root: Arc<[u8]>,
}

/// A file with its precompressed siblings. `C` holds the bytes of each.
#[derive(Debug)]
pub(crate) struct FoundFile<C> {
    pub(crate) role: Role,
    /// The file itself comes first.
    pub(super) variants: Vec<(Arc<Representation>, C)>,
}

/// Why a file was chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Named,
    /// With its position in `files.extensions`.
    Extension(usize),
    /// With its position in `files.index`.
    Index(usize),
    /// The same for a script.
    IndexScript(usize),
    Fallback,
}

/// What responses say about a file in one content coding.
#[derive(Debug)]
pub(crate) struct Representation {
    pub(crate) length: u64,
    pub(crate) validators: Option<Validators>,
    /// The fields of a complete response, except its length.
    pub(crate) fields: Head,
    coding: Option<ContentCoding>,
    /// Set if a worker can open it again.
    pub(super) known: Option<KnownFile>,
}

/// The bytes of a file, as a disk thread returns them.
#[derive(Debug)]
pub(super) enum Opened {
    Small(Vec<u8>),
    Large(SharedFile),
}

/// Which small files a disk thread reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Preload {
    All,
    /// Only those that a worker cannot read without waiting. That saves two allocations and two
    /// copies, and on a busy site most of the memory of the disk threads.
    Uncached,
}

impl<C> FoundFile<C> {
    /// The variant that suits a request best.
    pub(crate) fn negotiate(&self, request: &Head) -> &(Arc<Representation>, C) {
        if let [only] = &self.variants[..] {
            return only;
        }
        let offered = self.variants.iter().filter_map(|(variant, _)| variant.coding);
        let coding = AcceptedEncoding::among(offered, request.get_all("accept-encoding")).coding;
        self.variants.iter().find(|(own, _)| own.coding == coding).unwrap_or(&self.variants[0])
    }
}

/// `path` is from [`write_file_path`](evenkeel_route::write_file_path), or [`UNSERVED_PATH`]. The root
/// is opened each time, so that a deployment can replace it. `front_script` is set with `php`, and
/// empty if there is none.
pub(super) fn find(
    config: &StaticFiles,
    front_script: Option<&str>,
    path: &[u8],
    preload: Preload,
) -> io::Result<Lookup> {
    let root = Root::new(config)?;

    let mut result = Err(ErrorKind::NotFound.into());
    for candidate in candidates(config, front_script, path) {
        result = candidate.open(&root, config, preload);
        if !result.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            break;
        }
    }
    Ok(Lookup { result, refused_link: root.refused_link.into_inner() })
}

/// The role of the static file that a path leads to, if it leads to one.
pub(crate) fn static_role(
    config: &StaticFiles,
    front_script: Option<&str>,
    path: &[u8],
) -> Option<Role> {
    match find(config, front_script, path, Preload::Uncached).ok()?.result {
        Ok(Found::File(file)) => Some(file.role),
        _ => None,
    }
}

/// The index files in their order. With `php`, `index.php` is the first, unless a script is listed.
pub(crate) fn index_files(
    config: &StaticFiles,
    runs_php: bool,
) -> impl Iterator<Item = (Role, &str)> {
    let is_script = move |name: &str| runs_php && name.as_bytes().ends_with(b".php");
    let listed = config.index.iter().map(|name| &**name);
    let implied = (runs_php && !listed.clone().any(is_script)).then_some(INDEX_SCRIPT);

    let names = implied.into_iter().chain(listed).enumerate();
    names.map(move |(at, name)| {
        (if is_script(name) { Role::IndexScript(at) } else { Role::Index(at) }, name)
    })
}

/// What may satisfy a request, with its path in the root.
enum Candidate<'p> {
    File(Role, PathBuf),
    Script(Role, PathBuf),
    Folder { path: &'p Path, has_slash: bool },
}

/// In the order in which they are tried.
fn candidates<'p>(
    config: &StaticFiles,
    front_script: Option<&str>,
    path: &'p [u8],
) -> Vec<Candidate<'p>> {
    let fallback = config.fallback.as_ref().map(|file| file.trim_start_matches('/'));
    let fallback = fallback.map(|file| Candidate::File(Role::Fallback, file.into()));
    let script = front_script.and_then(|script| script.strip_prefix('/'));
    let fallback =
        script.map(|script| Candidate::Script(Role::Fallback, script.into())).or(fallback);
    if front_script.is_some() && path.ends_with(b".php") {
        return vec![Candidate::Script(Role::Named, OsStr::from_bytes(path).into())];
    }
    if path == UNSERVED_PATH {
        return fallback.into_iter().collect();
    }

    let has_slash = matches!(path, [] | [.., b'/']);
    let path = Path::new(OsStr::from_bytes(path));
    let mut all = Vec::new();

    if !has_slash {
        let places = config.search.iter().map(|place| if place == "." { "" } else { place });
        for place in places.chain(config.search.is_empty().then_some("")) {
            all.push(Candidate::File(Role::Named, Path::new(place).join(path)));
        }

        // With an extension, `.well-known` would be a hidden name.
        let extensions = config.extensions.iter().filter(|_| !path.ends_with(".well-known"));
        for (at, extension) in extensions.enumerate() {
            all.push(Candidate::File(Role::Extension(at), path.with_added_extension(extension)));
        }
    }

    for (role, name) in index_files(config, front_script.is_some()) {
        all.push(match role {
            Role::IndexScript(_) => Candidate::Script(role, path.join(name)),
            _ => Candidate::File(role, path.join(name)),
        });
    }
    all.extend(config.listing.then_some(Candidate::Folder { path, has_slash }));
    all.extend(fallback);
    all
}

impl Candidate<'_> {
    fn open(
        self,
        root: &Root<'_>,
        config: &StaticFiles,
        preload: Preload,
    ) -> io::Result<Found<Opened>> {
        match self {
            Self::File(role, path) => {
                let variants = open_variants(root, &path, config, preload)?;
                Ok(Found::File(FoundFile { role, variants }))
            }
            Self::Script(role, path) => {
                if !config.runs(&path.to_string_lossy()) {
                    return Err(ErrorKind::NotFound.into());
                }
                root.open_any(&path, Metadata::is_file)?;
                // The configuration itself names the front script.
                if role != Role::Fallback && root.is_denied(&path, true)? {
                    return Err(ErrorKind::NotFound.into());
                }

                let real = config.folder.canonicalize()?;
                let real = real.as_os_str().as_bytes();
                let real_root = real.strip_suffix(b"/").unwrap_or(real).into();
                Ok(Found::Script(FoundScript { role, path, real_root }))
            }
            Self::Folder { path, has_slash } => {
                let (folder, _) = root.open(path, Metadata::is_dir)?;
                if !has_slash {
                    return Ok(Found::Folder);
                }
                Listing::read(root, path, folder).map(Found::Listing)
            }
        }
    }
}

fn open_variants(
    root: &Root<'_>,
    path: &Path,
    config: &StaticFiles,
    preload: Preload,
) -> io::Result<Vec<(Arc<Representation>, Opened)>> {
    let (file, metadata) = root.open(path, Metadata::is_file)?;
    let mut fields = type_fields(config, path, &file)?;
    let modified = metadata.mtime();
    let mut files = vec![(None, path.to_owned(), file, metadata)];

    let siblings = if config.precompressed { &SIBLINGS[..] } else { &[] };
    for &(coding, extension) in siblings {
        let path = path.with_added_extension(extension);

        // An older sibling is left over from an earlier version of the file.
        if let Ok((file, metadata)) = root.open(&path, Metadata::is_file)
            && metadata.mtime() >= modified
        {
            files.push((Some(coding), path, file, metadata));
        }
    }

    if files.len() > 1 {
        fields.add("vary", "accept-encoding");
    }

    let variants = files.into_iter().map(|(coding, path, file, metadata)| {
        let known = KnownFile::new(&config.folder, &path, &file, &metadata);
        let content = read(file, metadata.len(), known.as_ref(), preload)?;
        let representation = describe(&content, &metadata, coding, fields.clone(), known)?;
        Ok((Arc::new(representation), content))
    });
    variants.collect()
}

/// The fields that follow from a file's type.
fn type_fields(config: &StaticFiles, path: &Path, file: &File) -> io::Result<Head> {
    let media_type = media_type(config, path);
    let mut beginning = [0; DECLARATION_BYTES];
    let length = if may_declare_charset(media_type) { file.read_at(&mut beginning, 0)? } else { 0 };
    let content_type = with_charset(media_type, &config.charset, &beginning[..length]);

    let mut fields = Head::default();
    fields.add("content-type", &content_type);
    if content_type.starts_with("text/html") {
        // Otherwise browsers guess a lifetime, and keep a page whose scripts have been replaced.
        fields.add("cache-control", "no-cache");
    }
    Ok(fields)
}

fn read(
    file: File,
    length: u64,
    known: Option<&KnownFile>,
    preload: Preload,
) -> io::Result<Opened> {
    let is_small = length <= MAX_SMALL_FILE_BYTES;
    match known {
        Some(known) if !is_small || preload == Preload::Uncached => {
            Ok(Opened::Large(known.share(file)))
        }
        None if !is_small => Ok(Opened::Large(file.into())),
        _ => {
            let mut bytes = Vec::with_capacity(length as usize);
            file.take(length).read_to_end(&mut bytes)?;
            Ok(Opened::Small(bytes))
        }
    }
}

fn describe(
    content: &Opened,
    metadata: &Metadata,
    coding: Option<ContentCoding>,
    mut fields: Head,
    known: Option<KnownFile>,
) -> io::Result<Representation> {
    let length = match content {
        // The file may have been truncated since its metadata was read.
        Opened::Small(bytes) => bytes.len() as u64,
        Opened::Large(_) => metadata.len(),
    };

    let validators = Validators::new(metadata.modified()?, length, coding, SystemTime::now());
    if let Some(validators) = &validators {
        validators.add_to(&mut fields);
    }
    if let Some(coding) = coding {
        fields.add("content-encoding", coding.as_str());
    }
    fields.add("accept-ranges", "bytes");

    Ok(Representation { length, validators, fields, coding, known })
}
