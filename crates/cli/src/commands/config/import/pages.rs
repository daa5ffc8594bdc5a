//! `--prove`: which page a browser gets, also from failing targets and a rejecting login service.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{self, Path, PathBuf};

use evenkeel_config::Config;
use evenkeel_import::SampleRequest;
use evenkeel_server::Server;

use super::activity::Condition;
use super::aspects::AspectRunner;
use super::message::{ECHO_HEADER, Message, TARGET_HEADER};
use super::observe::send;
use super::original::OriginalProcesses;

/// Each document has this, and then its own path.
const PAGE_MARK: &str = "the page ";

/// Failures come last, since they take targets out of use.
const CONDITIONS: [(Condition, &str); 3] = [
    (Condition::Working, ""),
    (Condition::Rejecting, ", while targets and login services respond with 401"),
    (Condition::Failing, ", while all targets fail"),
];

/// By what the original and we do, the first request that shows it.
pub(super) type Differences = BTreeMap<(String, String), String>;

pub(super) enum PageReport {
    /// The original serves no files and has no error pages.
    NoPages,
    /// The copy with documents has a line that needs a decision.
    NotCompared,
    Compared(Differences),
}

pub(super) fn compare(
    runner: &mut AspectRunner<'_>,
    load: fn(&str) -> Result<Config, Box<dyn Error>>,
) -> Result<PageReport, Box<dyn Error>> {
    let AspectRunner { original, program, folder, trial, targets, .. } = runner;
    let Some(pages) = original.pages()? else { return Ok(PageReport::NoPages) };
    let documents = Documents::write(&pages)?;
    let root = documents.0.to_string_lossy();
    let Some(copy) = original.page_comparison(&root, trial, targets)? else {
        return Ok(PageReport::NotCompared);
    };
    targets.serve(&[])?;

    let is_visit = |sample: &&SampleRequest| sample.method == "GET" && !sample.is_udp;
    let mut visits: Vec<_> = trial.samples.iter().filter(is_visit).cloned().collect();
    for visit in &mut visits {
        visit.headers.push(("accept".to_owned(), "text/html".to_owned()));
    }
    let observe_all = || {
        let mut outcomes = Vec::new();
        for (condition, remark) in CONDITIONS {
            targets.activity.set_condition(condition);
            outcomes.extend(visits.iter().map(|visit| (visit, remark, outcome(visit))));
        }
        targets.activity.set_condition(Condition::Working);
        outcomes
    };

    let mut processes = OriginalProcesses::start(program, folder, &copy.invocations)?;
    processes.wait_for_listeners(&trial.samples)?;
    let theirs = observe_all();
    drop(processes);

    let balancer = Server::start(load(&copy.toml)?)?;
    let ours = observe_all();
    balancer.stop();

    let mut differences = Differences::new();
    for ((visit, remark, theirs), (.., ours)) in theirs.into_iter().zip(ours) {
        if theirs != ours {
            differences.entry((theirs, ours)).or_insert_with(|| format!("{visit}{remark}"));
        }
    }
    Ok(PageReport::Compared(differences))
}

/// What a browser shows. Each balancer has its own pages for errors, and its own status for a failure.
fn outcome(visit: &SampleRequest) -> String {
    let Ok(Some(response)) = send(visit) else { return "rejects it".to_owned() };
    let status = response.start.get(1).map_or("", String::as_str);

    if response.body.starts_with(PAGE_MARK) {
        return format!("shows {}", response.body);
    }
    match status {
        "400" | "403" => "rejects it".to_owned(),
        _ if status.starts_with('5') => "shows its own page for a failure".to_owned(),
        _ if status.starts_with('3') => format!("redirects to {}", location(visit, &response)),
        _ if let Some(target) = response.values(TARGET_HEADER).next()
            && status.starts_with('2') =>
        {
            let mut echoes = response.values(ECHO_HEADER);
            let request = echoes.find_map(|line| line.strip_prefix("request: "));
            format!("passes it to {target} as {}", request.unwrap_or_default())
        }
        _ => format!("responds {status}"),
    }
}

/// nginx makes redirects absolute.
fn location<'m>(visit: &SampleRequest, response: &'m Message) -> &'m str {
    let location = response.values("location").next().unwrap_or_default();
    let origin = format!("{}://{}", if visit.is_tls { "https" } else { "http" }, visit.host);
    let rest = location.strip_prefix(&origin).unwrap_or(location);
    rest.strip_prefix(&format!(":{}", visit.address.port())).unwrap_or(rest)
}

/// A temporary folder, removed on drop.
struct Documents(PathBuf);

impl Documents {
    fn write(pages: &[String]) -> std::io::Result<Self> {
        let name = format!("evenkeel-import-pages-{}", std::process::id());
        let root = path::absolute(std::env::temp_dir())?.join(name);
        DirBuilder::new().mode(0o700).create(&root)?;
        let documents = Self(root);

        for page in pages {
            let file = documents.0.join(page.trim_start_matches('/'));
            fs::create_dir_all(file.parent().unwrap_or(Path::new(".")))?;
            fs::write(file, format!("{PAGE_MARK}{page}"))?;
        }
        Ok(documents)
    }
}

impl Drop for Documents {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}
