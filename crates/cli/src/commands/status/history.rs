//! `evenkeel history`: print a report from the stored history.

use evenkeel_admin_api::{HistorySites, PREFIX, SiteHistory, segment};

use crate::cli::{GlobalArgs, HistoryArgs};
use crate::client::ApiClient;
use crate::exit::Exit;
use crate::output::{self, CliError};
use crate::table::{self, TableStyle};

pub(crate) fn run(global: &GlobalArgs, args: &HistoryArgs) -> Result<Exit, CliError> {
    let mut client = ApiClient::new(global)?;
    let query = query(args);
    let style = TableStyle::of_stdout();

    let Some(site) = &args.site else {
        let sites: HistorySites = client.read(&format!("{PREFIX}/history/sites?{query}"))?;
        return if args.json {
            output::print_json(&sites)
        } else {
            output::print(&table::history::sites(&sites, style))
        };
    };

    let report: SiteHistory =
        client.read(&format!("{PREFIX}/history/sites/{}?{query}", segment(site)))?;
    if args.json {
        output::print_json(&report)
    } else {
        output::print(&table::history::report(&report, style))
    }
}

fn query(args: &HistoryArgs) -> String {
    let parameters = [
        ("last_s", &Some(args.last.as_secs().to_string())),
        ("until", &args.until),
        ("by", &args.by.map(|order| order.to_string())),
        ("page", &args.page),
        ("referrer", &args.referrer),
        ("country", &args.country),
        ("network", &args.network),
        ("client", &args.client),
        ("user_agent", &args.user_agent),
        ("error", &args.error),
        ("failed", &args.failed.then(|| "true".to_owned())),
    ];

    let pairs = parameters
        .iter()
        .filter_map(|(key, value)| Some(format!("{key}={}", segment(value.as_ref()?))));
    pairs.collect::<Vec<_>>().join("&")
}
