//! `files`: static files from a folder.

use std::path::PathBuf;

use crate::schema::prelude::*;

const FILE_NAME: ValueKind = ValueKind::CustomSyntax { what: "a file name such as \"index.html\"" };

section! {
    /// Responds to `GET` and `HEAD` with files from a folder. If the route also has a `pool` or a
    /// `split`, that gets the requests for which there is no file. See [static
    /// files](../guides/static-files.md).
    FILES: FilesKeys = "listener.NAME.route.files", alone root;
    pub struct StaticFiles, read(reader);

    /// The folder, relative to the configuration file. The request's whole path, after `rewrite`,
    /// is looked up in it. No symbolic link leads out of it, and names that begin with a dot are not
    /// served, except `.well-known`. Neither are Evenkeel's own configuration, secrets and state.
    pub root?: String = text("a folder such as \"public\"", MAX_PATH_BYTES).required().privileged();
    /// The files that stand for their folder; the first that exists is served. Folders are never
    /// listed.
    /// Why this default: Site generators and bundlers write this file.
    pub index: Vec<Box<str>> = one_or_list(&FILE_NAME, 8).or_texts(&["index.html"]).privileged(),
        parse file_name,
        print |files, out| out.put_value(FILES.index.definition, Value::texts(&files.index));
    /// The file in `root` that is served, with status 200, instead of a missing one. A single-page
    /// app needs `/index.html`.
    pub fallback: Option<Box<str>> = text("a path such as \"/index.html\"", MAX_PATH_BYTES).privileged(),
        parse file_path;
    /// Serve `NAME.br`, `NAME.zst` or `NAME.gz` instead of `NAME` if the client accepts it, unless
    /// it is older.
    /// Why this default: Such files save compressing each response.
    pub precompressed: bool = flag(true);
    /// The media types by extension, such as `{ png = "image/png" }`, instead of the built-in table.
    /// With `{}`, every file has `default_type`.
    pub types: Option<Vec<(String, String)>> = map(),
        read reader.has(FILES.types).then(|| types(reader)),
        print |files, out| print_types(files.types.as_deref(), out);
    /// The media type of files with any other extension.
    /// Why this default: Browsers save such a file, and do not run it.
    pub default_type: String = text("a media type such as \"text/plain\"", 255).or_text("application/octet-stream"),
        parse media_type;

    let folder = root.as_ref().and_then(|root| folder(reader, root));
    /// The path by which the process opens `root`.
    pub folder: PathBuf => folder?;
}

fn folder(reader: &Reader<'_, FilesKeys>, root: &str) -> Option<PathBuf> {
    let item = reader.item(FILES.root)?;
    let report = |cause| item.problem(format!("cannot serve files from {root:?}: {cause}"), None);
    let folder = reader.cx.source.served_folder(root).map_err(report).ok()?;
    // A deployment may create it later, and it may be inside of `privileges.chroot`.
    if let Some(cause) = folder.problem {
        let message = format!("the folder {:?} cannot be opened: {cause}", folder.path);
        reader.cx.hint(&item.position, message, "no file is served until it can");
    } else if let Some(script) = reader.cx.source.php_script(&folder.path) {
        let message = format!(
            "PHP scripts such as {script:?} are sent as source, with any passwords in them"
        );
        let advice = r"serve a folder without them, or give '~(?i).*\.php' a route of its own";
        reader.cx.hint(&item.position, message, advice);
    }
    Some(folder.path)
}

fn types(reader: &Reader<'_, FilesKeys>) -> Vec<(String, String)> {
    let mut types = Vec::new();
    for (extension, item) in reader.map(FILES.types) {
        if extension.is_empty() || extension.contains(['.', '/']) {
            let advice = "write what follows the last dot, such as \"png\"";
            item.problem(format!("{extension:?} is not an extension"), Some(advice.into()));
        }
        types.extend(item.read(media_type).map(|kind| (extension.to_owned(), kind)));
    }
    types
}

/// Unlike other maps, an empty one is printed, since it differs from none.
fn print_types(types: Option<&[(String, String)]>, out: &mut TableEntries) {
    if let Some(types) = types {
        let pairs =
            types.iter().map(|(extension, kind)| (extension.clone(), Value::Text(kind.clone())));
        out.push(FILES.types, Value::Table(pairs.collect()), false);
    }
}

fn media_type(text: &str) -> Result<String, ValueError> {
    if text.contains('/') && text.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic()) {
        return Ok(text.trim().to_owned());
    }
    Err(ValueError::new(
        format!("{text:?} is not a media type"),
        "write one such as \"text/plain\"",
    ))
}

fn file_name(name: &str) -> Result<Box<str>, ValueError> {
    if name.contains('/') {
        return Err(ValueError::new(
            format!("{name:?} is not a file name"),
            "write it without a folder",
        ));
    }
    file_path(name)
}

fn file_path(path: &str) -> Result<Box<str>, ValueError> {
    let mut names = path.strip_prefix('/').unwrap_or(path).split('/');
    if names.any(|name| name.is_empty() || name.starts_with('.')) {
        let advice = "name a file in `root`, such as \"index.html\"; no name may begin with a dot";
        return Err(ValueError::new(format!("{path:?} cannot be served"), advice));
    }
    Ok(path.into())
}
