//! A log of all executions, and of the worker processes that join and leave.
//!
//! The workers append a line at the start and at the end of each execution, and the parent process before and after each change of
//! the workers. All append to one file, so the order of the lines is the order of the events.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{File, OpenOptions},
    io::Write as _,
    path::Path,
};

use uuid::Uuid;

const LOG_FILE_NAME: &str = "log";

/// Appends to the log.
#[derive(Debug)]
pub(super) struct LogWriter(File);

impl LogWriter {
    pub(super) fn open(folder: &Path) -> std::io::Result<Self> {
        OpenOptions::new().create(true).append(true).open(folder.join(LOG_FILE_NAME)).map(Self)
    }

    pub(super) fn record_begin(&self, id: Uuid, process: usize, client: usize) -> std::io::Result<()> {
        self.append(&format!("begin {id} {process} {client}\n"))
    }

    pub(super) fn record_end(&self, id: Uuid, response: u64) -> std::io::Result<()> {
        self.append(&format!("end {id} {response}\n"))
    }

    /// Records that a worker process starts to leave the cluster.
    pub(super) fn record_change(&self, process: usize) -> std::io::Result<()> {
        self.append(&format!("change {process}\n"))
    }

    /// Records that all clients know the changes so far.
    pub(super) fn record_settled(&self) -> std::io::Result<()> {
        self.append("settled\n")
    }

    /// Appends a line in a single write, which survives a kill of the process.
    fn append(&self, line: &str) -> std::io::Result<()> {
        (&self.0).write_all(line.as_bytes())
    }
}

/// The contents of the log.
#[derive(Debug, Default)]
pub(super) struct ExecutionLog {
    executions: BTreeMap<Uuid, Vec<Execution>>,
    responses: BTreeSet<(Uuid, u64)>,
    changes: Vec<WorkerChange>,
}

#[derive(Debug, Clone, Copy)]
struct Execution {
    line: usize,
    process: usize,
    client: usize,
}

/// The lines between which a worker process left the cluster. Meanwhile, the clients can see different workers.
#[derive(Debug)]
struct WorkerChange {
    process: usize,
    begin: usize,
    end: usize,
}

impl ExecutionLog {
    pub(super) fn read(folder: &Path) -> Result<Self, String> {
        let text = std::fs::read_to_string(folder.join(LOG_FILE_NAME))
            .map_err(|error| format!("cannot read the execution log: {error}"))?;
        Self::parse(&text)
    }

    fn parse(text: &str) -> Result<Self, String> {
        let mut log = Self::default();
        for (number, line) in text.lines().enumerate() {
            log.read_line(number, line)
                .ok_or_else(|| format!("invalid line {line:?} in the execution log"))?;
        }
        Ok(log)
    }

    fn read_line(&mut self, line: usize, text: &str) -> Option<()> {
        let words: Vec<_> = text.split(' ').collect();
        match words[..] {
            ["begin", id, process, client] => {
                let execution =
                    Execution { line, process: process.parse().ok()?, client: client.parse().ok()? };
                self.executions.entry(id.parse().ok()?).or_default().push(execution);
            }
            ["end", id, response] => {
                self.responses.insert((id.parse().ok()?, response.parse().ok()?));
            }
            ["change", process] => {
                let change = WorkerChange { process: process.parse().ok()?, begin: line, end: usize::MAX };
                self.changes.push(change);
            }
            ["settled"] => {
                let unsettled = self.changes.iter_mut().rev().take_while(|change| change.end == usize::MAX);
                unsettled.for_each(|change| change.end = line);
            }
            _ => return None,
        }
        Some(())
    }

    /// Returns whether the request was executed for this client.
    pub(super) fn was_started(&self, id: Uuid, client: usize) -> bool {
        self.executions.get(&id).is_some_and(|all| all.iter().any(|execution| execution.client == client))
    }

    /// Returns whether an execution of the request returned this response.
    pub(super) fn has_response(&self, id: Uuid, response: u64) -> bool {
        self.responses.contains(&(id, response))
    }

    /// Returns the number of executions beyond the first of each request.
    pub(super) fn duplicate_executions(&self) -> u64 {
        self.executions.values().map(|executions| executions.len() as u64 - 1).sum()
    }

    /// Returns the requests that ran again without one of the documented causes.
    ///
    /// With records in memory, a request can run again if another client repeats it after its worker has left.
    pub(super) fn unexplained_duplicates(&self) -> Vec<Uuid> {
        let mut unexplained = Vec::new();
        for (id, executions) in &self.executions {
            let pairs = executions.windows(2).filter(|pair| !self.is_explained(pair[0], pair[1]));
            unexplained.extend(pairs.map(|_| *id));
        }
        unexplained
    }

    fn is_explained(&self, first: Execution, second: Execution) -> bool {
        let affects = |change: &WorkerChange| {
            change.process == first.process && change.begin < second.line && change.end > first.line
        };
        first.client != second.client && self.changes.iter().any(affects)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of unexplained duplicates. `$` stands for a request id.
    fn unexplained_count(lines: &str) -> usize {
        let text = lines.replace('$', &Uuid::from_u128(7).to_string());
        ExecutionLog::parse(&text).expect("a valid log").unexplained_duplicates().len()
    }

    #[test]
    fn a_second_execution_is_explained_only_by_the_end_of_the_first_worker() {
        assert_eq!(
            unexplained_count("begin $ 1 0\nchange 1\nsettled\nbegin $ 2 1"),
            0,
            "the first worker left"
        );
        assert_eq!(
            unexplained_count("begin $ 1 0\nchange 2\nsettled\nbegin $ 2 1"),
            1,
            "the second one left"
        );
    }

    #[test]
    fn a_second_execution_without_a_related_change_is_unexplained() {
        assert_eq!(unexplained_count("begin $ 1 0\nbegin $ 2 1"), 1, "no change");
        assert_eq!(unexplained_count("begin $ 1 0\nchange 3\nsettled\nbegin $ 2 1"), 1, "another worker");
        assert_eq!(unexplained_count("change 1\nsettled\nbegin $ 1 0\nbegin $ 2 1"), 1, "an earlier change");
        assert_eq!(unexplained_count("begin $ 1 0\nchange 1\nsettled\nbegin $ 2 0"), 1, "the same client");
    }
}
