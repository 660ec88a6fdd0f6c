//! The files that all apps share: the events of the orders, and the orders that shipping refuses.

use std::{fs::File, io::Write, path::PathBuf};

use rpcnet::{Result, prelude::Uuid};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone)]
pub(crate) struct Ledger {
    pub(crate) folder: PathBuf,
}

impl Ledger {
    /// Returns the file with one line of JSON per event: the order and its [`Event`].
    pub(crate) fn events_file(&self) -> PathBuf {
        self.folder.join("events")
    }

    /// Returns the file that makes shipping refuse `order` while it exists.
    pub(crate) fn hold_file(&self, order: Uuid) -> PathBuf {
        self.folder.join(format!("hold-{order}"))
    }

    pub(crate) fn append(&self, order: Uuid, event: Event) -> Result<()> {
        let line = serde_json::to_string(&(order, event))? + "\n";

        // One write, because all apps append to the file.
        let mut file = File::options().create(true).append(true).open(self.events_file())?;
        Ok(file.write_all(line.as_bytes())?)
    }
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Event {
    /// The handler of checkout has started.
    Started {
        version: String,
    },
    Charged(Uuid),
    /// Checkout has sent the receipt. Only its journal keeps it from doing so again.
    Mailed,
    Shipped(Uuid),
    /// The web tier has received a response.
    Confirmed {
        charge: Uuid,
        parcel: Uuid,
    },
    /// The web tier has received an error that no hold explains.
    Failed(String),
}
