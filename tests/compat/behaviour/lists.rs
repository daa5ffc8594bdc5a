//! Successive copies of a `deny` list at a URL.
//!
//! A list is fetched at most once per second, so one process follows the lists of many cases.

use std::fmt::Write as _;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, OnceLock};

use evenkeel_testkit::{Client, Evenkeel, ScriptedServer, WAIT_TIMEOUT, wait_until};
use evenkeel_tests::binary;

use super::recording::{Run, Step};

/// Where the addresses are, the text before the entries, one entry, their separator, and the text
/// after them.
const FORMATS: [[&str; 5]; 10] = [
    ["lines", "", "{}", "\n", "\n"],
    ["lines", "# too many requests\n", "{} ; error", "\n", "\n"],
    ["lines", "", "{},scanner", "\n", "\n"],
    ["lines", "", "{},too many requests", "\n", "\n"],
    ["array", "[", r#""{}""#, ",", "]"],
    ["ip", "[", r#"{"ip":"{}","message":"ssh scan"}"#, ",", "]"],
    ["ip", "[", r#"{"ip":"{}","message":"too many requests"}"#, ",", "]"],
    ["data", r#"{"code":0,"message":"ok","data":["#, r#""{}""#, ",", "]}"],
    ["data", r#"{"code":0,"message":"no error","data":["#, r#""{}""#, ",", "]}"],
    ["cidr", "", r#"{"cidr":"{}/32"}"#, "\n", "\n"],
];

/// Responses with status 200 that are no lists. Some name the client that no list has.
const FAILURES: [&str; 6] = [
    "",
    "<html><body>Maintenance</body></html>",
    r#"{"error":"try again"}"#,
    "Too many requests from 127.0.0.4",
    "127.0.0.4,rate limit exceeded",
    r#"{"error":"rate limit exceeded","ip":"127.0.0.4"}"#,
];

/// The last bytes of the clients' addresses: the old entry, the new one, and a bystander.
const CLIENTS: [u8; 3] = [2, 3, 4];
/// The further entries of a long list, which no client has.
const LONG: u8 = 12;
const LISTS_PER_PROCESS: usize = 64;

#[derive(Clone)]
struct ListCopy {
    /// `failure`, or the number and the place of its addresses, such as `3 in lines`.
    summary: String,
    body: String,
}

/// The copies of one URL, and whom the list has rejected after each of them.
struct Case {
    copies: Vec<ListCopy>,
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    fetches: usize,
    steps: Vec<Step>,
}

pub(super) fn run_all() -> Vec<Run> {
    let sequences = sequences();
    std::thread::scope(|scope| {
        let batches =
            sequences.chunks(LISTS_PER_PROCESS).map(|batch| scope.spawn(|| run_together(batch)));
        Vec::from_iter(batches).into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    })
}

fn sequences() -> Vec<Vec<ListCopy>> {
    let mut all = Vec::new();

    for (at, first) in FORMATS.iter().enumerate() {
        // The ban moves to another client, in the same format or in any other.
        for second in &FORMATS {
            for others in [0, 2] {
                all.push(vec![copy(first, 2, others), copy(second, 3, others)]);
            }
        }
        let next = &FORMATS[(at + 1) % FORMATS.len()];
        all.push(vec![copy(first, 2, LONG), copy(next, 3, LONG)]);

        // A much shorter copy counts once it has been fetched three times.
        let shrunk = copy(first, 3, 0);
        all.push(vec![copy(first, 2, LONG), shrunk.clone(), shrunk.clone(), shrunk]);
    }

    for body in FAILURES {
        let failure = ListCopy { summary: "failure".to_owned(), body: body.to_owned() };
        for format in [&FORMATS[0], &FORMATS[2], &FORMATS[5], &FORMATS[7]] {
            for others in [0, LONG] {
                all.push(vec![copy(format, 2, others), failure.clone(), copy(format, 3, others)]);
            }
            all.push(vec![failure.clone(), copy(format, 3, 0)]);
        }
    }
    all
}

/// A list with one of the clients, and a number of other addresses.
fn copy(format: &[&str; 5], client: u8, others: u8) -> ListCopy {
    let [place, start, entry, separator, end] = format;
    let others = (1..=others).map(|number| Ipv4Addr::new(192, 0, 2, 2 * number));
    let addresses = [Ipv4Addr::new(127, 0, 0, client)].into_iter().chain(others);
    let entries = Vec::from_iter(addresses.map(|one| entry.replace("{}", &one.to_string())));
    ListCopy {
        summary: format!("{} in {place}", entries.len()),
        body: format!("{start}{}{end}", entries.join(separator)),
    }
}

/// A line with the summaries of the copies, and one with each body.
fn describe(copies: &[ListCopy]) -> String {
    let summaries = Vec::from_iter(copies.iter().map(|copy| copy.summary.as_str()));
    let bodies = Vec::from_iter(copies.iter().map(|copy| copy.body.replace('\n', "\\n")));
    format!("{}\n{}", summaries.join(", "), bodies.join("\n"))
}

fn run_together(sequences: &[Vec<ListCopy>]) -> Vec<Run> {
    let cases =
        sequences.iter().map(|copies| Case { copies: copies.clone(), progress: Mutex::default() });
    let cases: Arc<[Case]> = cases.collect();
    let web = Arc::new(OnceLock::new());
    let server = start_server(Arc::clone(&cases), Arc::clone(&web));

    let mut config =
        "[workers]\ncount = 1\n[listener.web]\nbind = '127.0.0.1:0'\nprotocol = 'http'\n"
            .to_owned();
    for number in 0..cases.len() {
        writeln!(
            config,
            "[[listener.web.route]]\nwhen.path = '/{number}'\nrespond.status = 200\ndeny = 'list:l{number}'\n\
             [list.l{number}]\nurl = 'http://{server}/{number}'\nrefresh = '1s'"
        )
        .unwrap();
    }
    let proxy = Evenkeel::start(binary(), config);
    web.set(proxy.web()).unwrap();

    wait_until("all copies to be fetched", 6 * WAIT_TIMEOUT, || {
        cases.iter().all(|case| case.progress.lock().unwrap().steps.len() == case.copies.len())
    });

    let runs = cases.iter().map(|case| Run {
        input: describe(&case.copies),
        steps: case.progress.lock().unwrap().steps.clone(),
        diagnostics: String::new(),
    });
    runs.collect()
}

fn start_server(cases: Arc<[Case]>, web: Arc<OnceLock<SocketAddr>>) -> ScriptedServer {
    ScriptedServer::start(move |connection| {
        let mut wire = connection.into_reader();
        let Ok(head) = wire.head() else { return };
        let path = head.word(1);
        let case = &cases[path[1..].parse::<usize>().unwrap()];
        let earlier = case.progress.lock().unwrap().fetches;

        // A fetch shows that the copy before it has been applied or rejected.
        let mut step = None;
        if (1..=case.copies.len()).contains(&earlier) {
            wait_until("the start", WAIT_TIMEOUT, || web.get().is_some());
            step = Some(Step {
                name: format!("copy {earlier}"),
                result: statuses(*web.get().unwrap(), path),
            });
        }
        let mut progress = case.progress.lock().unwrap();
        progress.fetches += 1;
        progress.steps.extend(step);
        drop(progress);

        let body = &case.copies[earlier.min(case.copies.len() - 1)].body;
        let head =
            format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}", body.len());
        let _ = wire.stream().write_all(format!("{head}\r\n\r\n{body}").as_bytes());
    })
}

fn statuses(web: SocketAddr, path: &str) -> String {
    let statuses = CLIENTS.map(|last_byte| {
        let mut client = Client::connect_from([127, 0, 0, last_byte].into(), web);
        let status = client.get(path).status;
        client.reset();
        status.to_string()
    });
    statuses.join(" ")
}
