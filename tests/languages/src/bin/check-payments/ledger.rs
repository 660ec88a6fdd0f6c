//! The ledger of all workers, and its comparison with the results of the client.

use std::{collections::BTreeMap, fs};

use anyhow::{Context, Result, bail, ensure};
#[cfg(unix)]
use rpcnet_postgres::test_server::TestPostgres;
use tempfile::NamedTempFile;

/// Only calls that overlap with the kill can be unknown.
const UNKNOWN_MAX: usize = 3 * crate::CONCURRENT_ORDERS as usize;

/// The payments that were made. It is outside of the workers, and accepts an order any number of times.
pub(crate) enum Ledger {
    File(NamedTempFile),
    #[cfg(unix)]
    Postgres(TestPostgres),
}

/// The result that the client has reported for an order.
#[derive(Debug)]
pub(crate) enum Outcome {
    Paid { receipt: String },
    Unknown,
}

impl Outcome {
    pub(crate) fn parse(line: &str) -> Result<(u32, Self)> {
        match line.split(' ').collect::<Vec<_>>()[..] {
            [order, "paid", receipt] => Ok((order.parse()?, Self::Paid { receipt: receipt.to_owned() })),
            [order, "unknown"] => Ok((order.parse()?, Self::Unknown)),
            _ => bail!("a payment was lost: {line}"),
        }
    }
}

impl Ledger {
    pub(crate) fn in_file() -> Result<Self> {
        Ok(Self::File(NamedTempFile::new()?))
    }

    #[cfg(unix)]
    pub(crate) fn in_postgres() -> Self {
        let postgres = TestPostgres::spawn();
        postgres.sql("CREATE TABLE ledger (order_number bigint, receipt text)");
        Self::Postgres(postgres)
    }

    pub(crate) fn worker_argument(&self) -> String {
        match self {
            Self::File(file) => format!("--file={}", file.path().display()),
            #[cfg(unix)]
            Self::Postgres(postgres) => format!("--postgres={}", postgres.url()),
        }
    }

    /// Checks the guarantees of the store, and returns a summary.
    pub(crate) fn check(&self, outcomes: &BTreeMap<u32, Outcome>) -> Result<String> {
        let receipts = self.receipts()?;

        let mut unknown = 0;
        for (order, outcome) in outcomes {
            let recorded = receipts.get(order);
            match outcome {
                Outcome::Paid { receipt } => ensure!(
                    recorded == Some(receipt),
                    "the client got the receipt {receipt} for order {order}, but the ledger has {recorded:?}"
                ),
                Outcome::Unknown => unknown += 1,
            }
        }

        let (store, expected_unknown) = match self {
            // The records of the stalled calls are lost with their worker.
            Self::File(_) => ("memory", 2..=UNKNOWN_MAX),
            #[cfg(unix)]
            Self::Postgres(_) => ("PostgreSQL", 0..=0),
        };
        ensure!(
            expected_unknown.contains(&unknown),
            "{unknown} payments are unknown, not {expected_unknown:?}"
        );

        let by_new_worker = receipts.values().filter(|receipt| receipt.starts_with("new-")).count();
        ensure!(by_new_worker > 0, "the new worker made no payment");

        Ok(format!(
            "{} orders with {store}: {} in the ledger, none twice, {unknown} unknown, {by_new_worker} by the new worker",
            outcomes.len(),
            receipts.len()
        ))
    }

    /// Returns the receipt of each order. Returns an error if an order was paid twice.
    fn receipts(&self) -> Result<BTreeMap<u32, String>> {
        let text = match self {
            Self::File(file) => fs::read_to_string(file)?,
            #[cfg(unix)]
            Self::Postgres(postgres) => postgres.sql("SELECT order_number || ' ' || receipt FROM ledger"),
        };

        let mut receipts = BTreeMap::new();
        for line in text.lines() {
            let (order, receipt) = line.split_once(' ').with_context(|| format!("invalid entry: {line}"))?;
            if let Some(earlier) = receipts.insert(order.parse()?, receipt.to_owned()) {
                bail!("order {order} was paid twice: {earlier} and {receipt}");
            }
        }
        Ok(receipts)
    }
}
