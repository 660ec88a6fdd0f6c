//! The counts of all workloads, and their form in `values.txt`.

use std::{fmt, str::FromStr};

use crate::BoxError;

/// Inlining alone changes the instructions by several percent, and the copied bytes by more than a tenth.
const COLUMNS: [Column; 4] = [
    Column { name: "instructions", rise_max: Some(0.10) },
    Column { name: "system_calls", rise_max: Some(0.05) },
    Column { name: "allocations", rise_max: Some(0.05) },
    Column { name: "copied_bytes", rise_max: None },
];

/// The unit of the last printed digit.
const ROUNDING: f64 = 0.001;

struct Column {
    name: &'static str,
    /// The largest rise that passes, as a share of the committed value. `None` if the count is only printed.
    rise_max: Option<f64>,
}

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
    /// Describes each count that has risen by more than its column permits, and each row without committed counts.
    pub(crate) fn rises_over(&self, committed: &Self) -> Vec<String> {
        let mut rises = Vec::new();
        for Row { name, counts } in &self.rows {
            let Some(earlier) = committed.rows.iter().find(|row| row.name == *name) else {
                rises.push(format!("{name} has no committed counts"));
                continue;
            };

            for ((column, now), before) in COLUMNS.iter().zip(counts).zip(earlier.counts) {
                let Some(rise_max) = column.rise_max else { continue };

                if *now > before * (1.0 + rise_max) + ROUNDING {
                    rises.push(format!("{name}: {} have risen from {before} to {now:.3}", column.name));
                }
            }
        }
        rises
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:16}{}", "per_call", COLUMNS.map(|column| format!("{:>14}", column.name)).concat())?;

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

    fn rises(row: &str) -> Vec<String> {
        let table = |row: &str| format!("header\n{row}").parse::<Table>().unwrap();
        let committed = table("small/client 1000 1 4 100").to_string().parse().unwrap();

        table(row).rises_over(&committed)
    }

    #[test]
    fn instructions_fail_only_beyond_a_tenth() {
        assert!(rises("small/client 1100 1 4 100").is_empty());
        assert_eq!(
            rises("small/client 1101 1 4 100"),
            ["small/client: instructions have risen from 1000 to 1101.000"]
        );
    }

    #[test]
    fn system_calls_and_allocations_fail_beyond_five_percent() {
        assert!(rises("small/client 1000 1.04 2 100").is_empty());
        assert_eq!(
            rises("small/client 1000 1.06 4.3 100"),
            [
                "small/client: system_calls have risen from 1 to 1.060",
                "small/client: allocations have risen from 4 to 4.300"
            ]
        );
    }

    #[test]
    fn copied_bytes_never_fail() {
        assert!(rises("small/client 1000 1 4 900").is_empty());
    }

    #[test]
    fn a_new_row_fails() {
        assert_eq!(rises("small/server 1 1 1 1"), ["small/server has no committed counts"]);
    }
}
