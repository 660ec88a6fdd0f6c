//! Runs a workload under the tools of valgrind, and reads the cost of each side from their files.

use std::{env, fs, process::Command};

use serde::Deserialize;

use crate::{BoxError, table::Row, workload::Workload};

/// The file of the tool DHAT.
#[derive(Deserialize)]
struct Profile {
    #[serde(rename = "pps")]
    stacks: Vec<Stack>,
    #[serde(rename = "ftbl")]
    frames: Vec<String>,
}

/// The allocations or copies with one stack trace.
#[derive(Deserialize)]
struct Stack {
    #[serde(rename = "tb")]
    bytes: f64,
    #[serde(rename = "tbk")]
    blocks: f64,
    #[serde(rename = "fs")]
    frames: Vec<usize>,
}

impl Profile {
    fn record(workload: Workload, mode: &str) -> Result<Self, BoxError> {
        Ok(serde_json::from_str(&run(workload, "dhat", &[mode, "--num-callers=200"])?)?)
    }

    fn stacks_in(&self, function: &str) -> impl Iterator<Item = &Stack> {
        let is_function = move |frame: &usize| self.frames[*frame].contains(function);
        self.stacks.iter().filter(move |stack| stack.frames.iter().any(is_function))
    }
}

/// Returns the rows of the client and of the server.
pub(crate) fn measure(workload: Workload) -> Result<[Row; 2], BoxError> {
    let call_graph = run(workload, "callgrind", &["--collect-systime=yes", "--compress-strings=no"])?;
    let heap = Profile::record(workload, "--mode=heap")?;
    let copies = Profile::record(workload, "--mode=copy")?;

    let row = |side| {
        let function = format!("measured_{side}_turn");
        let totals = [
            inclusive_cost(&call_graph, &function, "Ir")?,
            inclusive_cost(&call_graph, &function, "sysCount")?,
            heap.stacks_in(&function).map(|stack| stack.blocks).sum(),
            copies.stacks_in(&function).map(|stack| stack.bytes).sum(),
        ];
        if totals.contains(&0.0) {
            return Err(BoxError::from(format!(
                "valgrind has not found `{function}`; do not strip the program"
            )));
        }

        let counts = totals.map(|total| total / f64::from(workload.measured_calls()));
        Ok(Row { name: format!("{workload}/{side}"), counts })
    };
    Ok([row("client")?, row("server")?])
}

/// Returns the file that a tool has written.
fn run(workload: Workload, tool: &str, options: &[&str]) -> Result<String, BoxError> {
    let folder = tempfile::tempdir()?;
    let path = folder.path().join(tool);

    let mut command = Command::new("valgrind");
    command.arg(format!("--tool={tool}")).arg(format!("--{tool}-out-file={}", path.display())).args(options);
    command.arg(env::current_exe()?).arg(format!("--run={workload}"));

    let output = command.output().map_err(|error| format!("cannot start valgrind: {error}; install it"))?;
    if !output.status.success() {
        return Err(format!("{workload} has failed:\n{}", String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(fs::read_to_string(path)?)
}

/// Sums an event over all calls of a function. In the format of callgrind, a call has three lines: the function, the number of calls,
/// and a position with the costs in the order of `events`.
fn inclusive_cost(call_graph: &str, function: &str, event: &str) -> Result<f64, BoxError> {
    let lines: Vec<_> = call_graph.lines().collect();
    let events = lines.iter().find(|line| line.starts_with("events:"));
    let column = events.and_then(|events| events.split(' ').position(|name| name == event));
    let column = column.ok_or_else(|| format!("callgrind has not counted {event}"))?;

    let calls = lines.windows(3).filter(|call| call[0].starts_with("cfn=") && call[0].ends_with(function));
    let costs = calls.filter_map(|call| call[2].split(' ').nth(column));
    Ok(costs.map(str::parse::<f64>).sum::<Result<_, _>>()?)
}
