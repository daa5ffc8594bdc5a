//! `files`: static files from a folder.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use evenkeel_route::{PathPattern, canonical_text};

use evenkeel_schema::prelude::*;
use evenkeel_schema::tree;

const FILE_NAME: ValueKind = ValueKind::CustomSyntax { what: "a file name such as \"index.html\"" };
const EXTENSION: ValueKind = ValueKind::CustomSyntax { what: "an extension such as \"html\"" };
const FOLDER: ValueKind =
    ValueKind::CustomSyntax { what: "a folder such as \"storage/app/public\"" };
const SCRIPT: ValueKind = ValueKind::CustomSyntax { what: "a path such as \"/index.php\"" };

section! {
    /// Responds to `GET` and `HEAD` with files from a folder. If the route also has a `pool` or a
    /// `split`, that gets the requests for which there is no file. See [static
    /// files](../guides/static-files.md).
    FILES: FilesKeys = "listener.NAME.route.files", alone root;
    pub struct StaticFiles, read(reader);

    /// The folder, relative to the configuration file. The request's whole path, after `rewrite`,
    /// is looked up in it. Names that begin with a dot are not
    /// served, except `.well-known`. Neither are Evenkeel's own configuration, secrets and state.
    pub root?: String = text("a folder such as \"public\"", MAX_PATH_BYTES).required().privileged();
    /// The folders that symbolic links may lead into, relative to the configuration file. Any other
    /// link must be relative and stay in `root`.
    pub allow_links_to: Vec<String> = one_or_list(&FOLDER, 8).privileged(),
        read reader.entries(FILES.allow_links_to).iter().filter_map(Item::plain).map(str::to_owned).collect::<Vec<_>>();
    /// Tried in this order if a path names no file: with `"html"`, `/about` serves `about.html`.
    pub extensions: Vec<String> = one_or_list(&EXTENSION, 8).privileged(),
        parse extension;
    /// List the content of a folder that has no `index` file.
    /// Why this default: A listing reveals files to which nothing links.
    pub listing: bool = flag(false).privileged();
    /// The files that stand for their folder; the first that exists is served.
    /// Why this default: Site generators and bundlers write this file.
    pub index: Vec<Box<str>> = one_or_list(&FILE_NAME, 8).or_texts(&["index.html"]).privileged(),
        parse file_name,
        print |files, out| out.put_value(FILES.index.definition, Value::texts(&files.index));
    /// The file in `root` that is served, with status 200, instead of a missing one. A single-page
    /// app needs `/index.html`.
    pub fallback: Option<Box<str>> = text("a path such as \"/index.html\"", MAX_PATH_BYTES).privileged(),
        parse file_path;
    /// The folders within `root` in which the requested file is looked for, in this order. `"."` is `root`
    /// itself, which is the only place without this key. Extensions and index files are tried only in `root`.
    pub search: Vec<String> = one_or_list(&FOLDER, 8).privileged(),
        parse subfolder;
    /// With `php`: the only scripts that may run, by their paths in `root`, written as for `when.path`. A
    /// request for any other is like one for a missing file, so `fastcgi.script` gets it. Without this
    /// key, every script in `root` runs.
    pub scripts: Option<Vec<PathPattern>> = one_or_list(&SCRIPT, MAX_ENTRIES),
        read reader.has(FILES.scripts).then(|| reader.entries(FILES.scripts).iter().filter_map(Item::parse).collect()),
        print |files, out| files.scripts.iter().for_each(|all| out.push(FILES.scripts, Value::texts(all), false));
    /// Send files with names such as `a.php` and `a.php.bak`. In, above
    /// and below a folder in which PHP runs, they stay hidden.
    /// Why this default: PHP source often has passwords in it.
    pub serve_php_source: bool = flag(false).privileged();
    /// Serve `NAME.br`, `NAME.zst` or `NAME.gz` instead of `NAME` if the client accepts it, unless
    /// it is older. An `internal` route sends only the file that was named.
    /// Why this default: Such files save compressing each response.
    pub precompressed: bool = flag(true);
    /// The media types by extension, such as `{ png = "image/png" }`, instead of the built-in table.
    /// With `{}`, every file has `default_type`.
    pub types: Option<Vec<(String, String)>> = map(),
        read reader.has(FILES.types).then(|| types(reader.map(FILES.types))),
        print |files, out| print_types(files.types.as_deref(), out);
    /// Media types that add to the table or override it, such as `{ ts = "text/plain" }`.
    pub extra_types: Vec<(String, String)> = map(),
        read self::types(reader.map(FILES.extra_types)),
        print |files, out| out.pairs(FILES.extra_types, &files.extra_types);
    /// The media type of files with any other extension.
    /// Why this default: Browsers save such a file, and do not run it.
    pub default_type: String = text("a media type such as \"text/plain\"", 255).or_text("application/octet-stream"),
        parse media_type;
    /// The encoding that is declared for `text/*`, or `"none"`. It is left out if the media type has
    /// parameters, or if an HTML, XML or CSS file declares another one itself.
    /// Why this default: Most text is UTF-8, which browsers do not assume.
    pub charset: String = text("an encoding such as \"iso-8859-1\"", 40).or_text("utf-8"),
        parse charset;

    let hides_scripts = reader.cx.shared::<PhpFolders>().overlap(reader.cx, root.iter().chain(&allow_links_to));
    let folder = root.as_ref().and_then(|root| folder(reader, &reader.item(FILES.root)?, root, "no file is served until it can"));
    let has_php = reader.cx.shared::<PhpFolders>().has_php.get();
    let () = if let Some(folder) = &folder && !has_php && !reader.has(FILES.serve_php_source) { hint_at_source(reader, folder) };
    let () = if hides_scripts && serve_php_source { hint_at_hidden_source(reader) };
    let folder_url = folder.as_deref().map(as_url).unwrap_or_default();
    /// `folder`, escaped like the path of a URL. A relative one begins with a dot.
    pub folder_url: String => folder_url;
    /// The path by which the process opens `root`.
    pub folder: PathBuf => folder?;
    let link_folders = allow_links_to.iter().filter_map(|name| link_folder(reader, name)).collect();
    /// The same for `allow_links_to`.
    pub link_folders: Vec<PathBuf> => link_folders;
    /// Some route runs PHP from this folder, or from one above or below it, so no PHP source is served.
    pub hides_scripts: bool => hides_scripts;
    /// Names that end in a script's extension are not served.
    pub hides_script_names: bool => !serve_php_source;
    /// What an `.htaccess` in a subfolder keeps from clients is missing.
    pub obeys_htaccess: bool => true;
    /// What the route strips from a path, without a final slash. The rules of an `.htaccess` expect it.
    pub url_prefix: String => String::new();
    /// The folders of an `internal` site whose host this route serves from outside. Their files are missing.
    pub private_folders: Vec<PathBuf> => Vec::new();
}

impl StaticFiles {
    /// Whether `scripts` lets a script run. `path` is its decoded path in the root.
    pub fn runs(&self, path: &str) -> bool {
        let Some(allowed) = &self.scripts else { return true };
        let url = canonical_text(&format!("/{}", path.replace('%', "%25")));
        url.is_some_and(|url| allowed.iter().any(|pattern| pattern.matches(&url)))
    }
}

/// The folders from which the configuration that is being read runs PHP.
#[derive(Default)]
pub struct PhpFolders {
    folders: RefCell<BTreeSet<PathBuf>>,
    /// Some route runs PHP, perhaps from a folder on another machine.
    has_php: Cell<bool>,
}

impl PhpFolders {
    /// Notes that a route runs PHP.
    pub fn note_php(cx: &ReadContext<'_>) {
        cx.shared::<Self>().has_php.set(true);
    }

    /// Whether some route runs PHP.
    pub(crate) fn has_php(cx: &ReadContext<'_>) -> bool {
        cx.shared::<Self>().has_php.get()
    }

    /// Adds the folders of a route's `files`, as it is written. All must be added before any route is
    /// read.
    pub fn add(cx: &ReadContext<'_>, files: &tree::Table) {
        let links = files.get(FILES.allow_links_to.name()).map(|value| &value.data);
        let listed =
            links.and_then(tree::Data::as_array).into_iter().flatten().map(|own| &own.data);
        let all = files
            .get(FILES.root.name())
            .map(|root| &root.data)
            .into_iter()
            .chain(links)
            .chain(listed);

        let folders =
            all.filter_map(tree::Data::as_str).flat_map(|name| cx.source().real_folders(name));
        cx.shared::<Self>().folders.borrow_mut().extend(folders);
    }

    fn overlap<'n>(&self, cx: &ReadContext<'_>, names: impl Iterator<Item = &'n String>) -> bool {
        let known = self.folders.borrow();
        let overlaps = |folder: PathBuf| {
            folder.ancestors().any(|outer| known.contains(outer))
                || known.range(folder.clone()..).next().is_some_and(|own| own.starts_with(&folder))
        };
        !known.is_empty() && names.flat_map(|name| cx.source().real_folders(name)).any(overlaps)
    }
}

fn as_url(folder: &Path) -> String {
    let mut url = String::from(if folder.is_relative() { "." } else { "" });
    for component in folder.components() {
        match component {
            Component::Normal(name) => {
                let segment = format!("/{}", name.to_string_lossy().replace('%', "%25"));
                url.push_str(&canonical_text(&segment).unwrap_or(segment));
            }
            Component::ParentDir => url.push_str("/.."),
            _ => {}
        }
    }
    url
}

fn subfolder(text: &str) -> Result<String, ValueError> {
    if text != "." && text.split('/').any(|part| part.is_empty() || part.starts_with('.')) {
        let message = format!("{text:?} is not a folder within `root`");
        return Err(ValueError::new(message, "write one such as \"cache/pages\", or \".\""));
    }
    Ok(text.to_owned())
}

fn link_folder(reader: &Reader<'_, FilesKeys>, name: &str) -> Option<PathBuf> {
    let item = reader.item(FILES.allow_links_to)?;
    folder(reader, &item, name, "links into it count as missing until it can")
}

fn folder(
    reader: &Reader<'_, FilesKeys>,
    item: &Item<'_>,
    root: &str,
    if_missing: &str,
) -> Option<PathBuf> {
    let report = |cause| item.problem(format!("cannot serve files from {root:?}: {cause}"), None);
    let folder = reader.cx.source().served_folder(root).map_err(report).ok()?;
    // A deployment may create it later, and it may be inside of `privileges.chroot`.
    if let Some(cause) = folder.problem {
        let message = format!("the folder {:?} cannot be opened: {cause}", folder.path);
        reader.cx.hint(&item.position, message, if_missing);
    }
    Some(folder.path)
}

fn hint_at_source(reader: &Reader<'_, FilesKeys>, folder: &Path) {
    if let Some(script) = reader.cx.source().php_script(folder) {
        let message = format!("PHP scripts such as {script:?} are treated as missing");
        let advice = "add `php` to run them, or set files.serve_php_source to false to confirm this, or to true to send them as source";
        reader.cx.hint(&reader.key_position(FILES.root), message, advice);
    }
}

fn hint_at_hidden_source(reader: &Reader<'_, FilesKeys>) {
    reader.cx.hint(
        &reader.key_position(FILES.serve_php_source),
        "PHP source stays hidden, because PHP runs in, above or below this folder",
        "move the files to a folder of their own, or remove this key",
    );
}

fn types(entries: Vec<(&str, Item<'_>)>) -> Vec<(String, String)> {
    let mut types = Vec::new();
    for (name, item) in entries {
        let name = extension(name).map_err(|error| item.report(error)).ok();
        types.extend(name.zip(item.read(media_type)));
    }
    types
}

fn extension(text: &str) -> Result<String, ValueError> {
    if text.is_empty() || text.contains(['.', '/', '\\']) || text.contains(char::is_control) {
        let advice = "write what follows the last dot, such as \"html\"";
        return Err(ValueError::new(format!("{text:?} is not an extension"), advice));
    }
    Ok(text.to_owned())
}

fn charset(text: &str) -> Result<String, ValueError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if text.is_empty() || !text.bytes().all(is_allowed) {
        let advice = "write one such as \"iso-8859-1\", or \"none\"";
        return Err(ValueError::new(format!("{text:?} is not an encoding"), advice));
    }
    Ok(text.to_ascii_lowercase())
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

pub(crate) fn file_path(path: &str) -> Result<Box<str>, ValueError> {
    let mut names = path.strip_prefix('/').unwrap_or(path).split('/');
    if names.any(|name| name.is_empty() || name.starts_with('.')) {
        let advice = "name a file in `root`, such as \"index.html\"; no name may begin with a dot";
        return Err(ValueError::new(format!("{path:?} cannot be served"), advice));
    }
    Ok(path.into())
}
