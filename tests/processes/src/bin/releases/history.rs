//! The events of one order, and the sequences of them that are correct.

use std::{collections::BTreeMap, fs};

use rpcnet::Result;
use uuid::Uuid;

use crate::app::ledger::{Event, Hold, Ledger};

#[derive(Debug, Default)]
pub(crate) struct History(Vec<Event>);

impl History {
    /// Returns the history of each order.
    pub(crate) fn read_all(ledger: &Ledger) -> Result<BTreeMap<Uuid, Self>> {
        let text = fs::read_to_string(ledger.events_file())?;
        let mut histories = BTreeMap::<Uuid, Self>::new();

        // An app can be writing the last line.
        for line in text.split_inclusive('\n').filter(|line| line.ends_with('\n')) {
            let (order, event) = serde_json::from_str(line)?;
            histories.entry(order).or_default().0.push(event);
        }
        Ok(histories)
    }

    /// Returns whether the order has each effect before `hold` once, no later one, and no failed call.
    pub(crate) fn is_open_at(&self, hold: Hold) -> bool {
        self.mails() == usize::from(hold == Hold::Shipping) && matches!(self.calls()[..], [Event::Charged(_)])
    }

    pub(crate) fn is_shipped(&self) -> bool {
        self.0.iter().any(|event| matches!(event, Event::Shipped(_)))
    }

    /// Returns whether the order has one charge and one parcel, and each call since has returned them without running the handler.
    pub(crate) fn is_finished(&self) -> bool {
        let [&Event::Charged(charge), &Event::Shipped(parcel), ref results @ ..] = self.calls()[..] else {
            return false;
        };

        let expected = Event::Confirmed { charge, parcel };
        let ends_with_results = self.0.iter().rev().take(results.len()).all(|event| *event == expected);
        !results.is_empty() && ends_with_results && self.mails() == 1
    }

    /// Returns the version of checkout in each run.
    pub(crate) fn versions(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(|event| match event {
            Event::Started { version } => Some(version.as_str()),
            _ => None,
        })
    }

    fn mails(&self) -> usize {
        self.0.iter().filter(|event| **event == Event::Mailed).count()
    }

    /// Returns the events outside of checkout.
    fn calls(&self) -> Vec<&Event> {
        self.0.iter().filter(|event| !matches!(event, Event::Started { .. } | Event::Mailed)).collect()
    }
}
