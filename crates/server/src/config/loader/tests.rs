use std::fs::File;
use std::os::unix::fs::symlink;

use evenkeel_testkit::{TempDir, WAIT_TIMEOUT, wait_until};

use super::*;

const POOL: &str = "[pool.app]\ntargets = [\"10.0.0.1:80\"]\n";
const LISTENER: &str = "[listener.web]\nbind = \":8080\"\nprotocol = \"http\"\npool = \"app\"\n";

fn folder(files: &[(&str, &str)]) -> TempDir {
    let dir = TempDir::new();
    for (name, text) in files {
        let path = dir.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    dir
}

fn included(dir: &TempDir, pattern: &str) -> Result<Vec<String>, String> {
    let source = FileSource::beside(&dir.path().join("evenkeel.toml"));
    let base = format!("{}/", dir.path().display());
    source
        .include(pattern)?
        .map(|file| Ok(file?.0.strip_prefix(&base).unwrap().to_owned()))
        .collect()
}

#[test]
fn patterns_match_as_shells_do() {
    for (pattern, name) in [
        ("*", ""),
        ("*", "a"),
        ("*.toml", "a.toml"),
        ("*.toml", ".toml.toml"),
        ("a*b*c", "aXXbYYbZc"),
        ("**", "ab"),
        ("a", "a"),
        ("", ""),
        ("*ä*", "xäy"),
    ] {
        assert!(matches(pattern, name), "{pattern} {name}");
    }
    for (pattern, name) in [
        ("*.toml", "a.toml~"),
        ("*.toml", "toml"),
        ("a*b", "a"),
        ("", "a"),
        ("a", ""),
        ("a?", "ab"),
        ("*a", "ab"),
    ] {
        assert!(!matches(pattern, name), "{pattern} {name}");
    }
    // A matcher that backtracks to every star would take forever.
    assert!(!matches(&format!("{}c", "a*".repeat(60)), &"a".repeat(250)));
}

#[test]
fn a_pattern_finds_files_sorted_and_leaves_hidden_ones_and_folders_out() {
    let dir = folder(&[
        ("conf.d/b.toml", "1"),
        ("conf.d/a.toml", "2"),
        ("conf.d/.#a.toml", "3"),
        ("conf.d/c.toml~", "4"),
        ("conf.d/d.toml/x", "5"),
    ]);
    assert_eq!(included(&dir, "conf.d/*.toml").unwrap(), ["conf.d/a.toml", "conf.d/b.toml"]);
    assert_eq!(included(&dir, "conf.d/.*.toml").unwrap(), ["conf.d/.#a.toml"]);
    assert_eq!(included(&dir, "conf.d/b.toml").unwrap(), ["conf.d/b.toml"]);
    let absolute = format!("{}/conf.d/*~", dir.path().display());
    assert_eq!(included(&dir, &absolute).unwrap(), ["conf.d/c.toml~"]);
    for nothing in ["conf.d/*.yaml", "nowhere/*.toml", "nowhere.toml"] {
        assert_eq!(included(&dir, nothing).unwrap(), [""; 0], "{nothing}");
    }
}

#[test]
fn include_errors_name_their_cause() {
    let dir = folder(&[("a.toml", "1"), ("latin.toml", "")]);
    std::fs::write(dir.path().join("latin.toml"), b"# \xe4\n").unwrap();
    symlink("gone", dir.path().join("link.toml")).unwrap();
    let error = |pattern| included(&dir, pattern).unwrap_err();
    assert!(error("*/a.toml").contains("only allowed after the last"));
    assert!(error("a?.toml").contains("the only wildcard is '*'"));
    assert!(error("latin.toml").contains("latin.toml: it is not UTF-8 text"));
    assert!(error("l*k.toml").contains("link.toml: no such file"));
    assert!(error(".").contains("is a directory"));
}

#[test]
fn a_file_that_two_patterns_reach_has_one_name() {
    let dir = folder(&[("evenkeel.toml", "x"), ("conf.d/a.toml", "1")]);
    symlink("conf.d", dir.path().join("link.d")).unwrap();
    let files = FileSource::beside(&dir.path().join("evenkeel.toml"));
    let found = |pattern| files.include(pattern).unwrap().collect::<Vec<_>>();
    let first = found("conf.d/*.toml");
    assert_eq!((found("link.d/*.toml"), found("./conf.d/a.toml")), (first.clone(), first));
    let own = found("./*.toml")[0].clone().unwrap();
    assert_eq!(own.0, dir.path().join("evenkeel.toml").display().to_string());
}

#[test]
fn a_file_with_includes_and_a_secret_loads() {
    let main = format!(
        "include = [\"conf.d/*.toml\", \"./*.toml\"]\n[admin]\nbind = \":0\"\ntoken = {{ file = \"secrets/token\" }}\n{LISTENER}"
    );
    let dir = folder(&[
        ("evenkeel.toml", &main),
        ("conf.d/app.toml", POOL),
        ("secrets/token", "s3cret\n"),
    ]);
    let path = dir.path().join("evenkeel.toml");
    let (config, hints) = load_file(&path).unwrap();
    assert!(hints.is_empty(), "{hints:?}");
    assert!(config.pool("app").is_some());
    assert_eq!(config.admin.as_ref().unwrap().token.as_ref().unwrap().0, "s3cret");
    let mut files = included_by(&path).files;
    files.dedup();
    assert!(files.contains(&dir.path().join("conf.d/app.toml")), "{files:?}");
}

#[test]
fn included_files_are_listed_despite_problems() {
    let dir = folder(&[
        ("evenkeel.toml", "include = \"a.toml\"\nnonsense = 1\n"),
        ("a.toml", "also = 1\n"),
    ]);
    let path = dir.path().join("evenkeel.toml");
    assert!(matches!(load_file(&path), Err(LoadError::Problems(_))));
    assert_eq!(included_by(&path).files, [dir.path().join("a.toml")]);
    assert!(included_by(Path::new("/nowhere/evenkeel.toml")).files.is_empty());
}

#[test]
fn one_trailing_newline_is_stripped_from_a_secret() {
    let dir = folder(&[("a", "x\n"), ("b", "x\r\n"), ("c", "x"), ("d", "x\n\n")]);
    let files = FileSource::beside(&dir.path().join("evenkeel.toml"));
    let secret = |name| files.secret_file(name).unwrap();
    assert_eq!([secret("a"), secret("b"), secret("c"), secret("d")], ["x", "x", "x", "x\n"]);
    assert_eq!(files.secret_file("e").unwrap_err(), "no such file");
    std::fs::write(dir.path().join("image"), vec![b'x'; MAX_SECRET_BYTES + 1]).unwrap();
    assert!(files.secret_file("image").unwrap_err().contains("larger than 64 KiB"));
}

/// Reading a pipe without a writer would block forever, and `/dev/zero` never ends.
#[test]
fn only_regular_files_are_read() {
    let dir = folder(&[("evenkeel.toml", "x")]);
    let at = |name: &str| dir.path().join(name);
    // Run the mkfifo command, because the system call is `unsafe`.
    assert!(std::process::Command::new("mkfifo").arg(at("pipe")).status().unwrap().success());
    let _socket = std::os::unix::net::UnixListener::bind(at("socket")).unwrap();
    std::fs::create_dir(at("folder")).unwrap();
    symlink("pipe", at("link")).unwrap();
    for (name, kind) in [
        ("pipe", "a pipe"),
        ("link", "a pipe"),
        ("socket", "a socket"),
        ("folder", "a directory"),
        ("/dev/zero", "a device"),
    ] {
        let text = format!("include = {name:?}\n{LISTENER}{POOL}");
        let problems = load_text(&text, &at("evenkeel.toml")).unwrap_err();
        let problem = &problems.list[0];
        assert_eq!((problem.line, problem.column), (1, 11), "{problem}");
        assert!(problem.message.ends_with(&format!("it is {kind}, not a file")), "{problem}");
        let error = FileSource::beside(&at("evenkeel.toml")).secret_file(name).unwrap_err();
        assert_eq!(error, format!("it is {kind}, not a file"));
        assert_eq!(FileSource::beside(&at("evenkeel.toml")).certificate_file(name), Err(error));
    }
}

#[test]
fn a_file_beyond_its_limit_is_a_problem_where_it_is_included() {
    let dir = folder(&[("evenkeel.toml", "x")]);
    let file = File::create(dir.path().join("large.toml")).unwrap();
    file.set_len(MAX_FILE_BYTES as u64 + 1).unwrap();
    let problems =
        load_text("include = \"large.toml\"\n", &dir.path().join("evenkeel.toml")).unwrap_err();
    let problem = &problems.list[0];
    assert!(problem.line == 1 && problem.message.contains("larger than 16384 KiB"), "{problem}");
}

#[test]
fn variables_are_read_and_odd_names_do_no_harm() {
    let files = FileSource::beside(Path::new("x"));
    assert_eq!(files.env("PATH"), std::env::var("PATH").ok());
    for odd in ["", "A=B", "A\0B", "EVENKEEL_SURELY_UNSET"] {
        assert_eq!(files.env(odd), None, "{odd:?}");
    }
}

#[test]
fn a_missing_file_is_named_in_the_error() {
    let error = load_file(Path::new("/nowhere/evenkeel.toml")).unwrap_err();
    assert_eq!(
        error.to_string(),
        "cannot read the configuration /nowhere/evenkeel.toml: no such file"
    );
}

#[test]
fn only_hashed_files_of_a_folder_are_authorities() {
    let dir = TempDir::new();
    dir.write("server.pem", "not trusted");
    dir.write("4042bcee.r0", "a revocation list");
    std::os::unix::fs::symlink("removed", dir.path().join("00000000.0")).unwrap();
    assert!(read_ca_folder(dir.path()).is_err());

    dir.write("4042bcee.0", "first");
    dir.write("4042bcee.1", "second");
    assert_eq!(read_ca_folder(dir.path()).unwrap(), "first\nsecond\n");
}

#[test]
fn a_failed_read_is_classified_by_its_error_code() {
    for (code, expected) in [
        (libc::EACCES, [true, false]),
        (libc::EMFILE, [false, true]),
        (libc::ENOENT, [false, false]),
    ] {
        let files = FileSource::here();
        files.record(io::Error::from_raw_os_error(code));
        assert_eq!([files.was_denied.get(), files.lacked_descriptors()], expected, "{code}");
    }
}

#[test]
fn a_reload_parses_a_list_again_only_if_its_file_has_changed() {
    let text = format!("{LISTENER}deny = 'list:a'\n[list.a]\nfile = 'a.txt'\n{POOL}");
    let dir = folder(&[("evenkeel.toml", &text), ("a.txt", "10.0.0.1")]);
    let (main, list) = (dir.path().join("evenkeel.toml"), dir.path().join("a.txt"));
    let wait_for_version = || {
        let has_version = || file_version(&list.metadata().unwrap()).is_some();
        wait_until("the version of the list", WAIT_TIMEOUT, has_version);
    };
    let content = |config: &Config| config.lists[0].content.shared().unwrap();

    wait_for_version();
    let running = Arc::new(load_file(&main).unwrap().0);
    let reloaded = || content(&reload_file(&main, &running).unwrap().config);
    assert!(Arc::ptr_eq(&reloaded(), &content(&running)));

    // The size and the time of modification stay the same.
    let modified = list.metadata().unwrap().modified().unwrap();
    std::fs::write(&list, "10.0.0.2").unwrap();
    File::open(&list).unwrap().set_modified(modified).unwrap();
    assert_eq!(reloaded().to_string(), "10.0.0.2/32\n");
    wait_for_version();
    assert_eq!(reloaded().to_string(), "10.0.0.2/32\n");
}

#[test]
fn loaded_files_are_recognised_until_one_is_changed_or_added() {
    let text = format!("include = ['d/*.toml', 'd/a.toml']\n{LISTENER}");
    let dir = folder(&[("evenkeel.toml", &text), ("d/a.toml", POOL)]);
    let main = dir.path().join("evenkeel.toml");
    let loaded = load_file(&main).unwrap().0.loaded_files;
    let unchanged = |text: &str| {
        let files =
            loaded.read_unchanged(text, &main.to_string_lossy(), &FileSource::beside(&main));
        files.map(|files| files.len())
    };

    assert_eq!(unchanged(&text), Some(1));
    assert_eq!(unchanged(&format!("{text}# A comment.")), None);

    for (name, content, expected) in
        [("d/a.toml", "secret", None), ("d/a.toml", POOL, Some(1)), ("d/b.toml", "#", None)]
    {
        std::fs::write(dir.path().join(name), content).unwrap();
        assert_eq!(unchanged(&text), expected, "{name}");
    }
}
