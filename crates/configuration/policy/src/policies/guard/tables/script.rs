//! `[script.NAME]`: a Lua script, and the key `scripts`, with which routes use it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_script::{
    Clock, Direction, Instance, Program, Settings, SourceFile, UnsupportedUse, unsupported_uses,
};
use evenkeel_types::{PoolName, ScriptName};

use super::on_error::OnFilterError;
use evenkeel_schema::diagnostics::suggest::nearest;
use evenkeel_schema::prelude::*;
use evenkeel_schema::values::secret::{self, SecretSource};

#[doc(hidden)]
pub const SCRIPT_NAME: ValueKind = ValueKind::CustomSyntax { what: "the name of a script" };
const POOL_NAME: ValueKind = ValueKind::Text { what: "the name of a pool", max: 64 };
const VARIABLE: ValueKind =
    ValueKind::Text { what: "the name of an environment variable", max: 256 };

section! {
    /// A [Lua script](../guides/scripts.md), which runs for the routes that name it in `scripts`.
    SCRIPT: ScriptKeys = "script.NAME";
    pub struct Script, read(reader, name: Option<ScriptName>);

    /// The file with the script. The modules that it requires are in the same folder. Changes take
    /// effect with a reload.
    pub file?: String = text("a file name", MAX_PATH_BYTES).required().privileged();
    /// The pools that it may call or choose.
    pub pools: Vec<PoolName> = one_or_list(&POOL_NAME, MAX_SCRIPT_POOLS),
        read reader.entries(SCRIPT.pools).iter().filter_map(pool_of).collect(),
        print |script, out| out.texts(SCRIPT.pools, &script.pools);
    /// Further pools that it may call or choose, each under the name that the script has for it:
    /// `{ "outbound|80||auth" = "auth" }`.
    pub clusters: Vec<(String, PoolName)> = map(),
        read reader.texts(SCRIPT.clusters, |name, item, _| Some((name.to_owned(), pool_of(item)?))),
        print |script, out| out.pairs(SCRIPT.clusters, &script.clusters);
    /// A JSON object with settings for the script, which it reads with `handle:metadata()`.
    pub metadata: Option<String> = prose(MAX_METADATA_BYTES),
        read reader.item(SCRIPT.metadata).and_then(|item| metadata(&item));
    /// The key under which the dynamic metadata `envoy.filters.http.jwt_authn` has the claims of the
    /// token that `jwt` has verified. Without this key, `jwt_payload`.
    pub payload_in_metadata: Option<String> = text("a key such as \"jwt_payload\"", 256);
    /// The environment variables that it may read with `os.getenv`.
    pub env: Vec<String> = one_or_list(&VARIABLE, MAX_ENTRIES).privileged();
    let (value, from) = secret::read(reader, SCRIPT.secret, "SCRIPT_SECRET", secret::password).unzip();
    /// The value of `evenkeel.secret`, such as the key of signed URLs.
    pub secret: Option<SecretSource> = one(),
        read from;
    /// The CPU time that it may use for one request, and again for its response.
    /// Why this default: The other requests of the worker wait meanwhile. It is enough to parse a
    /// megabyte of JSON.
    pub cpu_time: Duration = time(Duration::from_millis(5), seconds(1), Duration::from_millis(50));
    /// The memory that it may use on each worker, for all requests together.
    /// Why this default: Lua needs as much again as the values in use, so this holds about ten
    /// bodies of the largest size.
    pub memory: u64 = size(1 << 20, 1 << 30).or(32 << 20);
    /// The largest body that it may read at once, of a request, a response or a call.
    /// Why this default: It is the limit of Envoy.
    pub max_body_bytes: u64 = size(1 << 10, 256 << 20).or(1 << 20);
    /// What happens to a request for which the script fails. With `pass`, the request continues with
    /// the changes so far, as in Envoy.
    /// Why this default: The script may be a guard.
    pub on_error: OnFilterError = word().or_text("refuse");
    /// If the script reads the path, also run it for each [variant](../guides/routing.md#ambiguous-paths)
    /// that a server may turn the path into, such as `/private/x` for `//private/x`. It must let all of
    /// them pass. Turn this off for a script that verifies signed URLs or single-use tokens.
    /// Why this default: Otherwise such spellings avoid the script's rules for paths.
    pub path_variants: bool = flag(true);
    /// Whether `bodyChunks()` ends with an [empty chunk](scripts.md#bodies). Turn this off for a script
    /// that expects data in every chunk. Without this key, it does, as in Envoy.
    pub empty_last_chunk: Option<bool> = inherited_flag();

    let settings = Settings {
        memory_bytes: memory as usize,
        cpu_time,
        max_body_bytes: max_body_bytes as usize,
        has_final_chunk: empty_last_chunk.unwrap_or(true),
        pools: pools.iter().map(|pool| (pool.to_string(), pool.clone())).chain(clusters.clone()).collect(),
        metadata: metadata.clone(),
        payload_key: payload_in_metadata.as_deref().unwrap_or("jwt_payload").to_owned(),
        variables: env.iter().map(|name| (name.clone(), reader.cx.source().env(name))).collect(),
        secret: value.map(|secret| secret.0),
    };
    let code = name.as_ref().zip(file.as_ref()).and_then(|(name, file)| load(reader, name, file, settings));
    /// The table's name.
    pub name: ScriptName => name?;
    /// What was read from the files.
    pub code: ScriptCode => code?;
}

const MAX_SCRIPT_POOLS: usize = 10_000;
const MAX_METADATA_BYTES: u64 = 64 << 10;

/// A script that has been seen to load.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScriptCode {
    /// Its code and settings.
    pub program: Arc<Program>,
    /// It has `envoy_on_request`.
    pub handles_requests: bool,
    /// It has `envoy_on_response`.
    pub handles_responses: bool,
    /// It handles requests, and its code names a function that ends a request.
    pub may_reject: bool,
}

/// The scripts of the file that is being read. A contribution has no such list.
#[derive(Default)]
struct KnownScripts(RefCell<Option<ScriptsByName>>);

/// `None` for an invalid script.
type ScriptsByName = BTreeMap<String, Option<Arc<Script>>>;

impl Script {
    /// The pools that it may call or choose.
    pub fn all_pools(&self) -> impl Iterator<Item = &PoolName> {
        self.code.program.settings().pools.iter().map(|(_, pool)| pool)
    }

    /// Its table, to print or to compare.
    pub fn tables(&self) -> Vec<TableEntries> {
        TableEntries::all(&["script", self.name.as_str()], |out| self.print(out))
    }

    /// Lets the routes that are read from now on name these scripts. Returns the valid ones.
    pub fn offer(cx: &ReadContext<'_>, all: Vec<NamedSection<'_, Self>>) -> Vec<Arc<Self>> {
        let mut named = ScriptsByName::new();
        let mut valid = Vec::new();
        for table in all {
            let script = table.value.map(Arc::new);
            valid.extend(script.clone());
            named.insert(table.name.to_owned(), script);
        }

        cx.shared::<KnownScripts>().0.replace(Some(named));
        valid
    }
}

/// The scripts that a key names.
#[doc(hidden)]
pub fn named_scripts<T: Table, V>(reader: &Reader<'_, T>, key: Key<T, V>) -> Vec<Arc<Script>> {
    let scripts: Vec<_> = reader.entries(key).iter().filter_map(find).collect();
    joined(&[], &scripts)
}

/// Both lists in order. A script that is named again still runs once.
pub(crate) fn joined(first: &[Arc<Script>], second: &[Arc<Script>]) -> Vec<Arc<Script>> {
    let mut all = first.to_vec();
    for script in second {
        if all.iter().all(|earlier| earlier.name != script.name) {
            all.push(Arc::clone(script));
        }
    }
    all
}

fn find(item: &Item<'_>) -> Option<Arc<Script>> {
    let name = item.text()?;
    let known = item.cx.shared::<KnownScripts>();
    let known = known.0.borrow();

    let Some(known) = &*known else {
        let advice = "set `scripts` on the listener, in the configuration file".to_owned();
        item.problem("only the configuration file can use scripts", Some(advice));
        return None;
    };
    if let Some(script) = known.get(name) {
        return script.clone();
    }

    let advice = match nearest(name, known.keys().map(String::as_str)) {
        Some(near) => format!("did you mean {near:?}?"),
        None => "add a table [script.NAME] with its `file`, and write that NAME here".to_owned(),
    };
    item.problem(format!("there is no script {name:?}"), Some(advice));
    None
}

fn pool_of(item: &Item<'_>) -> Option<PoolName> {
    let name = item.text()?;
    item.cx.refer_to_pool(name, &item.position);
    PoolName::new(name).ok()
}

fn metadata(item: &Item<'_>) -> Option<String> {
    let text = item.limited_text()?;
    if let Err(error) = Settings::check_metadata(text) {
        let advice = "write it in single quotes, such as '{\"limit\": 10}'".to_owned();
        item.problem(format!("`metadata` is not a JSON object: {error}"), Some(advice));
        return None;
    }
    Some(text.to_owned())
}

/// Reads the script and its modules, and runs its code outside of functions.
fn load(
    reader: &Reader<'_, ScriptKeys>,
    name: &ScriptName,
    file: &str,
    settings: Settings,
) -> Option<ScriptCode> {
    let item = reader.item(SCRIPT.file)?;
    let source = reader.cx.source();
    let cannot_read = |path: &str, cause: &str| {
        let advice = "check the path and its permissions".to_owned();
        item.problem(format!("cannot read the script {path:?}: {cause}"), Some(advice));
    };
    let read = |path: String| {
        let text = source.script_file(&path).map_err(|cause| cannot_read(&path, &cause))?;
        Ok::<_, ()>(text.map(|text| SourceFile { path, text }))
    };

    let Some(main) = read(file.to_owned()).ok()? else {
        cannot_read(file, "there is no such file");
        return None;
    };
    let folder = Path::new(file).parent().unwrap_or(Path::new(""));
    let read_module = &mut |path: &str| read(folder.join(path).display().to_string()).ok()?;
    let program = Arc::new(Program::new(name.as_str(), main, settings, read_module));

    for UnsupportedUse { place, subject, advice } in unsupported_uses(&program) {
        let message = format!("{place} uses {subject}, which Evenkeel lacks");
        reader.cx.hint(&item.position, message, advice);
    }

    if program.mentions("bodyChunks") && !reader.has(SCRIPT.empty_last_chunk) {
        let message = "`bodyChunks()` ends with an empty chunk";
        let advice = "set `empty_last_chunk = false` if the script expects data in every chunk, and otherwise `true`";
        reader.cx.hint(&item.position, message, advice);
    }

    let clock = source.attachment().copied().unwrap_or(Clock::STOPPED);
    match Instance::new(&program, clock, 0, None) {
        Ok(loaded) => Some(ScriptCode {
            may_reject: loaded.handles(Direction::Request)
                && ["respond", "error", "assert"].iter().any(|name| program.mentions(name)),
            program,
            handles_requests: loaded.handles(Direction::Request),
            handles_responses: loaded.handles(Direction::Response),
        }),
        Err(error) => {
            item.problem(format!("the script cannot be loaded: {error}"), None);
            None
        }
    }
}
