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
