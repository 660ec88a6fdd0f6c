//! The formats of strings, without schemars.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use crate::types::{Booking, Event};
use chrono::{DateTime, FixedOffset, NaiveDate, NaiveDateTime, NaiveTime, Utc};
use rpcnet::{Result, prelude::*, schema::Schema};
use serde::{Deserialize, Serialize};

use super::{assert_types, model_of, signature};

/// Accepts the examples of several formats.
#[derive(Serialize, Deserialize)]
#[serde(try_from = "String")]
struct Password(String);

impl TryFrom<String> for Password {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        if text.len() >= 8 { Ok(Self(text)) } else { Err("too short") }
    }
}

/// Reads a UUID, but writes it without hyphens.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
struct Compact(#[serde(serialize_with = "uuid::serde::simple::serialize")] Uuid);

#[derive(Serialize, Deserialize)]
enum Visit {
    Planned { event: Event, note: String, on: Option<NaiveDate> },
    Done(BTreeMap<Uuid, Vec<DateTime<Utc>>>),
}

#[rpc_trait]
trait Calendar {
    async fn book(&self, id: Uuid, booking: Booking, note: String, visit: Visit) -> Result<NaiveDate, Uuid>;
    async fn times(&self, zoned: DateTime<FixedOffset>, naive: NaiveDateTime, time: NaiveTime) -> Result<()>;
    async fn hosts(&self, v4: Ipv4Addr, v6: Ipv6Addr, either: IpAddr, socket: SocketAddr) -> Result<()>;
    async fn log_in(&self, password: Password, session: Compact) -> Result<()>;
}

#[test]
fn formats_are_found_at_each_position() {
    let model = model_of::<CalendarClient>();

    assert_eq!(
        signature(&model, "book"),
        "(id: uuid, booking: Booking, note: text, visit: Visit) -> date ! uuid"
    );
    assert_types(
        &model,
        &[
            "Booking = {id: BookingId, day: date, created_at: date-time}",
            "BookingId = uuid",
            "Visit.Planned.Content = {event: any, note: text, on?: date?}",
            "Visit.Done = {Done: <uuid, [date-time]>}",
        ],
    );
}

#[test]
fn type_that_reads_or_writes_other_strings_has_no_format() {
    let model = model_of::<CalendarClient>();

    assert_eq!(signature(&model, "times"), "(zoned: date-time, naive: text, time: text) -> null");
    assert_eq!(signature(&model, "hosts"), "(v4: ipv4, v6: ipv6, either: text, socket: text) -> null");
    assert_eq!(signature(&model, "log_in"), "(password: text, session: text) -> null");
}

#[test]
fn formats_do_not_change_the_file() {
    let schema = Schema::of::<CalendarClient>();
    let file = schema.to_json();

    assert!(!file.contains("uuid") && !file.contains("plain"), "{file}");
    assert_eq!(Schema::from_json(&file).unwrap(), schema);
}
