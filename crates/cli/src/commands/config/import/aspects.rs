//! Runs the experiment for one aspect of balancing with both balancers in turn.

use std::collections::BTreeSet;
use std::error::Error;
use std::path::Path;

use evenkeel_config::Config;
use evenkeel_import::{Aspect, Comparison, SourceConfig};
use evenkeel_server::Server;

use super::experiments::{Experiment, Finding};
use super::observe::PoolRequest;
use super::original::OriginalProcesses;
use super::targets::StubTargets;

/// A busy machine can disturb an experiment, so a difference must show in this many runs.
const RUNS: usize = 3;

pub(super) struct AspectRunner<'a> {
    pub(super) original: &'a SourceConfig<'a>,
    pub(super) program: &'a Path,
    pub(super) folder: &'a Path,
    pub(super) trial: &'a Comparison,
    pub(super) requests: &'a [PoolRequest<'a>],
    pub(super) targets: StubTargets,
}

impl AspectRunner<'_> {
    /// Returns the findings that only the original has, or `None` if there is nothing to compare.
    pub(super) fn compare(
        &mut self,
        aspect: Aspect,
        load: fn(&str) -> Result<Config, Box<dyn Error>>,
    ) -> Result<Option<BTreeSet<Finding>>, Box<dyn Error>> {
        if self.requests.is_empty() {
            return Ok(None);
        }
        let Some(copy) = self.original.aspect_comparison(aspect, self.trial, &mut self.targets)?
        else {
            return Ok(None);
        };
        self.targets.serve(&[])?;
        let experiment = Experiment {
            requests: self.requests,
            names: &copy.names,
            activity: &self.targets.activity,
        };

        let mut differences = BTreeSet::new();
        for run in 0..RUNS {
            let mut processes =
                OriginalProcesses::start(self.program, self.folder, &copy.invocations)?;
            processes.wait_for_listeners(&self.trial.samples)?;
            let mut theirs = experiment.run(aspect);
            drop(processes);

            let balancer = Server::start(load(&copy.toml)?)?;
            let ours = experiment.run(aspect);
            balancer.stop();

            theirs.retain(|finding| {
                !ours.contains(finding) && (run == 0 || differences.contains(finding))
            });
            differences = theirs;
            if differences.is_empty() {
                break;
            }
        }
        Ok(Some(differences))
    }
}
