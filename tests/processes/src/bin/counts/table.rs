//! The counts of all workloads, and their form in `values.txt`.

use std::{fmt, str::FromStr};

use crate::BoxError;

const COLUMNS: [&str; 4] = ["instructions", "system_calls", "allocations", "copied_bytes"];

const RISE_MAX: f64 = 1.05;

/// The unit of the last printed digit.
const ROUNDING: f64 = 0.001;

#[derive(Debug, Default)]
pub(crate) struct Table {
    pub(crate) rows: Vec<Row>,
}

/// The counts per call of one side of a workload.
#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) name: String,
    pub(crate) counts: [f64; COLUMNS.len()],
}

impl Table {
    /// Describes each count that exceeds its committed value, or has none.
    pub(crate) fn rises_over(&self, committed: &Self) -> Vec<String> {
        let mut rises = Vec::new();
        for Row { name, counts } in &self.rows {
            let Some(earlier) = committed.rows.iter().find(|row| row.name == *name) else {
                rises.push(format!("{name} has no committed counts"));
                continue;
            };

            for ((column, now), before) in COLUMNS.iter().zip(counts).zip(earlier.counts) {
                if *now > before * RISE_MAX + ROUNDING {
                    rises.push(format!("{name}: {column} have risen from {before} to {now:.3}"));
                }
            }
        }
        rises
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:16}{}", "per_call", COLUMNS.map(|column| format!("{column:>14}")).concat())?;

        for Row { name, counts } in &self.rows {
            let [instructions, system_calls, allocations, bytes] = counts;
            writeln!(f, "{name:16}{instructions:14.0}{system_calls:14.3}{allocations:14.3}{bytes:14.0}")?;
        }
        Ok(())
    }
}

impl FromStr for Table {
    type Err = BoxError;

    fn from_str(text: &str) -> Result<Self, BoxError> {
        let parse_row = |line: &str| {
            let (name, counts) = line.split_once(' ')?;
            let counts: Option<Vec<_>> = counts.split_whitespace().map(|count| count.parse().ok()).collect();
            Some(Row { name: name.to_owned(), counts: counts?.try_into().ok()? })
        };

        let invalid = |line| format!("values.txt: expected a name and {} numbers in `{line}`", COLUMNS.len());
        let rows = text.lines().skip(1).map(|line| parse_row(line).ok_or_else(|| invalid(line)));
        Ok(Self { rows: rows.collect::<Result<_, _>>()? })
    }
}

#[cfg(test)]
mod tests {
    use super::Table;

    #[test]
    fn only_a_rise_of_more_than_five_percent_or_a_new_row_fails() {
        let table = |rows: &str| format!("header\n{rows}").parse::<Table>().unwrap();
        let committed = table("small/client 1000 1 4 100").to_string().parse().unwrap();

        assert!(table("small/client 1049 1.04 2 100").rises_over(&committed).is_empty());
        assert_eq!(
            table("small/client 1000 1 5 100\nsmall/server 1 1 1 1").rises_over(&committed),
            ["small/client: allocations have risen from 4 to 5.000", "small/server has no committed counts"]
        );
    }
}
