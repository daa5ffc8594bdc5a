//! Only a running balancer knows whether a file exists, and how a target responds. So the rules run once
//! for each outcome, and the results become one route, or a route with next routes.

use std::ops::Range;

use super::{Assumptions, PhaseInterpreter};
use crate::draft::DraftConfig;
use crate::nginx::content::missing_files;
use crate::nginx::scope::Scope;
use crate::nginx::variables::Connection;
use crate::routes::RequestCase;
use crate::table::Table;

/// The route for these requests to a server. Adds its pools to the draft.
pub(in crate::nginx) fn decide<'l>(
    case: &mut RequestCase,
    server: &Scope<'l>,
    connection: Connection<'l>,
    draft: &mut DraftConfig,
) -> Table {
    Runs { case, server, connection, draft }.run(Assumptions::default(), &[]).route
}

struct Runs<'r, 'l> {
    case: &'r mut RequestCase,
    server: &'r Scope<'l>,
    connection: Connection<'l>,
    draft: &'r mut DraftConfig,
}

struct RunResult {
    route: Table,
    /// The path in the root of the one file that is served.
    fixed_file: Option<String>,
}

impl<'l> Runs<'_, 'l> {
    /// `shared` are the tests that earlier runs have made before this one departs from them.
    fn run(&mut self, assumed: Assumptions<'l>, shared: &[Range<usize>]) -> RunResult {
        for tests in shared {
            self.case.repeat(tests.clone());
        }
        let begin = self.case.position();
        let tests_until =
            |end: usize| shared.iter().cloned().chain(Some(begin..end)).collect::<Vec<_>>();

        let mut phases = PhaseInterpreter::new(self.case, self.server, self.connection, assumed);
        let mut route = phases.route(self.draft);
        let file_test = phases.script.successful_test();
        let PhaseInterpreter {
            scope, fixed_file, tests_until_target, passed_errors, script, ..
        } = phases;
        drop(script);

        for error in passed_errors {
            let assumed = Assumptions { error: Some(error.line), ..assumed };
            let next = self.run(assumed, &tests_until(tests_until_target)).route;
            error.hand_over(&mut route, next);
        }
        let Some(test) = file_test else { return RunResult { route, fixed_file } };

        let is_served_folder =
            scope.last("root, alias").is_some_and(|own| own.words() == test.folder.words());
        if route.has(key!("files")) && !is_served_folder {
            let why =
                "this line looks for the file in another folder than the folder that is served";
            return RunResult { route: Table::closed(test.line, why), fixed_file: None };
        }

        let assumed = Assumptions { missing_files: assumed.missing_files + 1, ..assumed };
        let missing = self.run(assumed, &tests_until(test.position));
        let route = missing_files::join(route, missing.route, missing.fixed_file, test.line);
        RunResult { route, fixed_file: None }
    }
}
