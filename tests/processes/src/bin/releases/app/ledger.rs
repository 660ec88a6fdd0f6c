//! The files that all apps share: the events of the orders, and the holds that keep orders open.

use std::{
    fs::{self, File},
    io::Write,
    path::PathBuf,
};

use rpcnet::{AppError, Result, prelude::Uuid};
use serde::{Deserialize, Serialize};

/// The text of each error that a hold causes.
pub(super) const ON_HOLD: &str = "the order is on hold";

#[derive(Debug, Clone)]
pub(crate) struct Ledger {
    pub(crate) folder: PathBuf,
}

impl Ledger {
    /// Returns the file with one line of JSON per event: the order and its [`Event`].
    pub(crate) fn events_file(&self) -> PathBuf {
        self.folder.join("events")
    }

    /// Returns the file that stops `order` at `hold` while it exists.
    pub(crate) fn hold_file(&self, order: Uuid, hold: Hold) -> PathBuf {
        self.folder.join(format!("hold-{order}-{hold:?}"))
    }

    pub(super) fn is_held(&self, order: Uuid, hold: Hold) -> bool {
        self.hold_file(order, hold).exists()
    }

    /// Returns an error while `order` has this hold.
    pub(super) fn check_hold(&self, order: Uuid, hold: Hold) -> Result<()> {
        if self.is_held(order, hold) { Err(AppError::msg(ON_HOLD)) } else { Ok(()) }
    }

    /// Charges once per idempotency key, as a card provider does. The key is also the id of the charge.
    pub(super) fn charge(&self, order: Uuid, key: Uuid) -> Result<Uuid> {
        let charges = self.charges_folder(order);
        let charge = charges.join(key.to_string());

        if !charge.exists() {
            self.append(order, Event::Charged(key))?;
            fs::create_dir_all(charge)?;
        }
        Ok(key)
    }

    pub(super) fn is_charged(&self, order: Uuid) -> bool {
        self.charges_folder(order).exists()
    }

    fn charges_folder(&self, order: Uuid) -> PathBuf {
        self.folder.join(format!("charges-{order}"))
    }

    pub(crate) fn append(&self, order: Uuid, event: Event) -> Result<()> {
        let line = serde_json::to_string(&(order, event))? + "\n";

        // One write, because all apps append to the file.
        let mut file = File::options().create(true).append(true).open(self.events_file())?;
        Ok(file.write_all(line.as_bytes())?)
    }
}

/// The point at which an order stops until its hold ends.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Hold {
    /// The card is charged, but checkout gets no response. Its keyed call is in doubt.
    Charge,
    /// The card is charged, but the step of payment loses the response of the provider.
    Provider,
    /// The charge is stored, and the function of the next step fails.
    Mail,
    /// The charge and the mail are stored, and shipping refuses the keyed call without running it.
    Shipping,
}

impl Hold {
    /// Those of a payment without a step.
    pub(crate) const ALL: [Self; 3] = [Self::Charge, Self::Mail, Self::Shipping];
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Event {
    /// The handler of checkout has started.
    Started {
        version: String,
    },
    Charged(Uuid),
    /// Checkout has sent the receipt. In a step, only the stored value keeps it from doing so again.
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
