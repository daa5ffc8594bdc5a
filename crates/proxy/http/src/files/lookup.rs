//! Finds the file for a path, with its precompressed siblings. This blocks, and runs on a disk
//! thread.
//!
//! It tries the named file, the folder's index files and the fallback, in that order. Only a missing
//! file leads to the next one, so that a fallback does not hide wrong permissions. All variants are
//! opened at once, because the result is cached for clients with different `Accept-Encoding`.

use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::SystemTime;

use evenkeel_config::StaticFiles;
use evenkeel_disk::{Folder, is_private};
use evenkeel_http_filters::AcceptedEncoding;
use evenkeel_http1::Head;
use evenkeel_types::ContentCoding;

use super::conditions::Validators;

/// Files up to this size are read at once, and sent with their head.
const MAX_SMALL_FILE_BYTES: u64 = 32 << 10;
/// In order of preference: at their highest levels, Brotli compresses web pages best.
const SIBLINGS: [(ContentCoding, &str); 3] =
    [(ContentCoding::Brotli, "br"), (ContentCoding::Zstd, "zst"), (ContentCoding::Gzip, "gz")];

/// A file with its precompressed siblings. `C` holds the bytes of each.
#[derive(Debug)]
pub(crate) struct FoundFile<C> {
    pub(crate) role: Role,
    /// The file itself comes first.
    pub(super) variants: Vec<(Representation, C)>,
}

/// Why a file was chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Named,
    /// With its position in `files.index`.
    Index(usize),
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
}

/// The bytes of a file, as a disk thread returns them.
#[derive(Debug)]
pub(super) enum Opened {
    Small(Vec<u8>),
    Large(File),
}

impl<C> FoundFile<C> {
    /// The variant that suits a request best.
    pub(crate) fn negotiate(&self, request: &Head) -> &(Representation, C) {
        if let [only] = &self.variants[..] {
            return only;
        }
        let offered = self.variants.iter().filter_map(|(variant, _)| variant.coding);
        let coding = AcceptedEncoding::among(offered, request.get_all("accept-encoding")).coding;
        self.variants.iter().find(|(own, _)| own.coding == coding).unwrap_or(&self.variants[0])
    }
}

/// `path` is from [`write_file_path`](evenkeel_route::write_file_path). The root is opened each time,
/// so that a deployment can replace it.
pub(super) fn find(config: &StaticFiles, path: &[u8]) -> io::Result<FoundFile<Opened>> {
    let root = Folder::open(&config.folder)?;
    let is_folder = matches!(path, [] | [.., b'/']);
    let path = Path::new(OsStr::from_bytes(path));

    let named = (!is_folder).then(|| (Role::Named, path.to_owned()));
    let indexes =
        config.index.iter().enumerate().map(|(at, name)| (Role::Index(at), path.join(&**name)));
    let fallback =
        config.fallback.iter().map(|file| (Role::Fallback, file.trim_start_matches('/').into()));

    for (role, path) in named.into_iter().chain(indexes).chain(fallback) {
        match open_variants(&root, &path, config) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            variants => return Ok(FoundFile { role, variants: variants? }),
        }
    }
    Err(ErrorKind::NotFound.into())
}

fn open_variants(
    root: &Folder,
    path: &Path,
    config: &StaticFiles,
) -> io::Result<Vec<(Representation, Opened)>> {
    let (file, metadata) = open_public(root, path, config)?;
    let modified = metadata.mtime();
    let mut files = vec![(None, file, metadata)];

    let siblings = if config.precompressed { &SIBLINGS[..] } else { &[] };
    for &(coding, extension) in siblings {
        // An older sibling is left over from an earlier version of the file.
        if let Ok((file, metadata)) =
            open_public(root, &path.with_added_extension(extension), config)
            && metadata.mtime() >= modified
        {
            files.push((Some(coding), file, metadata));
        }
    }

    let mut fields = type_fields(config, path);
    if files.len() > 1 {
        fields.add("vary", "accept-encoding");
    }

    files
        .into_iter()
        .map(|(coding, file, metadata)| read(file, &metadata, coding, fields.clone()))
        .collect()
}

/// Opens a regular file that is not one of our own secrets.
fn open_public(root: &Folder, path: &Path, config: &StaticFiles) -> io::Result<(File, Metadata)> {
    let file = root.open_beneath(path)?;
    let metadata = file.metadata()?;
    if !metadata.is_file() || is_private(&config.folder, path, &file, &metadata)? {
        return Err(ErrorKind::NotFound.into());
    }
    Ok((file, metadata))
}

/// The `Content-Type` of a file with this name.
pub(crate) fn content_type(path: &Path) -> String {
    with_charset(mime_guess::from_path(path).first_raw().unwrap_or("application/octet-stream"))
}

fn with_charset(media_type: &str) -> String {
    let is_bare_text = media_type.starts_with("text/") && !media_type.contains(';');
    let charset = if is_bare_text { "; charset=utf-8" } else { "" };
    [media_type, charset].concat()
}

/// The fields that follow from a file's name.
fn type_fields(config: &StaticFiles, path: &Path) -> Head {
    let extension = path.extension().unwrap_or_default();
    let media_type = match &config.types {
        Some(types) => types
            .iter()
            .find(|(own, _)| extension.eq_ignore_ascii_case(own))
            .map(|(_, kind)| &**kind),
        None => mime_guess::from_path(path).first_raw(),
    };
    let content_type = with_charset(media_type.unwrap_or(&config.default_type));

    let mut fields = Head::default();
    fields.add("content-type", &content_type);
    if content_type.starts_with("text/html") {
        // Otherwise browsers guess a lifetime, and keep a page whose scripts have been replaced.
        fields.add("cache-control", "no-cache");
    }
    fields
}

fn read(
    file: File,
    metadata: &Metadata,
    coding: Option<ContentCoding>,
    mut fields: Head,
) -> io::Result<(Representation, Opened)> {
    let mut length = metadata.len();
    let content = if length <= MAX_SMALL_FILE_BYTES {
        let mut bytes = Vec::with_capacity(length as usize);
        // The file may have been truncated since its metadata was read.
        length = file.take(length).read_to_end(&mut bytes)? as u64;
        Opened::Small(bytes)
    } else {
        Opened::Large(file)
    };

    let validators = Validators::new(metadata.modified()?, length, coding, SystemTime::now());
    if let Some(validators) = &validators {
        validators.add_to(&mut fields);
    }
    if let Some(coding) = coding {
        fields.add("content-encoding", coding.as_str());
    }
    fields.add("accept-ranges", "bytes");

    Ok((Representation { length, validators, fields, coding }, content))
}
