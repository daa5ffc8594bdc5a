//! `evenkeel explain`: how a request would be handled, and why.

use std::path::Path;

use evenkeel_admin_api::{Candidate, Explain, ExplainedPool, Explanation, Outcome, PREFIX};

use crate::cli::{self, GlobalArgs};
use crate::client::{ApiClient, ChangeRequest};
use crate::exit::Exit;
use crate::output::{self, CliError, sanitize};

/// Explains a request, by a file or by the running process.
pub(crate) fn run(global: &GlobalArgs, args: &cli::ExplainArgs) -> Result<Exit, CliError> {
    let (file, request) = args.to_request().map_err(CliError::usage)?;
    let explanation = match file {
        None => explain_live(global, &request)?,
        Some(file) => {
            let loaded = match file {
                "-" => evenkeel_server::load_stdin(),
                file => evenkeel_server::load_file(Path::new(file)),
            };
            match loaded {
                Ok((config, _)) => {
                    evenkeel_server::explain_with_samples(config, &request, &args.samples())
                        .map_err(|error| CliError::usage(error.to_string()))?
                }
                Err(error) => return output::config_error(error),
            }
        }
    };
    if args.json {
        return output::print_json(&explanation);
    }
    output::print(&render(&explanation))
}

fn explain_live(global: &GlobalArgs, request: &Explain) -> Result<Explanation, CliError> {
    let mut client = ApiClient::new(global)?;
    Ok(client.submit(ChangeRequest::post(&format!("{PREFIX}/explain")).with_json(request))?)
}

/// Renders labelled lines, in the order in which a request is processed.
fn render(explanation: &Explanation) -> String {
    let Explanation { listener, route, pool, .. } = explanation;
    let mut page = Page(format!("{}\n\n", sanitize(&headline(explanation))));
    page.row("listener", listener);
    match route {
        Some(route) if route.when == route.name => page.row("route", &route.name),
        Some(route) => page.row("route", &format!("{}: {}", route.name, route.when)),
        None if explanation.routes_before.is_empty() => {}
        None => page.row("route", "none"),
    }
    if let Some(origin) = route.as_ref().and_then(|route| route.origin.as_ref()) {
        page.row("origin", origin);
    }
    for missed in &explanation.routes_before {
        page.row("", &format!("not {}: it requires {}", missed.name, missed.unmet));
    }
    if explanation.more_routes_before > 0 {
        page.row(
            "",
            &format!("and {} other routes that do not match", explanation.more_routes_before),
        );
    }
    for (index, lost) in explanation.shadowed_routes.iter().enumerate() {
        let guards = lost.guards.join("`, `");
        let text = format!("{} matches too, but loses: its `{guards}` is skipped", lost.name);
        page.row(if index == 0 { "shadowed" } else { "" }, &text);
    }
    for one in &explanation.requirements {
        page.row(&one.key, &format!("{} {}", if one.is_met { "ok:" } else { "NO:" }, one.state));
    }
    page.rows("request", explanation.request_changes.iter().map(String::as_str));
    page.rows("response", explanation.answer_headers.iter().map(String::as_str));
    page.rows("compress", explanation.compress.as_deref());
    page.rows("mirror", explanation.mirror.as_deref());
    let effects: Vec<_> =
        explanation.effects.iter().map(|one| format!("{}: {}", one.key, one.value)).collect();
    page.rows("policies", effects.iter().map(String::as_str));
    if let Some(pool) = pool {
        page.pool(pool);
    }
    let (retry, timeouts): (Vec<_>, Vec<_>) =
        explanation.limits.iter().partition(|setting| setting.key == "retry");
    let timeouts: Vec<_> =
        timeouts.iter().map(|one| format!("{} {}", one.key, one.value)).collect();
    page.rows("timeouts", Some(timeouts.join(", ")).as_deref().filter(|text| !text.is_empty()));
    page.rows("retries", retry.iter().map(|one| one.value.as_str()));
    page.rows("assumed", explanation.assumed.iter().map(String::as_str));
    page.0
}

fn headline(explanation: &Explanation) -> String {
    let status = explanation.status.map(|status| format!("{status} ")).unwrap_or_default();
    match (&explanation.outcome, &explanation.reason) {
        (Outcome::Refuse, Some(reason)) => {
            format!("rejected: {status}{reason}: {}", explanation.summary)
        }
        _ => explanation.summary.clone(),
    }
}

struct Page(String);

impl Page {
    fn row(&mut self, name: &str, text: &str) {
        let line = format!("{name:<12} {}", sanitize(text));
        self.0.push_str(line.trim_end());
        self.0.push('\n');
    }

    /// Several lines with one name.
    fn rows<'t>(&mut self, name: &str, texts: impl IntoIterator<Item = &'t str>) {
        for (index, text) in texts.into_iter().enumerate() {
            self.row(if index == 0 { name } else { "" }, text);
        }
    }

    fn pool(&mut self, pool: &ExplainedPool) {
        self.row("pool", &format!("{}, {}", pool.name, pool.algorithm));
        let width =
            pool.targets.iter().map(|target| target.address.chars().count()).max().unwrap_or(0);
        for target in &pool.targets {
            let is_chosen = pool.chosen.as_ref() == Some(&target.address);
            let why = if is_chosen { format!("<- {}", pool.why) } else { String::new() };
            let state = state(target);
            let gap = if state.is_empty() || why.is_empty() { "" } else { " " };
            self.row("", &format!("{:<width$}  {state}{gap}{why}", target.address));
        }
        if pool.more_targets > 0 {
            self.row("", &format!("and {} more", pool.more_targets));
        }
        if pool.chosen.is_none() {
            self.row("", &pool.why);
        }
    }
}

/// Whatever is special about a target.
fn state(target: &Candidate) -> String {
    let mut words: Vec<String> = target.state.iter().map(ToString::to_string).collect();
    words.extend(target.reason.clone().map(|reason| format!("({reason})")));
    words.extend((target.weight != 1).then(|| format!("weight {}", target.weight)));
    words.extend((target.priority != 0).then(|| format!("priority {}", target.priority)));
    words.extend(target.emergency.then(|| "emergency".to_owned()));
    words.join(" ")
}
